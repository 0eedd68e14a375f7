//! Describes a restore of the masters for `restore status` and `doctor`: what waits, the evidence
//! on each copy, and the next steps. A decision is advised only if the state would accept it now.

use std::collections::BTreeSet;

use agent_protocol::copy::{Flaw, Parent};
use master_leader::leader::types::view::View;
use master_leader::state::command::Rejection;
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::reservations::ownership::holds::Stage;
use master_leader::state::reservations::volumes::Doubt;
use master_leader::state::restore::{Condition, Conflict, ReportedCopy};
use master_leader::state::{Agent, AgentStatus, State};
use resources::types::time::Timestamp;
use schema::{
    Action, CandidateCopy, CopyCondition, CopyConflict, CopyDoubt, CopyEvidence, HeldAgent,
    HeldAgentState, HeldDeletion, RestoreStatus, Step, Steps, VolumeCopies, build,
};

use crate::manual::{bring_back, mount_disk};
use crate::reconcile;

/// Builds the report. During a restore it visits every volume.
pub fn report(view: &View) -> RestoreStatus {
    let state = &*view.state;
    let conflicts = state.restore_conflicts();
    let evidence = |all: &[ReportedCopy]| all.iter().map(|it| evidence(state, it)).collect();
    let in_doubt = conflicts.iter().map(|it| {
        VolumeCopies::new(Some(doubt(it.doubt)), evidence(&it.copies), choices(state, it))
    });
    let settled = state.settled_copies().into_iter();
    let settled = settled.map(|it| VolumeCopies::new(None, evidence(&it), Steps::default()));
    let volumes: Vec<_> = in_doubt.chain(settled).collect();
    let steps =
        if state.is_restore_unfinished() { steps(view, &volumes) } else { Steps::default() };
    let (mut agents, mut deletions) = (Vec::new(), Vec::new());
    for agent in state.agents() {
        let held = |description| HeldDeletion { agent_id: agent.id.to_string(), description };
        deletions.extend(agent.held_deletions().into_iter().map(held));
        let state = match agent.restore_stage() {
            Stage::Awaited => HeldAgentState::Awaited,
            Stage::Unreconciled => HeldAgentState::Unreconciled,
            Stage::Current => continue,
        };
        let stops = agent.spared_processes().map(ToString::to_string).collect();
        agents.push(HeldAgent { agent_id: agent.id.to_string(), state, stops });
    }
    let conflict =
        |it: &Conflict| CopyConflict { copies: it.copies.iter().map(candidate).collect() };
    let (open, conflicts) =
        (state.is_restore_unfinished(), conflicts.iter().map(conflict).collect());
    build!(RestoreStatus { open, agents, conflicts, deletions, volumes, steps })
}

fn candidate(copy: &ReportedCopy) -> CandidateCopy {
    CandidateCopy {
        agent_id: copy.agent_id.to_string(),
        role: copy.name.0.to_string(),
        volume_id: copy.name.1.to_string(),
        in_trash: copy.recorded.is_given_up(),
        has_instance: copy.has_instance,
    }
}

const fn doubt(doubt: Doubt) -> CopyDoubt {
    match doubt {
        Doubt::Unreported => CopyDoubt::Unreported,
        Doubt::Diverged => CopyDoubt::Diverged,
        Doubt::Flawed(Flaw::Missing) => CopyDoubt::StampMissing,
        Doubt::Flawed(Flaw::Damaged) => CopyDoubt::StampDamaged,
        Doubt::Flawed(Flaw::Duplicated) => CopyDoubt::StampDuplicated,
        Doubt::Unusable => CopyDoubt::Unusable,
        Doubt::Leftover => CopyDoubt::Leftover,
        Doubt::Deferred => CopyDoubt::Deferred,
    }
}

fn evidence(state: &State, copy: &ReportedCopy) -> CopyEvidence {
    let flaw = copy.report.as_ref().map_or(Some(Flaw::Missing), |it| it.stamp.flaw);
    let condition = match (copy.condition, flaw) {
        (Condition::Partial, _) => CopyCondition::Incomplete,
        (Condition::Unavailable, _) => CopyCondition::Unavailable,
        (Condition::Unreported, _) => CopyCondition::Unreported,
        (Condition::Usable, Some(Flaw::Missing)) => CopyCondition::StampMissing,
        (Condition::Usable, Some(Flaw::Damaged)) => CopyCondition::StampDamaged,
        (Condition::Usable, Some(Flaw::Duplicated)) => CopyCondition::StampDuplicated,
        (Condition::Usable, None) => CopyCondition::Intact,
    };
    let parent = |it: &Parent| match state.agent_by_checkpoint(&it.checkpoint_id) {
        Some(agent) => format!("{} on {}", it.volume_id, agent.id),
        None => format!("{} in work directory {}", it.volume_id, it.checkpoint_id),
    };
    let mut evidence = CopyEvidence::new(candidate(copy), condition);
    evidence.in_use = copy.is_used;
    if let Some(stamp) = copy.report.as_ref().map(|it| &it.stamp) {
        evidence.generation = stamp.generation.map(|it| it.to_string());
        evidence.parents = stamp.parents.iter().map(parent).collect();
        evidence.last_used = stamp.used_at.map(|it| it.since(Timestamp::default()).as_secs());
    }
    evidence
}

