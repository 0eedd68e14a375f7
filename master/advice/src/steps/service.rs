//! The steps against the reason for which an instance does not run.

use master_leader::leader::types::confirmation::Lapse;
use master_leader::state::State;
use master_leader::state::command::backup::JobAction;
use master_leader::state::command::service::MemberStep;
use master_leader::state::command::{CommandKind, Rejection};
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::restore::StartHold;
use master_leader::state::services::cycle::StartReason;
use master_services::instance::Context;
use master_services::reason::{AgentFault, Reason, StepProgress};
use schema::{Action, ServiceStatus, Step, Steps};

use super::{Adviser, prevented};
use crate::manual::{
    bring_back, follow_restore, mount_disk, mount_work_dir, remount_disk, repair_disk,
};

/// Maximum number of instances of one service whose reasons get steps. The trial of a recovery
/// visits every agent.
const ADVISED_MAX: usize = 8;

/// The adviser, with one service as the leader knows it.
#[derive(Clone, Copy)]
pub(super) struct ServiceScope<'a> {
    pub(super) adviser: &'a Adviser<'a>,
    pub(super) context: &'a Context<'a>,
}

/// Returns the step, or else one with its rejection.
pub(super) fn explained(rejection: Option<Rejection>, step: Step) -> Step {
    match rejection {
        None => step,
        // The reader may view the service, but perhaps nothing else.
        Some(it) if it.resources().is_empty() && it.tasks().is_empty() => {
            prevented(&step, &it.to_string())
        }
        Some(_) => prevented(&step, "it is refused"),
    }
}

