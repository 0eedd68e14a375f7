//! Collects the faults that only the leader can see, for `/api/v1/diagnostics` and the metrics.
//! Thresholds are left to `holdfast doctor` and the alert rules.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use resources::cluster::capability::Features;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::TaskState;
use resources::types::time::Timestamp;
use schema::{
    AgentDisk, BackupHealth, Certificate, Diagnostics, FailedResize, UnauthorizedService, build,
};

use crate::auth::{Action, Authorizer, Viewer};
use crate::leader::View;
use crate::state::command::{Code, Message, level};
use crate::state::jobs::backups::{Backup, Proof, Purpose};
use crate::state::operations::OperationState;
use crate::state::reservations::copies::CopyState;
use crate::state::reservations::safeguards::volume_name;
use crate::state::services::definition::Definition;
use crate::state::services::holdings::{Owner, Part, owner};
use crate::state::services::{Lifecycle, Service};
use crate::state::{Agent, AgentStatus, Alarm, State};

/// Maximum number of entries of one kind.
const ENTRIES_MAX: usize = 100;

/// The outcome of this master's scheduled backups.
#[derive(Debug, Clone, Default)]
pub(crate) struct SnapshotReport {
    /// The Unix time of the newest backup, or 0.
    pub(crate) saved_at: u64,
    /// The error of the last attempt, if it failed.
    pub(crate) error: Option<String>,
    /// The cluster that had this host's keys before the current one was formed.
    pub(crate) earlier_cluster: Option<String>,
}
/// The age up to which exits and failed resizes count.
const RECENT: Duration = Duration::from_secs(3600);
/// The age up to which alarms are listed.
const ALARM_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The number of recent exits that make a crash loop.
const CRASHES_MIN: usize = 3;
/// The longest backoff of the scheduler, plus some time for a launch.
const RESTART_TIME: Duration = Duration::from_secs(90);
/// The time that a due backup has to end is its interval, within these limits.
const BACKUP_DELAY_MIN: Duration = Duration::from_secs(30);
const BACKUP_DELAY_MAX: Duration = Duration::from_secs(6 * 3600);

pub(crate) fn wall_time() -> Timestamp {
    Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the elapsed real time since `time`.
pub(crate) fn age(time: Timestamp) -> Duration {
    wall_time().since(time)
}

pub(crate) fn is_visible(viewer: &Viewer<'_>, service: &Service) -> bool {
    service.lifecycle != Lifecycle::Deleted && may_view(viewer, &service.definition)
}

/// A definition has the command and environment of its tasks, so it is as visible as they are.
pub(crate) fn may_view(viewer: &Viewer<'_>, definition: &Definition) -> bool {
    viewer.can_view_role(definition.role.as_str())
        && viewer.may_in(Action::ViewTask, Some(definition.acl_user()), Some(&definition.role))
}

/// Returns the services in `after` that exist, and that the viewer may not see.
pub(crate) fn hidden_dependencies<'a>(
    viewer: &Viewer<'_>,
    state: &State,
    definition: &'a Definition,
) -> Vec<&'a String> {
    let is_hidden =
        |it: &Service| it.lifecycle != Lifecycle::Deleted && !may_view(viewer, &it.definition);
    definition.after.iter().filter(|name| state.service(name).is_some_and(is_hidden)).collect()
}

/// Examines the agents' hosts, and the services that `viewer` may see, or else all.
pub(crate) fn collect(view: &View, acls: &Authorizer, viewer: Option<&Viewer<'_>>) -> Diagnostics {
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
        found.crashing_instances.extend(crashing_instances(&view.state, service));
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
pub(crate) fn lost_volumes<'a>(
    state: &'a State,
    agent: &'a Agent,
) -> impl Iterator<Item = &'a Resource> {
    let names = agent.unavailable.iter().filter_map(volume_name);
    let volumes = names.filter_map(|(role, id)| agent.total.find_volume(&role, &id));
    volumes.filter(|volume| state.recorded_state(agent, volume) == CopyState::Lost)
}

/// Returns the instances that are backed up or have volumes from before a recovery, by name.
pub(crate) fn backups(view: &View, viewer: Option<&Viewer<'_>>) -> Vec<BackupHealth> {
    let mut found = BTreeMap::new();
    for service in view.state.services().filter(|it| it.lifecycle == Lifecycle::Active) {
        let definition = &service.definition;
        let may_view = viewer.is_none_or(|it| it.can_view_role(definition.role.as_str()));
        if definition.backup.is_some() && may_view {
            let all = (0..definition.instances).map(|index| backup_status(view, service, index));
            found.extend(all.map(|health| (health.instance.clone(), health)));
        }
    }
    for agent in view.state.agents().filter(|agent| view.is_connected(&agent.id)) {
        let kept =
            agent.superseded().filter(|it| viewer.is_none_or(|viewer| viewer.can_view(it.1)));
        for Owner { service, index, .. } in kept.filter_map(|(_, volume)| owner(volume)) {
            let (instance, service) = (format!("{service}-{index}"), service.to_owned());
            let health = found.entry(instance.clone()).or_default();
            (health.service, health.instance) = (service, instance);
            health.returned_agents.push(agent.id.to_string());
            health.returned_agents.dedup();
        }
    }
    found.into_values().collect()
}

