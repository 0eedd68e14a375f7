//! A master that could not lead is reported, and hands over if it leads. One that could not take
//! part in a commit is no spare.

use std::path::Path;

use chaos::cluster::Member;
use chaos::cluster::network::{Endpoint, Network};
use chaos::cluster::proxy::LinkState;
use reqwest::Method;
use serde_json::json;

use crate::support::harness::{DEADLINE, DevCluster, holdfast, stderr_of};
use crate::support::request::send_once;
use crate::support::wait;

/// Waits until a command prints `part`, ignoring the layout.
async fn expect(dev: &DevCluster, command: &str, part: &str) {
    let line = format!("--master {} {command}", dev.cluster.masters().join(","));
    let probe = async || {
        let output = holdfast(&line.split(' ').collect::<Vec<_>>());
        let text = String::from_utf8(output.stdout).unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if text.contains(part) { Ok(()) } else { Err(text) }
    };
    wait::until(part, DEADLINE, probe).await.unwrap();
}

/// Waits until a master hands over because of `reason`, and keeps it the leader until then.
async fn expect_handover(dev: &DevCluster, index: usize, reason: &str) {
    let probe = async || {
        let (leader, id) = (dev.leader().await, index + 1);
        let log = std::fs::read_to_string(dev.cluster.log(Member::Master(index))).unwrap();
        let is_logged = log.lines().any(|it| it.contains("unfit to lead") && it.contains(reason));
        if leader != index && !is_logged {
            expect(dev, &format!("server transfer-leader {id}"), "leader").await;
        }
        if leader != index && is_logged { Ok(()) } else { Err(format!("{leader} leads")) }
    };
    wait::until("the handover", DEADLINE * 2, probe).await.unwrap();
}

#[tokio::test]
async fn a_master_without_the_key_is_reported_and_hands_over() {
    let mut dev = DevCluster::start(3, 1);
    let secret = json!({"name": "dsn", "role": "db", "value_base64": "cHc="});
    dev.post("/api/v1/secrets", &[], &secret).await.expect("set", 200, "created");
    expect(&dev, "status", "the cluster can lose 1 master").await;
    let agent = &dev.cluster.layout().agents[0].http;
    for (query, status) in [(format!("master={agent}"), 403), (String::new(), 400)] {
        let path = format!("/probe-master?{query}");
        send_once(Method::POST, agent, &path, &[], "")
            .await
            .unwrap()
            .expect(&path, status, "master");
    }

    let (third, file) = (Member::Master(2), dev.dir().join("missing.key"));
    dev.cluster.stop_members(&[third]).await.unwrap();
    let verdict = "master 3 is no spare: it does not answer the cluster can lose 0 masters";
    expect(&dev, "status", verdict).await;
    expect(&dev, "doctor", "the cluster can lose no master: master 3 is no spare").await;
    dev.cluster.set_flag(third, "secrets-key", file.to_str().unwrap());
    dev.cluster.start(third).unwrap();
    expect(&dev, "server list", " unfit").await;
    expect(&dev, "doctor", "master 3 is unfit to lead: it cannot decrypt secrets").await;
    for (path, part) in [
        ("/metrics", "\nmaster_fitness{state=\"unfit\"} 1\n"),
        ("/ui/masters", "it cannot decrypt secrets"),
    ] {
        let text = dev.client.text(&dev.cluster.masters()[2], path).await.unwrap();
        assert!(text.contains(part), "{part} is not in {text}");
    }
    expect_handover(&dev, 2, "cannot decrypt secrets").await;
    expect_election(&dev, "unplanned").await;
    expect(&dev, "server elections", " unfit").await;
    dev.cluster.stop_members(&[Member::Master(dev.leader().await)]).await.unwrap();
    expect_election(&dev, "stop").await;
}

