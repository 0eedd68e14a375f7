//! Smoke tests for the drills and benchmarks: a short run of each ends without a violation.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use chaos::client::Outcome;
use chaos::cluster::process;
use chaos::cluster::process::Signal;
use serde_json::Value;

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, command, holdfast, operator_call, stderr_of,
};
use crate::support::wait;

#[tokio::test]
async fn leader_kill_finds_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let credentials = folder.path().join("credentials.json");
    let list = r#"{"credentials": [{"principal": "ops", "secret": "s3cret"}]}"#;
    fs::write(&credentials, list).unwrap();
    let flag = format!("credentials={}", credentials.display());
    let dev =
        DevCluster::start_with(3, 2, &["--master-flag", &flag, "--master-flag=authenticate-http"]);
    let dir = dev.dir();
    let output = holdfast(&["drill", "leader-kill", "--rounds=1", "--dir", dir.to_str().unwrap()]);
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", stderr_of(&output));
    assert!(table.contains(" 0 violations"), "{table}");
}

#[tokio::test]
async fn framework_failover_finds_nothing() {
    let dev = DevCluster::start_with(3, 2, &["--master-flag", "allocation-interval=100ms"]);
    let dir = dev.dir();
    let dir = dir.to_str().unwrap();
    let output =
        holdfast(&["drill", "framework-failover", "--rounds=1", "--tasks=4", "--dir", dir]);
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", stderr_of(&output));
    assert!(table.contains(" 0 violations"), "{table}");
}

/// Grows three masters to five, shrinks to three new ones, and checks that those can be restarted.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn replace_members_finds_nothing() {
    let mut dev = DevCluster::start(3, 1);
    let dir = dev.dir();
    let dir = dir.to_str().unwrap();
    let output = holdfast(&["drill", "replace-members", "--dir", dir]);
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", stderr_of(&output));
    assert!(table.contains(" 0 violations"), "{table}");
    assert_success(&holdfast(&["dev", "stop", "--dir", dir]));
    assert_success(&dev.resume());
    let ids: Vec<u64> = dev.cluster.layout().masters.iter().map(|master| master.id).collect();
    assert_eq!(ids, [4, 5, 6]);
    dev.leader().await;
}

/// Runs a few seconds of CPU and disk load. Only a long run can show whether load causes elections;
/// this test checks that the drill reports the count.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn quiet_leader_counts_elections() {
    let dev = DevCluster::start(3, 1);
    let dir = dev.dir();
    let dir = dir.to_str().unwrap();
    let output = holdfast(&["drill", "quiet-leader", "--for=2secs", "--hogs=1", "--dir", dir]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains(" after term "), "{stdout}{}", stderr_of(&output));
    assert_eq!(output.status.success(), stdout.contains(" 0 elections after"), "{stdout}");
    assert!(!stdout.contains(" 0 acknowledged"), "{stdout}");
}

/// Runs each agent drill on one cluster, for the least number of rounds that covers its cases.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn drills_on_agents_find_nothing() {
    let flags =
        ["allocation-interval=100ms", "agent-ping-timeout=1secs", "max-agent-ping-timeouts=2"];
    let flags: Vec<&str> = flags.iter().flat_map(|flag| ["--master-flag", flag]).collect();
    let dev = DevCluster::start_with(3, 2, &flags);
    let dir = dev.dir();
    let dir = dir.to_str().unwrap();
    for (drill, rounds) in [
        ("agent-kill-mid-operation", "5"),
        ("agent-reboot", "3"),
        ("agent-partition", "10"),
        ("stale-checkpoint", "4"),
        ("masters-wiped", "2"),
        ("disk-full", "5"),
    ] {
        let output = holdfast(&["drill", drill, "--rounds", rounds, "--dir", dir]);
        let table = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{drill}: {table}{}", stderr_of(&output));
        assert!(table.contains(" 0 violations"), "{drill}: {table}");
        assert!(!format!("{table}{}", stderr_of(&output)).contains("skipped: "), "{table}");
    }
}

