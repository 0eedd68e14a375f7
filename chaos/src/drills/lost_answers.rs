//! Drill `lost-answers`: starts an agent while all data from the masters to it is blocked, so that
//! it keeps retrying its registration. Once the link heals, it must be registered exactly once,
//! with its id and all its resources.

use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::fixture::{DEADLINE, Fixture, Options};
use super::links;
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::network::{Endpoint, Network};
use crate::cluster::process::Signal;
use crate::cluster::proxy::LinkState;

/// Slots on each agent.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Duration of the blockage, in milliseconds.
const BLOCKED_MS: std::ops::Range<u64> = 500..6_000;

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    let network = links::set_up(&mut fixture).await?;
    let rounds = if network.is_some() { options.rounds } else { 0 };
    let end = async |fixture: &mut Fixture, network: &mut Option<Network>| {
        links::tear_down(fixture, network.take()).await
    };
    Ok(fixture.run_rounds(rounds, network, block_responses, end).await)
}

async fn block_responses(
    fixture: &mut Fixture,
    network: &mut Option<Network>,
    round: usize,
) -> anyhow::Result<Round> {
    let agent = fixture.agent_of(round);
    let (member, name) = (Member::Agent(agent), fixture.cluster.name(Member::Agent(agent)));
    fixture.plan(agent, STEPS_MAX);
    let burst = fixture.send().await?;
    fixture.cluster.signal(member, Signal::KILL)?;
    fixture.collect(burst).await?;
    fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
    set_links(fixture, network.as_ref(), member, LinkState::CallerOnly);
    fixture.record.fault_started(&name, "inbound blocked");
    fixture.start(member)?;
    let time = Duration::from_millis(fixture.rng.random_range(BLOCKED_MS));
    wait::sleep(time).await;
    set_links(fixture, network.as_ref(), member, LinkState::Open);
    fixture.record.fault_ended(&name, "inbound blocked");
    let healed_at = Instant::now();
    let mut settled = fixture.settle(Failures::Forbidden).await?;
    settled.violations.extend(check_registered_once(fixture).await?);
    let fault = format!("inbound blocked for {} ms after its start", time.as_millis());
    Ok(Round {
        round,
        target: name,
        fault,
        recovery_ms: healed_at.elapsed().as_millis(),
        ..settled
    })
}

/// Sets the state of the links between an agent and all masters.
fn set_links(fixture: &Fixture, network: Option<&Network>, agent: Member, state: LinkState) {
    for master in 0..fixture.cluster.layout().masters.len() {
        let master = Endpoint::Process(Member::Master(master));
        network
            .into_iter()
            .for_each(|network| network.set(Endpoint::Process(agent), master, state));
    }
}

/// Reports agents that are not in the registry exactly once.
async fn check_registered_once(fixture: &Fixture) -> anyhow::Result<Vec<String>> {
    let leader = fixture.leader_address().await?;
    let agents = fixture.workload.client.get(&leader, "/api/v1/agents").await;
    let agents = agents.map_err(|error| anyhow::anyhow!("{error}"))?;
    let entries = || agents.as_array().into_iter().flatten();
    let counts = fixture.cluster.layout().agents.iter().map(|agent| {
        let is_match = |entry: &&serde_json::Value| entry["address"] == agent.http.as_str();
        (&agent.name, entries().filter(is_match).count())
    });
    let wrong = counts.filter(|(_, count)| *count != 1);
    Ok(wrong.map(|(name, count)| format!("{name} is registered {count} times")).collect())
}