#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn a_follower_that_cannot_catch_up_is_no_spare() {
    let mut dev = DevCluster::start(3, 1);
    expect(&dev, "server transfer-leader 1", "1 voter leader").await;
    dev.cluster.stop_members(&[Member::Master(2)]).await.unwrap();
    // Large ACLs grow the log but not the state, until the third master needs a Raft snapshot.
    let anyone = json!([{"principals": {"type": "ANY"}, "acls": {"type": "ANY"}}]);
    for round in 0.. {
        let metrics = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
        let purged = metrics.lines().find_map(|it| it.strip_prefix("master_raft_purged_index "));
        if purged.is_some_and(|index| index.parse::<f64>().unwrap() > 20.0) {
            break;
        }
        assert!(round < 500, "the log is not purged");
        let names = Vec::from_iter((0..2_000).map(|it| format!("{round:0100}{it:0100}")));
        let rule = json!({"principals": {"values": names}, "roles": {"type": "ANY"}});
        let acls = json!({"reserve_resources": [rule], "manage_acls": anyone}).to_string();
        let reply = dev.request(Method::PUT, "/api/v1/acls?force=true", &[], &acls).await;
        reply.expect("acls", 200, "");
    }
    // It answers heartbeats, but cannot create the file of the download.
    let work_dir = Path::new(&dev.cluster.layout().masters[2].work_dir);
    let download = work_dir.join("raft-snapshot.partial");
    std::os::unix::fs::symlink(dev.dir().join("missing/file"), &download).unwrap();
    dev.cluster.start(Member::Master(2)).unwrap();
    let verdict = "no spare: it is behind the leader the cluster can lose 0 masters";
    expect(&dev, "status", verdict).await;
    expect(&dev, "server list", "3 voter answering").await;
    let masters = dev.cluster.masters().join(",");
    let removal =
        stderr_of(&holdfast(&["--master", &masters, "server", "remove", "2", "--dry-run"]));
    assert!(removal.contains("writes may stop without master 2"), "{removal}");

    std::fs::remove_file(download).unwrap();
    expect(&dev, "status", "the cluster can lose 1 master").await;
}

/// Waits until an election with this cause is listed.
async fn expect_election(dev: &DevCluster, cause: &str) {
    let probe = async || {
        let elections = dev.read("/api/v1/elections").await;
        let is_listed = elections.as_array().unwrap().iter().any(|it| it["cause"] == cause);
        if is_listed { Ok(()) } else { Err(elections.to_string()) }
    };
    wait::until(cause, DEADLINE, probe).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs root"]
async fn broken_paths_are_reported_and_a_leader_without_agents_hands_over() {
    let mut dev = DevCluster::start(3, 1);
    let all: Vec<_> = dev.cluster.members().collect();
    dev.cluster.stop_members(&all).await.unwrap();
    dev.cluster.set_flag(Member::Master(1), "forward-to-leader", "true");
    let mut network = Network::create(&dev.cluster).await.unwrap();
    for member in all {
        dev.cluster.start_under(member, &network.wrapper(member)).unwrap();
    }
    expect(&dev, "doctor", "warn: the masters cannot connect to agent S0").await;
    network.open_port(&dev.cluster, Member::Agent(0)).await.unwrap();
    let set = |from, to, state| network.set(Endpoint::Process(from), Endpoint::Process(to), state);
    let ([first, second, third], agent) = ([0, 1, 2].map(Member::Master), Member::Agent(0));
    expect(&dev, "server transfer-leader 1", "1 voter leader").await;

    set(second, third, LinkState::Cut);
    expect(&dev, "doctor", "master 2 is unfit to lead: it cannot connect to master 3").await;
    expect(&dev, "status", "the cluster can lose 0 masters").await;
    network.heal().unwrap();

    // The second master forwards. If both followers lost the port, the leader would give way.
    let masters = dev.cluster.masters();
    let wait_for_ready = async |index: usize, status: u16| {
        let probe = async || {
            let reply = send_once(Method::GET, &masters[index], "/ready", &[], "").await.unwrap();
            if reply.status == status { Ok(()) } else { Err(reply.status.to_string()) }
        };
        wait::until("the status of /ready", DEADLINE, probe).await.unwrap();
    };
    network.drop_packets_between(second, &masters[0]).unwrap();
    wait_for_ready(1, 503).await;
    wait_for_ready(2, 200).await;
    network.heal().unwrap();
    wait_for_ready(1, 200).await;

    set(agent, first, LinkState::Broken);
    expect_handover(&dev, 0, "agent S0").await;
    expect(&dev, "status", "(1 active)").await;
    dev.assert_no_errors();
}
