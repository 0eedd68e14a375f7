//! Overlaps routine operations on a service of three members on separate hosts. The members record
//! when they go up and down, so the check does not depend on what the masters believe.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::support::hosts::Hosts;

/// Lists its hosts in its volume. It does not become healthy while the file `$HOLD` exists.
const MEMBER: &str = r#"
trap 'echo "down $HOLDFAST_INSTANCE" >> $EVENTS; echo stopped >> data/history; exit' TERM
echo $HOLDFAST_HOST >> data/history
while [ -e $HOLD ]; do sleep 0.1; done
echo "up $HOLDFAST_INSTANCE" >> $EVENTS
touch ready
sleep 3600 & wait"#;

fn spawn(command: std::process::Command) -> Child {
    Command::from(command).kill_on_drop(true).spawn().unwrap()
}

fn lines(hosts: &Hosts, file: &str) -> Vec<String> {
    fs::read_to_string(hosts.path(file)).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn apply(hosts: &Hosts, definition: &Value) -> Child {
    fs::write(hosts.path("service.json"), definition.to_string()).unwrap();
    spawn(hosts.command("service apply -f service.json --wait --timeout 5m"))
}

fn drain(hosts: &Hosts, host: &str) -> Child {
    spawn(hosts.command(&format!("agent drain {host} --move-volumes --yes --wait")))
}

async fn finish(mut command: Child) {
    assert!(command.wait().await.unwrap().success());
}

/// Waits until a service is ready, and returns the host of each instance.
async fn places(hosts: &Hosts, name: &str) -> Vec<String> {
    let service =
        hosts.until(&format!("service inspect {name}"), |it| it["state"] == "ready").await;
    let instances = service["instances"].as_array().unwrap();
    instances.iter().map(|it| it["host"].as_str().unwrap().to_owned()).collect()
}

/// Asserts that no two members were ever down together, and returns how often one went down.
fn checked_stops(hosts: &Hosts) -> usize {
    let events = lines(hosts, "events");
    let (mut down, mut stops) = (BTreeSet::new(), 0);
    for event in &events {
        match event.split_once(' ').unwrap() {
            ("down", member) => stops += usize::from(down.insert(member)),
            (_, member) => down.retain(|it| *it != member),
        }
        assert!(down.len() <= 1, "{down:?} were down together: {events:?}");
    }
    stops
}

/// Waits until two agents are drained, and returns the members' hosts, which must be three others.
async fn places_after_drains(hosts: &Hosts, drained: [&String; 2]) -> Vec<String> {
    let is_drained = |agent: &&Value| agent["drain_info"]["state"] == "DRAINED";
    hosts
        .until("agent list", |all| all.as_array().unwrap().iter().filter(is_drained).count() == 2)
        .await;
    let after = places(hosts, "db").await;
    assert_eq!(after.iter().chain(drained).collect::<BTreeSet<_>>().len(), 5, "{after:?}");
    after
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn two_drains_stop_one_member_at_a_time_and_survive_terminal_and_leader() {
    let mut hosts = Hosts::start(5).await;
    let definition = json!({
        "name": "db",
        "role": "db",
        "instances": 3,
        "command": MEMBER,
        "env": {"EVENTS": hosts.path("events"), "HOLD": hosts.path("hold")},
        "resources": {"cpus": 0.1, "mem": "32MiB"},
        "volumes": [{"name": "data", "size": "16MiB"}],
        "health": {"command": "test -e ready", "interval": "200ms", "grace": "1h"},
        "placement": {"spread": "agent"},
    });
    finish(apply(&hosts, &definition)).await;
    let before = places(&hosts, "db").await;

    // The member that moves first stays down, so the kills fall between the two moves.
    fs::write(hosts.path("hold"), "").unwrap();
    let drained = [&before[0], &before[1]];
    let terminals = drained.map(|host| drain(&hosts, host));
    let one_waits = |moves: &Value| moves.to_string().contains("disruption budget");
    hosts.until("move list", |moves| checked_stops(&hosts) == 1 && one_waits(moves)).await;
    for mut terminal in terminals {
        terminal.kill().await.unwrap();
    }
    hosts.kill_leader().await;
    hosts.until("move list", |moves| checked_stops(&hosts) == 1 && one_waits(moves)).await;
    fs::remove_file(hosts.path("hold")).unwrap();

    let after = places_after_drains(&hosts, drained).await;
    assert_eq!(checked_stops(&hosts), 2);
    let history = |index: usize| hosts.text(&format!("task exec db-{index} -- cat data/history"));
    for index in 0..2 {
        assert_eq!(history(index), format!("{}\nstopped\n{}\n", before[index], after[index]));
    }
    assert_eq!(history(2), format!("{}\n", before[2]));
}
