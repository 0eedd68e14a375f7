//! The steps of `doctor` and `restore status` while the newest copy of a volume is out of reach.

use std::fs;

use chaos::cluster::Member;
use rustix::process::Signal;
use serde_json::Value;

use super::Operator;

/// Returns the types of the actions in the `steps` of a finding or report.
fn actions(report: &Value) -> Vec<&str> {
    let steps = report["steps"].as_array().into_iter().flatten();
    steps.filter_map(|it| it["action"]["type"].as_str()).collect()
}

/// Returns a finding in the JSON output of `doctor`, or null.
fn finding(output: &str, kind: &str) -> Value {
    let report: Value = serde_json::from_str(output).unwrap_or_default();
    let mut findings = report["findings"].as_array().into_iter().flatten();
    findings.find(|it| it["kind"] == kind).cloned().unwrap_or_default()
}

impl Operator {
    fn with_backup(agents: u16) -> Self {
        let it = Self::start_with(1, agents, &["--master-flag=agent-ping-timeout=3s"]);
        it.run("secret set backup-key --role db --from-file backup-key.txt");
        it.run("service apply -f db.yaml --wait");
        it.write("saved");
        it.run("backup create db-0 --wait");
        it
    }

    async fn reconcile(&self, agent_id: &str) {
        self.until(&format!("agent reconcile {agent_id}"), |text| text.contains("--accept")).await;
        self.run(&format!("agent reconcile {agent_id} --accept --yes"));
    }
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn restored_masters_advise_first_what_brings_the_newest_copy_back() {
    let mut it = Operator::with_backup(2);
    let (source, target) = (it.agent().await, 1 - it.agent().await);
    let (source_id, target_id) = (it.dev.agent_id(source).await, it.dev.agent_id(target).await);
    it.run("snapshot save masters.snap");
    it.run("service move db-0 --wait");
    it.write("newer");
    it.until("reservation list -o json", |text| {
        let all: Vec<Value> = serde_json::from_str(text).unwrap();
        all.iter().all(|it| it["agent_id"] != source_id || !it.to_string().contains("cpus"))
    })
    .await;
    it.power_off(target).await;
    it.restore_master().await;
    it.reconcile(&source_id).await;
    it.run("restore finish --force --yes");

    // The missing agent may have the instance, so its removal is not advised.
    let is_held = |text: &str| actions(&finding(text, "service_down")).contains(&"keep_copy");
    it.until("doctor -o json", is_held).await;
    let report = String::from_utf8(it.output("doctor -o json").stdout).unwrap();
    assert_eq!(actions(&finding(&report, "agent_absent")), ["start_agent"]);

    // It returns without its data disk.
    let (disk, away) = (it.dev.work_dir(target).join("volumes/roles"), it.path("away"));
    fs::rename(&disk, &away).unwrap();
    it.dev.cluster.start(Member::Agent(target)).unwrap();
    it.reconcile(&target_id).await;
    it.until("restore status -o json", |text| {
        let report = serde_json::from_str(text).unwrap_or_default();
        let actions = actions(&report);
        actions.first() == Some(&"mount_disk") && actions.contains(&"keep_copy")
    })
    .await;

    it.power_off(target).await;
    fs::rename(&away, &disk).unwrap();
    it.starts();
    it.dev.cluster.start(Member::Agent(target)).unwrap();
    it.run("service apply -f db.yaml --wait");
    assert_eq!(it.starts(), ["db-0 newer newer"]);
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn superseded_volumes_on_a_missing_disk_are_not_to_be_exported() {
    let mut it = Operator::with_backup(1);
    it.lose_disk().await;
    it.run("service recover db-0 --wait --yes");
    let expected = ["mount_disk", "keep_recovered"];
    it.until("doctor -o json", |text| actions(&finding(text, "volume_superseded")) == expected)
        .await;

    let warns = || {
        let output = it.output("service recover db-0 --keep recovered --dry-run");
        String::from_utf8(output.stderr).unwrap().contains("may be the only good copy of db-0")
    };
    assert!(!warns());
    it.power_off(0).await;
    it.until("service inspect db", |text| text.contains("is disconnected")).await;
    assert!(warns());
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn a_silent_agent_counts_as_lost_and_an_idle_one_as_a_target() {
    let it = Operator::with_backup(2);
    let home = Member::Agent(it.agent().await);
    it.dev.cluster.signal(home, Signal::STOP).unwrap();
    it.until("service inspect db", |text| text.contains("degraded")).await;
    it.run("service recover db-0 --dry-run");
    it.dev.cluster.signal(home, Signal::CONT).unwrap();
}
