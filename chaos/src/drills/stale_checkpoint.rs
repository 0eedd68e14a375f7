//! Drill `stale-checkpoint`: rolls an agent's checkpoint back to an older copy while its volumes
//! remain. The cluster must detect it, remove no data, and recover with either remedy: restoring
//! the right checkpoint, or an operator's reconciliation.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::check::slots::{Slot, SlotState};
use crate::client::Outcome;
use crate::cluster::process::Signal;
use crate::cluster::{Member, disk};

/// Slots on each agent.
const SLOTS: usize = 4;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    Ok(fixture.run_rounds(options.rounds, (), roll_back, remove_orphans).await)
}

/// The way that the agent is repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remedy {
    /// Its latest checkpoint is restored.
    Newest,
    /// An operator accepts the agent's state.
    Accept,
}

async fn roll_back(fixture: &mut Fixture, (): &mut (), round: usize) -> anyhow::Result<Round> {
    let agent = fixture.agent_of(round);
    let member = Member::Agent(agent);
    // Switch every two rounds, so that each of two agents gets both remedies.
    let remedy = if round.div_ceil(2) % 2 == 1 { Remedy::Newest } else { Remedy::Accept };
    fixture.plan(agent, STEPS_MAX);
    let before = fixture.send_and_settle(Failures::Forbidden).await?;

    let work_dir = fixture.work_dir(agent);
    let meta = work_dir.join("meta");
    let (old, new) = (work_dir.join("meta.old"), work_dir.join("meta.new"));
    let old_states: Vec<SlotState> = fixture.slots.iter().map(|slot| slot.state.clone()).collect();
    copy_while_paused(fixture, member, || disk::copy(&meta, &old))?;
    // Run at least one more order, so that the copy is really stale.
    fixture.plan(agent, STEPS_MAX);
    let since = fixture.send_and_settle(Failures::Forbidden).await?;

    fixture.cluster.signal(member, Signal::KILL)?;
    fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
    fs::rename(&meta, &new)?;
    fs::rename(&old, &meta)?;
    fixture.cluster.start(member)?;
    let entry =
        fixture.wait_for_agent(agent, "the older checkpoint is seen", DEADLINE, is_regressed).await;
    let entry = entry?;
    let mut violations = fixture.lost_data(agent)?;
    violations.extend(check_rejected(fixture, agent).await?);
    if entry["id"] != fixture.workload.agents[agent].as_str() {
        violations.push(format!("its id changed to {}", entry["id"]));
    }

    let begin = Instant::now();
    match remedy {
        Remedy::Newest => restore_checkpoint(fixture, member, &new, &meta).await?,
        Remedy::Accept => {
            if let Err(error) = accept(fixture, agent).await {
                restore_checkpoint(fixture, member, &new, &meta).await?;
                return Err(error);
            }
            disk::remove(&new)?;
            let is_registered =
                |entry: &Value| entry["connected"] == true && entry["status"] == "REGISTERED";
            fixture
                .wait_for_agent(agent, "the agent is trusted again", DEADLINE, is_registered)
                .await?;
            reset_slots(fixture, agent, &old_states).await?;
        }
    }
    let settled = fixture.settle(Failures::Forbidden).await?;
    Ok(Round {
        round,
        target: fixture.cluster.name(member),
        fault: format!("{} orders back, {remedy:?}", since.finished).to_lowercase(),
        accepted: before.accepted + since.accepted,
        finished: before.finished + since.finished,
        failed: before.failed + since.failed,
        recovery_ms: begin.elapsed().as_millis(),
        violations: [before.violations, since.violations, violations, settled.violations].concat(),
        ..settled
    })
}

/// Restarts the agent with the checkpoint `new` in place of `meta`.
async fn restore_checkpoint(
    fixture: &mut Fixture,
    member: Member,
    new: &Path,
    meta: &Path,
) -> anyhow::Result<()> {
    fixture.cluster.signal(member, Signal::KILL)?;
    fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
    disk::remove(meta)?;
    fs::rename(new, meta)?;
    fixture.cluster.start(member)
}

