//! `holdfast drill live`. `tests/workloads/live_drill.py` also kills it halfway.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, command, holdfast, stderr_of};
use crate::support::wait;

/// Starts a drill. Returns it and the leader's index once that master has accepted its isolation.
fn start_until_isolation(dev: &DevCluster, flag: &str) -> (Child, usize) {
    let masters = dev.cluster.masters().join(",");
    let mut drill = command(&["drill", "live", "--master", &masters, "--yes", "-o=json", flag]);
    let mut drill = drill.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(drill.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let id = lines.find_map(|line| {
        eprintln!("{line}");
        line.strip_suffix(" isolated")?.rsplit(' ').next()?.parse::<usize>().ok()
    });
    let Some(id) = id else { panic!("the drill has ended: {:?}", drill.wait_with_output()) };
    (drill, id - 1)
}

fn report_of(drill: Child, code: i32) -> Value {
    let output = drill.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(code), "{report:#}");
    report
}

/// Keeps an agent from the successor until that has given the lead back.
async fn strand_agent(dev: &DevCluster, isolated: usize) {
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    let witness = &dev.cluster.masters()[(isolated + 1) % 3];
    for is_back in [false, true] {
        wait::until("the leader changes", DEADLINE, async || {
            let leader = dev.client.get(witness, "/api/v1/server").await?["leader"]["id"].take();
            let has_changed = !leader.is_null() && (leader == isolated + 1) == is_back;
            has_changed.then_some(()).ok_or_else(|| format!("master {leader} leads"))
        })
        .await
        .unwrap();
    }
    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
}

#[tokio::test]
#[ignore = "system: needs the CPUs to itself"]
async fn a_failed_successor_is_named_and_gives_the_lead_back_even_if_the_drill_is_killed() {
    let dev = DevCluster::start_with(3, 2, &["--master-flag=election-timeout=500ms"]);
    let (drill, isolated) = start_until_isolation(&dev, "--rounds=2");
    strand_agent(&dev, isolated).await;
    let report = report_of(drill, 1);
    let [_, failover] = &report["failovers"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(failover["final_leader"], isolated + 1);
    let violation = report["violations"][0].as_str().unwrap();
    assert!(violation.starts_with(&format!("master {} (", failover["new_leader"])), "{violation}");
    assert!(violation.contains(&dev.agent_id(0).await), "{violation}");

    let (mut drill, isolated) = start_until_isolation(&dev, "--rounds=1");
    drill.kill().unwrap();
    strand_agent(&dev, isolated).await;
    drill.wait().unwrap();
}

#[tokio::test]
#[ignore = "system: needs the CPUs to itself"]
async fn a_crashing_instance_and_a_dead_agent_are_skipped() {
    let dev = DevCluster::start(3, 2);
    let (master, file) = (dev.leader_address().await, dev.dir().join("loop.json"));
    let service = json!({
        "name": "loop", "role": "db", "command": "sleep 2; exit 1",
        "resources": {"cpus": 0.1, "mem": 32},
    });
    std::fs::write(&file, service.to_string()).unwrap();
    assert_success(&holdfast(&[
        "service",
        "apply",
        "--master",
        &master,
        "-f",
        file.to_str().unwrap(),
    ]));
    wait::until("the instance crashes", DEADLINE, async || {
        let status = dev.read("/api/v1/services/loop").await;
        let failures = status["instances"][0]["failures"].as_u64();
        failures.filter(|it| *it > 0).ok_or_else(|| status.to_string())
    })
    .await
    .unwrap();
    let (id, address) = (dev.agent_id(0).await, &dev.cluster.layout().agents[0].http);

    let (drill, _) = start_until_isolation(&dev, "--rounds=2");
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    let report = report_of(drill, 0);
    let agent = format!("agent {id} ({address}): stopped responding during the drill");
    assert_eq!(report["skipped"], json!([agent, "loop-0: it was crashing before the drill"]));
    assert!(report["failovers"][3]["writes_gap_ms"].is_u64(), "{report}");
}

#[tokio::test]
#[ignore = "system: needs the CPUs to itself"]
async fn fails_over_twice_and_then_refuses_a_degraded_cluster() {
    let dev = DevCluster::start(3, 1);
    let (master, page) = (dev.leader_address().await, dev.dir().join("drill.html"));
    let flag = format!("--report={}", page.display());
    let drill = || holdfast(&["drill", "live", "--master", &master, "--yes", "-o=json", &flag]);
    let output = drill();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["failovers"][0]["fault"], "transfer");
    assert_eq!(report["failovers"][1]["fault"], "isolate");
    assert_eq!(report["skipped"], json!([]));
    assert!(std::fs::read_to_string(page).unwrap().contains("FRAMEWORKS MS"));
    assert_eq!(dev.read("/api/v1/reservations").await, json!([]));
    assert_eq!(dev.read("/frameworks").await["frameworks"], json!([]));

    let output = holdfast(&["drill", "live", "--master", &master, "--yes", "--max-gap=1ms"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains("; --max-gap is 1 ms"), "{output:?}");

    let other = dev.cluster.masters().iter().position(|it| *it != master).unwrap();
    dev.cluster.stop_members(&[Member::Master(other)]).await.unwrap();
    dev.leader().await;
    let refusal = stderr_of(&drill());
    assert!(refusal.contains("cannot spare a master: it is degraded"), "{refusal}");
    assert!(refusal.contains("(409)"), "{refusal}");
}
