//! Tests `holdfast recover` and the offline dumps. After two of three masters are lost, the
//! survivor forms a new cluster, adds two masters, and rejects the lost ones when they return
//! (L22).

use std::fs;
use std::fs::File;
use std::process::{Child, Command, Stdio};

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::Value;

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, holdfast, operator_call, reserved, stderr_of,
    volume,
};
use crate::support::wait;

/// A child process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn address(dev: &DevCluster, id: u16) -> String {
    format!("127.0.0.1:{}", dev.port + id - 1)
}

fn join(dev: &DevCluster, id: u16, cluster: &str) -> Process {
    let dir = dev.dir().join(format!("m{id}"));
    fs::create_dir_all(&dir).unwrap();
    let log = File::create(dir.join("log")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.args(["master", "--id", &id.to_string(), "--listen", &address(dev, id)]);
    command.args(["--join", cluster, "--work-dir", dir.join("data").to_str().unwrap()]);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    Process(command.spawn().unwrap())
}

async fn retry_until_success(dev: &DevCluster, master: &str, arguments: &[&str]) {
    wait::until("a change of the members", DEADLINE, async || {
        let command = [&["--master", master, "server"], arguments].concat();
        let output = holdfast(&command);
        if output.status.success() { Ok(()) } else { Err(stderr_of(&output)) }
    })
    .await
    .unwrap_or_else(|error| panic!("{error}: {}", dev.dir().display()));
}

fn json_lines(output: &std::process::Output) -> Vec<Value> {
    assert_success(output);
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn check_dumps(work_dir: &str) {
    let log = json_lines(&holdfast(&["debug", "log", "--work-dir", work_dir]));
    assert_eq!(log[0]["members"].as_array().unwrap().len(), 3, "{}", log[0]);
    assert_eq!(log[1]["kind"], "membership");
    let is_create = |line: &Value| line["commands"].to_string().contains("\"Create");
    let create = log.iter().find(|line| is_create(line)).expect("the volume's command");
    let index = create["index"].to_string();
    let from = ["debug", "log", "--work-dir", work_dir, "--from", &index, "--to", &index];
    assert_eq!(&json_lines(&holdfast(&from))[1..], std::slice::from_ref(create));
    let state = json_lines(&holdfast(&["debug", "state", "--work-dir", work_dir]));
    assert!(state[0]["applied"].as_u64() >= create["index"].as_u64());
    assert!(state.iter().any(|row| row.to_string().contains("\"v1\"")), "{state:#?}");
    assert_eq!(state[1]["Head"]["incarnation"], 1);
    let before = ["debug", "state", "--work-dir", work_dir, "--at", "2"];
    let state = json_lines(&holdfast(&before));
    assert!(!state.iter().any(|row| row.to_string().contains("\"v1\"")), "{state:#?}");
    let output = holdfast(&["debug", "log", "--work-dir", "/nowhere"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_of(&output).contains("contains no master data"), "{}", stderr_of(&output));
}

/// Restarts the lost masters one at a time. Each must be rejected.
async fn check_lost_masters_are_rejected(dev: &mut DevCluster, lost: &[Member]) {
    for member in lost {
        dev.cluster.start(*member).unwrap();
        wait::until("a refusal", DEADLINE, async || {
            let log = fs::read_to_string(dev.cluster.log(*member)).unwrap_or_default();
            let is_rejected = log.contains("the cluster was restored or recovered without");
            is_rejected.then_some(()).ok_or_else(|| "not told".to_owned())
        })
        .await
        .unwrap();
        dev.cluster.stop_members(&[*member]).await.unwrap();
    }
}

#[tokio::test]
async fn survivor_of_three_masters_becomes_the_cluster() {
    let mut dev = DevCluster::start(3, 1);
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 16.0)]).await;
    dev.operate(0, "CREATE_VOLUMES", &[volume("v1", 16.0)]).await;
    let data = dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1/data");
    fs::write(&data, "kept").unwrap();
    let (agent, before) = (dev.agent_id(0).await, dev.slave(0).await);
    let leader = dev.leader().await;
    let survivor = (leader + 1) % 3;
    let lost: Vec<Member> = (0..3).filter(|m| *m != survivor).map(Member::Master).collect();
    dev.cluster.terminate(&lost, &[Signal::KILL]).await.unwrap();

    let master = dev.cluster.masters()[survivor].clone();
    let stale = dev.client.get(&master, "/slaves?consistency=stale").await.unwrap();
    assert_eq!(stale["slaves"][0]["id"], *agent);
    let call = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("cpus", 0.1)]);
    let refused = dev.client.call(&master, &call).await;
    assert!(matches!(refused, Outcome::NotExecuted { .. }), "{refused:?}");
    let work_dir = dev.cluster.layout().masters[survivor].work_dir.clone();
    let recover = |extra_flags: &[&str]| {
        holdfast(&[&["-o", "json", "recover", "--work-dir", &work_dir], extra_flags].concat())
    };
    let running = recover(&["--yes"]);
    assert_eq!(running.status.code(), Some(1));
    assert!(stderr_of(&running).contains("in use by another process"), "{}", stderr_of(&running));

    dev.cluster.stop_members(&[Member::Master(survivor)]).await.unwrap();
    check_dumps(&work_dir);
    assert_eq!(recover(&[]).status.code(), Some(2), "there is no terminal to ask on");
    let unknown = recover(&["--yes", "--skip-entry", "1000000"]);
    assert!(
        stderr_of(&unknown).contains("no commands at entry 1000000"),
        "{}",
        stderr_of(&unknown)
    );
    let report = |extra_flags: &[&str]| {
        let output = recover(extra_flags);
        assert_success(&output);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let dry_run = report(&["--dry-run"]);
    assert_eq!(dry_run["recovered"], false);
    let recovered = report(&["--yes"]);
    assert_eq!(
        (&recovered["recovered"], &recovered["report"]),
        (&Value::Bool(true), &dry_run["report"])
    );
    assert_eq!(recovered["report"]["left_behind"].as_array().unwrap().len(), 2);
    assert!(!recovered["report"]["may_be_lost"].as_array().unwrap().is_empty());
    assert!(std::path::Path::new(&work_dir).join("recovery.json").exists());

    dev.cluster.start(Member::Master(survivor)).unwrap();
    assert_eq!(dev.leader().await, survivor);
    let after = dev.slave(0).await;
    for key in ["id", "reserved_resources_full"] {
        assert_eq!(after[key], before[key], "{key}");
    }
    let metrics = dev.client.text(&master, "/metrics").await.unwrap();
    assert!(metrics.contains("\nmaster_spare_expected 1"), "{metrics}");
    let _newcomers = [4, 5].map(|id| join(&dev, id, &master));
    for id in ["4", "5"] {
        retry_until_success(&dev, &master, &["promote", id]).await;
    }
    check_lost_masters_are_rejected(&mut dev, &lost).await;
    let listed = holdfast(&["--master", &master, "-o", "json", "server", "list"]);
    let members: Vec<Value> = serde_json::from_slice(&listed.stdout).unwrap();
    let ids: Vec<u64> = members.iter().map(|member| member["id"].as_u64().unwrap()).collect();
    assert_eq!(ids, [survivor as u64 + 1, 4, 5]);
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 0.1)]).await;
    assert_eq!(fs::read_to_string(&data).unwrap(), "kept");
}

