//! Collects the faults that only the leader can see, for `/api/v1/diagnostics` and the metrics.
//! Thresholds are left to `holdfast doctor` and the alert rules.
//!
//! - `absences.rs`: the agents that do not serve
//! - `returns.rs`: the agents that were marked gone, and have called since
//! - `rivals.rs`: the masters of other incarnations
//! - `shortfalls.rs`: machines that have less than is reserved
//! - `unused.rs`: deactivated agents, and read-only disks under volumes
//! - `backups.rs`: the health of each instance's backups
//! - `obstacles.rs`, `drains.rs`: the reasons for which jobs wait
//! - `waits.rs`: the jobs that need attention
//! - `frameworks.rs`: repeated refusals, and offers that are held for long
//! - `outages.rs`: frameworks that are down, and refused subscriptions
//! - `splits.rs`: reservations that are split between two agents
//! - `teams.rs`: teams that are not confined, and roles above their quota

pub mod absences;
mod backups;
pub mod drains;
pub(crate) mod frameworks;
pub mod obstacles;
pub(crate) mod outages;
pub(crate) mod returns;
pub(crate) mod rivals;
pub(crate) mod shortfalls;
pub(crate) mod splits;
pub(crate) mod teams;
pub(crate) mod unused;
pub(crate) mod waits;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use edge::auth::{Action, Authorizer, Viewer};
use master_leader::leader::types::view::View;
use master_leader::state::command::{Code, Message, level};
use master_leader::state::operations::OperationState;
use master_leader::state::reservations::safeguards::volume_name;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::holdings::{Part, owner};
use master_leader::state::services::{Lifecycle, Service};
use master_leader::state::{Agent, AgentStatus, Alarm, State};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::TaskState;
use schema::{AgentDisk, Certificate, Diagnostics, FailedResize, UnauthorizedService};

pub use self::backups::backups;
use crate::visibility::is_visible;

/// Maximum number of remedies of one topic. The trial of a recovery visits every agent.
pub(crate) const REMEDIES_MAX: usize = 20;
/// Maximum number of entries of one kind.
const ENTRIES_MAX: usize = 100;
/// The age up to which exits and failed resizes count.
const RECENT: Duration = Duration::from_secs(3600);
/// The age up to which alarms are listed.
const ALARM_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The number of recent exits that make a crash loop.
const CRASHES_MIN: usize = 3;
/// The longest backoff of the scheduler, plus some time for a launch.
const RESTART_TIME: Duration = Duration::from_secs(90);

/// Examines the agents' hosts, and the services that `viewer` may see, or else all.
pub fn collect(view: &View, acls: &Authorizer, viewer: Option<&Viewer<'_>>) -> Diagnostics {
    let mut found = hosts(view);
    found.restore_open = view.state.is_restore_unfinished();
    found.rollback_claimed = found.restore_open && !view.state.is_restore_open();
    found.deletions_paused = view.are_deletions_paused;
    // An alarm may name the resources of any role.
    if viewer.is_some_and(|it| !it.is_confined() && it.may(Action::ManageServers, None)) {
        found.alarms = recent_alarms(view);
    }
    for service in view.state.services().filter(|it| it.lifecycle == Lifecycle::Active) {
        if viewer.is_some_and(|viewer| !is_visible(viewer, service)) {
            found.services_hidden += 1;
            continue;
        }
        found.unauthorized_services.extend(unauthorized(acls, service));
        found.crashing_instances.extend(crashing_instances(view, service));
    }
    found.unauthorized_services.truncate(ENTRIES_MAX);
    found.crashing_instances.truncate(ENTRIES_MAX);
    found
}

/// Returns the recent alarms, newest first. Those without a time count until the upgrade ends.
fn recent_alarms(view: &View) -> Vec<String> {
    let is_recent = |alarm: &&Alarm| match alarm.at {
        Some(at) => view.now.since(at) < ALARM_AGE_MAX,
        None => view.state.level() < level::ROLLBACKS,
    };
    let unresolved = view.state.alarms().filter(|it| !is_resolved(&view.state, it));
    let recent = Vec::from_iter(unresolved.filter(is_recent));
    recent.iter().rev().take(ENTRIES_MAX).map(|it| it.text.to_string()).collect()
}

