//! Drill `agent-kill-mid-operation`: repeatedly kills an agent with orders in flight. Each
//! operation must take full effect or fail without any, and no volume may lose data.

use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::process::Signal;

/// Slots per agent, which is the number of concurrent call sequences.
const SLOTS: usize = 6;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 4;

/// Longest time between the first call and the agent's death, in microseconds.
const KILL_AFTER_MAX_US: u64 = 30_000;

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    Ok(fixture.run_rounds(options.rounds, (), kill, async |_, ()| Ok(())).await)
}

async fn kill(fixture: &mut Fixture, (): &mut (), round: usize) -> anyhow::Result<Round> {
    let agent = fixture.agent_of(round);
    let member = Member::Agent(agent);
    let pause = Duration::from_micros(fixture.rng.random_range(0..KILL_AFTER_MAX_US));
    fixture.plan(agent, STEPS_MAX);
    let burst = fixture.send().await?;
    wait::sleep(pause).await;
    fixture.cluster.signal(member, Signal::KILL)?;
    let killed_at = Instant::now();
    fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
    fixture.cluster.start(member)?;
    fixture.collect(burst).await?;
    let settled = fixture.settle(Failures::Allowed).await?;
    Ok(Round {
        round,
        target: fixture.cluster.name(member),
        fault: format!("killed after {:.1} ms", pause.as_secs_f64() * 1_000.0),
        recovery_ms: killed_at.elapsed().as_millis(),
        ..settled
    })
}
