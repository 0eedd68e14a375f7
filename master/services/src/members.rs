//! Chooses the next `members` command and the instance that runs it. The steps that are due are in
//! the service's record (`master/state/src/addons/services/members.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use master_leader::state::Task;
use master_leader::state::command::service::{MemberStep, ServiceAction};
use master_leader::state::services::cycle::{StartReason, task_number};
use master_leader::state::services::definition::port_variable;
use master_leader::state::services::members::{DueStep, RESULT_WAIT};
use master_leader::state::services::ports::labeled_ports;
use master_leader::state::services::roster::{MemberStatus, Roster};

use super::decision::{Decision, Instance, StopCause};
use super::instance::{Context, Facts, agent_info, host};
use super::memory::History;
use super::names::{instance_name, named_ports};
use super::reason::Reason;

/// The delay before the next attempt grows by a second with each failure, up to this many. From
/// then on the service is degraded.
const FAILURES_TOLERATED: u32 = 5;

/// The progress of a step.
#[derive(Debug, Clone)]
pub enum StepProgress {
    /// It runs, is about to, or follows the step of another instance.
    Underway,
    /// It is a leave, and waits until this new instance is a ready member.
    Behind(u32),
    /// It is a leave, and would cost the majority while this member does not serve.
    NoMajority(u32),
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

impl<'a> Context<'a> {
    /// Returns what the leave of a working member waits for. Otherwise a scale-down could remove
    /// every member that has the data, or the one that makes the majority.
    fn leave_obstacle(&self, roster: &Roster<'_>, it: &Facts<'_>) -> Option<StepProgress> {
        let service = self.service;
        if !it.awaits_leave() || !roster.serves(it.index()) {
            return None;
        }
        let is_new = |index: &u32| {
            service.member_step(*index).is_some()
                || service.definition.has_check()
                    && matches!(
                        service.start_reason(*index),
                        StartReason::Join | StartReason::Replace
                    )
        };
        // One that has no room may need this member's agent. A member that stays has the data.
        let can_start = |index: &u32| {
            !(0..service.desired()).any(|other| roster.serves(other))
                || self.has_room(&self.facts(*index, &[], History::default()))
        };
        // A replacement has passed the budget, and two of them must not wait for each other.
        let newcomer = (0..service.desired())
            .filter(is_new)
            .find(can_start)
            .filter(|_| it.index() >= service.desired());
        let (serving, all) = roster.votes();
        let mut absent = roster.members.iter().filter(|_| 2 * serving == all + 1);
        let absent =
            absent.find(|(_, it)| !it.status.serves() && it.status != MemberStatus::Unplaced);
        newcomer.map(StepProgress::Behind).or(absent.map(|it| StepProgress::NoMajority(*it.0)))
    }

