//! Repeats every command that has `--key`, at once and again after all the others.

use std::collections::BTreeSet;
use std::fs;

use chaos::cluster::Member;
use serde_json::{Value, json};

use super::Operator;
use crate::support::harness::{assert_success, holdfast, reserved, stderr_of};
use crate::support::scheduler::Framework;

/// The first result of a line with `!` is a refusal. `RSV` is the reservation of role `lease`,
/// `BACKUP` the first backup, and `UID` the uid of volume `v`.
const RESOURCES: &str = "\
agent reconcile S0 --accept --yes --wait
apply -f operations.json --wait
reservation create --agent S0 --role web --resources disk:64 --wait
volume create v --agent S0 --role web --size 64 --path data --wait
volume shrink v --by 32 --wait
volume grow v --by 16 --wait
volume note-backup v --uid UID
volume protect v
volume unprotect v
volume destroy v --grace 1h
volume restore v
volume move v --wait
! move cancel 1
volume destroy v --yes --wait
reservation create --agent S0 --role lease --resources cpus:0.1 --label a=b --ttl 1h --wait
reservation renew RSV
reservation move RSV --wait
reservation delete RSV --wait
purge role ads --yes --wait
purge label a=b --yes --wait
purge cancel 1
framework teardown FRAMEWORK --yes
purge framework FRAMEWORK --yes --wait
quota set ads --limit cpus:4
quota remove ads --yes
weight set ads=2
role guard ads
role unguard ads
team set ads --share 20
team delete ads
auth acls --reset
maintenance set -f schedule.json
maintenance start spare --yes
maintenance stop spare
! server add 1 127.0.0.1:1
server promote 1
! server replace 8 9 127.0.0.1:1 --yes
! server remove 1 --yes
server transfer-leader 1";

const SERVICES: &str = "\
secret set spare --role db --from-file backup-key.txt
secret delete spare
secret set backup-key --role db --from-file backup-key.txt
agent set-principal S2 --none
agent adopt S2 --yes
agent drain S2 --move-volumes --mark-gone --yes --wait
agent deactivate S1
service apply -f db.yaml --wait
service replace db-0 --force --wait
agent reactivate S1
reservation create --agent S1 --role web --resources disk:32 --wait
volume create lost --agent S1 --role web --size 32 --path data --wait
service apply -f next.yaml --wait
service revert db --wait
service restart db-0 --wait
task kill db-0 --wait
service stop db --wait
service start db --wait
service move db-0 --wait
backup create db --wait
backup verify BACKUP
! backup cancel BACKUP
backup scan db
service restore db-0 --yes --wait
service clone db copy --wait
service delete copy --delete-volumes --wait";

const AFTER_LOSS: &str = "\
service recover db-0 --yes --wait
agent gone S1 --yes
volume forget web/lost --yes
backup rekey db --from-file next.txt
backup delete BACKUP --force --yes
service scale db 0 --wait";

const AFTER_RESTORE: &str = "\
! restore keep web/v --agent S0 --yes
restore finish --force --yes
restore claim --yes";

/// The commands that may share their key with others.
const SCOPED: [&str; 3] = ["agent reconcile", "backup create", "backup delete"];

/// The keys of a result that identify it. Others show the progress of a job.
const IDENTIFYING: &str = "operation_id transaction_id job_id move_id purge_id task_id \
                           framework_id name change revision version forgotten";

struct Walk {
    it: Operator,
    framework: String,
    /// Each command with its key, and its first result.
    done: Vec<(String, Value)>,
}

impl Walk {
    /// Returns the exit code and the identifying values, and the error.
    fn result(&self, line: &str) -> (Value, String) {
        let output = self.it.output(&format!("{line} -o json"));
        let data: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let data = data.get(0).unwrap_or(&data);
        let values = Vec::from_iter(IDENTIFYING.split(' ').map(|key| &data[key]));
        (json!([output.status.code(), values]), stderr_of(&output))
    }

    fn fill(&self, word: &str) -> String {
        match word {
            "RSV" => {
                let all = self.it.json("reservation list --field role=lease");
                all[0]["reservation_id"].as_str().unwrap()[..12].to_owned()
            }
            "BACKUP" => {
                let all = self.it.json("backup list db");
                let ids = all.as_array().unwrap().iter().filter_map(|it| it["backup_id"].as_u64());
                ids.min().unwrap().to_string()
            }
            "UID" => self.it.json("volume inspect v")["uid"].as_str().unwrap().to_owned(),
            "FRAMEWORK" => self.framework.clone(),
            _ => word.to_owned(),
        }
    }

    fn run(&mut self, lines: &str) {
        for text in lines.lines() {
            let words = text.trim_start_matches("! ").split(' ').map(|word| self.fill(word));
            let line = Vec::from_iter(words).join(" ");
            let taken = format!("{line} --key taken");
            let line = if SCOPED.iter().any(|it| line.starts_with(it)) {
                taken
            } else {
                self.it.fails(&taken, "(422)");
                format!("{line} --key k{}", self.done.len())
            };
            let (first, error) = self.result(&line);
            assert_eq!(first[0] != 0, text.starts_with('!'), "{line}: {error}");
            self.repeat(&line, &first);
            self.done.push((line, first));
        }
    }