/// Returns the steps that make a copy available again, and one for each that is worth keeping.
fn choices(state: &State, Conflict { doubt, copies }: &Conflict) -> Steps {
    let unavailable = copies
        .iter()
        .filter(|it| it.condition == Condition::Unavailable && *doubt != Doubt::Deferred);
    let agents = BTreeSet::from_iter(unavailable.map(|it| &it.agent_id));
    let mut steps: Vec<Step> = agents.into_iter().map(mount_disk).collect();
    // If a job was filling the only copy beside the instance's CPUs and memory, the instance had
    // left all the others. Its backup may be newer than they are, which only the scan can tell.
    let mut homes = copies.iter().filter(|it| it.has_instance);
    let refilled = homes.next().filter(|it| it.is_half_restored() && homes.next().is_none());
    let first = if refilled.is_some() {
        "keep the copy that was being restored; if it stays incomplete, restore it after the finish"
    } else if *doubt == Doubt::Unreported && copies.first().is_some_and(|it| it.is_moved_away) {
        "if the agent that it has moved to is lost, and no backup is newer, keep the old copy"
    } else if steps.is_empty() {
        "keep the likely current copy"
    } else {
        "if the disk is lost, keep the likeliest other copy"
    };
    let others = copies.iter().filter(|it| Some(*it) != refilled);
    for (position, copy) in refilled.into_iter().chain(others).enumerate() {
        let is_first = position == 0;
        if !is_first && (*doubt == Doubt::Deferred || copy.condition == Condition::Partial) {
            continue;
        }
        let CandidateCopy { agent_id: agent, role, volume_id: volume, .. } = candidate(copy);
        match state.check_choice(copies, copy, true) {
            Ok(()) => {
                let text = if is_first { first } else { "keep another copy" };
                let is_safe = *doubt == Doubt::Deferred || copies.len() == 1 && !copy.is_moved_away;
                let step = Action::KeepCopy { agent, role, volume }.step(text);
                steps.push(step.giving_up_data(!is_safe));
            }
            // Advise no worse copy only because the best one cannot be kept yet.
            Err(Rejection::Reconcile { .. }) if is_first => break,
            Err(rejection) if is_first => {
                let hint = rejection.hint();
                let text =
                    format!("before you keep {role}/{volume} on {agent}: {rejection}. {hint}");
                steps.push(Action::Manual.step(text));
                break;
            }
            Err(_) => {}
        }
    }
    steps.into()
}

fn steps(view: &View, volumes: &[VolumeCopies]) -> Steps {
    let state = &*view.state;
    let (current, held): (Vec<&Agent>, _) =
        state.agents().partition(|it| it.restore_stage() == Stage::Current);
    let differs = |it: &&Agent| it.status.difference().is_some();
    let (reported, silent): (Vec<_>, _) = held.into_iter().partition(differs);
    let mut steps: Vec<Step> = silent.iter().map(|it| bring_back(state, &it.id)).collect();
    for agent in reported {
        let action = Action::Reconcile { agent: agent.id.to_string(), accept: true };
        // An agent that is ahead lacks only the volumes that it was ordered to destroy.
        let is_behind = matches!(agent.status, AgentStatus::Regressed(_));
        steps.push(action.step("adopt the agent's state").giving_up_data(is_behind));
    }
    // An agent can differ again after it has caught up, and then none of its copies can be chosen.
    steps.extend(current.into_iter().filter(differs).flat_map(|it| reconcile::steps(state, it)));
    for volume in volumes {
        let is_choice = |it: &Step| matches!(it.action, Action::KeepCopy { .. });
        let count = volume.steps.iter().position(is_choice).map_or(usize::MAX, |at| at + 1);
        steps.extend(volume.steps.iter().take(count).cloned());
    }
    let may_finish = |is_forced| state.try_restore(&RestoreCommand::Finish { is_forced }).is_ok();
    if may_finish(false) {
        let text = "finish once all agents are back, also those newer than the backup";
        steps.push(Action::FinishRestore { force: false }.step(text));
    } else if may_finish(true) && !silent.iter().any(|it| view.awaits(it)) {
        let text = "finish without the missing agents and choices";
        steps.push(Action::FinishRestore { force: true }.step(text));
    }
    let spare = silent.iter().filter(|it| !view.awaits(it) && state.only_copies(it).is_empty());
    steps.extend(spare.map(|it| {
        Action::MarkGone { agent: it.id.to_string() }.step("remove an agent that is lost for good")
    }));
    steps.into()
}
