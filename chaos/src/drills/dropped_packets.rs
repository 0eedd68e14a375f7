//! Drill `dropped-packets`: silently drops all packets to one port of the leader. If it is the peer
//! port, another master must take over. If it is the public port, no agent may be marked
//! unreachable for the leader's fault. Afterwards the cluster must recover by itself.

use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::fixture::{DEADLINE, Fixture, Options};
use super::links;
use super::outcome::{Report, Round};
use crate::check::history::{Change, Object};
use crate::check::slots::verdict::Failures;
use crate::client::{Outcome, wait};
use crate::cluster::Member;
use crate::cluster::network::Network;

/// Slots on each agent.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Duration of the packet loss, in milliseconds.
const BLOCKED_MS: std::ops::Range<u64> = 3_000..9_000;

/// A removal limit for masters without one: the default, as in Mesos, lets all agents go at once.
const REMOVAL_LIMIT: &str = "HOLDFAST_RECOVERY_AGENT_REMOVAL_LIMIT=50%";

/// The public and peer ports, which are a master's first two listeners.
const PORTS: usize = 2;

/// Polling interval of the agent lists.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    let network = links::set_up_with(&mut fixture, &[REMOVAL_LIMIT]).await?;
    let has_filter = network.as_ref().is_some_and(Network::has_filter);
    if !has_filter {
        fixture.skipped.push("all rounds: no packet filter; install nftables".to_owned());
    }
    let rounds = if has_filter { options.rounds } else { 0 };
    let end = async |fixture: &mut Fixture, network: &mut Option<Network>| {
        links::tear_down(fixture, network.take()).await
    };
    Ok(fixture.run_rounds(rounds, network, drop_packets, end).await)
}

async fn drop_packets(
    fixture: &mut Fixture,
    network: &mut Option<Network>,
    round: usize,
) -> anyhow::Result<Round> {
    let leader = Member::Master(fixture.leader().await?);
    let addresses: Vec<String> =
        fixture.cluster.listen_addresses(leader).into_iter().map(str::to_owned).collect();
    let port = round % PORTS;
    for agent in 0..fixture.workload.agents.len() {
        fixture.plan(agent, STEPS_MAX);
    }
    let burst = fixture.send().await?;
    fixture.collect(burst).await?;
    let name = fixture.cluster.name(leader);
    fixture.record.fault_started(&name, "port dropped");
    let blocked_at = Instant::now();
    if let Some(network) = network {
        network.drop_packets_to(&addresses[port])?;
    }
    let time = Duration::from_millis(fixture.rng.random_range(BLOCKED_MS));
    let (fault, violations) = match port {
        0 => (
            "public port blocked",
            check_none_unreachable(fixture, leader, blocked_at + time).await,
        ),
        _ => ("peer port blocked", check_writes_succeed(fixture, round).await?),
    };
    wait::sleep((blocked_at + time).saturating_duration_since(Instant::now())).await;
    if let Some(network) = network {
        network.heal()?;
    }
    fixture.record.fault_ended(&name, "port dropped");
    let healed_at = Instant::now();
    let mut settled = fixture.settle(Failures::Forbidden).await?;
    settled.violations.extend(violations);
    let recovery_ms = healed_at.elapsed().as_millis();
    Ok(Round { round, target: name, fault: fault.to_owned(), recovery_ms, ..settled })
}

/// Checks that some master accepts writes while the leader's peer port is blocked.
async fn check_writes_succeed(fixture: &Fixture, round: usize) -> anyhow::Result<Vec<String>> {
    let label = format!("deaf{round}-{}", fixture.run_prefix);
    let mut target = fixture.workload.masters[0].clone();
    let mut violations = Vec::new();
    for change in [Change::Create, Change::Remove] {
        let call = fixture.workload.call(&(0, Object::Mark { label: label.clone() }), change);
        let key = format!("{label}{change:?}");
        let outcome = wait::until("an accepted call", DEADLINE, async || {
            let reply = fixture
                .workload
                .client
                .send_with_reply(&target, "/api/v1", Some(&key), &call)
                .await;
            let (leader, missing) = match reply.outcome {
                Outcome::NotExecuted { leader } => (leader, "no master accepts it".to_owned()),
                Outcome::Unknown { reason } => (None, reason),
                known => return Ok(known),
            };
            target = leader.unwrap_or_else(|| fixture.workload.next_master(&target));
            Err(missing)
        });
        let outcome = outcome.await?;
        if outcome != Outcome::Accepted {
            violations.push(format!("{change:?} of a mark: {outcome:?}"));
        }
    }
    Ok(violations)
}

/// Checks until the deadline that the other masters list no agent as unreachable.
async fn check_none_unreachable(fixture: &Fixture, leader: Member, until: Instant) -> Vec<String> {
    let others: Vec<String> = fixture
        .cluster
        .members()
        .filter(|member| *member != leader && matches!(member, Member::Master(_)))
        .map(|member| fixture.cluster.listen_addresses(member)[0].to_owned())
        .collect();
    let mut unreachable = Vec::new();
    while Instant::now() < until && unreachable.is_empty() {
        for address in &others {
            let path = "/slaves?consistency=stale";
            let Ok(slaves) = fixture.workload.client.get(address, path).await else { continue };
            let lost = slaves["unreachable_slaves"].as_array().into_iter().flatten();
            unreachable
                .extend(lost.map(|lost| format!("{address} lists {} as unreachable", lost["id"])));
        }
        wait::sleep(POLL_INTERVAL).await;
    }
    unreachable
}
