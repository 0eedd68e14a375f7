//! Tests quota, weights and maintenance through the CLI, and that quota and weights survive the
//! loss of every process (F02).

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, stderr_of};
use crate::support::wait;

fn run_cli(dev: &DevCluster, line: &str) -> Result<String, i32> {
    let masters = dev.cluster.masters().join(",");
    let words = line.split_whitespace();
    let arguments: Vec<&str> = ["--master", masters.as_str()].into_iter().chain(words).collect();
    let output = holdfast(&arguments);
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(output.status.code().unwrap_or_else(|| panic!("{}", stderr_of(&output))))
    }
}

#[tokio::test]
async fn quota_and_weights_by_command_line() {
    let dev = DevCluster::start_with(1, 1, &["--agent-resources", "cpus:4;mem:1024;disk(ads):100"]);
    let run = |line: &str| run_cli(&dev, line);
    let set = "quota set ads --guarantee cpus:1 --limit cpus:2;mem:0";
    assert!(run(&format!("{set} --dry-run")).unwrap().contains("would be accepted"));
    assert_eq!(run("-o json quota list").unwrap().trim(), "[]");
    assert_eq!(run(set).unwrap().trim(), "quota of role ads set");
    let listed = run("quota list").unwrap();
    for text in ["ads", "cpus 1", "cpus 2, mem 0 MiB", "disk 100 MiB"] {
        assert!(listed.contains(text), "'{listed}' lacks '{text}'");
    }
    assert_eq!(run("quota set ads --limit disk:99"), Err(1));
    assert_eq!(
        run("quota set ads --limit disk:99 --force").unwrap().trim(),
        "quota of role ads set"
    );
    let masters = dev.cluster.masters().join(",");
    let output = holdfast(&["--master", &masters, "quota", "set", "ads", "--limit", "cpus:2"]);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(warning.contains("drops the limit of disk 99 MiB"), "{warning}");
    assert_eq!(run("quota set web --guarantee cpus:5"), Err(1));
    assert_eq!(run("quota set web"), Err(2));
    assert_eq!(run("quota set a/b --limit cpus:1"), Err(1));
    assert_eq!(run("quota remove ads"), Err(2), "must not prompt on a pipe");
    assert_eq!(run("quota remove ads --yes").unwrap().trim(), "quota of role ads removed");
    assert_eq!(run("quota remove ads --yes"), Err(1));

    assert_eq!(run("weight set ads=2.5 *=3 --key w").unwrap().trim(), "weight set for ads, *");
    assert_eq!(run("weight set ads=0"), Err(2));
    let weights = json!([{"role": "*", "weight": 3.0}, {"role": "ads", "weight": 2.5}]);
    let listed = run("-o json weight list").unwrap();
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap(), weights);
    assert!(run("-o wide role list").unwrap().contains("2.5"));
    dev.assert_no_errors();
}

/// F02: after every process is killed, the masters alone restore quota, weights and reservations.
/// Nothing changes when the agent returns.
#[tokio::test]
async fn f02_quota_and_weights_survive_a_full_restart() {
    let mut dev =
        DevCluster::start_with(3, 1, &["--agent-resources", "cpus:4;mem:1024;disk(ads):100"]);
    run_cli(&dev, "quota set ads --guarantee cpus:1 --limit cpus:2").unwrap();
    run_cli(&dev, "weight set ads=2.5").unwrap();
    let before = [dev.read("/roles").await, dev.read("/quota").await, dev.read("/weights").await];
    let members: Vec<Member> = dev.cluster.members().collect();
    for member in &members {
        dev.cluster.signal(*member, Signal::KILL).unwrap();
    }
    dev.cluster.wait_for_exit(&members, DEADLINE).await.unwrap();
    for master in 0..3 {
        dev.cluster.start(Member::Master(master)).unwrap();
    }
    let after = [dev.read("/roles").await, dev.read("/quota").await, dev.read("/weights").await];
    assert_eq!(after, before);
    let quota = json!({"type": "GET_QUOTA"});
    let status = dev.post("/api/v1", &[], &quota).await.json();
    assert_eq!(status["get_quota"]["status"], before[1]);
    dev.cluster.save().unwrap();
    assert_success(&dev.resume());
    assert_eq!(dev.slave(0).await["reserved_resources"]["ads"]["disk"], 100.0);
    assert_eq!(dev.read("/roles").await, before[0]);
}

/// `maintenance start` removes a machine's agent, and the agent returns after `maintenance stop`.
#[tokio::test]
async fn maintenance_by_command_line() {
    let dev = DevCluster::start_with(1, 1, &["--agent-resources", "cpus:4;mem:1024;disk(ads):100"]);
    let run = |line: &str| run_cli(&dev, line);
    let host = dev.slave(0).await["hostname"].as_str().unwrap().to_owned();
    let file = dev.dir().join("schedule.json");
    let schedule = json!({"windows": [{"machine_ids": [{"hostname": host}],
        "unavailability": {"start": {"nanoseconds": 5_000_000_000_i64}}}]});
    std::fs::write(&file, schedule.to_string()).unwrap();
    assert_eq!(run(&format!("maintenance start {host} --yes")), Err(1));
    assert_eq!(
        run(&format!("maintenance set -f {}", file.display())).unwrap().trim(),
        "maintenance schedule set"
    );
    let listed = run("maintenance schedule").unwrap();
    assert!(listed.contains(&host) && listed.contains("1970-01-01T00:00:05Z"), "{listed}");
    assert!(run("maintenance status").unwrap().contains("draining"));
    assert_eq!(run(&format!("maintenance start {host}")), Err(2), "must not prompt on a pipe");
    assert_eq!(
        run(&format!("maintenance start {host} --yes")).unwrap().trim(),
        format!("maintenance started on {host}")
    );
    assert!(run("maintenance status").unwrap().contains("down"));
    let slaves = dev.client.get(&dev.leader_address().await, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"], json!([]), "the agent is removed at once");
    assert_eq!(
        run(&format!("maintenance stop {host}")).unwrap().trim(),
        format!("maintenance stopped on {host}")
    );
    wait::until("the agent is back", DEADLINE, async || match dev.slave(0).await["active"] {
        Value::Bool(true) => Ok(()),
        ref other => Err(other.to_string()),
    })
    .await
    .unwrap();
    assert_eq!(dev.slave(0).await["reserved_resources"]["ads"]["disk"], 100.0);
}