#[tokio::test]
async fn flipped_bit_in_the_journal_loses_only_later_entries() {
    let mut dev = DevCluster::start(1, 1);
    // Storing the cluster id flushes the whole journal to the database, so wait for that first.
    wait::until("the cluster's name is stored", DEADLINE, async || {
        let server = dev.read("/api/v1/server").await;
        server["cluster_id"].as_str().map(drop).ok_or_else(|| server.to_string())
    })
    .await
    .unwrap();
    for role in ["before", "damaged", "behind"] {
        let mut mem = reserved("mem", 1.0);
        mem["reservations"][0]["role"] = role.into();
        dev.call(0, "RESERVE_RESOURCES", &[mem]).await.expect(role, 202, "");
    }
    dev.cluster.terminate(&[Member::Master(0), Member::Agent(0)], &[Signal::KILL]).await.unwrap();
    let dir = dev.cluster.layout().masters[0].work_dir.clone();
    for path in [0, 1].map(|slot| format!("{dir}/raft-log-{slot}.journal")) {
        let mut bytes = fs::read(&path).unwrap();
        if let Some(offset) = bytes.windows(7).position(|word| word == b"damaged") {
            bytes[offset] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    let is_truncated = |text: &str| text.contains("\"before\"") && !text.contains("\"behind\"");
    let dumped = holdfast(&["debug", "log", "--work-dir", &dir]);
    assert!(is_truncated(&String::from_utf8_lossy(&dumped.stdout)), "{}", stderr_of(&dumped));
    assert_eq!(holdfast(&["recover", "--work-dir", &dir, "--yes"]).status.code(), Some(1));

    let contents = || {
        let files = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path());
        let read = files.map(|path| (fs::read(&path).ok(), path));
        read.collect::<std::collections::BTreeSet<_>>()
    };
    let before = contents();
    let previews = [&["--dry-run"][..], &["--dry-run", "--cut-journal"]].map(|flags| {
        let previewed = holdfast(&[&["recover", "--work-dir", &dir], flags].concat());
        assert_success(&previewed);
        String::from_utf8(previewed.stdout).unwrap()
    });
    assert_eq!(previews[0], previews[1]);
    let (preview, advice) = previews[0].split_once("nothing was changed").unwrap();
    assert!(advice.contains("--cut-journal --yes"), "{advice}");
    // A recovery that refuses must not have cut the journal.
    let skip = ["recover", "--work-dir", &dir, "--yes", "--cut-journal", "--skip-entry", "9999"];
    assert_eq!(holdfast(&skip).status.code(), Some(1));
    assert!(contents() == before, "a file has changed");

    let recovered = holdfast(&["recover", "--work-dir", &dir, "--yes", "--cut-journal"]);
    assert_success(&recovered);
    assert!(recovered.stdout.starts_with(preview.as_bytes()), "{preview}");
    assert!(String::from_utf8_lossy(&recovered.stdout).contains("all that its log held after"));
    dev.cluster.start(Member::Master(0)).unwrap();
    assert!(is_truncated(&dev.read("/api/v1/reservations").await.to_string()));
}
