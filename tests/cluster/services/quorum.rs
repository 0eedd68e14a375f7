//! Instances restart, and can be examined, while the masters have no quorum.

use std::{fs, thread};

use chaos::cluster::Member;

use super::cli::{apply, inspect, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster, stderr_of};
use crate::support::wait;

/// The init step fails in a sandbox that still has the files of an earlier run.
const SERVICE: &str = r#"
name: db
role: db
env: {KEY: {secret: key}}
files: [{path: reason, template: "{{ start }}"}, {path: key, secret: key}]
init: [{command: mkdir made}]
sidecars: [{name: side, command: exec sleep 600}]
command: |
  echo $HOLDFAST_START $(cat reason) $KEY $(cat key) | tee -a OUT/starts
  touch up
  until rm OUT/crash 2> /dev/null; do sleep 0.1; done
  exit 3
ready: {command: test -e up, interval: 100ms, timeout: 5m}
resources: {cpus: 0.1, mem: 64MiB}
volumes: [{name: data, size: 16MiB}]
"#;
const STARTS: &str = "bootstrap bootstrap pw pw\nrestart restart pw pw\n";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test]
async fn a_crashed_instance_restarts_in_place_and_the_masters_keep_it() {
    let (mut dev, folder) = (DevCluster::start(3, 1), tempfile::tempdir().unwrap());
    let out = folder.path().to_str().unwrap();
    fs::write(format!("{out}/key"), "pw").unwrap();
    stdout(run(&dev, &words(&format!("secret set key --role db --from-file {out}/key"))));
    stdout(apply(&dev, &SERVICE.replace("OUT", out), &["--wait"]));
    let task_id = inspect(&dev, "db")["instances"][0]["task_id"].clone();
    let leader = dev.leader().await;
    let followers = [1, 2].map(|it| Member::Master((leader + it) % 3));
    dev.cluster.stop_members(&[followers[0], followers[1], Member::Agent(0)]).await.unwrap();
    fs::write(format!("{out}/crash"), "").unwrap();
    dev.cluster.start(Member::Agent(0)).unwrap();
    let starts = || fs::read_to_string(format!("{out}/starts")).unwrap();
    let restarted = async || if starts() == STARTS { Ok(()) } else { Err(starts()) };
    wait::until("the restart", DEADLINE, restarted).await.unwrap();

    let reads = [
        ("service list", "(stale)"),
        ("service inspect db", "ready (stale)"),
        ("service events db", "db-0"),
        ("agent list", "active (stale)"),
        ("volume list --field agent=S0 -o json", r#""stale": true"#),
        ("task logs db-0", "bootstrap"),
        ("service logs db", "bootstrap"),
        ("task exec db-0 cat reason", "restart"),
    ];
    thread::scope(|scope| {
        for (line, expected) in reads {
            let dev = &dev;
            scope.spawn(move || {
                let output = run(dev, &words(line));
                assert!(stderr_of(&output).contains("stale state"), "{output:?}");
                assert!(stdout(output).contains(expected), "{line}");
            });
        }
    });
    let agent = dev.cluster.listen_addresses(Member::Agent(0))[0];
    let direct = format!("task exec --agent-address {agent} db-0 cat key");
    assert_eq!(stdout(run(&dev, &words(&direct))), "pw");

    dev.cluster.start(followers[0]).unwrap();
    let reported = async || {
        let instance = dev.read("/api/v1/services/db").await["instances"][0].take();
        let is_reported = instance["healthy"] == true && !instance["last_exit"].is_null();
        if is_reported { Ok(instance) } else { Err(instance.to_string()) }
    };
    let instance = wait::until("the report of the crash", DEADLINE, reported).await.unwrap();
    assert_eq!(instance["task_id"], task_id);
    assert_eq!(instance["last_exit"]["message"], "Command exited with status 3");
    stdout(run(&dev, &words("service stop db --wait")));
    assert_eq!(stdout(run(&dev, &words("task logs db-0"))), STARTS);
}

#[tokio::test]
async fn a_gone_agent_gets_no_request() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.cluster.listen_addresses(Member::Agent(0))[0];
    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    stdout(run(&dev, &words("agent gone S0 --yes")));
    let listener = std::net::TcpListener::bind(agent).unwrap();
    listener.set_nonblocking(true).unwrap();
    let output = run(&dev, &words(&format!("task logs db-0 --agent-address {agent}")));
    assert!(stderr_of(&output).contains(&format!("agent at {agent} is gone")), "{output:?}");
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
