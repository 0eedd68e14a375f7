//! Tests membership changes: replacing every master under load, leadership transfer, and the
//! changes that the masters reject.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chaos::cluster::Member;
use reqwest::redirect::Policy;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, stderr_of};
use crate::support::load::{applied_load_calls, load};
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

fn start(dev: &DevCluster, name: &str, arguments: &[&str]) -> Process {
    let dir = dev.dir().join(name);
    std::fs::create_dir_all(&dir).unwrap();
    let log = File::create(dir.join("log")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.args(arguments).args(["--work-dir", dir.join("data").to_str().unwrap()]);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    Process(command.spawn().unwrap())
}

/// Returns the public and peer addresses that `holdfast dev` would give master `id`.
fn addresses(dev: &DevCluster, id: u16) -> [String; 2] {
    let port = dev.port + id - 1;
    [format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1000)]
}

/// Starts master `id` with `--join`.
fn join(dev: &DevCluster, id: u16) -> Process {
    let [http, _] = addresses(dev, id);
    let cluster = &dev.cluster.masters()[0];
    let id = id.to_string();
    start(dev, &format!("m{id}"), &["master", "--id", &id, "--listen", &http, "--join", cluster])
}

/// Runs `holdfast server …` with the addresses of all six possible masters.
fn server(dev: &DevCluster, arguments: &[&str]) -> std::process::Output {
    let masters: Vec<String> = (1..=6).map(|id| addresses(dev, id)[0].clone()).collect();
    let masters = masters.join(",");
    holdfast(&[&["--master", &masters, "-o", "json", "server"], arguments].concat())
}

fn members(dev: &DevCluster) -> Vec<Value> {
    let output = server(dev, &["list"]);
    assert_success(&output);
    serde_json::from_slice::<Vec<Value>>(&output.stdout).unwrap()
}

/// Returns the ids of the members with `role`.
fn ids(members: &[Value], role: &str) -> Vec<u64> {
    let matching = members.iter().filter(|member| member["role"] == role);
    matching.map(|member| member["id"].as_u64().unwrap()).collect()
}

fn leader(members: &[Value]) -> u64 {
    let leader = members.iter().find(|member| member["leader"] == true);
    leader.map_or(0, |member| member["id"].as_u64().unwrap())
}

/// Retries a command until it succeeds. It fails while a learner catches up or another change is in
/// progress.
async fn retry_until_success(dev: &DevCluster, arguments: &[&str]) {
    wait::until("a change of the members", DEADLINE, async || {
        let output = server(dev, arguments);
        if output.status.success() { Ok(()) } else { Err(stderr_of(&output)) }
    })
    .await
    .unwrap();
}

