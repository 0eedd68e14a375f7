//! `holdfast service logs`.

use std::io::{BufRead as _, BufReader};

use chaos::cluster::Member;

use super::cli::{IDLE, apply, failure, run, spawn, stdout};
use crate::support::harness::{DEADLINE, DevCluster, stderr_of};
use crate::support::wait;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test]
async fn logs_of_all_instances_are_followed_until_they_stop() {
    let dev = DevCluster::start(1, 2);
    let script = "echo one; until test -e go; do sleep 0.1; done; echo two; exec sleep 600";
    let definition = IDLE.replace("exec sleep 600", script) + "placement: {spread: agent}\n";
    stdout(apply(&dev, &definition, &["--wait"]));
    let text = |line| stdout(run(&dev, &words(line)));
    let mut follower = spawn(&dev, &words("service logs idle -f"), "");
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut first: Vec<String> = lines.by_ref().take(2).collect();
    first.sort();
    assert_eq!(first, ["idle-0 | one", "idle-1 | one"]);
    text("task exec idle-1 touch go");
    assert_eq!(lines.next().unwrap(), "idle-1 | two");

    assert_eq!(text("service logs idle-1"), "one\ntwo\n");
    assert_eq!(text("service logs idle -n 1"), "idle-0 | one\nidle-1 | two\n");
    for (line, expected) in [
        ("service logs idle-2", "no service matches 'idle-2'"),
        ("service logs idle --previous", "no task of idle has ended"),
    ] {
        assert!(failure(&run(&dev, &words(line)), 1).contains(expected), "{line}");
    }
    text("service stop idle --wait");
    assert!(follower.wait().unwrap().success());

    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    let partial = run(&dev, &words("service logs idle -n 1"));
    assert!(failure(&partial, 1).contains("holdfast: idle-"), "{partial:?}");
    assert_eq!(partial.stdout.lines().count(), 1, "{partial:?}");
}

#[tokio::test]
async fn logs_of_a_crashed_instance_are_those_of_its_last_task() {
    let dev = DevCluster::start(1, 1);
    let definition = IDLE.replace("exec sleep 600", "echo out; echo cause >&2; exit 3");
    stdout(apply(&dev, &definition.replace("instances: 2", "instances: 1"), &[]));
    let crashed = async || {
        let output = run(&dev, &words("service logs idle -f"));
        let note = stderr_of(&output);
        if note.contains("has ended (failed); --stderr") { Ok(output) } else { Err(note) }
    };
    assert_eq!(stdout(wait::until("a crash", DEADLINE, crashed).await.unwrap()), "out\n");
    assert_eq!(stdout(run(&dev, &words("service logs idle-0 --previous --stderr"))), "cause\n");
}
