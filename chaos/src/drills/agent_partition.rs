//! Drill `agent-partition`: pauses an agent, or cuts, half-cuts or delays its link to the masters,
//! for less and for more than the ping timeout. Meanwhile calls on it must get the documented
//! responses. Afterwards it must return with the same id and data, and nothing may have been
//! executed twice.
//!
//! Each agent runs in its own network namespace.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rand::RngExt as _;
use serde_json::Value;

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::check::slots::{Slot, SlotState, verdict};
use crate::client::{Outcome, observe, wait};
use crate::cluster::Member;
use crate::cluster::namespace::Namespace;
use crate::cluster::process::Signal;
use crate::cluster::proxy::{LinkState, Links, NetnsHandle};

/// Slots on each agent.
const SLOTS: usize = 4;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Longest time between the first call and the cut, in milliseconds.
const CUT_AFTER_MAX_MS: u64 = 30;

/// Delay of a slow link.
const SLOW: Duration = Duration::from_millis(30);

/// Longest agent timeout that the drill accepts.
const AGENT_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// Answer to calls on an agent that is unreachable.
const NO_AGENT: (u16, &str) = (400, "No agent found with specified ID");

/// The fault applied to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AgentFault {
    /// Its process is paused.
    Stopped,
    /// Its link is set to this state.
    On(LinkState),
}

/// The faults in order. Their number is odd, so each alternates between short and long.
const FAULTS: [AgentFault; 5] = [
    AgentFault::Stopped,
    AgentFault::On(LinkState::Cut),
    AgentFault::On(LinkState::CalleeOnly),
    AgentFault::On(LinkState::CallerOnly),
    AgentFault::On(LinkState::Slow(SLOW)),
];

/// The agents' network namespaces; empty if namespaces are unavailable.
struct AgentNetworks {
    agents: Vec<(Namespace, Links)>,
    /// The time after which masters mark an agent unreachable.
    agent_timeout: Duration,
}

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory, or its agent timeout is too long.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let timeout = agent_timeout(fixture.cluster.argv(Member::Master(0)))?;
    if timeout > AGENT_TIMEOUT_MAX {
        bail!(
            "the masters wait {} s for an agent; start the cluster with: holdfast dev \
             --master-flag agent-ping-timeout=1secs --master-flag max-agent-ping-timeouts=2",
            timeout.as_secs()
        );
    }
    fixture.add_slots_everywhere(SLOTS);
    let mut networks = AgentNetworks { agents: Vec::new(), agent_timeout: timeout };
    if let Err(reason) = networks.set_up(&mut fixture).await {
        fixture.skipped.push(format!("cut and slow links: {reason:#}"));
        networks.tear_down(&mut fixture).await?;
    }
    Ok(fixture
        .run_rounds(options.rounds, networks, partition, async |fixture, networks| {
            networks.tear_down(fixture).await
        })
        .await)
}

async fn partition(
    fixture: &mut Fixture,
    networks: &mut AgentNetworks,
    round: usize,
) -> anyhow::Result<Round> {
    let agent = fixture.agent_of(round / 2);
    let fault = if networks.agents.is_empty() {
        AgentFault::Stopped
    } else {
        FAULTS[(round - 1) % FAULTS.len()]
    };
    let is_long = round.is_multiple_of(2);
    let pause = Duration::from_millis(fixture.rng.random_range(0..CUT_AFTER_MAX_MS));
    fixture.plan(agent, STEPS_MAX);
    let burst = fixture.send().await?;
    wait::sleep(pause).await;
    networks.inject(fixture, agent, fault)?;
    fixture.collect(burst).await?;
    let mut violations = Vec::new();
    let mut what = format!("{fault:?}").to_lowercase();
    match (fault, is_long) {
        (AgentFault::Stopped | AgentFault::On(LinkState::Cut | LinkState::CalleeOnly), true) => {
            violations.extend(check_unreachable(fixture, agent, networks.agent_timeout).await?);
            what += ", unreachable";
        }
        // Some of the agent's messages still arrive, so its state is not predictable.
        (AgentFault::On(LinkState::CallerOnly), true) => {
            wait::sleep(networks.agent_timeout * 3 / 2).await
        }
        (_, _) => {
            wait::sleep(networks.agent_timeout.mul_f64(fixture.rng.random_range(0.0..0.4))).await;
            destroy_one(fixture, agent).await?;
        }
    }
    networks.heal(fixture, agent, fault)?;
    let healed_at = Instant::now();
    let settled = fixture.settle(Failures::Forbidden).await?;
    violations.extend(settled.violations);
    Ok(Round {
        round,
        target: fixture.cluster.name(Member::Agent(agent)),
        fault: what,
        recovery_ms: healed_at.elapsed().as_millis(),
        violations,
        ..settled
    })
}

/// Computes the agent timeout from a master's flags.
fn agent_timeout(argv: &[String]) -> anyhow::Result<Duration> {
    let flag = |name: &str| {
        let prefix = format!("--{name}=");
        argv.iter().rev().find_map(|argument| argument.strip_prefix(&prefix))
    };
    let timeout = flag("agent-ping-timeout").unwrap_or("15secs");
    let misses: u32 = flag("max-agent-ping-timeouts").unwrap_or("5").parse()?;
    let digits = timeout.trim_end_matches(char::is_alphabetic);
    let number: f64 = digits.parse().with_context(|| format!("--agent-ping-timeout {timeout}"))?;
    let unit = match &timeout[digits.len()..] {
        "ms" => 0.001,
        "secs" | "sec" | "s" => 1.0,
        "mins" | "min" => 60.0,
        unit => bail!("--agent-ping-timeout {timeout}: the drill does not know the unit '{unit}'"),
    };
    Ok(Duration::from_secs_f64(number * unit) * misses)
}

