//! Lists the absences of agents, and the steps that end them.

use master_leader::leader::types::absence;
use master_leader::state::command::CommandKind;
use master_leader::state::reservations::ownership::holds::Stage;
use master_leader::state::reservations::safeguards::volume_name;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::restore::StartHold;
use master_leader::state::{Agent, State};
use master_services::reason::Reason;
use resources::resource::Resource;
use schema::{Absence, Action, Loss, Remedy, RemedyTopic, Step};

use super::{Adviser, Affected, REMEDIES_MAX};
use crate::faults::absences::render;
use crate::manual::{await_agent, bring_back, mount_work_dir};

/// Maximum number of absences of one kind in a report.
const LISTED_MAX: usize = 100;
/// Maximum number of volumes that a remedy names.
const NAMED_MAX: usize = 10;

/// Returns the absences, and remedies for the first ones. Each kind and cause has its own limits,
/// so that a drained rack cannot hide a lost machine.
pub(crate) fn all(adviser: &Adviser<'_>) -> (Vec<Absence>, Vec<Remedy>) {
    let (mut absences, mut remedies) = (Vec::new(), Vec::new());
    let mut counts = std::collections::BTreeMap::new();
    for agent in adviser.view.state.agents() {
        let Some(found) = render(adviser.view, agent) else { continue };
        let count: &mut usize = counts.entry((found.kind, found.cause)).or_default();
        *count += 1;
        if *count <= REMEDIES_MAX {
            let remedy = Remedy::new(RemedyTopic::AbsentAgent, &agent.id, steps(adviser, agent));
            remedies.push(remedy.because(only_copies(adviser, agent)));
        }
        absences.extend((*count <= LISTED_MAX).then_some(found));
    }
    (absences, remedies)
}

/// Names the volumes that only this agent has, as far as the caller may view them.
fn only_copies(adviser: &Adviser<'_>, agent: &Agent) -> String {
    let mut all = adviser.view.state.only_copies(agent);
    all.retain(|it| adviser.viewer.can_view(it));
    let first = all.iter().take(NAMED_MAX).filter_map(|it| volume_name(it));
    let names = Vec::from_iter(first.map(|(role, id)| format!("{role}/{id}"))).join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

pub(super) fn steps(adviser: &Adviser<'_>, agent: &Agent) -> Vec<Step> {
    let (view, state, id) = (adviser.view, &*adviser.view.state, &agent.id);
    let Some(found) = view.absence(agent) else { return Vec::new() };
    if found.is_connected && found.cause == absence::AbsenceCause::Drain {
        let text = format!("put {} back in service", agent.info.hostname);
        let step = Action::ReactivateAgent { agent: id.to_string() }.step(text);
        let step = adviser.checked(CommandKind::Reactivate { agent_id: id.clone() }, step);
        return vec![step.unwrap_or_else(|| Action::Wait.step("wait for the end of the drain"))];
    }
    let is_displaced = state.agents().any(|it| it.displaces(agent) && view.is_connected(&it.id));
    let mut steps = vec![if is_displaced { mount_work_dir(id) } else { bring_back(state, id) }];
    if state.is_restore_open() || adviser.affected.iter().any(|it| is_needed(adviser, agent, it)) {
        // The steps for those come first.
    } else if found.kind != absence::AbsenceKind::Lost {
        steps.push(await_agent(state, agent));
    } else if agent.total.volumes().any(|it| state.is_fallback_copy(it)) {
        let text = "keep it until its instances have been ready on their new volumes";
        steps.push(Action::Manual.step(text));
    } else if state.only_copies(agent).is_empty() {
        let text = "if its machine is lost for good, remove it";
        let step = Action::MarkGone { agent: id.to_string() }.step(text).guarded(None, None);
        let losses = agent.total.volumes().map(|it| loss_of_spare(state, agent, it));
        let loss = losses.max().unwrap_or(Loss::Nothing);
        let command = CommandKind::MarkGone { agent_id: id.clone() };
        steps.extend(adviser.checked(command, step.losing(loss)));
    } else {
        steps.push(Action::Manual.step(
            "keep the agent while its disks may be readable; otherwise see \"A machine is lost\" \
             in docs/recover/runbook.md",
        ));
    }
    steps
}

/// Returns the loss of a copy that its user does without.
fn loss_of_spare(state: &State, agent: &Agent, volume: &Resource) -> Loss {
    let service = state.user_of(volume).and_then(|it| state.service(it.service));
    if state.recorded_state(agent, volume) == CopyState::Superseded {
        // It has the writes since the backup that replaced it.
        Loss::Writes
    } else if service.is_some_and(|it| !it.definition.replicated) {
        // Its instance may have started empty elsewhere.
        Loss::Everything
    } else {
        Loss::Nothing
    }
}

/// Returns whether an instance waits for an agent.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other reasons name no absent agent")]
fn is_needed(adviser: &Adviser<'_>, agent: &Agent, it: &Affected<'_>) -> bool {
    let (view, id) = (adviser.view, &agent.id);
    match &it.reason {
        Reason::Agent(own, _) | Reason::MayStillRun(own) | Reason::Displaced(own, _) => {
            own == id && it.index < it.service.desired()
        }
        Reason::InUse(own) => {
            own == id && adviser.on(it.service, |on| on.confirm_stop(it.index, id)).is_some()
        }
        // The instance may have moved to any agent that the restored masters have not heard from.
        Reason::Held(StartHold::LeftCopy(..) | StartHold::Unfilled(_)) => {
            agent.restore_stage() == Stage::Awaited
        }
        // A member that was scaled away may have the newest data until it has left.
        Reason::Job(_) | Reason::Member(..) => {
            view.state.agents_of_instance(it.service.name(), it.index).any(|own| own.id == *id)
        }
        _ => false,
    }
}
