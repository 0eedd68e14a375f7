//! Agents keep their identity and data when masters are replaced, rolled back or rebuilt, and when
//! their work directory is copied.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Output};

use chaos::cluster::process::Signal;
use chaos::cluster::{Member, disk};
use serde_json::{Value, json};

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, command, holdfast, reserved, stderr_of, volume,
};
use crate::support::wait;

pub(super) const AGENT: Member = Member::Agent(0);
const MASTER: Member = Member::Master(0);

/// A child process that is killed on drop.
pub(super) struct Process {
    child: Child,
    pub(super) log: PathBuf,
}

impl Process {
    fn start(dev: &DevCluster, name: &str, arguments: &[&str]) -> Self {
        let log = dev.dir().join(format!("{name}.out"));
        let child = command(arguments).stderr(File::create(&log).unwrap()).spawn().unwrap();
        Self { child, log }
    }

    /// Runs the agent's command line on `work_dir`, with another port and extra flags.
    pub(super) fn agent_on(dev: &DevCluster, work_dir: &Path, extra_flags: &[&str]) -> Self {
        let work_dir = format!("--work-dir={}", work_dir.display());
        let listen = format!("--listen=127.0.0.1:{}", dev.port + 15);
        let overrides = [&[work_dir.as_str(), listen.as_str()], extra_flags].concat();
        let name = |flag: &str| flag.split('=').next().unwrap().to_owned();
        let inherited = dev.cluster.argv(AGENT)[1..].iter().map(String::as_str);
        let inherited = inherited.filter(|flag| overrides.iter().all(|it| name(it) != name(flag)));
        Self::start(dev, "copy", &inherited.chain(overrides.iter().copied()).collect::<Vec<_>>())
    }