/// Returns whether an alarm is about the differences of an agent that is in sync again.
fn is_resolved(state: &State, alarm: &Alarm) -> bool {
    let Message::Coded { code } = &alarm.text else { return false };
    let (Code::AgentFindings(agent_id, _) | Code::Differences(agent_id, ..)) = &**code else {
        return false;
    };
    state.agent(agent_id).is_some_and(|it| it.status == AgentStatus::Registered)
}

/// Returns the unavailable volumes of an agent, except those that were given up.
pub fn lost_volumes<'a>(state: &'a State, agent: &'a Agent) -> impl Iterator<Item = &'a Resource> {
    let names = agent.unavailable.iter().filter_map(volume_name);
    let volumes = names.filter_map(|(role, id)| agent.total.find_volume(&role, &id));
    volumes.filter(|volume| state.recorded_state(agent, volume) == CopyState::Lost)
}

/// Returns the agent and path of the first disks that hang.
pub fn hung_disks(view: &View) -> Vec<(String, String)> {
    view.hung_disks()
        .take(ENTRIES_MAX)
        .map(|(id, path)| (id.to_string(), path.to_owned()))
        .collect()
}

/// Returns the agent and path of the first disks that have failed.
pub fn failed_disks(view: &View) -> Vec<(String, String)> {
    let disks = view.failed_disks().take(ENTRIES_MAX);
    disks.map(|(id, disk)| (id.to_string(), disk.path.clone())).collect()
}

fn hosts(view: &View) -> Diagnostics {
    let (mut found, mut disks, mut certificates) = (Diagnostics::default(), Vec::new(), Vec::new());
    for id in view.sessions.keys() {
        if let Some(host) = view.usage.get(id).and_then(|report| report.host.as_ref()) {
            disks.extend(host.disks.iter().map(|it| (Reverse(it.used_percent), id, &it.path)));
            certificates
                .extend(host.certificate_expires_at.map(|at| (at, id, &host.uncertified_host)));
        } else if found.unreported_agents.len() < ENTRIES_MAX {
            found.unreported_agents.push(id.to_string());
        }
    }
    for (Reverse(used_percent), id, path) in first_of_each(disks, |it| it.0.0.is_none()) {
        found.disks.push(AgentDisk { agent_id: id.to_string(), path: path.clone(), used_percent });
    }
    for (expires_at, id, host) in first_of_each(certificates, |it| it.2.is_some()) {
        let (name, uncertified_host) = (id.to_string(), host.clone());
        found.certificates.push(Certificate { name, expires_at, uncertified_host });
    }
    found
}

/// Sorts entries of two kinds and limits each kind, so that neither can hide the other.
fn first_of_each<T: Ord>(mut entries: Vec<T>, kind: impl Fn(&T) -> bool) -> Vec<T> {
    let mut counts = [0; 2];
    entries.sort_unstable();
    entries.retain(|entry| {
        let count = &mut counts[usize::from(kind(entry))];
        *count += 1;
        *count <= ENTRIES_MAX
    });
    entries
}

/// Returns the permission that a service's principal lacks in order to restart an instance.
pub fn unauthorized(acls: &Authorizer, service: &Service) -> Option<UnauthorizedService> {
    let principal = service.principal.as_ref();
    if service.desired() == 0 {
        return None;
    }
    // Until its turn in an update, an instance restarts as the user of its own revision.
    let earlier = service.rollout.iter().flat_map(|rollout| rollout.definitions.values());
    let definitions = earlier.chain([&service.definition]);
    let mut users =
        definitions.flat_map(|it| it.acl_users().into_iter().map(|user| (&it.role, user)));
    let denied = (acls.framework(principal, &service.active_roles()).err())
        .or_else(|| users.find_map(|(role, user)| acls.task(principal, role, user).err()))?;
    Some(UnauthorizedService { name: service.name().to_owned(), reason: denied.to_string() })
}

