//! Causes each loss of the runbook in turn, and replays the commands of its section.

use std::fs;
use std::process::Command;

use chaos::cluster::Member;
use chaos::cluster::process::{self, Signal};

use super::{Operator, PAGE, start_cluster};
use crate::support::harness::{DEADLINE, assert_success};
use crate::support::wait;

impl Operator {
    async fn replay(&mut self, heading: &str) {
        let pages = [PAGE, include_str!("../../../../docs/recover/runbook.md")].concat();
        let (_, section) = pages.split_once(&format!("# {heading}\n")).unwrap();
        for line in section.split("```sh\n").nth(1).unwrap().split("```").next().unwrap().lines() {
            // A local master has no configuration file.
            let line = line.split('#').next().unwrap().trim();
            let line = line.replace(
                "--config /etc/holdfast/master.toml",
                "--work-dir /var/lib/holdfast/master",
            );
            match line.split_once(' ').unwrap() {
                ("holdfast", rest @ "restore status") => {
                    self.until(rest, |text| {
                        text.contains("restore finish") && !text.contains("agent ")
                    })
                    .await;
                }
                ("holdfast", rest) => {
                    self.run(rest);
                    if rest.starts_with("service apply") {
                        self.write("saved");
                    }
                }
                ("restic", rest) => {
                    let mut restic = Command::new("restic");
                    restic.arg("--no-cache").args(self.localize(rest).split(' '));
                    assert_success(&restic.current_dir(self.home.path()).output().unwrap());
                }
                ("systemctl", "stop holdfast-master") => {
                    self.dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
                }
                ("systemctl", "start holdfast-master") => {
                    self.dev.cluster.start(Member::Master(0)).unwrap();
                }
                _ => panic!("cannot replay: {line}"),
            }
        }
    }
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn a_service_survives_the_loss_of_a_disk_an_agent_the_majority_and_the_cluster() {
    let mut it = Operator::start_with(3, 2, &["--master-flag=agent-ping-timeout=3s"]);
    it.replay("Setting up").await;
    assert_eq!(it.starts(), ["db-0"]);

    it.lose_disk().await;
    it.replay("A disk is lost").await;
    assert_eq!(it.starts(), ["db-0 saved saved"]);

    // The task outlives its agent, like one on a machine that is only cut off.
    it.write("newer");
    let lost = it.agent().await;
    it.dev.cluster.terminate(&[Member::Agent(lost)], &[Signal::KILL]).await.unwrap();
    it.until("doctor -o json", |text| text.contains("agent_absent")).await;
    let shows_command = async || {
        let page = it.dev.client.text(&it.dev.leader_address().await, "/ui/services/db").await?;
        if page.contains("holdfast service recover db-0") { Ok(()) } else { Err(page) }
    };
    wait::until("the web UI shows the command", DEADLINE, shows_command).await.unwrap();
    it.fails("service recover db-0", "Is that machine off");
    it.replay("An agent is lost").await;
    assert_eq!(it.starts(), ["db-0 saved saved"]);
    assert_ne!(it.agent().await, lost);
    assert_eq!(it.run("task exec db-0 -- cat data/row").trim(), "saved");

    it.dev.cluster.start(Member::Agent(lost)).unwrap();
    it.until("doctor -o json", |text| text.contains("volume_superseded")).await;
    let sandboxes = it.dev.work_dir(lost).canonicalize().unwrap();
    let is_stopped = async || {
        let mut alive = process::working_in(&sandboxes).into_iter().map(process::arguments);
        if alive.any(|it| it == ["sleep", "600"]) { Err("it runs".to_owned()) } else { Ok(()) }
    };
    wait::until("the old task is stopped", DEADLINE, is_stopped).await.unwrap();
    assert!(it.run("volume list").contains("superseded"));
    it.replay("The machine returns").await;
    assert_eq!(it.starts(), ["db-0 newer newer"]);

    // A survivor that lags behind the agents would have them reconciled.
    it.until("operation list --field state=OPERATION_PENDING -o json", |text| text.trim() == "[]")
        .await;
    chaos::client::observe::digests_agree(&it.dev.client, &it.dev.cluster.masters(), DEADLINE)
        .await
        .unwrap();
    it.dev.cluster.terminate(&[1, 2].map(Member::Master), &[Signal::KILL]).await.unwrap();
    it.replay("Most masters are lost").await;
    it.replay("Finish a restore").await;
    it.run("backup scan db");
    assert_eq!(it.json("backup list db").as_array().unwrap().len(), 1);
    assert_eq!(it.starts(), [""; 0]);

    // This stops all masters, agents and tasks, and deletes their directories and the secrets' key.
    let mut definition = it.json("service inspect db")["definition"].take();
    it.dev = start_cluster(&it.home, 1, 1, &[]);
    it.fails(
        "service restore db --from /mnt/backups --password-file db.yaml",
        "set --password-file",
    );
    assert_eq!(it.run("secret list -o json").trim(), "[]");
    it.replay("The whole cluster is lost").await;
    assert_eq!(it.starts(), ["db-0 saved saved"]);
    definition["backup"]["password"]["secret"] = it.json("secret list")[0]["name"].take();
    assert_eq!(it.json("service inspect db")["definition"], definition);

    it.replay("Without Holdfast").await;
    assert_eq!(fs::read_to_string(it.path("files/wal/row")).unwrap(), "saved\n");
}