    pub(super) async fn exit_code(&mut self) -> Option<i32> {
        let exit_status = wait::until("the process ends", DEADLINE, async || {
            self.child.try_wait().unwrap().ok_or_else(|| "running".to_owned())
        });
        exit_status.await.unwrap().code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until a log contains `text`, and returns that line.
async fn wait_for_log_line(log: &Path, text: &str) -> String {
    wait::until(text, DEADLINE, async || {
        let log = fs::read_to_string(log).unwrap();
        log.lines().find(|line| line.contains(text)).map(str::to_owned).ok_or(log)
    })
    .await
    .unwrap()
}

pub(super) async fn kill(dev: &DevCluster, member: Member) {
    dev.cluster.signal(member, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
}

pub(super) fn cli(dev: &DevCluster, arguments: &[&str]) -> Output {
    holdfast(&[&["--master", &dev.cluster.masters().join(",")], arguments].concat())
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until the only agent's entry satisfies `is_wanted`.
pub(super) async fn agent_entry(
    dev: &DevCluster,
    description: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Value {
    wait::until(description, DEADLINE, async || {
        let entry = dev.read("/api/v1/agents").await[0].clone();
        if is_wanted(&entry) { Ok(entry) } else { Err(entry.to_string()) }
    })
    .await
    .unwrap()
}

/// Creates the volume `id` and writes a file into it. Returns the file.
pub(super) async fn volume_with_data(dev: &DevCluster, id: &str) -> PathBuf {
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 100.0)]).await.expect("reserve", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume(id, 64.0)]).await.expect("create", 202, "");
    let file = dev.work_dir(0).join("volumes/roles").join(ROLE).join(id).join("rows");
    fs::write(&file, "committed").unwrap();
    file
}

/// Runs the command that `agent reconcile` suggests, and checks that the volume is intact
/// afterwards.
async fn run_suggested_reconcile(dev: &DevCluster, file: &Path) {
    let is_compared = |entry: &Value| entry["discrepancy"]["digest"].is_string();
    let entry = agent_entry(dev, "the differences", is_compared).await;
    assert!(!cli(dev, &["doctor"]).status.success(), "doctor did not report the agent");
    let stdout = stdout_of(&cli(dev, &["agent", "reconcile", entry["id"].as_str().unwrap()]));
    let (_, suggestion) = stdout.rsplit_once("holdfast ").unwrap();
    let suggestion: Vec<&str> = suggestion.split_whitespace().chain(["--yes", "--wait"]).collect();
    assert_success(&cli(dev, &suggestion));

    let volumes = dev.read("/api/v1/volumes").await;
    let found = [&volumes[0]["id"], &volumes[0]["confirmed"], &volumes[0]["unavailable"]];
    assert_eq!(found, [&json!("v1"), &json!(true), &json!(false)], "{volumes:#}");
    assert_eq!(dev.read("/api/v1/reservations").await[0]["quantities"], json!({"disk": 100.0}));
    assert_eq!(fs::read_to_string(file).unwrap(), "committed");
    dev.call(0, "CREATE_VOLUMES", &[volume("v2", 8.0)]).await.expect("a later volume", 202, "");
}

fn master_dir(dev: &DevCluster) -> PathBuf {
    PathBuf::from(&dev.cluster.layout().masters[0].work_dir)
}

#[tokio::test]
async fn volume_that_a_rolled_back_master_lost_can_be_adopted() {
    let mut dev = DevCluster::start(1, 1);
    dev.last_log_index().await;
    let (dir, copy) = (master_dir(&dev), dev.dir().join("old-copy"));
    kill(&dev, MASTER).await;
    disk::copy(&dir, &copy).unwrap();
    dev.cluster.start(MASTER).unwrap();
    let file = volume_with_data(&dev, "v1").await;
    // One more election, so that the old copy is behind the agent's term as well.
    kill(&dev, MASTER).await;
    dev.cluster.start(MASTER).unwrap();
    agent_entry(&dev, "the agent", |entry| entry["connected"] == true).await;
    kill(&dev, MASTER).await;
    disk::remove(&dir).unwrap();
    fs::rename(&copy, &dir).unwrap();
    dev.cluster.start(MASTER).unwrap();
    wait_for_log_line(dev.cluster.log(MASTER), "the masters have opened a restore").await;
    run_suggested_reconcile(&dev, &file).await;
}

#[tokio::test]
async fn suggested_reconcile_of_an_old_checkpoint_keeps_the_volume() {
    let mut dev = DevCluster::start(1, 1);
    let (checkpoint, copy) = (dev.work_dir(0).join("meta/agent.redb"), dev.dir().join("old.redb"));
    kill(&dev, AGENT).await;
    fs::copy(&checkpoint, &copy).unwrap();
    dev.cluster.start(AGENT).unwrap();
    let file = volume_with_data(&dev, "v1").await;
    kill(&dev, AGENT).await;
    fs::copy(&copy, &checkpoint).unwrap();
    dev.cluster.start(AGENT).unwrap();
    run_suggested_reconcile(&dev, &file).await;
}

/// Returns a cluster whose agent was rolled back to a checkpoint from before `count` reservations,
/// each with a label of `label_bytes` bytes.
async fn cluster_with_rolled_back_agent(count: usize, label_bytes: usize) -> DevCluster {
    let mut dev = DevCluster::start(1, 1);
    let (checkpoint, copy) = (dev.work_dir(0).join("meta/agent.redb"), dev.dir().join("old.redb"));
    kill(&dev, AGENT).await;
    fs::copy(&checkpoint, &copy).unwrap();
    dev.cluster.start(AGENT).unwrap();
    let labelled = |number| {
        let mut resource = reserved("mem", 1.0);
        let label = json!({"key": "n", "value": format!("{number:0label_bytes$}")});
        resource["reservations"][0]["labels"] = json!({"labels": [label]});
        resource
    };
    let all: Vec<Value> = (0..count).map(labelled).collect();
    dev.call(0, "RESERVE_RESOURCES", &all).await.expect("reserve", 202, "");
    kill(&dev, AGENT).await;
    fs::copy(&copy, &checkpoint).unwrap();
    dev.cluster.start(AGENT).unwrap();
    agent_entry(&dev, "the differences", |entry| entry["discrepancy"]["digest"].is_string()).await;
    dev
}

#[tokio::test]
async fn reconcile_keep_recreates_all_objects_or_fails_without_loss() {
    for (count, label_bytes, is_kept) in [(300, 1, true), (120, 4_000, false)] {
        let dev = cluster_with_rolled_back_agent(count, label_bytes).await;
        let output = cli(&dev, &["agent", "reconcile", "S0", "--keep", "--wait"]);
        assert_eq!(output.status.success(), is_kept, "{}", stderr_of(&output));
        assert_eq!(stderr_of(&output).contains("too many objects differ"), !is_kept);
        let reservations = dev.read("/api/v1/reservations").await;
        assert_eq!(reservations.as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn rebuilt_masters_adopt_an_agent_with_join_cluster() {
    let mut dev = DevCluster::start(1, 1);
    let file = volume_with_data(&dev, "v1").await;
    kill(&dev, MASTER).await;
    disk::remove(&master_dir(&dev)).unwrap();
    dev.cluster.start(MASTER).unwrap();
    dev.cluster.wait_for_exit(&[AGENT], DEADLINE).await.unwrap();
    let message = wait_for_log_line(dev.cluster.log(AGENT), "holdfast: agent: ").await;
    let (_, rest) = message.split_once("--join-cluster=").unwrap();
    dev.cluster.set_flag(AGENT, "join-cluster", rest.split(',').next().unwrap());
    dev.cluster.start(AGENT).unwrap();
    run_suggested_reconcile(&dev, &file).await;

    // The flag may stay in the agent's configuration.
    kill(&dev, AGENT).await;
    dev.cluster.start(AGENT).unwrap();
    dev.call(0, "CREATE_VOLUMES", &[volume("v3", 8.0)]).await.expect("after a restart", 202, "");
}

#[tokio::test]
async fn agent_skips_masters_of_another_cluster() {
    let (mut dev, other) = (DevCluster::start(1, 1), DevCluster::start(1, 0));
    volume_with_data(&dev, "v1").await;
    kill(&dev, AGENT).await;
    kill(&dev, MASTER).await;
    let masters = [other.cluster.masters(), dev.cluster.masters()].concat().join(",");
    dev.cluster.set_flag(AGENT, "master", &masters);
    dev.cluster.start(AGENT).unwrap();
    wait_for_log_line(dev.cluster.log(AGENT), "belongs to cluster").await;
    dev.cluster.start(MASTER).unwrap();
    dev.call(0, "CREATE_VOLUMES", &[volume("v2", 8.0)]).await.expect("its own cluster", 202, "");
    assert_eq!(other.read("/api/v1/agents").await, json!([]));
}

#[tokio::test]
async fn agent_follows_a_replacement_of_all_masters_also_after_a_restart() {
    let mut dev = DevCluster::start(1, 1);
    dev.last_log_index().await;
    let old = dev.cluster.masters()[0].clone();
    let new = format!("127.0.0.1:{}", dev.port + 1);
    let dir = format!("--work-dir={}", dev.dir().join("m2").display());
    let _master =
        Process::start(&dev, "m2", &["master", "--id=2", "--listen", &new, "--join", &old, &dir]);
    let masters = format!("{old},{new}");
    let change_membership = async |arguments: &[&str]| {
        let done = wait::until("a change of the members", DEADLINE, async || {
            let output = holdfast(&[&["--master", &masters, "server"], arguments].concat());
            if output.status.success() { Ok(()) } else { Err(stderr_of(&output)) }
        });
        done.await.unwrap();
    };
    change_membership(&["promote", "2"]).await;
    wait_for_log_line(dev.cluster.log(AGENT), &new).await;
    change_membership(&["remove", "1", "--yes"]).await;
    dev.cluster.stop_members(&[MASTER, AGENT]).await.unwrap();

    // The agent's flags name only the removed master.
    dev.cluster.start(AGENT).unwrap();
    let reserve =
        ["reservation", "create", "--agent=S0", "--role=ads", "--resources=cpus:1", "--wait"];
    assert_success(&holdfast(&[&["--master", &new], &reserve[..]].concat()));
}

#[tokio::test]
async fn copy_of_a_work_directory_stays_down_and_raises_one_alarm() {
    let mut dev = DevCluster::start(1, 1);
    volume_with_data(&dev, "v1").await;
    let copy = dev.dir().join("copy");
    kill(&dev, AGENT).await;
    disk::copy(dev.work_dir(0), &copy).unwrap();
    dev.cluster.start(AGENT).unwrap();
    dev.call(0, "CREATE_VOLUMES", &[volume("v2", 8.0)]).await.expect("the original", 202, "");

    // Restart the copy as a service manager would, until its boot counter would exceed the
    // original's.
    let advertise = format!("--advertise={}", dev.cluster.layout().agents[0].http);
    for _ in 0..3 {
        let mut second = Process::agent_on(&dev, &copy, &[&advertise]);
        assert_eq!(second.exit_code().await, Some(2));
        wait_for_log_line(&second.log, "meta/duplicate").await;
    }
    dev.call(0, "CREATE_VOLUMES", &[volume("v3", 8.0)]).await.expect("still served", 202, "");
    assert!(dev.work_dir(0).join("volumes/roles").join(ROLE).join("v3").is_dir());
    let log = fs::read_to_string(dev.cluster.log(MASTER)).unwrap();
    assert_eq!(log.matches("ALARM").count(), 1, "{log}");
}

#[tokio::test]
async fn agent_stays_with_its_principal_until_an_operator_moves_it() {
    let keys = tempfile::tempdir().unwrap();
    let write = |name: &str, value: Value| {
        fs::write(keys.path().join(name), value.to_string()).unwrap();
        keys.path().join(name).display().to_string()
    };
    let credential = |principal, secret| json!({"principal": principal, "secret": secret});
    let all =
        write("all", json!({"credentials": [credential("alice", "a"), credential("bob", "b")]}));
    let flags = [
        format!("--master-flag=credentials={all}"),
        format!("--agent-flag=credential={}", write("alice", credential("alice", "a"))),
        "--master-flag=audit-trail-mb=8".to_owned(),
    ];
    let dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    agent_entry(&dev, "the binding", |entry| entry["principal"] == "alice").await;
    kill(&dev, AGENT).await;

    let wrong = format!("--credential={}", write("wrong", credential("alice", "x")));
    assert_eq!(Process::agent_on(&dev, dev.work_dir(0), &[&wrong]).exit_code().await, Some(1));
    wait_for_log_line(dev.cluster.log(MASTER), "missing or wrong credential").await;
    // Omitting the credential must not bypass the binding.
    let anonymous = Process::agent_on(&dev, dev.work_dir(0), &["--credential="]);
    wait_for_log_line(&anonymous.log, "belongs to another principal").await;
    drop(anonymous);
    let bob = format!("--credential={}", write("bob", credential("bob", "b")));
    let other = Process::agent_on(&dev, dev.work_dir(0), &[&bob]);
    wait_for_log_line(&other.log, "set-principal").await;
    wait::until("both kinds of refusal in the audit log", DEADLINE, async || {
        let audit = stdout_of(&cli(&dev, &["-o", "json", "audit", "list"]));
        let parts = ["REGISTER_AGENT", "wrong credential", "belongs to another principal"];
        if parts.iter().all(|part| audit.contains(part)) { Ok(()) } else { Err(audit) }
    })
    .await
    .unwrap();
    assert_eq!(dev.read("/api/v1/agents").await[0]["connected"], false);

    assert_success(&cli(&dev, &["agent", "set-principal", "S0", "bob"]));
    let is_moved = |entry: &Value| entry["principal"] == "bob" && entry["connected"] == true;
    agent_entry(&dev, "the agent under its new principal", is_moved).await;
}