/// Runs the storm drill for a few seconds and checks its report.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn storm_finds_nothing() {
    let dev = DevCluster::start_with(3, 3, &["--master-flag", "allocation-interval=100ms"]);
    let report = dev.dir().join("report.html");
    let output = storm(&dev, &report);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", stderr_of(&output));
    assert!(stdout.contains(" operations checked, 0 violations"), "{stdout}");
    let page = fs::read_to_string(&report).unwrap();
    assert!(page.contains("Nothing was lost") && page.contains("<svg"), "{page}");
}

/// Ctrl-C stops a run, which must heal its faults and remove its reservations.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn interrupted_run_cleans_up() {
    let dev = DevCluster::start(3, 1);
    let dir = dev.dir();
    let mut run = command(&["drill", "run", "leader-hunt", "storm", "--minutes=60", "--dir"]);
    let run = run.arg(&dir).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait::until("the first kill", DEADLINE, async || {
        let are_all_alive = dev.cluster.members().all(|member| dev.cluster.is_alive(member));
        if are_all_alive { Err("all live".to_owned()) } else { Ok(()) }
    })
    .await
    .unwrap();
    process::signal(run.id(), Signal::INT).unwrap();
    let output = run.wait_with_output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains(" checked, 0 violations") && !stdout.contains("storm:"), "{stdout}");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_of(&output).contains("drill run: interrupted"), "{}", stderr_of(&output));
    assert_eq!(dev.read("/api/v1/reservations").await, Value::Array(Vec::new()));
}

#[tokio::test]
async fn degraded_reports_a_pause_and_skips_faults_without_tools() {
    let dev = DevCluster::start(3, 1);
    let path = dev.dir().join("report.json");
    let faults = "--faults=hung-disk,blocked-log,lossy";
    let mut drill = command(&["drill", "degraded", faults, "--on=leader", "--report"]);
    drill.arg(&path).arg("--dir").arg(dev.dir()).env("PATH", dev.dir());
    assert_success(&drill.output().unwrap());
    let report: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let [case] = report["cases"].as_array().unwrap().as_slice() else { panic!("{report}") };
    assert!(case["fault"] == "blocked-log" && case["resumed"] == true, "{report}");
    assert!(case["pause_ms"].is_u64() && case["elections"].is_u64(), "{report}");
    assert!(case["expected"] == "resume" && report["worst"] == *case, "{report}");
    for reason in ["hung-disk: needs strace", "lossy: needs root"] {
        assert!(report["skipped"].to_string().contains(reason), "{report}");
    }
    assert_eq!(dev.read("/api/v1/reservations").await, Value::Array(Vec::new()));
}

/// Every pause exceeds a limit of zero.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn degraded_fails_on_a_miss_with_max_gap() {
    let dev = DevCluster::start(3, 1);
    let flags = ["--faults=blocked-log", "--on=follower", "--max-gap=0ms", "--dir"];
    let output = command(&["drill", "degraded"]).args(flags).arg(dev.dir()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{stdout}{}", stderr_of(&output));
    assert!(stdout.starts_with("worst pause: "), "{stdout}");
    assert!(stdout.contains("violation: blocked-log on follower: the pause was "), "{stdout}");
    assert!(stdout.contains("1 case, 1 missed, "), "{stdout}");
}

#[tokio::test]
async fn power_loss_is_skipped_without_root_or_tools() {
    let dev = DevCluster::start(1, 1);
    let mut drill = command(&["drill", "power-loss", "--dir"]);
    let output = drill.arg(dev.dir()).env("PATH", dev.dir()).output().unwrap();
    assert_success(&output);
    assert!(String::from_utf8_lossy(&output.stdout).contains("skipped: all rounds: "));
    assert!(dev.cluster.members().all(|member| dev.cluster.is_alive(member)));
}

