//! `holdfast service` against a local cluster.

use std::io::Write as _;
use std::process::{Child, Output, Stdio};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DevCluster, command, stderr_of};

/// A service that starts at once and needs only `sh`.
pub(super) const IDLE: &str = "\
name: idle
role: db
instances: 2
command: exec sleep 600
resources: {cpus: 0.1, mem: 32MiB}
ports: [main]
volumes: [{name: data, path: data, size: 64MiB}]
health: {command: 'true', interval: 200ms}
";

/// Starts an operator command with `input` as its standard input.
pub(super) fn spawn(dev: &DevCluster, arguments: &[&str], input: &str) -> Child {
    let mut command = command(&["--master", &dev.cluster.masters().join(",")]);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child
}

/// Runs an operator command.
pub(super) fn run(dev: &DevCluster, arguments: &[&str]) -> Output {
    spawn(dev, arguments, "").wait_with_output().unwrap()
}

/// Runs `service apply` with a definition.
pub(super) fn apply(dev: &DevCluster, definition: &str, flags: &[&str]) -> Output {
    let arguments = [&["service", "apply", "-f", "-"], flags].concat();
    spawn(dev, &arguments, definition).wait_with_output().unwrap()
}

/// Returns the standard output of a command that must have succeeded.
#[track_caller]
pub(super) fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", stderr_of(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the standard error of a command that must have exited with `code`.
#[track_caller]
pub(super) fn failure(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", stderr_of(output));
    stderr_of(output)
}

pub(super) fn inspect(dev: &DevCluster, name: &str) -> Value {
    serde_json::from_str(&stdout(run(dev, &["service", "inspect", name, "-o", "json"]))).unwrap()
}

fn task_ids(dev: &DevCluster) -> Vec<Value> {
    let service = inspect(dev, "idle");
    service["instances"].as_array().unwrap().iter().map(|it| it["task_id"].clone()).collect()
}

/// Lists the volumes that are not in the trash.
fn volume_ids(dev: &DevCluster) -> Vec<String> {
    let list = stdout(run(dev, &["volume", "list", "--sort-by=id", "-o", "json"]));
    let list: Vec<Value> = serde_json::from_str(&list).unwrap();
    let kept = list.iter().filter(|volume| volume["restorable_for"].is_null());
    kept.map(|volume| volume["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn every_subcommand_changes_what_it_says() {
    let dev = DevCluster::start(1, 2);
    let service = |line: &str| {
        stdout(run(&dev, &["service"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()))
    };
    assert!(stdout(apply(&dev, IDLE, &["--dry-run"])).starts_with("service idle would be created"));
    assert_eq!(service("list -o json").trim(), "[]");

    assert!(stdout(apply(&dev, IDLE, &["--wait"])).contains("idle-1    running  yes"));
    assert_eq!(stdout(apply(&dev, IDLE, &[])), "service idle unchanged\n");
    assert!(service("list").contains("idle  ready  2/2    db"), "{}", service("list"));
    assert!(service("inspect idle").contains("data 64MiB"));
    let first = task_ids(&dev);

    service("restart idle-1 --wait --key once");
    let second = task_ids(&dev);
    assert!(second[0] == first[0] && second[1] != first[1], "{first:?} {second:?}");
    service("restart idle-1 --wait --key once");
    assert_eq!(task_ids(&dev), second);
    service("restart idle --wait");
    assert!(task_ids(&dev).iter().all(|id| !second.contains(id)));

    stdout(run(&dev, &["task", "exec", "idle-1", "--", "touch", "data/old"]));
    service("replace idle-1 --wait");
    stdout(run(&dev, &["task", "exec", "idle-1", "--", "test", "!", "-e", "data/old"]));

    let volumes = volume_ids(&dev);
    let scaled: Value = serde_json::from_str(&service("scale idle 1 --wait -o json")).unwrap();
    assert_eq!(scaled["differences"], json!(["instances: 2 -> 1"]));
    assert_eq!(scaled["service"]["running"], 1);
    assert!(service("inspect idle").contains("kept volumes"));
    service("delete idle --wait");
    assert_eq!(volume_ids(&dev), volumes);
    failure(&run(&dev, &["service", "inspect", "idle"]), 1);
    service("delete idle --delete-volumes --yes --wait");
    assert_eq!((volumes.len(), volume_ids(&dev).len()), (2, 0));
    dev.assert_no_errors();
}

#[tokio::test]
async fn wait_survives_a_leader_change() {
    let dev = DevCluster::start(3, 1);
    let gate = dev.dir().join("gate");
    let definition = IDLE.replace("'true'", &format!("test -e {}", gate.display()));
    stdout(apply(&dev, &definition, &[]));
    let mut waiting = spawn(&dev, &["service", "apply", "-f", "-", "--wait"], &definition);
    // The first progress line shows that the command is polling.
    let mut progress = std::io::BufReader::new(waiting.stderr.take().unwrap());
    let mut line = String::new();
    std::io::BufRead::read_line(&mut progress, &mut line).unwrap();
    assert!(line.starts_with("idle: deploying, 0/2 ready"), "{line}");

    dev.cluster.signal(Member::Master(dev.leader().await), Signal::KILL).unwrap();
    std::fs::write(gate, "").unwrap();
    assert!(stdout(waiting.wait_with_output().unwrap()).contains("idle-1    running  yes"));
}
