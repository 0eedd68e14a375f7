//! Drill `dropped-packets`: silently drops all packets to one port of the leader. If it is the peer
//! port, another master must take over. If it is the public port, no agent may be marked
//! unreachable for the leader's fault. Afterwards the cluster must recover by itself.

use std::time::{Duration, Instant};

use rand::Rng as _;

use super::fixture::{DEADLINE, Ground, Options};
use super::links;
use super::outcome::{Report, Round};
use crate::check::history::{Change, Object};
use crate::check::slots::verdict::Failures;
use crate::client::{Outcome, wait};
use crate::cluster::Member;
use crate::cluster::network::Web;

/// Slots on each agent.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Duration of the packet loss, in milliseconds.
const DEAF_MS: std::ops::Range<u64> = 3_000..9_000;

/// A removal limit for masters without one: the default, as in Mesos, lets all agents go at once.
const GUARD: &str = "HOLDFAST_RECOVERY_AGENT_REMOVAL_LIMIT=50%";

/// The public and peer ports, which are a master's first two listeners.
const PORTS: usize = 2;

/// Polling interval of the agent lists.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut ground = Ground::prepare(&options).await?;
    ground.add_slots_everywhere(SLOTS);
    let web = links::lay_with(&mut ground, &[GUARD]).await?;
    let has_filter = web.as_ref().is_some_and(Web::has_filter);
    if !has_filter {
        ground.skipped.push("all rounds: no packet filter; install nftables".to_owned());
    }
    let rounds = if has_filter { options.rounds } else { 0 };
    let end =
        async |ground: &mut Ground, web: &mut Option<Web>| links::take_up(ground, web.take()).await;
    Ok(ground.drill(rounds, web, drop_packets, end).await)
}

async fn drop_packets(
    ground: &mut Ground,
    web: &mut Option<Web>,
    round: usize,
) -> anyhow::Result<Round> {
    let leader = Member::Master(ground.leader().await?);
    let listens: Vec<String> =
        ground.cluster.listens(leader).into_iter().map(str::to_owned).collect();
    let port = round % PORTS;
    for agent in 0..ground.workload.agents.len() {
        ground.plan(agent, STEPS_MAX);
    }
    let burst = ground.send().await?;
    ground.take(burst).await?;
    let name = ground.cluster.name(leader);
    ground.record.breaks(&name, "port dropped");
    let deaf_at = Instant::now();
    if let Some(web) = web {
        web.drop_packets_to(&listens[port])?;
    }
    let time = Duration::from_millis(ground.rng.random_range(DEAF_MS));
    let (what, violations) = match port {
        0 => ("public port blocked", nobody_given_up(ground, leader, deaf_at + time).await),
        _ => ("peer port blocked", serves(ground, round).await?),
    };
    wait::some((deaf_at + time).saturating_duration_since(Instant::now())).await;
    if let Some(web) = web {
        web.heal()?;
    }
    ground.record.mends(&name, "port dropped");
    let healed_at = Instant::now();
    let mut settled = ground.settle(Failures::Forbidden).await?;
    settled.violations.extend(violations);
    let healed_ms = healed_at.elapsed().as_millis();
    Ok(Round { round, on: name, what: what.to_owned(), healed_ms, ..settled })
}

/// Checks that some master accepts writes while the leader's peer port is blocked.
async fn serves(ground: &Ground, round: usize) -> anyhow::Result<Vec<String>> {
    let label = format!("deaf{round}-{}", ground.run);
    let mut target = ground.workload.masters[0].clone();
    let mut violations = Vec::new();
    for change in [Change::Make, Change::Remove] {
        let call = ground.workload.call(&(0, Object::Mark { label: label.clone() }), change);
        let key = format!("{label}{change:?}");
        let outcome = wait::until("an accepted call", DEADLINE, async || {
            let reply = ground.workload.client.ask(&target, "/api/v1", Some(&key), &call).await;
            let (leader, missing) = match reply.outcome {
                Outcome::NotExecuted { leader } => (leader, "no master accepts it".to_owned()),
                Outcome::Unknown { reason } => (None, reason),
                known => return Ok(known),
            };
            target = leader.unwrap_or_else(|| ground.workload.after(&target));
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
async fn nobody_given_up(ground: &Ground, leader: Member, until: Instant) -> Vec<String> {
    let others: Vec<String> = ground
        .cluster
        .members()
        .filter(|member| *member != leader && matches!(member, Member::Master(_)))
        .map(|member| ground.cluster.listens(member)[0].to_owned())
        .collect();
    let mut given_up = Vec::new();
    while Instant::now() < until && given_up.is_empty() {
        for address in &others {
            let path = "/slaves?consistency=stale";
            let Ok(slaves) = ground.workload.client.get(address, path).await else { continue };
            let lost = slaves["unreachable_slaves"].as_array().into_iter().flatten();
            given_up
                .extend(lost.map(|lost| format!("{address} lists {} as unreachable", lost["id"])));
        }
        wait::some(LOOK_PAUSE).await;
    }
    given_up
}
