//! Kills every process at once while calls are in flight. After the restart, all acknowledged calls
//! must be present on every master and agent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chaos::check::history::{Change, History, Object};
use chaos::check::invariants;
use chaos::client::observe::Groups;
use chaos::client::{Client, Outcome, observe};
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use chaos::drills::workload::Workload;

use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::wait;

const LABEL_PREFIX: &str = "cut-";
const CALLERS: usize = 4;
const ACKS_BEFORE_CUT: usize = 40;

#[tokio::test]
async fn all_five_killed_at_once_lose_no_acknowledged_call() {
    let mut dev = DevCluster::start_stable(2, &[]);
    let leader = dev.leader_address().await;
    let workload = Arc::new(Workload {
        client: Client::new(None).unwrap(),
        masters: dev.cluster.masters(),
        agents: vec![dev.agent_id(0).await, dev.agent_id(1).await],
    });
    let is_power_cut = Arc::new(AtomicBool::new(false));
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let callers: Vec<_> = (0..CALLERS)
        .map(|caller| {
            let (workload, leader) = (Arc::clone(&workload), leader.clone());
            let (is_power_cut, count) = (Arc::clone(&is_power_cut), Arc::clone(&acknowledged));
            tokio::spawn(async move {
                let mut calls = Vec::new();
                for number in 0.. {
                    let label = format!("{LABEL_PREFIX}{caller}-{number}");
                    let subject = (number % 2, Object::Mark { label });
                    let call = workload.call(&subject, Change::Create);
                    let outcome = workload.client.call(&leader, &call).await;
                    count.fetch_add(usize::from(outcome == Outcome::Accepted), Ordering::Relaxed);
                    calls.push((subject, outcome));
                    if is_power_cut.load(Ordering::Relaxed) {
                        break;
                    }
                }
                calls
            })
        })
        .collect();
    wait::until("acknowledged calls", DEADLINE, async || {
        let count = acknowledged.load(Ordering::Relaxed);
        if count >= ACKS_BEFORE_CUT { Ok(()) } else { Err(count.to_string()) }
    })
    .await
    .unwrap();
    let members: Vec<Member> = dev.cluster.members().collect();
    for member in &members {
        dev.cluster.signal(*member, Signal::KILL).unwrap();
    }
    is_power_cut.store(true, Ordering::Relaxed);
    let mut history = History::default();
    for caller in callers {
        for (subject, outcome) in caller.await.unwrap() {
            history.record(&subject, Change::Create, &outcome);
        }
    }
    assert!(history.refused.is_empty(), "{:?}", history.refused);
    dev.cluster.wait_for_exit(&members, DEADLINE).await.unwrap();

    assert_success(&dev.resume());
    let masters = dev.cluster.masters();
    observe::digests_agree(&dev.client, &masters, DEADLINE).await.unwrap();
    for master in &masters {
        let observed =
            observe::master(&dev.client, &dev.cluster, master, LABEL_PREFIX).await.unwrap();
        let by_agent: Vec<(usize, &Groups)> = observed.iter().enumerate().collect();
        assert_eq!(invariants::check(&history, master, &by_agent), Vec::<String>::new());
        history.resolve_unknown(invariants::resolve_unknown(&history, &observed));
    }
    for (index, agent) in dev.cluster.layout().agents.iter().enumerate() {
        wait::until("the agent holds them too", DEADLINE, async || {
            let observed = observe::agent(&dev.client, &agent.http, LABEL_PREFIX).await;
            let observed = observed.map_err(|error| format!("{error:#}"))?;
            let violations = invariants::check(&history, &agent.name, &[(index, &observed)]);
            if violations.is_empty() { Ok(()) } else { Err(violations.join("; ")) }
        })
        .await
        .unwrap();
    }
}