/// Destroys a volume on a briefly absent agent; the call is accepted and completes when the agent
/// returns.
async fn destroy_one(fixture: &mut Fixture, agent: usize) -> anyhow::Result<()> {
    let mut slots = fixture.slots.iter_mut().filter(|slot| slot.agent == agent);
    if let Some(slot) = slots.find(|slot| matches!(slot.planned_state(), SlotState::Volume { .. }))
    {
        slot.plan_destroy();
    }
    let burst = fixture.send().await?;
    fixture.collect(burst).await
}

/// Waits until the agent is marked unreachable, then checks its state and that calls on it fail.
async fn check_unreachable(
    fixture: &mut Fixture,
    agent: usize,
    agent_timeout: Duration,
) -> anyhow::Result<Vec<String>> {
    let http = fixture.cluster.layout().agents[agent].http.clone();
    let client = fixture.workload.client.clone();
    let entry: Value =
        wait::until("the agent is unreachable", agent_timeout * 3 + DEADLINE, async || {
            let address = fixture.leader_address().await.map_err(|error| format!("{error:#}"))?;
            let slaves = client.get(&address, "/slaves").await?;
            if observe::slave(&slaves, &http).is_some() {
                return Err("it is still listed as reachable".to_owned());
            }
            observe::unreachable(&slaves, &http)
                .cloned()
                .ok_or_else(|| "it is not listed".to_owned())
        })
        .await?;
    let mut violations = Vec::new();
    if entry["id"] != fixture.workload.agents[agent].as_str() {
        violations.push(format!("its id changed to {}", entry["id"]));
    }
    // Settled slots must still be listed; those with pending steps are checked later.
    let groups = observe::groups(&entry["reserved_resources_full"], &fixture.run_prefix)?;
    let settled_slots: Vec<Slot> = fixture
        .slots
        .iter()
        .filter(|slot| slot.agent == agent && slot.pending.is_empty())
        .cloned()
        .collect();
    let known =
        groups.into_iter().filter(|(label, _)| settled_slots.iter().any(|s| s.label == *label));
    violations.extend(verdict::check_state(
        "an unreachable agent",
        &settled_slots,
        agent,
        &known.collect(),
    ));

    let mut target = fixture.leader_address().await?;
    let volumes =
        fixture.slots.iter().filter(|slot| slot.agent == agent && slot.volume().is_some());
    for slot in volumes.cloned().collect::<Vec<Slot>>() {
        let mut probe = slot.clone();
        probe.pending.clear();
        probe.plan_destroy();
        let call = fixture.call(&probe, &probe.pending[0]);
        let answer = fixture.workload.attempt(&mut target, &call).await?;
        match &answer.outcome {
            Outcome::Refused { status, text }
                if *status == NO_AGENT.0 && text.contains(NO_AGENT.1) => {}
            other => violations.push(format!("DESTROY of {}: {other:?}", slot.label)),
        }
    }
    Ok(violations)
}

impl AgentNetworks {
    /// Restarts every agent in its own network namespace.
    async fn set_up(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        let masters = fixture.cluster.masters();
        for agent in 0..fixture.workload.agents.len() {
            let namespace = Namespace::with_own_network()?;
            let handle = NetnsHandle::enter(&namespace)?;
            let member = Member::Agent(agent);
            let http = fixture.cluster.layout().agents[agent].http.clone();
            fixture.cluster.signal(member, Signal::KILL)?;
            fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
            let links = Links::create(&handle, &masters, &http).await?;
            fixture.wrappers.insert(member, namespace.wrapper());
            self.agents.push((namespace, links));
            fixture.start(member)?;
        }
        fixture.settle(Failures::Forbidden).await.map(drop)
    }

    /// Restarts every agent in the host's network.
    async fn tear_down(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        for (agent, (_, links)) in self.agents.drain(..).enumerate() {
            let member = Member::Agent(agent);
            fixture.cluster.signal(member, Signal::CONT)?;
            fixture.cluster.signal(member, Signal::KILL)?;
            fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
            links.shutdown().await;
            fixture.wrappers.remove(&member);
        }
        fixture.start_dead()?;
        fixture.settle(Failures::Forbidden).await.map(drop)
    }

    fn inject(&self, fixture: &Fixture, agent: usize, fault: AgentFault) -> anyhow::Result<()> {
        match fault {
            AgentFault::Stopped => fixture.cluster.signal(Member::Agent(agent), Signal::STOP),
            AgentFault::On(state) => {
                self.agents[agent].1.set(state);
                Ok(())
            }
        }
    }

    fn heal(&self, fixture: &Fixture, agent: usize, fault: AgentFault) -> anyhow::Result<()> {
        match fault {
            AgentFault::Stopped => fixture.cluster.signal(Member::Agent(agent), Signal::CONT),
            AgentFault::On(_) => {
                self.agents[agent].1.set(LinkState::Open);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_timeout_is_read_from_flags() {
        for (flags, expected) in [
            (&["--agent-ping-timeout=1secs", "--max-agent-ping-timeouts=2"][..], 2.0),
            (&["--agent-ping-timeout=1500ms", "--max-agent-ping-timeouts=1"], 1.5),
            (&["--listen=a:1"], 75.0),
        ] {
            let argv: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
            assert_eq!(agent_timeout(&argv).unwrap(), Duration::from_secs_f64(expected));
        }
    }
}
