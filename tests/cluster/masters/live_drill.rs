//! `holdfast drill live`. `tests/workloads/live_drill.py` also kills it halfway.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Output, Stdio};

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
    let mut dev = DevCluster::start(3, 2);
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
    let name = async |index: usize| {
        let address = &dev.cluster.layout().agents[index].http;
        format!("agent {} ({address})", dev.agent_id(index).await)
    };
    let (dead, alive) = (name(0).await, name(1).await);

    let (drill, _) = start_until_isolation(&dev, "--rounds=2");
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    let report = report_of(drill, 0);
    let mut skipped = [
        format!("{dead}: stopped responding during the drill"),
        // A new leader deletes nothing until every agent has registered or timed out.
        format!("{alive}: canaries are not removed yet; see `holdfast purge list`"),
        "loop-0: it was crashing before the drill".to_owned(),
    ];
    skipped.sort();
    assert_eq!(report["skipped"], json!(skipped));
    assert!(report["failovers"][3]["writes_gap_ms"].is_u64(), "{report}");

    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    dev.cluster.start(Member::Agent(0)).unwrap();
    wait::until("the canaries are removed", DEADLINE, async || {
        let left = dev.read("/api/v1/reservations?role=holdfast-drill").await;
        if left == json!([]) { Ok(()) } else { Err(left.to_string()) }
    })
    .await
    .unwrap();
}

/// Runs a command in `home`, which also has its contexts.
fn run_in(home: &Path, context: &str, line: &str) -> Output {
    let mut command = command(&line.split_whitespace().collect::<Vec<_>>());
    command.env("XDG_CONFIG_HOME", home).env("HOLDFAST_CONTEXT", context);
    command.current_dir(home).output().unwrap()
}

/// Runs the commands of the packaged service with further flags, and returns the drill's JSON.
fn run_unit(home: &Path, flags: &str) -> Value {
    let unit = include_str!("../../../packaging/systemd/holdfast-drill.service");
    let value = |name: &str| {
        unit.lines().find_map(|it| it.strip_prefix(&format!("Environment={name}="))).unwrap()
    };
    let unit = unit
        .replace("${CREDENTIALS_DIRECTORY}", ".")
        .replace("${DRILL_INTERVAL}", value("DRILL_INTERVAL"))
        .replace("$DRILL_FLAGS", &format!("{} -o=json {flags}", value("DRILL_FLAGS")));
    let mut last = Vec::new();
    for line in unit.lines().filter_map(|it| it.strip_prefix("ExecStart=/usr/local/bin/holdfast")) {
        let output = run_in(home, value("HOLDFAST_CONTEXT"), line);
        assert!(output.status.success(), "{line}: {output:?}");
        last = output.stdout;
    }
    serde_json::from_slice(&last).unwrap()
}

#[tokio::test]
#[ignore = "system: needs the CPUs to itself"]
async fn the_timer_fails_over_twice_and_the_cluster_keeps_each_result() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let write = |name: &str, text: &str| std::fs::write(home.join(name), text).unwrap();
    write("users", r#"{"credentials": [{"principal": "ops", "secret": "s"}]}"#);
    let users = format!("--master-flag=credentials={}/users", home.display());
    let dev = DevCluster::start_with(3, 1, &[&users, "--master-flag=authenticate-http"]);
    let master = &dev.cluster.masters()[0];
    write("ops", &format!("context.ops = {{master='{master}', principal='ops', secret='s'}}"));
    write("db", "{name: db, role: db, command: exec sleep 600, resources: {cpus: 0.1}}");
    let ops = |line: &str| {
        let output = run_in(home, "ops", line);
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    ops("context import ops");
    ops("service apply -f db --wait");
    ops("principal create drill --drill --file drill.toml");

    let report = run_unit(home, "--report=drill.html");
    assert_eq!(report["failovers"][0]["fault"], "transfer");
    assert_eq!(report["failovers"][1]["fault"], "isolate");
    assert_eq!((&report["skipped"], &report["instances"]), (&json!([]), &json!(1)));
    assert!(report["started_at"].as_f64() < report["ended_at"].as_f64(), "{report}");
    assert!(std::fs::read_to_string(home.join("drill.html")).unwrap().contains("FRAMEWORKS MS"));
    for list in ["reservation list", "framework list"] {
        assert!(!ops(list).contains("holdfast-drill"), "{list}");
    }
    assert!(!ops("operation list").contains("UNRESERVE"));
    for list in ["operation list --field drill=true", "operation list -o=json"] {
        assert!(ops(list).contains("UNRESERVE"), "{list}");
    }
    assert!(ops("status").contains("failover was last shown to work"));
    assert!(ops("server elections").contains(" drill"));
    assert_eq!(run_unit(home, "")["outcome"], "skipped", "the timer of a second host");

    let drill = || run_in(home, "drill", "drill live --yes --max-gap=1ms");
    assert_eq!(drill().status.code(), Some(1));
    dev.cluster.stop_members(&[Member::Master(1)]).await.unwrap();
    let refusal = drill();
    assert_eq!(refusal.status.code(), Some(5), "{}", stderr_of(&refusal));
    let results: Vec<Value> = serde_json::from_str(&ops("drill results -o=json")).unwrap();
    let outcomes: Vec<&Value> = results.iter().map(|it| &it["outcome"]).collect();
    assert_eq!(outcomes, ["skipped", "failed", "passed"]);
    assert_eq!(results[0]["elections"], 0);
    for (result, reason) in results.iter().zip(["it is degraded", "; --max-gap is 1 ms"]) {
        assert!(result["reason"].as_str().unwrap().contains(reason), "{result}");
    }
}