    fn repeat(&self, line: &str, first: &Value) {
        let (again, error) = self.result(line);
        assert_eq!(again, *first, "{line}: {error}");
    }

    /// Returns the position of an agent in the cluster.
    fn agent(&self, suffix: &str) -> usize {
        let agent = self.it.json(&format!("agent inspect {suffix}"));
        let agents = &self.it.dev.cluster.layout().agents;
        agents.iter().position(|it| agent["pid"].as_str().unwrap().ends_with(&it.http)).unwrap()
    }

    /// Gives agent S0 a checkpoint that lacks a reservation.
    async fn roll_back_agent(&mut self) {
        let (index, it) = (self.agent("S0"), &mut self.it);
        let (own, old) = (it.dev.work_dir(index).join("meta/agent.redb"), it.path("old.redb"));
        it.power_off(index).await;
        fs::copy(&own, &old).unwrap();
        it.dev.cluster.start(Member::Agent(index)).unwrap();
        it.run("reservation create --agent S0 --role lost --resources mem:1 --wait");
        it.power_off(index).await;
        fs::copy(&old, &own).unwrap();
        it.dev.cluster.start(Member::Agent(index)).unwrap();
        it.until("agent reconcile S0", |text| text.contains("the agent does not hold it")).await;
    }
}

fn write_files(it: &Operator) {
    let reserve = json!({"resources": [reserved("mem", 1.0)]});
    let operation = json!({"agent_id": "S0", "type": "RESERVE", "reserve": reserve});
    let when = json!({"start": {"nanoseconds": 1}});
    let window = json!({"machine_ids": [{"hostname": "spare"}], "unavailability": when});
    let service = fs::read_to_string(it.path("db.yaml")).unwrap();
    for (name, text) in [
        ("operations.json", json!({"operations": [operation]}).to_string()),
        ("schedule.json", json!({"windows": [window]}).to_string()),
        ("next.yaml", service.replace("sleep 600", "sleep 601")),
        ("next.txt", "another password".to_owned()),
    ] {
        fs::write(it.path(name), text).unwrap();
    }
}

/// The man pages are generated from the command tree.
#[test]
fn the_walk_has_every_command_with_a_key() {
    let pages = tempfile::tempdir().unwrap();
    assert_success(&holdfast(&["man", "--dir", pages.path().to_str().unwrap()]));
    let with_key: BTreeSet<String> = fs::read_dir(pages.path())
        .unwrap()
        .map(|page| page.unwrap().path())
        .filter(|page| fs::read_to_string(page).unwrap().contains(r"\fB\-\-key\fR"))
        .map(|page| page.file_stem().unwrap().display().to_string())
        .collect();
    // `cli/init/self_managed.rs` repeats these, on the kind of cluster that they need.
    let others = "settings set\nsettings unset\nupgrade finish";
    let lines = [RESOURCES, SERVICES, AFTER_LOSS, AFTER_RESTORE, others];
    let lines = lines.into_iter().flat_map(str::lines);
    let walked = lines.map(|line| {
        let words = line.trim_start_matches("! ").split(' ').take(2);
        words
            .filter(|it| !it.starts_with('-'))
            .fold("holdfast".to_owned(), |all, it| all + "-" + it)
    });
    assert_eq!(BTreeSet::from_iter(walked), with_key);
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn every_command_returns_its_first_result_and_refuses_the_key_of_another() {
    let it = Operator::start(1, 3);
    write_files(&it);
    it.run("weight set other=2 --key taken");
    let framework = Framework::subscribe(&it.dev, "idle").await.id;
    let mut walk = Walk { it, framework, done: Vec::new() };
    walk.roll_back_agent().await;
    walk.run(RESOURCES);
    walk.run(SERVICES);
    walk.it.power_off(walk.agent("S1")).await;
    walk.it.until("service recover db-0 --dry-run", |text| text.contains("dry run")).await;
    walk.run(AFTER_LOSS);

    // The keys and their notes are now read from a snapshot.
    walk.it.run("snapshot save masters.snap");
    walk.it.restore_master().await;
    walk.it
        .until("restore status", |it| it.contains("finish") && !it.contains("not connected"))
        .await;
    walk.run(AFTER_RESTORE);
    let lists =
        ["reservation list", "move list", "service history db", "quota list", "secret list"];
    let read = || lists.map(|line| walk.it.run(line));
    let before = read();
    // A restore forgets the outcomes of the old cluster's membership changes.
    let kept = walk.done.iter().filter(|(line, it)| it[0] == 0 && !line.starts_with("server"));
    for (line, first) in kept {
        walk.repeat(&line.replace(" --wait", ""), first);
    }
    assert_eq!(read(), before);
}
