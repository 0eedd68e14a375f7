//! Resolves the names of services with the C library in tasks, and from outside the cluster.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;

use chaos::cluster::Member;
use serde_json::json;

use crate::containers::support::read_when_written;
use crate::support::harness::DEADLINE;
use crate::support::hosts::{Hosts, OPERATOR};
use crate::support::wait;

const AGENTS: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

/// Answers each query with the address 198.51.100.1.
fn serve_upstream(socket: &UdpSocket) {
    const HEADER: [u8; 10] = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 198, 51, 100, 1];
    let mut query = [0; 512];
    while let Ok((_, client)) = socket.recv_from(&mut query) {
        let name_bytes = query[12..].iter().position(|byte| *byte == 0).unwrap() + 1;
        let question = &query[12..][..name_bytes + 4];
        socket.send_to(&[&query[..2], &HEADER, question, &RECORD].concat(), client).unwrap();
    }
}

async fn until_it_prints(mut command: Command, expected: &str) {
    let description = format!("{expected} from {command:?}");
    let probe = async || {
        let text = String::from_utf8_lossy(&command.output().unwrap().stdout).into_owned();
        if text.contains(expected) { Ok(()) } else { Err(text) }
    };
    wait::until(&description, DEADLINE, probe).await.unwrap();
}

/// Builds a lookup in the namespaces of a task, which needs no agent or master.
fn in_task(pid: &str, name: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--net", "--target", pid.trim(), "getent", "ahostsv4", name]);
    command
}

fn from_outside(hosts: &Hosts, kind: &str, name: &str, agent: &str) -> Command {
    let mut command = hosts.program("busybox");
    command.args(["nslookup", "-timeout=1", &format!("-type={kind}"), name, agent]);
    command
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn names_follow_a_move_and_resolve_without_masters_and_agents() {
    test_support::require::programs(&["/bin/busybox"]);
    let upstream = format!("{OPERATOR}:5353");
    let flags =
        [("isolation", "filesystem/linux"), ("dns-listen", "0.0.0.0"), ("dns-upstream", &upstream)];
    let mut hosts = Hosts::start_with(2, &flags).await;
    let upstream = hosts.udp_socket(5353);
    std::thread::spawn(move || serve_upstream(&upstream));
    for (name, port) in [("app", 31_080), ("db", 31_432)] {
        let definition = json!({
            "name": name, "role": "db", "ports": {"main": port},
            "resources": {"cpus": 0.1, "mem": "32MiB"},
            "command": format!("echo $$ > {}; exec sleep 3600", hosts.path(name).display()),
        });
        fs::write(hosts.path("service.json"), definition.to_string()).unwrap();
        hosts.text("service apply -f service.json");
    }
    let app = read_when_written(&hosts.path("app")).await;
    let db = hosts.until("service inspect db", |it| it["running"] == 1).await;
    assert_eq!(db["instances"][0]["dns_name"], "db-0.db.holdfast");
    let at = usize::from(db["instances"][0]["host"] == AGENTS[1]);
    let (old, new) = (AGENTS[at], AGENTS[1 - at]);
    until_it_prints(in_task(&app, "db-0.db.holdfast."), old).await;

    hosts.text(&format!("service move db-0 --to {new} --wait"));
    until_it_prints(in_task(&app, "db.holdfast."), new).await;
    let ports = from_outside(&hosts, "srv", "_main._tcp.db.holdfast", old);
    until_it_prints(ports, "31432 db-0.db.holdfast").await;
    until_it_prints(from_outside(&hosts, "a", "www.example", old), "REFUSED").await;
    until_it_prints(in_task(&app, "www.example."), "198.51.100.1").await;
    // Agents store a change after they begin to serve it.
    for agent in AGENTS {
        let mut stored = hosts.program("grep");
        let file = format!("cluster/data/{agent}/agent/meta/names");
        stored.args(["-aozP", &format!(r"(?s)db.{{1,8}}{new}"), &file]).env("LC_ALL", "C");
        until_it_prints(stored, new).await;
    }

    hosts.kill_all().await;
    until_it_prints(in_task(&app, "db-0.db.holdfast."), new).await;
    until_it_prints(in_task(&app, "www.example."), "198.51.100.1").await;
    hosts.start_again(|member| matches!(member, Member::Agent(_)));
    until_it_prints(from_outside(&hosts, "a", "db-0.db.holdfast", old), new).await;
    until_it_prints(from_outside(&hosts, "a", "typo.holdfast", old), "SERVFAIL").await;
    hosts.start_again(|member| matches!(member, Member::Master(_)));
    for agent in AGENTS {
        until_it_prints(from_outside(&hosts, "a", "typo.holdfast", agent), "NXDOMAIN").await;
    }
}