#[tokio::test]
#[ignore = "system: needs root, e2fsprogs and xfsprogs"]
async fn interrupted_power_loss_leaves_no_loop_device() {
    let mut dev = DevCluster::start(1, 1);
    let (dir, agents) = (dev.dir(), dev.read("/api/v1/agents").await);
    let has_devices = || {
        let listed = std::process::Command::new("losetup").output().unwrap().stdout;
        String::from_utf8_lossy(&listed).contains(dir.to_str().unwrap())
    };
    for signal in [Signal::INT, Signal::KILL] {
        let history = tempfile::NamedTempFile::new().unwrap();
        let mut drill = command(&["drill", "power-loss", "--rounds=1000", "--history"]);
        let mut drill = drill.arg(history.path()).arg("--dir").arg(&dir).spawn().unwrap();
        let has_begun = async || {
            let has_calls = history.as_file().metadata().unwrap().len() > 0;
            (has_calls && has_devices()).then_some(()).ok_or_else(String::new)
        };
        let begun = wait::until("the first call", DEADLINE, has_begun).await;
        process::signal(drill.id(), signal).unwrap();
        assert!(!drill.wait().unwrap().success());
        begun.unwrap();
        let are_released = async || (!has_devices()).then_some(()).ok_or_else(String::new);
        wait::until("the loop devices are released", DEADLINE, are_released).await.unwrap();
        if signal == Signal::KILL {
            assert_success(&dev.resume());
        }
        assert_eq!(dev.read("/api/v1/agents").await[0]["id"], agents[0]["id"]);
    }
}

/// Unreserves some of the drill's disk, as if a master had lost an acknowledged write. The drill
/// must report it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: a long run that loads the machine"]
async fn planted_loss_is_reported() {
    let dev = DevCluster::start_with(3, 2, &["--master-flag", "allocation-interval=100ms"]);
    let report = dev.dir().join("report.html");
    let output = std::thread::scope(|scope| {
        let drill = scope.spawn(|| storm(&dev, &report));
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(unreserve_drill_disk(&dev));
        });
        drill.join().unwrap()
    });
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{stdout}{}", stderr_of(&output));
    assert!(stdout.contains("violation: "), "{stdout}");
    let page = fs::read_to_string(&report).unwrap();
    assert!(page.contains("<h2>Violations</h2>"), "{page}");
}

fn storm(dev: &DevCluster, report: &Path) -> Output {
    let (dir, report) = (dev.dir(), report.to_str().unwrap());
    let dir = dir.to_str().unwrap();
    holdfast(&["drill", "run", "storm", "--minutes=0.1", "--dir", dir, "--report", report])
}

/// Unreserves part of a drill's reservation as soon as one exists.
async fn unreserve_drill_disk(dev: &DevCluster) {
    wait::until("disk of a drill", DEADLINE, async || {
        for address in dev.cluster.masters() {
            let Ok(slaves) = dev.client.get(&address, "/slaves").await else { continue };
            let reserved = slaves["slaves"].as_array().into_iter().flatten().find_map(|slave| {
                let all = slave["reserved_resources_full"]["drill"].as_array()?;
                // Pick the large reservation of the bank workload, whose total must stay constant.
                let bank_disk = all.iter().find(|listed| {
                    listed["disk"].is_null() && listed["scalar"]["value"].as_f64() > Some(100.0)
                })?;
                Some((slave["id"].as_str()?.to_owned(), bank_disk.clone()))
            });
            let Some((agent, mut disk)) = reserved else { continue };
            disk["scalar"]["value"] = 1.into();
            let call = operator_call(&agent, "UNRESERVE_RESOURCES", &[disk]);
            if dev.client.call(&address, &call).await == Outcome::Accepted {
                return Ok(());
            }
        }
        Err("nothing is reserved".to_owned())
    })
    .await
    .unwrap();
}