async fn wait_for_member(dev: &DevCluster, id: u16) {
    wait::until("a new member", DEADLINE, async || {
        let found = members(dev).iter().any(|member| member["id"] == id);
        found.then_some(()).ok_or_else(|| "not there".to_owned())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l23_every_master_is_replaced_under_load_and_the_leader_last() {
    let dev = DevCluster::start(3, 0);
    let masters: Vec<String> = (1..=6).map(|id| addresses(&dev, id)[0].clone()).collect();
    let listen = format!("127.0.0.1:{}", dev.port + 11);
    let all = masters.join(",");
    let flags = ["agent", "--master", &all, "--listen", &listen, "--resources", "cpus:64;mem:64"];
    let _agent = start(&dev, "agent", &flags);
    let agent = wait::until("the agent", DEADLINE, async || {
        let slaves = dev.client.get(&dev.leader_address().await, "/slaves").await?;
        let id = slaves["slaves"][0]["id"].as_str().map(str::to_owned);
        id.ok_or_else(|| "not registered".to_owned())
    })
    .await
    .unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let load_task = load(dev.client.clone(), masters, agent.clone(), Arc::clone(&stop));
    let load_task = tokio::spawn(load_task);

    let first = leader(&members(&dev));
    let others: Vec<u64> = (1..=3).filter(|id| *id != first).collect();
    // Grow from three masters to five.
    let mut newcomers = Vec::new();
    for id in [4, 5] {
        newcomers.push(join(&dev, id));
        wait_for_member(&dev, id).await;
        retry_until_success(&dev, &["promote", &id.to_string()]).await;
    }
    assert_eq!(ids(&members(&dev), "voter"), [1, 2, 3, 4, 5]);
    // Shrink to three: remove the old followers, then replace the leader in one step.
    for id in &others {
        retry_until_success(&dev, &["remove", &id.to_string(), "--yes"]).await;
        dev.cluster
            .stop_members(&[Member::Master(usize::try_from(*id - 1).unwrap())])
            .await
            .unwrap();
    }
    assert_eq!(leader(&members(&dev)), first, "the leader must not change");
    let [http, peer] = addresses(&dev, 6);
    let last = dev.cluster.masters()[usize::try_from(first - 1).unwrap()].clone();
    let arguments = ["master", "--id", "6", "--listen", &http, "--join", &last];
    newcomers.push(start(&dev, "m6", &arguments));
    retry_until_success(&dev, &["replace", &first.to_string(), "6", &peer, "--yes"]).await;
    let voters = members(&dev);
    assert_eq!(ids(&voters, "voter"), [4, 5, 6]);
    assert!([4, 5, 6].contains(&leader(&voters)), "{voters:?}");
    dev.cluster.stop_members(&[Member::Master(usize::try_from(first - 1).unwrap())]).await.unwrap();

    stop.store(true, Ordering::Release);
    let acknowledged = load_task.await.unwrap();
    let [address, _] = addresses(&dev, u16::try_from(leader(&members(&dev))).unwrap());
    let slaves = dev.client.get(&address, "/slaves").await.unwrap();
    assert!(acknowledged > 0);
    let applied = applied_load_calls(&slaves["slaves"][0]);
    assert_eq!(applied, acknowledged, "each acknowledged call counts once");
}

#[tokio::test]
async fn leadership_transfers_to_the_requested_master() {
    let dev = DevCluster::start_with(3, 0, &["--master-flag=audit-trail-mb=8"]);
    // Wait for the highest feature level. The audit log records these changes only from then on.
    dev.last_log_index().await;
    let first = leader(&members(&dev));
    let target = if first == 3 { 1 } else { 3 };
    for _ in 0..2 {
        // The second transfer goes to the current leader.
        assert_success(&server(&dev, &["transfer-leader", &target.to_string()]));
        assert_eq!(leader(&members(&dev)), target);
    }
    assert_success(&server(&dev, &["transfer-leader"]));
    assert_ne!(leader(&members(&dev)), target);
    let audit_log = holdfast(&["--master", &addresses(&dev, 2)[0], "-o", "json", "audit", "list"]);
    let audit_log = String::from_utf8_lossy(&audit_log.stdout);
    assert!(audit_log.contains(&format!("transfer leadership to master {target}")), "{audit_log}");
    dev.assert_no_errors();
}

#[tokio::test]
async fn invalid_membership_changes_are_rejected() {
    let dev = DevCluster::start(3, 0);
    let before = ids(&members(&dev), "voter");
    let [_, second] = addresses(&dev, 2);
    let [_, unused] = addresses(&dev, 9);
    for (arguments, code, text) in [
        (vec!["promote", "9"], 1, "Master 9 is not a member (404)"),
        (vec!["remove", "9", "--yes"], 1, "not a member"),
        (vec!["replace", "9", "2", &second, "--yes"], 1, "Master 9 is not a member (404)"),
        (vec!["add", "2", &unused], 5, "is a member at"),
        (vec!["add", "9", &second], 5, "is the peer address of master 2"),
        (vec!["add", "9", &unused], 5, "does not answer at"),
        (vec!["add", "9", "here"], 1, "host:port"),
        (vec!["add", "0", &unused], 2, "0 is not in 1.."),
        (vec!["transfer-leader", "9"], 1, "not a member"),
    ] {
        let output = server(&dev, &arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", stderr_of(&output));
        assert!(stderr_of(&output).contains(text), "{arguments:?}: {}", stderr_of(&output));
        let dry_run = server(&dev, &[&arguments[..], &["--dry-run"]].concat());
        assert_eq!(dry_run.status.code(), Some(code), "{arguments:?}: {}", stderr_of(&dry_run));
        assert!(stderr_of(&dry_run).contains(text), "{arguments:?}: {}", stderr_of(&dry_run));
    }
    for id in ["1", "2", "3"] {
        assert_success(&server(&dev, &["remove", id, "--dry-run"]));
    }
    // A change that would lose the quorum is rejected.
    let stopped = (1..=3).find(|id| *id != leader(&members(&dev))).unwrap();
    dev.cluster
        .stop_members(&[Member::Master(usize::try_from(stopped - 1).unwrap())])
        .await
        .unwrap();
    let healthy = (1..=3).find(|id| ![stopped, leader(&members(&dev))].contains(id)).unwrap();
    for flag in ["--dry-run", "--yes"] {
        let output = server(&dev, &["remove", &healthy.to_string(), flag]);
        assert_eq!(output.status.code(), Some(5), "{}", stderr_of(&output));
        assert!(stderr_of(&output).contains("would lose the quorum"), "{}", stderr_of(&output));
    }
    assert_eq!(ids(&members(&dev), "voter"), before);
}

/// Returns the id, type and state of every operation.
async fn operations(dev: &DevCluster) -> Vec<String> {
    let listed = dev.read("/api/v1/operations").await;
    let summary = |it: &Value| {
        ["operation_id", "type", "state"].map(|key| it[key].as_str().unwrap()).join(" ")
    };
    listed.as_array().unwrap().iter().map(summary).collect()
}

#[tokio::test]
async fn membership_changes_are_idempotent_operations() {
    let dev = DevCluster::start(3, 0);
    dev.last_log_index().await;
    let successors = [(); 2].map(|()| {
        assert_success(&server(&dev, &["transfer-leader", "--key", "once"]));
        leader(&members(&dev))
    });
    assert_eq!(successors[0], successors[1]);
    assert_eq!(server(&dev, &["promote", "9"]).status.code(), Some(1));
    assert_eq!(
        operations(&dev).await,
        [
            "members-1 TRANSFER_LEADER OPERATION_FINISHED",
            "members-2 PROMOTE_SERVER OPERATION_FAILED"
        ]
    );
    let waited = holdfast(&["--master", &addresses(&dev, 1)[0], "operation", "wait", "members-2"]);
    assert!(stderr_of(&waited).contains("master 9 is not a member"), "{}", stderr_of(&waited));
}

#[tokio::test]
async fn the_next_leader_finishes_a_change_whose_caller_is_gone() {
    let dev = DevCluster::start(3, 0);
    dev.last_log_index().await;
    let first = leader(&members(&dev));
    let [address, _] = addresses(&dev, u16::try_from(first).unwrap());
    // The caller is redirected to the next leader and does not follow the redirect.
    let client = reqwest::Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
    let call =
        client.post(format!("http://{address}/api/v1/servers/remove")).json(&json!({"id": first}));
    assert_eq!(call.send().await.unwrap().status(), 307);
    let others: Vec<u64> = (1..=3).filter(|id| *id != first).collect();
    let [address, _] = addresses(&dev, u16::try_from(others[0]).unwrap());
    assert_success(&holdfast(&["--master", &address, "operation", "wait", "members-1"]));
    assert_eq!(ids(&members(&dev), "voter"), others);
    // Repeating the completed change succeeds.
    assert_success(&server(&dev, &["remove", &first.to_string(), "--yes"]));
}

#[tokio::test]
async fn a_dead_master_is_not_replaced_by_itself() {
    let dev = DevCluster::start(3, 0);
    dev.cluster.stop_members(&[chaos::cluster::Member::Master(2)]).await.unwrap();
    let output = server(&dev, &["replace", "3", "3", &addresses(&dev, 3)[1], "--yes"]);
    assert_eq!(output.status.code(), Some(5), "{}", stderr_of(&output));
    assert!(stderr_of(&output).contains("answer"), "{}", stderr_of(&output));
}

#[tokio::test]
async fn replacing_the_only_voter_fails_and_blocks_no_later_change() {
    let dev = DevCluster::start(1, 0);
    let [_, unused] = addresses(&dev, 2);
    for new in ["1", "2"] {
        for flag in ["--dry-run", "--yes"] {
            let output = server(&dev, &["replace", "1", new, &unused, flag]);
            assert_eq!(output.status.code(), Some(5), "{}", stderr_of(&output));
            assert!(stderr_of(&output).contains("only voter"), "{}", stderr_of(&output));
        }
    }
    assert_success(&server(&dev, &["promote", "1"]));
}

#[tokio::test]
async fn join_passes_a_dead_master_and_a_context_follows_the_members() {
    let dev = DevCluster::start(1, 0);
    let [[old, _], [new, _], [dead, _]] = [1, 2, 3].map(|id| addresses(&dev, id));
    let run = |line: &str| {
        let mut command = crate::support::harness::command(&line.split(' ').collect::<Vec<_>>());
        let output = command.env("XDG_CONFIG_HOME", dev.dir()).output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    let file = dev.dir().join("c.toml");
    std::fs::write(&file, format!("context.c = {{master='{old}', principal='p', secret='s'}}"))
        .unwrap();
    let import = format!("context import {}", file.display());
    run(&import);
    let cluster = format!("{dead},{old}");
    let _new = start(&dev, "m2", &["master", "--id=2", "--listen", &new, "--join", &cluster]);
    retry_until_success(&dev, &["promote", "2"]).await;
    // Learning has a time limit, which a busy machine may exceed.
    wait::until("the saved members", DEADLINE, async || {
        run("--context c service list");
        let saved = std::fs::read_to_string(dev.dir().join("holdfast/members.json")).unwrap();
        saved.contains(&new).then_some(()).ok_or(saved)
    })
    .await
    .unwrap();
    retry_until_success(&dev, &["remove", "1", "--yes"]).await;
    dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
    // The drill's timer imports the same file before each run.
    run(&import);
    assert!(run("--context c server list").contains(&new));
}
