//! Overlaps routine operations on a service of three members on separate hosts. The members record
//! when they go up and down, so the check does not depend on what the masters believe.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use chaos::client::wait;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::examples::is_installed;
use crate::support::harness::{DEADLINE, stderr_of};
use crate::support::hosts::{Hosts, OPERATOR};

/// Lists its hosts in its volume. It does not become healthy while the file `$HOLD` exists.
const MEMBER: &str = r#"
trap 'echo "down $HOLDFAST_INSTANCE" >> $EVENTS; echo stopped >> data/history; exit' TERM
echo $HOLDFAST_HOST >> data/history
while [ -e $HOLD ]; do sleep 0.1; done
echo "up $HOLDFAST_INSTANCE" >> $EVENTS
touch ready
sleep 3600 & wait"#;
const ETCD: &str = "exec etcd --listen-client-urls $0 --advertise-client-urls $0 2> etcd.log";
/// Inserts consecutive numbers at the URL `$0`, and lists those whose commit was acknowledged.
const WRITER: &str = r#"
n=0
while sleep 0.2; do
  n=$((n + 1))
  psql -Xq "$0" -c "CREATE TABLE IF NOT EXISTS t (n int); INSERT INTO t VALUES ($n)" 2> /dev/null &&
    echo $n >> committed
done"#;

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
async fn two_drains_stop_one_member_at_a_time_and_survive_terminal_and_leader() {
    let Some(mut hosts) = Hosts::start(5).await else { return };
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

/// Runs a query on the PostgreSQL server of a host.
fn query(hosts: &Hosts, host: &str, sql: &str) -> Result<BTreeSet<String>, String> {
    let arguments = ["-XAt", "-U", "postgres", "-h", host, "-c", sql];
    let output = hosts.program("psql").args(arguments).output().unwrap();
    let rows = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    if output.status.success() { Ok(rows) } else { Err(stderr_of(&output)) }
}

/// Starts a client that writes to whichever agent has the primary.
async fn start_writer(hosts: &Hosts) -> Child {
    let agents = hosts.until("agent list", Value::is_array).await;
    let names = agents.as_array().unwrap().iter().map(|it| it["hostname"].as_str().unwrap());
    let names = names.collect::<Vec<_>>().join(",");
    let mut writer = hosts.program("sh");
    let url = format!("postgresql://postgres@{names}/postgres?target_session_attrs=read-write");
    writer.args(["-c", WRITER, &url]);
    spawn(writer)
}

/// Waits for ten more commits, and then until every member has every committed row.
async fn assert_takes_writes(hosts: &Hosts) {
    let wanted = lines(hosts, "committed").len() + 10;
    let probe = async || {
        let rows = lines(hosts, "committed");
        if rows.len() >= wanted { Ok(rows) } else { Err(format!("{} of {wanted}", rows.len())) }
    };
    let committed = wait::until("more commits", 2 * DEADLINE, probe).await.unwrap();
    for host in places(hosts, "db").await {
        let probe = async || {
            let rows = query(hosts, &host, "SELECT n FROM t")?;
            let missing: Vec<_> = committed.iter().filter(|row| !rows.contains(*row)).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{host} lacks {missing:?}")) }
        };
        wait::until("the committed rows", DEADLINE, probe).await.unwrap();
    }
    eprintln!("{} rows on every member after {} stops", committed.len(), checked_stops(hosts));
}

/// Waits until members have gone down more than `stops` times, and shows what `doctor` says then.
async fn next_stop(hosts: &Hosts, stops: usize) {
    let probe = async || (checked_stops(hosts) > stops).then_some(()).ok_or("none".to_owned());
    wait::until("the next stop", 5 * DEADLINE, probe).await.unwrap();
    eprintln!(
        "doctor during a stop: {}",
        hosts.until("doctor", Value::is_object).await["findings"]
    );
}

#[tokio::test]
#[ignore = "takes minutes; .ci/full runs it"]
async fn patroni_keeps_its_rows_through_drains_an_update_and_leader_kills() {
    if !is_installed(&["/usr/bin/patroni", "/usr/bin/etcd", "/usr/lib/postgresql"]) {
        return;
    }
    let Some(mut hosts) = Hosts::start(5).await else { return };
    // On the operator's host, so that no drain changes its address.
    let mut etcd = hosts.program("sh");
    etcd.args(["-c", ETCD, &format!("http://{OPERATOR}:2379")]);
    let _etcd = spawn(etcd);
    fs::write(hosts.path("events"), "").unwrap();
    fs::set_permissions(hosts.path("events"), Permissions::from_mode(0o666)).unwrap();
    let file = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/patroni.yaml"));
    let mut definition: Value = serde_saphyr::from_str(&file.unwrap()).unwrap();
    definition["env"] = json!({"ETCD": format!("{OPERATOR}:2379"), "EVENTS": hosts.path("events")});
    finish(apply(&hosts, &definition)).await;
    let _writer = start_writer(&hosts).await;
    assert_takes_writes(&hosts).await;

    // The primary sorts first, so its host is one of the two.
    let mut before = places(&hosts, "db").await;
    before.sort_by_cached_key(|host| query(&hosts, host, "SELECT pg_is_in_recovery()").unwrap());
    let drained = [&before[0], &before[1]];
    let terminals = drained.map(|host| drain(&hosts, host));
    next_stop(&hosts, 0).await;
    hosts.kill_leader().await;
    for terminal in terminals {
        finish(terminal).await;
    }
    places_after_drains(&hosts, drained).await;
    assert_takes_writes(&hosts).await;

    let stops = checked_stops(&hosts);
    definition["env"]["VERSION"] = json!("2");
    let update = apply(&hosts, &definition);
    next_stop(&hosts, stops).await;
    hosts.kill_leader().await;
    finish(update).await;
    assert_takes_writes(&hosts).await;
    assert!(checked_stops(&hosts) >= stops + 3, "{:?}", lines(&hosts, "events"));
    eprintln!("doctor afterwards: {}", hosts.until("doctor", Value::is_object).await["findings"]);
    // Patroni uses etcd while it stops.
    hosts.text("service delete db --wait");
}