    /// Returns the instances that could run the step of a subject, or only the primary if it can.
    fn runners<'i>(
        &self,
        roster: &Roster<'a>,
        subject: &Facts<'_>,
        all: impl Iterator<Item = &'i Facts<'i>>,
    ) -> Vec<&'a Task> {
        let (current, primaries) = (&self.service.definition, roster.primaries());
        let task = |it: &Facts<'_>| roster.members.get(&it.index())?.task;
        let is_able = |it: &&Facts<'_>| {
            let own = it.record.definition;
            // The command is that of the newest definition, whose author need not have the
            // permissions for the user or the secrets of an earlier one.
            let has_same_rights = own.role == current.role
                && own.user == current.user
                && own.capabilities == current.capabilities;
            roster.serves(it.index())
                && (it.awaits_leave() || it.is_healthy && !it.is_leaving())
                && task(it).is_some_and(|task| it.record.is_current(&task.task_id))
                && own.members.is_some()
                && has_same_rights
        };
        let mut able: Vec<&Facts<'_>> = all.filter(is_able).collect();
        // Many databases let only the primary change members, so it gets even its own leave.
        if able.iter().any(|it| primaries == [it.index()]) {
            able.retain(|it| primaries == [it.index()]);
        } else {
            able.retain(|it| it.index() != subject.index());
        }
        able.into_iter().filter_map(task).collect()
    }

    /// Returns the step that an instance waits for. A join waits for the instance's launch first.
    pub(super) fn member_reason<'i>(
        &self,
        it: &Facts<'_>,
        all: impl Iterator<Item = &'i Facts<'i>>,
    ) -> Option<Reason> {
        let due = it.step().filter(|due| due.step == MemberStep::Leave || it.task.is_some())?;
        let roster = self.roster();
        let progress = match (self.leave_obstacle(&roster, it), &due.error) {
            (Some(obstacle), _) => obstacle,
            _ if self.runners(&roster, it, all).is_empty() => StepProgress::NoMember,
            (None, Some((error, _))) => StepProgress::Failing(due.failures, error.clone()),
            (None, None) => StepProgress::Underway,
        };
        Some(Reason::Member(due.step, progress))
    }

    /// Returns the next attempt, unless one is under way or has only just failed.
    pub(super) fn next_member_command(&self, instances: &[Instance<'_>]) -> Option<ServiceAction> {
        let changes = &self.service.member_changes;
        // The members are counted again once that stop is in the log.
        let stops =
            |it: &Instance<'_>| matches!(it.decision, Decision::Stop(StopCause::Disruption(_)));
        if changes.due.is_empty() || instances.iter().any(stops) {
            return None;
        }
        let roster = self.roster();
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
        let due = due.filter(|(it, _)| self.leave_obstacle(&roster, it).is_none());
        // Removing a dead member first keeps the quorum for the other changes.
        let (subject, due) = due.min_by_key(|(it, due)| match due.step {
            MemberStep::Leave => (u8::from(roster.serves(it.index())), u32::MAX - it.index()),
            MemberStep::Join => (2, it.index()),
        })?;
        let delay = Duration::from_secs(due.failures.min(FAILURES_TOLERATED).into());
        if due.error.as_ref().is_some_and(|(_, at)| self.now < *at + delay) {
            return None;
        }
        let runners = self.runners(&roster, subject, instances.iter().map(|it| &it.facts));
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

    /// Returns the variables of a command. The database knows a member as its last task.
    fn describe_member(&self, index: u32, runner: &Task) -> BTreeMap<String, String> {
        let service = self.service;
        let tasks = self.framework().into_iter();
        let tasks = tasks.flat_map(|it| it.tasks.values().chain(it.completed_tasks.values()));
        let own =
            tasks.filter(|it| service.parse_task_id(&it.task_id).is_some_and(|it| it.0 == index));
        let last = own.max_by_key(|it| task_number(it));
        let site = service.sites(self.holdings, index).into_iter().find(|it| it.is_occupied());
        let place = last.map(|it| (&it.agent_id, labeled_ports(it.resources.iter())));
        let (agent_id, held) =
            place.or_else(|| site.map(|it| (&it.agent_id, labeled_ports(it.plain())))).unzip();
        let host = agent_id.and_then(|id| Some(host(agent_info(self.state, id)?).to_owned()));
        let name = self.uses_names(&runner.agent_id).then(|| instance_name(service.name(), index));
        let mut all = BTreeMap::from([
            ("HOLDFAST_MEMBER".to_owned(), service.definition.instance_name(index)),
            ("HOLDFAST_MEMBER_INDEX".to_owned(), index.to_string()),
            ("HOLDFAST_INSTANCES".to_owned(), service.desired().to_string()),
        ]);
        all.extend(host.clone().map(|it| ("HOLDFAST_MEMBER_HOST".to_owned(), it)));
        all.extend(name.or(host).map(|it| ("HOLDFAST_MEMBER_ADDRESS".to_owned(), it)));
        let fixed = service.definition.fixed_ports.iter();
        let fixed = fixed.map(|(name, number)| (name.clone(), u64::from(*number)));
        let ports = fixed.chain(named_ports(service, index, held.unwrap_or_default()));
        all.extend(ports.map(|(name, number)| {
            (format!("HOLDFAST_MEMBER_PORT_{}", port_variable(&name)), number.to_string())
        }));
        all
    }
}
