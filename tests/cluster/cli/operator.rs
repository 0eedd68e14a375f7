//! Tests the effects, output and exit codes of the operator commands against a live cluster.

use std::process::Output;

use serde_json::Value;

use crate::support::harness::{DevCluster, ROLE, holdfast, stderr_of};

/// Runs CLI commands against a cluster.
pub(crate) struct Operator {
    masters: String,
}

impl Operator {
    pub(crate) fn new(dev: &DevCluster) -> Self {
        Self { masters: dev.cluster.masters().join(",") }
    }

    fn run(&self, line: &str) -> Output {
        let words = line.split_whitespace();
        let arguments: Vec<&str> = ["--master", &self.masters].into_iter().chain(words).collect();
        holdfast(&arguments)
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(crate) fn text(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", stderr_of(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("-o json {line}"))).unwrap()
    }

    /// Runs a command and returns its exit code.
    pub(crate) fn exit_code(&self, line: &str) -> i32 {
        let output = self.run(line);
        // An error is one line, followed only by indented details from the master.
        let text = stderr_of(&output);
        assert!(text.lines().skip(1).all(|line| line.starts_with("  ")), "{line}: {text}");
        output.status.code().unwrap()
    }
}

#[tokio::test]
async fn volume_lifecycle_by_command_line() {
    let dev = DevCluster::start(3, 2);
    // List a follower first, to check that commands find the leader.
    let mut masters = dev.cluster.masters();
    let leader = dev.leader().await;
    masters.swap(2, leader);
    let operator = Operator { masters: masters.join(",") };

    let agents = operator.json("agent list");
    assert_eq!(agents.as_array().unwrap().len(), 2);
    let id = agents[0]["id"].as_str().unwrap();
    let agent = id.rsplit('-').next().unwrap();
    assert!(operator.text("status").contains("leader"));
    assert!(operator.text("agent list").contains(id));
    assert!(operator.text(&format!("agent inspect {agent}")).contains(id));

    let created = operator.json(&format!(
        "--principal ops reservation create --agent {agent} --role {ROLE} \
         --resources cpus:1;disk:512 --label team=a --wait"
    ));
    assert_eq!(created["state"], "checkpointed");
    let operation = created["operation_id"].as_str().unwrap();
    assert!(operator.text(&format!("operation wait {operation}")).contains("finished"));
    assert_eq!(operator.json(&format!("operation inspect {operation}"))["agent_id"], id);
    assert!(operator.text("operation list").contains(operation));
    let reservations = operator.json("reservation list");
    assert_eq!(reservations[0]["role"], ROLE);
    assert_eq!(reservations[0]["principal"], "ops");
    let reservation = reservations[0]["reservation_id"].as_str().unwrap();
    assert!(operator.text("reservation list").contains(reservation));

    let volume = format!("--agent {agent} --role {ROLE} --id v1");
    let created = operator.text(&format!("volume create {volume} --size 128 --path data --wait"));
    assert_eq!(created, format!("volume v1 created on agent {agent}\n"));
    let folder =
        dev.work_dir(agent_index(&dev, id).await).join("volumes/roles").join(ROLE).join("v1");
    assert!(folder.is_dir());
    assert_eq!(operator.json("volume list")[0]["id"], "v1");
    assert!(operator.text("-o wide volume list").contains("ROOT"));
    assert_eq!(operator.json("volume inspect v1")["agent_id"], id);
    check_explain(&operator, id);

    check_safeguards(&operator, &volume);

    let delete = format!("reservation delete --agent {agent} --role {ROLE}");
    assert_eq!(operator.exit_code(&format!("{delete} --resources disk:512")), 5);
    assert_eq!(operator.exit_code(&format!("volume create {volume} --size 1 --path data")), 1);
    assert_eq!(
        operator.exit_code(&format!("volume destroy {volume}")),
        2,
        "must not prompt on a pipe"
    );
    check_resize(&operator, &volume);
    assert!(operator.text(&format!("volume destroy {volume} --dry-run")).contains("- disk"));
    operator.text(&format!("volume destroy {volume} --yes --wait"));
    assert!(!folder.exists());
    operator.text(&format!("{delete} --resources cpus:1"));
    let version = operator.json("agent list");
    let version = version.as_array().unwrap().iter().find(|agent| agent["id"] == id).unwrap()
        ["resource_version"].as_u64().unwrap();
    let delete = format!("reservation delete {reservation}");
    assert_eq!(operator.exit_code(&format!("{delete} --if-version {}", version - 1)), 5);
    operator.text(&format!("{delete} --if-version {version} --key last --wait --yes"));
    assert_eq!(operator.json("reservation list"), Value::Array(Vec::new()));
    assert_eq!(operator.exit_code("volume inspect v1"), 1);
    assert_eq!(operator.exit_code("agent inspect nobody"), 1);
    assert_eq!(operator.exit_code("operation inspect no-such-operation"), 1);
}

#[test]
fn a_confirmation_says_how_to_wait_for_the_agent() {
    let dev = DevCluster::start(1, 1);
    let operator = Operator { masters: dev.cluster.masters().join(",") };
    for (line, expected) in [
        ("volume create v1 --agent S0 --role a --size 8 --path d --reserve", "created on agent S0"),
        ("volume shrink v1 --by 2", "shrunk"),
    ] {
        let text = operator.text(line);
        let (done, wait) = text.split_once("; to wait for the agent, run: holdfast ").unwrap();
        assert_eq!(done, format!("volume v1 {expected}"));
        assert!(operator.text(wait).contains("finished"));
    }
    for flags in ["--field agent=S0 --sort-by mib", "--field agent_id=S0 --sort-by mb"] {
        let list = operator.text(&format!("volume list {flags}"));
        assert!(list.contains(" MiB ") && list.contains("\nv1 "), "{list}");
    }
}

/// Checks `explain` on two agents, of which `id` has the volume `v1`.
fn check_explain(operator: &Operator, id: &str) {
    let check = |finding: &Value| (finding["agent_id"]["value"] == id, finding["check"].clone());
    let checks = |line: &str| -> Vec<(bool, Value)> {
        operator.json(line).as_array().unwrap().iter().map(check).collect()
    };
    let too_much = format!("explain reservation --role {ROLE} --resources cpus:100000");
    let found = checks(&too_much);
    assert_eq!(found.len(), 2);
    assert!(found.iter().all(|(_, check)| check == "RESOURCES"), "{found:?}");
    let volume = format!("explain volume --role {ROLE} --id v1 --size 1 --path data");
    let found = checks(&volume);
    assert!(found.contains(&(true, "VOLUME".into())), "{found:?}");
    assert!(found.contains(&(false, "RESOURCES".into())), "{found:?}");
    assert_eq!(checks(&format!("{volume} --agent {id}")).len(), 1);
    assert!(operator.text(&volume).contains("VOLUME"));
    assert_eq!(operator.exit_code("explain offer nobody"), 1);
}

fn check_resize(operator: &Operator, volume: &str) {
    let size = || operator.json("volume list")[0]["resource"]["scalar"]["value"].as_f64().unwrap();
    operator.text(&format!("volume grow {volume} --by 64 --wait"));
    assert_eq!(size(), 192.0);
    assert!(operator.text(&format!("volume shrink {volume} --by 32 --dry-run")).contains("160"));
    assert_eq!(size(), 192.0);
    operator.text(&format!("volume shrink {volume} --by 32 --key shrink --wait"));
    assert_eq!(size(), 160.0);
}

/// Returns the index of the agent with `id` in the cluster layout.
async fn agent_index(dev: &DevCluster, id: &str) -> usize {
    for index in 0..dev.cluster.layout().agents.len() {
        if dev.agent_id(index).await == id {
            return index;
        }
    }
    panic!("no agent {id}");
}

#[test]
fn no_leader_is_exit_3() {
    let output = holdfast(&["--master", "127.0.0.1:1", "agent", "list"]);
    assert_eq!(output.status.code(), Some(3), "{}", stderr_of(&output));
}

/// Protects, unprotects, trashes and restores a volume.
fn check_safeguards(operator: &Operator, volume: &str) {
    let state = || operator.text("-o wide volume list");
    operator.text(&format!("volume protect {volume}"));
    assert!(state().contains("protected"));
    assert_eq!(operator.exit_code(&format!("volume destroy {volume} --yes")), 5);
    assert_eq!(operator.exit_code(&format!("volume destroy {volume} --grace 1h")), 5);
    operator.text(&format!("volume unprotect {volume}"));
    operator.text(&format!("volume destroy {volume} --grace 1h"));
    assert!(state().contains("trash"));
    let seconds_left = operator.json("volume list")[0]["restorable_for"].as_f64().unwrap();
    assert!((1.0..=3600.0).contains(&seconds_left), "{seconds_left}");
    operator.text(&format!("volume restore {volume}"));
    assert!(state().contains("ready"));
}