impl ServiceScope<'_> {
    pub(super) fn name(&self, index: u32) -> String {
        self.context.service.definition.instance_name(index)
    }

    pub(super) fn try_job(&self, action: JobAction) -> Result<State, Rejection> {
        self.adviser.trial(self.adviser.job(self.context.service, action))
    }

    /// Appends their steps to the reasons in a status.
    pub(super) fn annotate(&self, status: &mut ServiceStatus, reasons: &[(u32, Reason)]) {
        // A disk that is merely not mounted is no reason to give up data.
        let all = reasons.iter().filter(|(_, it)| !matches!(it, Reason::Displaced(..)));
        let all = all.map(|(index, it)| (*index, Steps::from(self.steps(*index, it))));
        for (index, steps) in all.filter(|(_, steps)| !steps.is_empty()).take(ADVISED_MAX) {
            let lines = steps.iter().map(|step| match &step.command {
                Some(command) => format!("{}: `{command}`", step.label()),
                None => step.label(),
            });
            let text = Vec::from_iter(lines).join("; or ");
            let own = status.instances.iter_mut().find(|it| it.index == index);
            let Some(own) = own.and_then(|it| it.reason.as_mut()) else { continue };
            let repeated = format!("{}: {own}", self.name(index));
            for reason in status.reason.iter_mut().filter(|it| **it == repeated).chain([own]) {
                *reason = format!("{reason}; {text}");
            }
        }
    }

    /// Returns the alternatives for an instance.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most reasons need no operator")]
    pub(super) fn steps(&self, index: u32, reason: &Reason) -> Vec<Step> {
        use AgentFault::{Deactivated, Disconnected, Drained};

        let Context { state, service, .. } = *self.context;
        let or_rescue = |first: Option<Step>| -> Vec<Step> {
            first.into_iter().chain(self.rescue(index)).collect()
        };
        let move_away = || {
            if state.is_restore_open() {
                return follow_restore();
            }
            let action = Action::Move { instance: self.name(index) };
            action.step("move it to another agent, if one has room")
        };
        let mut steps = match reason {
            Reason::Member(step, progress) => self.member_steps(index, *step, progress),
            _ if index >= service.desired() => Vec::new(),
            Reason::Agent(id, Disconnected) | Reason::MayStillRun(id) => {
                or_rescue(Some(bring_back(state, id)))
            }
            Reason::InUse(id) if !(self.context.is_connected)(id) => {
                [bring_back(state, id)].into_iter().chain(self.confirm_stop(index, id)).collect()
            }
            // A new agent reports a disk as failed if it has the volumes of another one.
            Reason::Displaced(id, new)
                if state.agent(new).is_some_and(|it| !it.failed_disks.is_empty()) =>
            {
                vec![mount_work_dir(id)]
            }
            Reason::Displaced(id, _) => or_rescue(Some(mount_work_dir(id))),
            Reason::Copy(id, _, CopyState::Lost) => or_rescue(Some(mount_disk(id))),
            Reason::AgentGone(_) | Reason::Held(StartHold::Unfilled(_) | StartHold::Lost(..)) => {
                or_rescue(None)
            }
            Reason::Agent(id, Drained | Deactivated)
            | Reason::WouldStayDown(_, id, Drained | Deactivated)
            | Reason::CannotRestart(id) => {
                let action = Action::ReactivateAgent { agent: id.to_string() };
                let tried = self.adviser.trial(CommandKind::Reactivate { agent_id: id.clone() });
                let reactivate = tried.map(|_| action.step("put the agent back in service"));
                reactivate.into_iter().chain([move_away()]).collect()
            }
            Reason::Unconfirmed(id, Lapse::HungDisk(path)) => vec![repair_disk(id, path)],
            Reason::Unconfirmed(id, Lapse::FailedDisk(path)) => {
                or_rescue(Some(remount_disk(id, path)))
            }
            Reason::Unconfirmed(id, Lapse::Silent | Lapse::Stalled) => {
                vec![Action::Manual.step(format!("check the host of agent {id}, and its network"))]
            }
            Reason::Job(_) => self.unblock_switch(index).into_iter().flatten().collect(),
            Reason::Backoff | Reason::Unready(_) if service.has_untried_copy(index) => {
                Vec::from_iter(self.replaced_copy(index))
            }
            Reason::SeveralHomes(one, other) => {
                Vec::from_iter(self.join_homes(index, [one, other]))
            }
            Reason::Spread(_) => vec![move_away()],
            Reason::Held(_) if state.is_restore_unfinished() => vec![follow_restore()],
            Reason::Held(StartHold::LeftCopy(_, id, volume)) => self.left_copy(index, id, volume),
            // A member that stopped earlier than the others may be unable to start without them.
            Reason::StartsAfter(_) if service.start_reason(index) == StartReason::Restart => {
                let command = format!("holdfast service start {} --force", service.name());
                vec![Action::Manual.step(format!("if they need each other, run `{command}`"))]
            }
            // The others end by themselves, have a remedy of another topic, or concern no data.
            _ => Vec::new(),
        };
        steps.extend(self.undo_replacement(index).filter(|_| self.awaited(index).is_none()));
        steps
    }

    /// Skipping a command is left to an operator, who must then change the members by hand.
    fn member_steps(&self, index: u32, step: MemberStep, progress: &StepProgress) -> Vec<Step> {
        let (name, count) = (self.context.service.name(), self.context.service.desired());
        let repair = match progress {
            StepProgress::Underway | StepProgress::Behind(_) => return Vec::new(),
            StepProgress::NoMember | StepProgress::NoMajority(_) => {
                "bring back the members that are down".to_owned()
            }
            StepProgress::Failing(..) => format!(
                "remove the cause, or apply a file with a corrected {step}; the command is repeated"
            ),
        };
        let skip = if index >= count {
            format!(
                "scale up again to keep the member, or remove it from the database yourself and \
                 then run `holdfast service scale {name} {count} --force`"
            )
        } else {
            format!(
                "change the members yourself, and run `holdfast service start {name}-{index} \
                 --force`"
            )
        };
        vec![Action::Manual.step(repair), Action::Manual.step(skip)]
    }
}