/// Returns the instances in a crash loop. The scheduler forgets failures once a task has run for
/// ten seconds, but this finds slower loops too.
pub fn crashing_instances(view: &View, service: &Service) -> Vec<String> {
    let (state, age) = (&view.state, |time| view.wall.since(time));
    let mut runs: BTreeMap<u32, Vec<Run>> = BTreeMap::new();
    let framework = state.framework(&service.framework_id);
    for task in framework.into_iter().flat_map(|it| it.completed_tasks.values()) {
        if let Some((index, revision)) = service.parse_task_id(&task.task_id)
            && index < service.desired()
            && revision == service.target(index).0
            && task.kill.is_none()
            // Maintenance, or the shutdown or removal of its agent, has ended it.
            && !matches!(task.state, TaskState::Gone | TaskState::GoneByOperator)
            && age(task.launched_at) < RECENT
            // An agent registers again after a reboot, and reports the tasks from before as failed.
            && let Some(agent) = state.agent(&task.agent_id)
            && agent.reregistered_at.is_none_or(|at| at <= task.launched_at)
        {
            let end = task.status().map_or(task.launched_at, |status| status.at);
            runs.entry(index).or_default().push((end.since(task.launched_at), age(end)));
        }
    }
    runs.retain(|_, runs| is_crash_loop(runs));
    runs.into_keys().map(|index| service.definition.instance_name(index)).collect()
}

/// The duration of a task, and the time since its exit.
type Run = (Duration, Duration);

/// A loop is over once the instance has run for twice as long as it did before.
fn is_crash_loop(runs: &[Run]) -> bool {
    let longest = runs.iter().map(|(duration, _)| *duration).max().unwrap_or_default();
    let patience = longest.saturating_mul(2).saturating_add(RESTART_TIME);
    runs.len() >= CRASHES_MIN && runs.iter().any(|(_, since)| *since < patience)
}

/// Returns the volumes whose latest resize failed recently. Scans all retained operations.
pub fn failed_resizes(view: &View, viewer: &Viewer<'_>) -> Vec<FailedResize> {
    let state = &view.state;
    let mut latest = BTreeMap::new();
    for record in state.operations() {
        if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = &record.operation
            && let Some(name) = volume_name(volume)
            && view.wall.since(record.submitted_at) < RECENT
        {
            let known = latest.entry((&record.agent_id, name)).or_insert(record);
            if known.seq < record.seq {
                *known = record;
            }
        }
    }
    latest.retain(|_, record| record.state == OperationState::Failed);
    let described = latest.into_iter().filter_map(|((agent_id, (role, id)), record)| {
        let volume = state.agent(agent_id)?.total.find_volume(&role, &id)?;
        // A service's resize is no longer wanted once its file has the volume's size again.
        let is_withdrawn = owner(volume).is_some_and(|owner| {
            let Part::Volume(name) = &owner.part else { return false };
            let wanted = state.service(owner.service).and_then(|it| it.definition.volume(name));
            wanted.is_none_or(|wanted| wanted.size == volume.value.quantity())
        });
        (viewer.can_view(volume) && !is_withdrawn).then(|| FailedResize {
            agent_id: agent_id.to_string(),
            role: role.to_string(),
            id: id.to_string(),
            reason: record.failure().to_string(),
        })
    });
    described.take(ENTRIES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_needs_three_exits_and_ends_with_a_long_run() {
        let is_loop = |duration, exits: &[u64]| {
            let run = |since: &u64| (Duration::from_secs(duration), Duration::from_secs(*since));
            is_crash_loop(&exits.iter().map(run).collect::<Vec<_>>())
        };
        assert!(!is_loop(0, &[1, 2]));
        assert!(is_loop(0, &[60, 120, 180]));
        assert!(!is_loop(0, &[100, 160, 220]));
        assert!(is_loop(300, &[290, 590, 890]));
        assert!(!is_loop(300, &[700, 1_000, 1_300]));
    }

    #[test]
    fn many_entries_of_one_kind_do_not_hide_the_other() {
        let kept = first_of_each((0..500).rev().collect(), |it| *it == 499);
        assert_eq!(kept, (0..ENTRIES_MAX).chain([499]).collect::<Vec<_>>());
    }
}