/// Each benchmark completes operations without errors and cleans up after itself.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn benchmarks_succeed_and_clean_up() {
    let dev = DevCluster::start(3, 2);
    let dir = dev.dir();
    let run_bench = |arguments: &str| {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let base_args = ["bench", arguments[0], "-o", "json", "--dir", dir.to_str().unwrap()];
        let output = holdfast(&[&base_args[..], &arguments[1..]].concat());
        serde_json::from_slice::<Value>(&output.stdout)
            .unwrap_or_else(|_| panic!("{arguments:?}: {}", stderr_of(&output)))
    };
    for arguments in [
        "reserve --seconds 1 --clients 1,4 --agents 2 --distinct --reservations 10",
        "reserve --seconds 1 --clients 2 --batch 20 --checkpointed",
        "reserve --seconds 1 --clients 2 --batch 20 --stream",
        "reserve --seconds 1 --clients 2 --batch 20 --stream --transaction --checkpointed",
        "read --seconds 1 --clients 4",
        "read --seconds 1 --clients 4 --stale",
    ] {
        let runs = run_bench(arguments);
        for run in runs.as_array().unwrap() {
            assert!(run["operations"].as_u64() > Some(0), "{arguments}: {run}");
            assert_eq!(run["errors"], 0, "{arguments}: {run}");
            assert!(run["server_cpu_us"].is_number(), "{arguments}: {run}");
        }
        assert_eq!(runs.as_array().unwrap().len(), 1 + usize::from(arguments.contains("1,4")));
    }
    for batch in [1, 5] {
        let result =
            run_bench(&format!("events --seconds 1 --subscribers 9 --rate 120 --batch {batch}"));
        assert!(result["events"] == 120 && result["lost"] == 0, "{result}");
        assert!(result["p99_ms"].as_f64() > Some(0.0), "no event had a time: {result}");
    }
    let runs = run_bench("failover --rounds 1");
    let modes: Vec<&Value> = runs.as_array().unwrap().iter().map(|run| &run["leader_is"]).collect();
    assert_eq!(modes, ["killed", "frozen", "stopped", "transferred"]);
    for run in runs.as_array().unwrap() {
        assert_eq!(run["gaps_ms"].as_array().unwrap().len(), 1, "{run}");
        // Masters hold a call for one second during a failover. A busy machine may need longer.
        let is_too_busy = run["worst_ms"].as_f64() >= Some(1000.0);
        assert!(run["failed"] == 0 || is_too_busy, "{run}");
    }
    let leader = dev.leader_address().await;
    let listed = dev.client.get(&leader, "/api/v1/reservations").await.unwrap();
    assert_eq!(listed, Value::Array(Vec::new()));
}

/// Emulated agents get their offers and tasks, and reregister with a new leader.
#[tokio::test]
async fn s02_many_agents_reregister_without_a_log_entry() {
    let dev = DevCluster::start_with(3, 0, &["--master-flag", "allocation-interval=100ms"]);
    let dir = dev.dir();
    let counts = ["--count=20", "--reservations=2", "--tasks=2", "--frameworks=3"];
    let output =
        holdfast(&[&["bench", "agents", "--dir", dir.to_str().unwrap()][..], &counts].concat());
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", stderr_of(&output));
    // On a busy machine an agent may reregister more than once, but none may count as changed.
    for line in [
        "offers to 3 frameworks",
        "40 tasks run",
        "20 agents registered again",
        "new_or_changed: 0",
    ] {
        assert!(stdout.contains(line), "{line}: {stdout}");
    }
}

#[tokio::test]
async fn the_framework_of_the_bench_follows_the_leader() {
    // A handover fails unless the successor catches up with the load within the election timeout.
    let flags = ["--master-flag=allocation-interval=100ms", "--master-flag=election-timeout=3s"];
    let dev = DevCluster::start_with(3, 0, &flags);
    let (dir, masters) = (dev.dir(), dev.cluster.masters().join(","));
    let mut bench = command(&["bench", "agents", "--count=20", "--reservations=0", "--tasks=20"]);
    bench.arg("--dir").arg(dir).stdout(Stdio::piped()).stderr(Stdio::piped());
    let bench = bench.spawn().unwrap();
    wait::until("the framework is there", DEADLINE, async || {
        let all = dev.client.get(&dev.leader_address().await, "/frameworks").await?;
        all["frameworks"].get(0).map(drop).ok_or_else(|| all.to_string())
    })
    .await
    .unwrap();
    assert_success(&holdfast(&["--master", &masters, "server", "transfer-leader"]));
    let output = bench.wait_with_output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", stderr_of(&output));
    assert!(stdout.contains("400 tasks run"), "{stdout}");
}
