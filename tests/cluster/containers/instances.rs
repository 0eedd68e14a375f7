//! Tests the files, init steps, sidecars and stop command of an instance, under each isolation.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use super::registry::Registry;
use super::support::CgroupRoot;
use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast};
use crate::support::wait;

const LOOP: &str = "while :; do sleep 0.05; done";

fn cli(dev: &DevCluster, line: &str) -> String {
    let line = format!("--master {} {line}", dev.cluster.masters().join(","));
    let output = holdfast(&line.split(' ').collect::<Vec<_>>());
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

async fn apply(dev: &DevCluster, definition: &Value) {
    dev.post("/api/v1/services", &[], definition).await.expect("apply", 200, "change");
}

/// Waits until the API's answer for a path contains a text.
async fn shows(dev: &DevCluster, path: &str, part: &str) {
    let probe = async || {
        let text = dev.read(path).await.to_string();
        if text.contains(part) { Ok(()) } else { Err(text) }
    };
    wait::until(part, DEADLINE, probe).await.unwrap();
}

/// A service whose processes all report to one file in its volume. The sidecar's first run fails.
fn definition() -> Value {
    let main = "trap 'echo signal >> data/log; exit' USR1
         echo main \"$2\" $(cat made conf/key) $(stat -Lc %a conf/key) $(ulimit -n) >> data/log
         touch started; until rm data/crash 2> /dev/null; do sleep 0.05; done";
    let sidecar = format!(
        "echo $KEY; [ -e tried ] || {{ touch tried; exit 3; }}
         trap 'echo sidecar >> data/log; exit' TERM; touch beside; {LOOP}"
    );
    json!({
        "name": "db", "role": "data", "resources": {"cpus": 0.5, "mem": "256MiB"},
        "volumes": [{"name": "data", "size": "32MiB"}],
        "command": main, "args": ["first", "a  b"],
        "env": {"KEY": {"secret": "key"}},
        "files": [
            {"path": "data/name", "template": "{{ instance.name }}\n"},
            {"path": "conf/key", "secret": "key"},
        ],
        "init": [
            {"command": ["cp", "data/name", "made"]},
            {"command": "echo init $(cat made) $KEY >> data/log"},
        ],
        "sidecars": [{"name": "side", "command": sidecar, "env": {"KEY": "own"}}],
        "ready": {"command": "ls started beside && [ $KEY = pw ]", "interval": "100ms"},
        "stop": {"signal": "SIGUSR1",
            "command": "echo $HOLDFAST_STOP $HOLDFAST_INSTANCES $KEY >> data/log; false"},
        "limits": {"nofile": 321},
    })
}

async fn start(dev: &DevCluster, definition: &Value) {
    let file = dev.dir().join("value");
    fs::write(&file, "pw\n").unwrap();
    cli(dev, &format!("secret set key --role data --from-file {}", file.display()));
    apply(dev, definition).await;
    shows(dev, "/api/v1/services/db", r#""state":"ready""#).await;
}

/// Ends the command while the master is down, and waits until the same task is ready again.
async fn restart_without_a_master(dev: &mut DevCluster) {
    let data = dev.work_dir(0).join("volumes/roles/data/db-0-data");
    dev.cluster.terminate(&[Member::Master(0)], &[Signal::KILL]).await.unwrap();
    fs::write(data.join("log"), "").unwrap();
    fs::write(data.join("crash"), "").unwrap();
    let probe = async || {
        let log = fs::read_to_string(data.join("log")).unwrap();
        if log.contains("main") { Ok(log) } else { Err(log) }
    };
    let log = wait::until("the restart", DEADLINE, probe).await.unwrap();
    fs::write(data.join("log"), log.strip_prefix("sidecar\n").unwrap()).unwrap();
    assert_success(&dev.resume());
    shows(dev, "/api/v1/services/db", "TASK_FINISHED").await;
    shows(dev, "/api/v1/services/db", r#""state":"ready""#).await;
}

async fn stop(dev: &DevCluster, mut definition: Value, runs: usize) {
    definition["instances"] = json!(0);
    apply(dev, &definition).await;
    shows(dev, "/tasks", "TASK_KILLED").await;
    assert_eq!(cli(dev, "task logs db-0 --sidecar side"), "own\nown\n".repeat(runs));
    assert!(cli(dev, "task logs db-0 --stderr").contains("the stop command failed"));
    let log = fs::read_to_string(dev.work_dir(0).join("volumes/roles/data/db-0-data/log")).unwrap();
    assert_eq!(log, "init db-0 pw\nmain a  b db-0 pw 600 321\nremove 0 pw\nsignal\nsidecar\n");
}

#[tokio::test]
async fn the_processes_of_an_instance_run_in_order_and_outlive_the_agent() {
    let mut dev = DevCluster::start(1, 1);
    start(&dev, &definition()).await;
    dev.cluster.terminate(&[Member::Agent(0)], &[Signal::KILL]).await.unwrap();
    assert_success(&dev.resume());
    stop(&dev, definition(), 1).await;
}

#[tokio::test]
async fn a_failed_init_step_is_named_and_a_stop_interrupts_a_slow_one() {
    let dev = DevCluster::start(1, 1);
    let service = |name: &str, step: &str| {
        json!({"name": name, "role": "data", "resources": {"cpus": 0.1, "mem": "64MiB"},
            "command": ["sleep", "600"], "init": [{"name": name, "command": step}]})
    };
    for definition in [service("slow", "sleep 600"), service("broken", "exit 4")] {
        apply(&dev, &definition).await;
    }
    shows(&dev, "/api/v1/services/broken", "Init step 'broken': Command exited with status 4")
        .await;
    shows(&dev, "/api/v1/services/slow", "running the init step 'slow'").await;
    cli(&dev, "task kill slow-0 --wait");
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn an_instance_with_an_image_gets_its_files_limits_and_capabilities() {
    let registry = Registry::start();
    let cgroups = CgroupRoot::new();
    let flags = ["--isolation=auto".to_owned(), registry.flag(), cgroups.flag()];
    let flags = flags.map(|flag| flag.replacen("--", "--agent-flag=", 1));
    let mut dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    registry.push_busybox("base:1", &["--config.user", "app"]);
    let mut definition = definition();
    definition["image"] = json!("base:1");
    definition["limits"]["shm"] = json!("100MiB");
    definition["capabilities"] = json!(["IPC_LOCK"]);
    let report = "#!/bin/sh\ngrep -h CapEff /proc/1/status /proc/self/status
                  grep -o size=102400k /proc/mounts; stat -c %U $0; echo $KEY";
    let file = json!({"path": "/opt/report", "content": report, "mode": "0755"});
    definition["files"].as_array_mut().unwrap().push(file);
    let other_user = json!({"command": "touch shared > /dev/stdout", "user": "nobody"});
    definition["init"].as_array_mut().unwrap().push(other_user);
    start(&dev, &definition).await;
    restart_without_a_master(&mut dev).await;
    let expected = "CapEff:\t0000000000004000\n".repeat(2) + "size=102400k\napp\npw\n";
    assert_eq!(cli(&dev, "task exec db-0 -- /opt/report"), expected);
    stop(&dev, definition, 2).await;
    assert!(cgroups.executors().is_empty());
}
