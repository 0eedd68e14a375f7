//! Chooses the next `members` command and the instance that runs it. The steps that are due are in
//! the service's record (`state/services/members.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use master_core::state::Task;
use master_core::state::command::service::{MemberStep, ServiceAction};
use master_core::state::services::cycle::StartReason;
use master_core::state::services::definition::port_variable;
use master_core::state::services::members::DueStep;

use super::decision::Instance;
use super::instance::{Context, Facts};
use super::names::{endpoints, instance_name};
use super::reason::Reason;

/// The delay before the next attempt grows by a second with each failure, up to this many. From
/// then on the service is degraded.
const FAILURES_TOLERATED: u32 = 5;
/// The time after an attempt's timeout for which its result is awaited.
const RESULT_WAIT: Duration = Duration::from_secs(15);

/// The progress of a step.
#[derive(Debug, Clone)]
pub enum StepProgress {
    /// It runs, is about to, or follows the step of another instance.
    Underway,
    /// It is a leave, and waits until this new instance is a ready member.
    Behind(u32),
    /// No healthy member could run it.
    NoMember,
    /// It has failed this many times, last with this error.
    Failing(u32, String),
}

impl StepProgress {
    /// Returns whether an operator should look at it.
    pub(super) const fn is_stuck(&self) -> bool {
        matches!(self, Self::NoMember | Self::Failing(FAILURES_TOLERATED.., _))
    }
}

impl Facts<'_> {
    fn step(&self) -> Option<&DueStep> {
        self.tenant.service.member_step(self.index())
    }

    /// Returns whether it must neither stop nor start, because the database still counts it.
    pub(super) fn awaits_leave(&self) -> bool {
        self.step().is_some_and(|it| it.step == MemberStep::Leave)
            && !self.tenant.service.is_all_stopped()
    }
}