fn backup_status(view: &View, service: &Service, index: u32) -> BackupHealth {
    let (state, mut status) = (&view.state, backup_health(view, service, index));
    status.expects_proof = state.level() >= level::BACKUP_PROOFS;
    let prober = state.unprobed_agent(service, index).and_then(|it| view.features(&it.id));
    status.probing = prober.is_some_and(|it| it.has(Features::BACKUP_PROBES));
    status.paused = state.is_backup_paused(service, index);
    let catalog = state.catalog(&service.definition.role, service.name(), index);
    let Some(catalog) = catalog.filter(|_| status.expects_proof) else { return status };
    let seconds = |it: &Backup| Duration::from_millis(it.snapshot.captured_at_ms).as_secs_f64();
    status.proven_captured_at = catalog.choose(Purpose::Proven).map(|it| seconds(it));
    status.target_error = catalog.target_error().map(ToString::to_string);
    status.rivals = state.rival_backups(catalog).iter().map(|it| it.id.0).collect();
    let is_being_read = |it: &Backup| state.running_jobs().any(|job| job.id == it.id);
    status.unproven = match catalog.choose(Purpose::Current).map(|it| (it, &it.proof)) {
        None => {
            catalog.choose(Purpose::Latest).map(|_| "all hold data that it has given up".to_owned())
        }
        Some((_, Some(Proof::Read(_)))) => None,
        // The newest one may be another cluster's, which has a finding of its own.
        Some((it, _)) if !status.rivals.is_empty() && !state.has_stored(it) => None,
        Some((it, None)) if it.verify_error.is_some() => None,
        Some((it, None)) if is_being_read(it) && status.proven_captured_at.is_some() => None,
        Some((_, None)) => Some("no other agent has read it yet".to_owned()),
        Some((_, Some(Proof::Local))) => Some("there was no other agent to read it".to_owned()),
        Some((_, Some(Proof::Unreadable(error)))) => {
            status.unreadable = true;
            Some(error.to_string())
        }
    };
    status
}

fn backup_health(view: &View, service: &Service, index: u32) -> BackupHealth {
    let (name, definition) = (service.name(), &service.definition);
    let catalog = view.state.catalog(&definition.role, name, index);
    let every = definition.backup.as_ref().and_then(|it| it.every_ms).unwrap_or_default();
    let delay = Duration::from_millis(every).clamp(BACKUP_DELAY_MIN, BACKUP_DELAY_MAX);
    let newest =
        catalog.and_then(|it| it.choose(Purpose::Latest)).map(|it| it.snapshot.captured_at_ms);
    let damaged = catalog.into_iter().flat_map(|it| it.damaged());
    build!(BackupHealth {
        service: name.to_owned(),
        instance: format!("{name}-{index}"),
        captured_at: newest.map(|at| Duration::from_millis(at).as_secs_f64()),
        overdue: view.state.backup_due_at(service, index).is_some_and(|at| at + delay < view.now),
        error: catalog.and_then(|it| it.failure.as_ref()).map(|(_, error)| error.to_string()),
        prune_error: catalog.and_then(|it| it.prune_error.as_ref()).map(ToString::to_string),
        unverifiable: damaged.map(|it| it.id.0).collect(),
    })
}

/// Returns the agent and path of the first disks that hang.
pub(crate) fn hung_disks(view: &View) -> Vec<(String, String)> {
    view.hung_disks()
        .take(ENTRIES_MAX)
        .map(|(id, path)| (id.to_string(), path.to_owned()))
        .collect()
}

/// Returns the agent and path of the first disks that have failed.
pub(crate) fn failed_disks(view: &View) -> Vec<(String, String)> {
    let disks = view.failed_disks().take(ENTRIES_MAX);
    disks.map(|(id, disk)| (id.to_string(), disk.path.clone())).collect()
}

fn hosts(view: &View) -> Diagnostics {
    let (mut found, mut disks, mut certificates) = (Diagnostics::default(), Vec::new(), Vec::new());
    for id in view.sessions.keys() {
        if let Some(host) = view.usage.get(id).and_then(|report| report.host.as_ref()) {
            disks.extend(host.disks.iter().map(|(path, percent)| (Reverse(*percent), id, path)));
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
pub(crate) fn unauthorized(acls: &Authorizer, service: &Service) -> Option<UnauthorizedService> {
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

/// The scheduler forgets failures once a task has run for ten seconds. This finds slower loops too.
pub(crate) fn crashing_instances(state: &State, service: &Service) -> Vec<String> {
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
pub(crate) fn failed_resizes(state: &State, viewer: &Viewer<'_>) -> Vec<FailedResize> {
    let mut latest = BTreeMap::new();
    for record in state.operations() {
        if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = &record.operation
            && let Some(name) = volume_name(volume)
            && age(record.submitted_at) < RECENT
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
