//! Tests `agent reconcile` on an agent whose disk was restored from a copy. The differences are
//! listed per object, an operator resolves them, and no directory is removed.

use std::fs;
use std::process::Output;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, holdfast, operator_call, reserved, stderr_of,
    volume,
};
use crate::support::wait;

const CHECKPOINTED: &str = "/api/v1?wait=checkpointed&timeout=30s";

impl DevCluster {
    fn reconcile(&self, arguments: &[&str]) -> Output {
        let masters = self.cluster.masters().join(",");
        let base_args = ["agent", "reconcile", "S0", "--master", masters.as_str()];
        holdfast(&[&base_args[..], arguments].concat())
    }

    async fn kill_agent(&self) {
        self.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
        self.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    }

    /// Waits until the masters have the agent's objects, and returns its discrepancy.
    async fn discrepancy(&self) -> Value {
        let id = self.agent_id(0).await;
        let path = format!("/api/v1/agents/{id}");
        wait::until("what differs", DEADLINE, async || {
            let discrepancy = self.read(&path).await["discrepancy"].clone();
            if discrepancy["digest"].is_string() {
                Ok(discrepancy)
            } else {
                Err(discrepancy.to_string())
            }
        })
        .await
        .unwrap()
    }

    /// Returns the first changes of volumes since the cluster was formed, as `+id` or `-id`.
    async fn volume_events(&self, count: usize) -> Vec<String> {
        let api = client::Client::new([self.leader_address().await.as_str()], None, None).unwrap();
        let (mut watch, mut changes) = (api.watch(Some("0")).await.unwrap(), Vec::new());
        while changes.len() < count {
            let event = tokio::time::timeout(DEADLINE, watch.next()).await.unwrap().unwrap();
            if event.added.is_empty() && event.removed.is_empty() {
                continue;
            }
            let is_added = json!(event.added)[0]["disk"]["persistence"].is_object();
            let sign = if is_added { '+' } else { '-' };
            changes.extend(event.volumes.iter().map(|id| format!("{sign}{id}")));
        }
        changes
    }

    async fn create(&self, id: &str, status: u16, part: &str) {
        let call = operator_call(&self.agent_id(0).await, "CREATE_VOLUMES", &[volume(id, 64.0)]);
        self.post(CHECKPOINTED, &[], &call).await.expect(id, status, part);
    }
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns a cluster whose agent was rolled back to before it created `v1`. The volume's directory
/// still contains a file.
async fn cluster_with_restored_agent() -> DevCluster {
    let mut dev = DevCluster::start(1, 1);
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 512.0)]).await.expect("disk", 202, "");
    let checkpoint = dev.work_dir(0).join("meta/agent.redb");
    let copy = dev.dir().join("copy.redb");
    dev.kill_agent().await;
    fs::copy(&checkpoint, &copy).unwrap();
    assert_success(&dev.resume());
    dev.create("v1", 202, "").await;
    let directory = dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1");
    fs::write(directory.join("precious"), "x").unwrap();
    dev.kill_agent().await;
    fs::copy(&copy, &checkpoint).unwrap();
    assert_success(&dev.resume());
    dev
}

