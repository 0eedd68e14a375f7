//! Tests the list commands against a live cluster: filtering, sorting, output formats and
//! `--watch`.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use chaos::cluster::process;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::cli::operator::Operator;
use crate::support::harness::{DevCluster, ROLE, command};

/// An agent with one reservation and one volume.
struct PopulatedAgent {
    /// The last component of the agent's id.
    agent: String,
    reservation: String,
}

/// Creates a reservation and a volume on both agents. The first agent's are larger.
fn populate(operator: &Operator) -> Vec<PopulatedAgent> {
    let agents = operator.json("agent list");
    let agents = agents.as_array().unwrap().iter().zip([("prod", 512), ("test", 64)]);
    let populated = agents.map(|(agent, (label, mb))| {
        let agent = agent["id"].as_str().unwrap().rsplit('-').next().unwrap().to_owned();
        operator.text(&format!(
            "--principal ops reservation create --agent {agent} --role {ROLE} \
             --resources disk:{mb} --label env={label}"
        ));
        let size = mb / 2;
        operator.text(&format!(
            "volume create --agent {agent} --role {ROLE} --id {label} --size {size} --path data \
             --wait"
        ));
        let reservations = operator.json(&format!("reservation list --field agent_id={agent}"));
        assert_eq!(reservations.as_array().unwrap().len(), 1, "{reservations:#}");
        PopulatedAgent {
            agent,
            reservation: reservations[0]["reservation_id"].as_str().unwrap().to_owned(),
        }
    });
    populated.collect()
}

#[tokio::test]
async fn lists_are_selected_and_sorted() {
    let dev = DevCluster::start(1, 2);
    let operator = Operator::new(&dev);
    let populated = populate(&operator);
    let ids = |line: &str| -> Vec<Value> {
        let list = operator.json(line);
        list.as_array().unwrap().iter().map(|entry| entry["id"].clone()).collect()
    };
    assert_eq!(ids("volume list --sort-by mb"), [json!("test"), json!("prod")]);
    assert_eq!(ids("volume list --label env=prod"), [json!("prod")]);
    let agent = &populated[1].agent;
    assert_eq!(ids(&format!("volume list --field agent_id={agent}")), [json!("test")]);
    assert_eq!(ids("volume list --field role=nobody"), [] as [Value; 0]);
    assert_eq!(operator.exit_code("volume list --field rol=ads"), 1);
    assert_eq!(operator.exit_code("volume list --sort-by size"), 2);
    let list_finished = "operation list --field type=CREATE --field state=OPERATION_FINISHED";
    assert_eq!(operator.json(list_finished).as_array().unwrap().len(), 2);
    assert_eq!(ids("operation list --field type=CREATE --field state=finished").len(), 2);
    assert_eq!(ids(&format!("agent list --field id={agent}")).len(), 1);
    let yaml = operator.text("-o yaml volume list --label env=prod");
    assert!(yaml.starts_with("---\n- ") && yaml.contains("\n  id: prod\n"), "{yaml}");

    // A prefix of a reservation id is enough.
    let id_prefix = &populated[0].reservation[..12];
    let stdout = operator.text(&format!("reservation delete {id_prefix} --dry-run"));
    assert!(stdout.contains(&populated[0].agent) && stdout.contains("- disk"), "{stdout}");
}

#[tokio::test]
async fn a_list_is_watched_until_ctrl_c() {
    let dev = DevCluster::start(1, 1);
    let masters = dev.cluster.masters().join(",");
    let arguments = ["--master", &masters, "agent", "list", "--watch", "100ms"];
    let mut watcher = command(&arguments).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watcher.stdout.take().unwrap()).lines();
    // Keep the pipe open, because the command exits when its reader closes it.
    let mut headers = lines.map(Result::unwrap).filter(|line| line.starts_with("ID "));
    assert_eq!(headers.by_ref().take(3).count(), 3);
    process::signal(watcher.id(), Signal::INT).unwrap();
    assert!(watcher.wait().unwrap().success());
}
