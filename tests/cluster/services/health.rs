//! Health that is not confirmed, and the reports of failing checks and sidecars.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::cli::{apply, failure, inspect, run, spawn, stdout};
use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::wait;

const SERVICE: &str = "\
name: db
role: db
command: exec sleep 600
resources: {cpus: 0.1, mem: 32MiB}
";

/// Waits until `db` has this state, and a reason that contains `text`.
pub(super) async fn expect(dev: &DevCluster, state: &str, text: &str) {
    let probe = async || {
        let service = inspect(dev, "db");
        let is_expected = service["state"] == state && service["reason"].to_string().contains(text);
        is_expected.then_some(()).ok_or_else(|| service.to_string())
    };
    wait::until(state, DEADLINE, probe).await.unwrap();
}

pub(super) fn doctor(dev: &DevCluster) -> String {
    String::from_utf8(run(dev, &["doctor", "-o", "json"]).stdout).unwrap()
}

/// Undoes a fault when it is dropped, so that a failed test can stop its cluster.
struct Fault(String);

impl Fault {
    fn new(cause: &str, repair: &str) -> Self {
        assert_success(&Command::new("sh").args(["-ec", cause]).output().unwrap());
        Self(repair.to_owned())
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        let _status = Command::new("sh").args(["-c", &self.0]).status();
    }
}

#[tokio::test]
async fn an_instance_is_not_healthy_while_its_supervisor_or_agent_is_stopped() {
    let dev = DevCluster::start(1, 1);
    stdout(apply(&dev, SERVICE, &["--wait"]));
    let task = inspect(&dev, "db")["instances"][0]["task_id"].clone();
    let runs = dev.work_dir(0).join("meta/runs").canonicalize().unwrap();
    let supervisor = chaos::cluster::process::working_in(&runs).into_iter().min().unwrap();
    let agent = dev.cluster.layout().agents[0].pid;
    for (pid, text) in
        [(supervisor.to_string(), "is blocked"), (agent.to_string(), "no heartbeats")]
    {
        let fault = Fault::new(&format!("kill -STOP {pid}"), &format!("kill -CONT {pid}"));
        expect(&dev, "degraded", text).await;
        drop(fault);
        expect(&dev, "ready", "").await;
    }
    assert_eq!(inspect(&dev, "db")["instances"][0]["task_id"], task);
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_hung_or_failed_disk_ends_readiness_and_is_reported() {
    test_support::require::root();
    let folder = tempfile::tempdir().unwrap();
    let [image, disk] = ["image", "disk"].map(|it| folder.path().join(it).display().to_string());
    let mount = format!("mkdir {disk}; mkfs.ext4 -q {image} 64M; mount -o loop {image} {disk}");
    let _mount = Fault::new(&mount, &format!("umount --lazy {disk}"));
    let source = json!({"type": "PATH", "path": {"root": disk}});
    let resources = json!([
        {"name": "disk", "type": "SCALAR", "scalar": {"value": 32}, "disk": {"source": source}},
    ]);
    let dev = DevCluster::start_with(1, 1, &["--agent-resources", &resources.to_string()]);
    // Without a check, only the agent's own write can notice the disk.
    let file = format!("{SERVICE}volumes: [{{name: data, size: 16MiB, disk: path}}]");
    stdout(apply(&dev, &file, &["--wait"]));
    assert!(Path::new(&disk).join("volumes").exists());

    for (kind, cause, repair) in [
        ("hung", "fsfreeze -f", "fsfreeze -u"),
        // As after an error, the file system becomes read-only and the agent's mount does not.
        ("failed", "unshare --mount mount -o remount,ro", "mount -o remount,rw"),
    ] {
        // The kernel refuses the remount while the agent's own write is under way.
        let cause = format!("timeout 60 sh -c 'until {cause} {disk}; do :; done'");
        let fault = Fault::new(&cause, &format!("{repair} {disk}"));
        expect(&dev, "degraded", &format!("the disk of {disk}")).await;
        assert!(doctor(&dev).contains(&format!("agent_disk_{kind}")));
        let metrics = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
        assert!(metrics.contains(&format!("\nmaster_agent_disk_{kind}{{agent=")), "{metrics}");
        drop(fault);
        expect(&dev, "ready", "").await;
        assert!(!doctor(&dev).contains(&format!("agent_disk_{kind}")));
    }
}

#[tokio::test]
async fn a_failing_check_shows_its_last_lines_without_secrets() {
    let dev = DevCluster::start(1, 1);
    let set = spawn(&dev, &["secret", "set", "pw", "--role", "db", "--from-file", "-"], "hunter2");
    stdout(set.wait_with_output().unwrap());
    let check = "{command: 'echo denied for $PW >&2; exit 3', timeout: 5m}";
    stdout(apply(&dev, &format!("{SERVICE}env: {{PW: {{secret: pw}}}}\nready: {check}"), &[]));
    expect(&dev, "deploying", "status 3: denied for ***").await;

    let flood = "{command: yes, interval: 1m, timeout: 1s}";
    stdout(apply(&dev, &format!("{SERVICE}ready: {flood}"), &[]));
    expect(&dev, "updating", "timed out after 1s").await;
}

#[tokio::test]
async fn a_sidecar_that_keeps_failing_halts_an_update() {
    let dev = DevCluster::start(1, 1);
    let file = |sidecar| format!("{SERVICE}instances: 2\nsidecars: [{{command: {sidecar}}}]");
    stdout(apply(&dev, &file("exec sleep 600"), &["--wait"]));
    assert!(failure(&apply(&dev, &file("exit 1"), &["--wait"]), 1).contains("sidecar"));
    assert!(doctor(&dev).contains("a sidecar that keeps failing: db-0"));
    assert_eq!(inspect(&dev, "db")["instances"][1]["up_to_date"], false);
    stdout(apply(&dev, &file("exec sleep 600"), &["--wait"]));
}