impl Context<'_> {
    fn serves(&self, it: &Facts<'_>) -> bool {
        it.task.is_some_and(|task| self.service.is_passing(task) && self.is_confirmed(task))
    }

    /// Returns the new instance that the leave of a working member waits for. Otherwise a
    /// scale-down could remove every member that has the data.
    fn newcomer_before(&self, it: &Facts<'_>) -> Option<u32> {
        let service = self.service;
        let is_new = |index: &u32| {
            service.member_step(*index).is_some()
                || service.definition.has_check()
                    && matches!(
                        service.start_reason(*index),
                        StartReason::Join | StartReason::Replace
                    )
        };
        (0..service.desired()).find(is_new).filter(|_| it.awaits_leave() && self.serves(it))
    }

    /// Returns the instances that could run the step of a subject, or only the primary if it can.
    fn runners<'i>(
        &self,
        subject: &Facts<'_>,
        all: impl Iterator<Item = &'i Facts<'i>>,
    ) -> Vec<&'i Task> {
        let (current, primaries) = (&self.service.definition, self.primaries());
        let is_able = |it: &&Facts<'_>| {
            let (own, step) = (it.record.definition, it.step().map(|it| it.step));
            let is_member = match step {
                Some(MemberStep::Join) => false,
                Some(MemberStep::Leave) => true,
                None => !it.is_leaving(),
            };
            // The command is that of the newest definition, whose author need not have the
            // permissions for the user or the secrets of an earlier one.
            let has_same_rights = own.role == current.role
                && own.user == current.user
                && own.capabilities == current.capabilities;
            it.is_healthy
                && it.is_up_to_date()
                && own.members.is_some()
                && is_member
                && has_same_rights
        };
        let mut able: Vec<&Facts<'_>> = all.filter(is_able).collect();
        // Many databases let only the primary change members, so it gets even its own leave.
        if able.iter().any(|it| primaries == [it.index()]) {
            able.retain(|it| primaries == [it.index()]);
        } else {
            able.retain(|it| it.index() != subject.index());
        }
        able.into_iter().filter_map(|it| it.task).collect()
    }

    /// Returns the step that an instance waits for. A join waits for the instance's launch first.
    pub(super) fn member_reason<'i>(
        &self,
        it: &Facts<'_>,
        all: impl Iterator<Item = &'i Facts<'i>>,
    ) -> Option<Reason> {
        let due = it.step().filter(|due| due.step == MemberStep::Leave || it.task.is_some())?;
        let progress = match (self.newcomer_before(it), &due.error) {
            (Some(index), _) => StepProgress::Behind(index),
            _ if self.runners(it, all).is_empty() => StepProgress::NoMember,
            (None, Some((error, _))) => StepProgress::Failing(due.failures, error.clone()),
            (None, None) => StepProgress::Underway,
        };
        Some(Reason::Member(due.step, progress))
    }

    /// Returns the next attempt, unless one is under way or has only just failed.
    pub(super) fn next_member_command(&self, instances: &[Instance<'_>]) -> Option<ServiceAction> {
        let changes = &self.service.member_changes;
        // A lost member never reports, and the commands must be safe to repeat anyway.
        if let Some(attempt) = &changes.attempt
            && let Some(task) = self.state.task(&self.service.framework_id, &attempt.task_id)
            && (self.is_confirmed(task) || self.is_reconnecting(&task.agent_id))
            && self.now < attempt.deadline + RESULT_WAIT
        {
            return None;
        }
        let due = instances.iter().filter_map(|it| Some((it, it.step()?)));
        // Some databases admit only a member that runs, and others start only one that is admitted.
        let due = due.filter(|(it, due)| due.step == MemberStep::Leave || it.task.is_some());
        let due = due.filter(|(it, _)| self.newcomer_before(it).is_none());
        // Removing a dead member first keeps the quorum for the other changes.
        let (subject, due) = due.min_by_key(|(it, due)| match due.step {
            MemberStep::Leave => (u8::from(self.serves(it)), u32::MAX - it.index()),
            MemberStep::Join => (2, it.index()),
        })?;
        let delay = Duration::from_secs(due.failures.min(FAILURES_TOLERATED).into());
        if due.error.as_ref().is_some_and(|(_, at)| self.now < *at + delay) {
            return None;
        }
        let runners = self.runners(subject, instances.iter().map(|it| &it.facts));
        // The fault may be that of the member which ran the last attempt.
        let task = runners.get((due.failures as usize).checked_rem(runners.len())?)?;
        let (index, environment) = (subject.index(), self.describe_member(subject.index(), task));
        Some(ServiceAction::RunMemberCommand {
            index,
            step: due.step,
            task_id: task.task_id.clone(),
            environment,
        })
    }

    /// Returns the variables of a command. A member that has lost its agent has no ports.
    fn describe_member(&self, index: u32, runner: &Task) -> BTreeMap<String, String> {
        let service = self.service;
        let endpoint = endpoints(self.state, service, &|_| false, &[]).remove(&index);
        let name = self.uses_names(&runner.agent_id).then(|| instance_name(service.name(), index));
        let mut all = BTreeMap::from([
            ("HOLDFAST_MEMBER".to_owned(), service.definition.instance_name(index)),
            ("HOLDFAST_MEMBER_INDEX".to_owned(), index.to_string()),
            ("HOLDFAST_INSTANCES".to_owned(), service.desired().to_string()),
        ]);
        let address = name.or_else(|| Some(endpoint.as_ref()?.host.clone()));
        all.extend(address.map(|it| ("HOLDFAST_MEMBER_ADDRESS".to_owned(), it)));
        let fixed = service.definition.fixed_ports.iter();
        let fixed = fixed.map(|(name, number)| (name.clone(), u64::from(*number)));
        let ports = fixed.chain(endpoint.into_iter().flat_map(|it| it.ports));
        all.extend(ports.map(|(name, number)| {
            (format!("HOLDFAST_MEMBER_PORT_{}", port_variable(&name)), number.to_string())
        }));
        all
    }
}
