//! The round on an agent: its disk runs out of bytes, and then of inodes, with orders in flight.
//! Operations may fail meanwhile, but the agent must stay up.

use std::time::Instant;

use super::disks::Disks;
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::namespace::Space;
use crate::drills::fixture::{DEADLINE, Fixture};
use crate::drills::outcome::Round;

/// Slots on the agent.
pub(super) const SLOTS: usize = 6;

/// Maximum steps per slot and burst.
const STEPS_MAX: usize = 4;

/// Bursts of steps on each kind of full disk.
const BURSTS: usize = 4;

pub(super) async fn run_round(fixture: &mut Fixture, disks: &mut Disks) -> anyhow::Result<Round> {
    let (agent, member) = (disks.agent, Member::Agent(disks.agent));
    let (target, fault) = (fixture.cluster.name(member), "no bytes, then no inodes".to_owned());
    let mut round = Round { target, fault, ..Round::default() };
    for space in [Space::Bytes, Space::Inodes] {
        disks.fill(fixture, member, space)?;
        for _ in 0..BURSTS {
            fixture.plan(agent, STEPS_MAX);
            let burst = fixture.send().await?;
            fixture.collect(burst).await?;
            round.add(fixture.settle_unmarked(Failures::Allowed).await?);
        }
        disks.free(fixture)?;
        let freed_at = Instant::now();
        wait_for_space(fixture, agent).await?;
        round.recovery_ms = freed_at.elapsed().as_millis().max(round.recovery_ms);
        let settled = fixture.settle(Failures::Allowed).await?;
        round.volumes = settled.volumes;
        round.add(settled);
    }
    Ok(round)
}

/// Waits until the agent takes new volumes again, because other rounds allow no failed operation.
async fn wait_for_space(fixture: &Fixture, agent: usize) -> anyhow::Result<()> {
    let address = &fixture.cluster.layout().agents[agent].http;
    wait::until("the agent has space again", DEADLINE, async || {
        let metrics = fixture.workload.client.text(address, "/metrics").await?;
        let has_space = metrics.lines().any(|line| line == "agent_disk_full 0");
        has_space.then_some(()).ok_or_else(|| "it reports a full disk".to_owned())
    })
    .await
}