/// Copies while the process is paused, which gives a crash-consistent copy.
fn copy_while_paused(
    fixture: &Fixture,
    member: Member,
    copy: impl FnOnce() -> std::io::Result<()>,
) -> anyhow::Result<()> {
    fixture.cluster.signal(member, Signal::STOP)?;
    let copied = copy();
    fixture.cluster.signal(member, Signal::CONT)?;
    copied.context("a copy of the work directory")
}

fn is_regressed(entry: &Value) -> bool {
    entry["connected"] == true
        && entry["status"].as_str().is_some_and(|status| status.starts_with("REGRESSED"))
}

/// Checks that operations are rejected while the discrepancy exists.
async fn check_rejected(fixture: &Fixture, agent: usize) -> anyhow::Result<Option<String>> {
    let mut probe = Slot::new(agent, format!("{}probe", fixture.run_prefix));
    probe.plan_volume();
    let call = fixture.call(&probe, &probe.pending[0]);
    let mut target = fixture.leader_address().await?;
    let answer = fixture.workload.attempt(&mut target, &call).await?;
    Ok(match answer.outcome {
        Outcome::Refused { status: 409, .. } => None,
        other => Some(format!("RESERVE on a rolled-back agent: {other:?}")),
    })
}

/// Reconciles by accepting the agent's state. The digest ensures that only the observed discrepancy
/// is accepted.
async fn accept(fixture: &Fixture, agent: usize) -> anyhow::Result<()> {
    let entry = fixture
        .wait_for_agent(agent, "the agent reports its discrepancy", DEADLINE, |entry| {
            entry["discrepancy"]["digest"].is_string()
        })
        .await?;
    let path = format!("/api/v1/agents/{}/reconcile", fixture.workload.agents[agent]);
    let address = fixture.leader_address().await?;
    let body = json!({"accept": true, "digest": entry["discrepancy"]["digest"]});
    match fixture.workload.client.send(&address, &path, &body).await {
        Outcome::Accepted => Ok(()),
        other => bail!("{path}: {other:?}"),
    }
}

/// Resets the agent's slots to their state at the time of the copy. Volumes created since become
/// orphaned data; volumes destroyed since have no data and are force-destroyed.
async fn reset_slots(
    fixture: &mut Fixture,
    agent: usize,
    old_states: &[SlotState],
) -> anyhow::Result<()> {
    let found = disk::volumes(&fixture.work_dir(agent), &fixture.run_prefix)?;
    let address = fixture.leader_address().await?;
    for (index, old) in old_states.iter().enumerate() {
        if fixture.slots[index].agent != agent {
            continue;
        }
        if let Some(id) = fixture.slots[index].volume().filter(|id| !is_volume(old, id)) {
            fixture.orphans.insert(id.to_owned());
        }
        fixture.slots[index].state = old.clone();
        let mut empty = fixture.slots[index].clone();
        if empty.volume().is_none_or(|id| found.contains_key(id)) {
            continue;
        }
        empty.plan_destroy();
        let call = fixture.call(&empty, &empty.pending[0]);
        match fixture.workload.client.call_with(&address, "?force=true", &call).await {
            Outcome::Accepted => fixture.slots[index].state = SlotState::Pool,
            other => bail!("DESTROY of a volume without data: {other:?}"),
        }
    }
    Ok(())
}

/// Removes the orphaned volume directories, as an operator would.
async fn remove_orphans(fixture: &mut Fixture, (): &mut ()) -> anyhow::Result<()> {
    for agent in 0..fixture.workload.agents.len() {
        let folder = disk::volumes_dir(&fixture.work_dir(agent));
        for id in &fixture.orphans {
            disk::remove(&folder.join(id))?;
        }
    }
    Ok(())
}

fn is_volume(state: &SlotState, wanted: &str) -> bool {
    matches!(state, SlotState::Volume { id, .. } if id == wanted)
}