#[tokio::test]
async fn restored_disk_is_accepted_and_works_again() {
    let dev = cluster_with_restored_agent().await;
    let discrepancy = dev.discrepancy().await;
    assert_eq!(discrepancy["standing"], "REGRESSED", "{discrepancy:#}");
    assert_eq!(
        discrepancy["missing"][0]["resource"]["disk"]["persistence"]["id"], "v1",
        "{discrepancy:#}"
    );
    assert_eq!(discrepancy["foreign"].as_array().unwrap().len(), 1, "{discrepancy:#}");
    dev.create("v2", 409, "is at order 1 and had confirmed 2").await;
    let masters = dev.cluster.masters().join(",");
    let inspected = holdfast(&["agent", "inspect", "S0", "--master", &masters]);
    assert!(
        stdout_of(&inspected).contains("missing-1: ") && stdout_of(&inspected).contains("next: "),
        "{inspected:?}"
    );
    assert!(stdout_of(&dev.reconcile(&[])).contains("--recreate"));

    let incomplete = dev.reconcile(&["--adopt", "foreign-1", "--yes"]);
    assert!(
        !incomplete.status.success() && stderr_of(&incomplete).contains("no choice"),
        "{incomplete:?}"
    );
    let unconfirmed = dev.reconcile(&["--accept"]);
    assert!(stderr_of(&unconfirmed).contains("--yes"), "{unconfirmed:?}");
    let dry_run = dev.reconcile(&["--accept", "--dry-run"]);
    assert!(
        stdout_of(&dry_run).contains("forgotten: ")
            && stdout_of(&dry_run).contains("nothing was changed")
    );
    assert_eq!(dev.discrepancy().await, discrepancy, "nothing was done");

    let has_alarm = async || {
        let alarms = dev.read("/api/v1/diagnostics").await["alarms"].to_string();
        alarms.contains("had confirmed 2") || alarms.contains("foreign")
    };
    assert!(has_alarm().await);
    assert_success(&dev.reconcile(&["--accept", "--yes"]));
    dev.create("v2", 202, "").await;
    assert!(!has_alarm().await, "the agent is in sync again");
    assert!(stdout_of(&dev.reconcile(&[])).contains("nothing differs"));
    assert_eq!(dev.volume_events(3).await, ["+v1", "-v1", "+v2"]);
    let again = dev.reconcile(&["--accept", "--yes"]);
    assert!(stderr_of(&again).contains("already match the log"), "{again:?}");
    let directory = dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1");
    assert!(directory.join("precious").exists(), "the data was removed");

    // A new volume with the same id must not get the data of the forgotten one.
    dev.create("v1", 202, "").await;
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    let mut leftovers = fs::read_dir(dev.work_dir(0).join(".leftovers")).unwrap();
    assert!(leftovers.next().unwrap().unwrap().path().join(ROLE).join("v1/precious").exists());
}

#[tokio::test]
async fn missing_volume_is_recreated_on_request() {
    let mut dev = cluster_with_restored_agent().await;
    let discrepancy = dev.discrepancy().await;
    let id = dev.agent_id(0).await;
    let path = format!("/api/v1/agents/{id}/reconcile");
    let stale = json!({"digest": "0", "accept": true});
    dev.post(&path, &[], &stale).await.expect("another digest", 409, "");
    let unknown = json!({"recreate": ["ads/v9"], "accept": true});
    dev.post(&path, &[], &unknown).await.expect("no such object", 400, "ads/v9");
    let body = json!({"digest": discrepancy["digest"], "recreate": ["ads/v1"], "accept": true});
    dev.post(&path, &[], &body).await.expect("recreate", 200, "recreated");
    wait::until("v1", DEADLINE, async || {
        let volumes = dev.read("/api/v1/volumes").await;
        let first = volumes[0].clone();
        let is_done = first["id"] == "v1" && first["confirmed"] == true;
        if is_done { Ok(()) } else { Err(volumes.to_string()) }
    })
    .await
    .unwrap();
    assert!(dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1/precious").exists());
    assert_eq!(dev.volume_events(3).await, ["+v1", "-v1", "+v1"]);
    // The agent accepts new orders, also after a restart.
    dev.kill_agent().await;
    assert_success(&dev.resume());
    dev.create("v2", 202, "").await;
    assert!(stdout_of(&dev.reconcile(&[])).contains("nothing differs"));
}

/// The master derives the quick digest from its log and the agent from its checkpoint. They must
/// match.
#[tokio::test]
async fn agent_with_a_large_total_is_in_sync_after_a_restart() {
    let mut dev = DevCluster::start(1, 1);
    let labelled = |number: u32| {
        let mut resource = reserved("mem", 1.0);
        let label = json!({"key": "large", "value": format!("{number:04000}")});
        resource["reservations"][0]["labels"] = json!({"labels": [label]});
        resource
    };
    let all: Vec<Value> = (0..100).map(labelled).chain([reserved("disk", 512.0)]).collect();
    dev.call(0, "RESERVE_RESOURCES", &all).await.expect("400 KB of labels", 202, "");
    dev.create("v1", 202, "").await;
    dev.kill_agent().await;
    assert_success(&dev.resume());
    dev.create("v2", 202, "").await;
    assert!(stdout_of(&dev.reconcile(&[])).contains("nothing differs"));
}
