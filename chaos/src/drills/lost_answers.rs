//! Drill `lost-answers`: starts an agent while all data from the masters to it is blocked, so that
//! it keeps retrying its registration. Once the link heals, it must be registered exactly once,
//! with its id and all its resources.

use std::time::{Duration, Instant};

use rand::Rng as _;

use super::fixture::{DEADLINE, Ground, Options};
use super::links;
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::network::{End, Web};
use crate::cluster::process::Signal;
use crate::cluster::proxy::Line;

/// Slots on each agent.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Duration of the blockage, in milliseconds.
const LOST_MS: std::ops::Range<u64> = 500..6_000;

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut ground = Ground::prepare(&options).await?;
    ground.add_slots_everywhere(SLOTS);
    let web = links::lay(&mut ground).await?;
    let rounds = if web.is_some() { options.rounds } else { 0 };
    let end =
        async |ground: &mut Ground, web: &mut Option<Web>| links::take_up(ground, web.take()).await;
    Ok(ground.drill(rounds, web, lose, end).await)
}

async fn lose(ground: &mut Ground, web: &mut Option<Web>, round: usize) -> anyhow::Result<Round> {
    let agent = ground.agent_of(round);
    let (member, name) = (Member::Agent(agent), ground.cluster.name(Member::Agent(agent)));
    ground.plan(agent, STEPS_MAX);
    let burst = ground.send().await?;
    ground.cluster.signal(member, Signal::KILL)?;
    ground.take(burst).await?;
    ground.cluster.ended(&[member], DEADLINE).await?;
    set(ground, web.as_ref(), member, Line::CallerOnly);
    ground.record.breaks(&name, "inbound blocked");
    ground.start(member)?;
    let time = Duration::from_millis(ground.rng.random_range(LOST_MS));
    wait::some(time).await;
    set(ground, web.as_ref(), member, Line::Open);
    ground.record.mends(&name, "inbound blocked");
    let healed_at = Instant::now();
    let mut settled = ground.settle(Failures::Forbidden).await?;
    settled.violations.extend(twice(ground).await?);
    let what = format!("inbound blocked for {} ms after its start", time.as_millis());
    Ok(Round { round, on: name, what, healed_ms: healed_at.elapsed().as_millis(), ..settled })
}

/// Sets the state of the links between an agent and all masters.
fn set(ground: &Ground, web: Option<&Web>, agent: Member, line: Line) {
    for master in 0..ground.cluster.layout().masters.len() {
        let master = End::Process(Member::Master(master));
        web.into_iter().for_each(|web| web.set(End::Process(agent), master, line));
    }
}

/// Reports agents that are not in the registry exactly once.
async fn twice(ground: &Ground) -> anyhow::Result<Vec<String>> {
    let leader = ground.leader_address().await?;
    let agents = ground.workload.client.get(&leader, "/api/v1/agents").await;
    let agents = agents.map_err(|error| anyhow::anyhow!("{error}"))?;
    let entries = || agents.as_array().into_iter().flatten();
    let known = ground.cluster.layout().agents.iter().map(|agent| {
        let is_it = |entry: &&serde_json::Value| entry["address"] == agent.http.as_str();
        (&agent.name, entries().filter(is_it).count())
    });
    let wrong = known.filter(|(_, count)| *count != 1);
    Ok(wrong.map(|(name, count)| format!("{name} is registered {count} times")).collect())
}
