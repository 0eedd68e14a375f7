//! The leader's part in backup jobs: it proposes the steps and scheduled jobs that are due, and
//! keeps each agent's work equal to what the replicated jobs and the due probes imply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::backup::{
    BackupReport, BackupWork, FoundRepository, Origin, Snapshot, WorkKind, WorkStatus,
};
use agent_protocol::transfer::JobId;
use resources::cluster::capability::Features;
use resources::types::id::{AgentId, CheckpointId};
use resources::types::time::Timestamp;

use super::{Connection, Dispatch, ERROR_CHARS_MAX};
use crate::state::codec::encoded_bytes;
use crate::state::command::backup::{
    BackupCommand, JobAction, JobError, JobRequest, Listing, PassOutcome, Unusable,
};
use crate::state::command::level;
use crate::state::command::limits::COMMAND_BYTES_MAX;
use crate::state::jobs::backups::{Job, JobKind, Manifest, Rescan};
use crate::state::services::definition::{DEFINITION_BYTES_MAX, Definition};
use crate::state::services::{InstanceId, Service};
use crate::state::{Agent, CommandKind, LEVEL, Message, State};

/// A job fails when its agent has been unable to work for this long. A restart takes less.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// The same, if another agent can take its place.
const READER_ABSENCE_MAX: Duration = Duration::from_secs(10);
/// Time between checks of the schedules. Each starts at most one backup of a service, so that its
/// instances are rarely frozen at the same time.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of scheduled backups that one check starts. Each scans the cluster's resources.
const SCHEDULED_MAX: usize = 16;
/// Probes that run at the same time.
const PROBES_MAX: usize = 64;

/// The delay after which a failed scan of restored masters is repeated.
const RESCAN_DELAY: Duration = Duration::from_secs(5 * 60);

/// An action for the leader.
pub type Output = super::Output<BackupCommand, Arc<BackupWork>>;

/// The soft state of jobs in one term.
#[derive(Debug, Default)]
pub struct Coordinator {
    dispatch: Dispatch<BackupCommand, Arc<BackupWork>>,
    /// The jobs whose agent cannot work, each with the time since when.
    stalled: BTreeMap<JobId, Timestamp>,
    next_check_at: Timestamp,
    /// The probes that were due at the last check, each with its agent and instance.
    probes: Vec<(AgentId, String, Arc<BackupWork>)>,
}

/// Returns the features of an agent, if it is connected.
pub type Sessions<'a> = &'a dyn Fn(&AgentId) -> Option<Features>;

fn connection(sessions: Sessions<'_>, id: &AgentId, needed: Features) -> Connection {
    match sessions(id) {
        None => Connection::None,
        Some(features) if features.has(needed) => Connection::Ready,
        Some(_) => Connection::Outdated,
    }
}

fn can_work(sessions: Sessions<'_>, agent: &Agent, needed: Features) -> bool {
    connection(sessions, &agent.id, needed) == Connection::Ready
        && agent.accepts_operations().is_ok()
}

fn ended(
    job: &Job,
    agent: &Agent,
    outcome: PassOutcome,
    readers: Vec<CheckpointId>,
) -> BackupCommand {
    let (boot_counter, outcome) = (agent.boot_counter, Box::new(outcome));
    BackupCommand::Report { job_id: job.id, pass: job.pass, boot_counter, outcome, readers }
}

impl Coordinator {
    /// Sends an agent its list again in its next session, even if that is empty by then.
    pub fn session_changed(&mut self, agent_id: &AgentId) {
        self.dispatch.sent.entry(agent_id.clone()).and_modify(|sent| *sent = None);
    }

    /// Returns the proposals and messages that are due.
    pub fn tick(&mut self, state: &State, sessions: Sessions<'_>, now: Timestamp) -> Vec<Output> {
        // The jobs of a restored state are about to fail, and must not reach an agent.
        if state.is_restored() {
            return Vec::new();
        }
        let (mut outputs, mut wanted) =
            (self.scheduled(state, sessions, now), self.dispatch.begin_tick(now));
        let stalled = std::mem::take(&mut self.stalled);
        for job in state.running_jobs() {
            let mut command =
                state.can_advance_job(job, now).then_some(BackupCommand::Advance(job.id));
            if let Some(agent) = state.agent_by_checkpoint(&job.agent) {
                let rekeys =
                    job.work.as_ref().is_some_and(|it| matches!(it.kind, WorkKind::Rekey { .. }));
                let needed = if rekeys { Features::BACKUP_PROBES } else { Features::BACKUPS };
                let error = match connection(sessions, &agent.id, needed) {
                    Connection::Outdated => Some(JobError::AgentOutdated(agent.id.clone())),
                    Connection::Ready if agent.accepts_operations().is_ok() => {
                        if let Some(work) = job.current_work() {
                            wanted.entry(agent.id.clone()).or_default().push(Arc::clone(work));
                        }
                        None
                    }
                    Connection::Ready | Connection::None => {
                        let since = stalled.get(&job.id).copied().unwrap_or(now);
                        self.stalled.insert(job.id, since);
                        let patience =
                            if job.readers.is_empty() { ABSENCE_MAX } else { READER_ABSENCE_MAX };
                        (now.since(since) >= patience)
                            .then(|| JobError::AgentAway(agent.id.clone()))
                    }
                };
                command = command
                    .or(error.map(|it| ended(job, agent, PassOutcome::Failed(it), Vec::new())));
            }
            outputs.extend(command.and_then(|it| self.dispatch.propose(job.id, it, now)));
        }
        for (agent_id, _, work) in &self.probes {
            // Since the check, the agent may have returned with an earlier release.
            if connection(sessions, agent_id, Features::BACKUP_PROBES) == Connection::Ready {
                wanted.entry(agent_id.clone()).or_default().push(Arc::clone(work));
            }
        }
        outputs
            .extend(self.dispatch.send(wanted, |id| connection(sessions, id, Features::BACKUPS)));
        outputs
    }

    fn scheduled(&mut self, state: &State, sessions: Sessions<'_>, now: Timestamp) -> Vec<Output> {
        if now < self.next_check_at {
            return Vec::new();
        }
        self.next_check_at = now + SCHEDULE_INTERVAL;
        let probes = state.services_with_backups().flat_map(|service| {
            (0..service.desired()).filter_map(move |index| {
                let (agent, work) = state.due_probe(service, index, Some(now))?;
                let name = service.definition.instance_name(index);
                can_work(sessions, agent, Features::BACKUP_PROBES)
                    .then(|| (agent.id.clone(), name, work.into()))
            })
        });
        self.probes = probes.take(PROBES_MAX).collect();
        let due = state.services_with_backups().filter_map(|service| {
            let (at, index) = state.due_backups(service, now).min()?;
            Some((at, service.definition.instance_name(index)))
        });
        let mut due: Vec<_> = due.collect();
        due.sort_unstable();
        due.truncate(SCHEDULED_MAX);
        let is_ready = |it: &Agent| can_work(sessions, it, Features::BACKUPS);
        let scans = state.services_with_backups().filter_map(|it| rescan(state, it, is_ready, now));
        let running = state.running_jobs().filter(|job| job.kind == JobKind::Scan).count();
        let scans = scans.take(SCHEDULED_MAX.saturating_sub(running));
        let backups = due.into_iter().map(|(_, name)| BackupCommand::Schedule(name));
        let running = state.running_jobs().filter(|job| job.kind == JobKind::Verify).count();
        let reads =
            state.services_with_backups().filter_map(|it| verification(state, it, is_ready, now));
        scans
            .chain(backups)
            .chain(reads.take(SCHEDULED_MAX.saturating_sub(running)))
            .map(Output::Propose)
            .collect()
    }

    /// Handles an agent's report. Agents repeat their reports, so a lost proposal is made again.
    pub fn report(
        &mut self,
        state: &State,
        sessions: Sessions<'_>,
        (agent_id, report): (&AgentId, &BackupReport),
        now: Timestamp,
    ) -> Option<Output> {
        let agent = state.agent(agent_id).filter(|_| !state.is_restored())?;
        let is_reported = |work: &BackupWork| (work.job, work.pass) == (report.job, report.pass);
        if let Some((_, name, _)) =
            self.probes.iter().find(|it| it.0 == *agent_id && is_reported(&it.2))
        {
            let error = if let WorkStatus::Failed(text) = &report.status {
                Some(agent_error(text).into())
            } else {
                None
            };
            let has_ended = error.is_some() || report.status == WorkStatus::Done;
            let (instance, work) = (name.clone(), (report.job, report.pass));
            let command = has_ended.then_some(BackupCommand::Probed { instance, work, error })?;
            return self.dispatch.propose(JobId(report.job), command, now);
        }
        let job = state.running_jobs().find(|job| {
            (job.id.0, job.pass) == (report.job, report.pass) && job.agent == agent.checkpoint_id
        });
        let Some((job, work)) = job.and_then(|job| Some((job, job.current_work()?))) else {
            // The pass ended while the agent was disconnected. The next tick tells it.
            self.dispatch.sent.insert(agent_id.clone(), None);
            return None;
        };
        // Masters of 0.3.0 cannot decode the error for damage.
        let (has_proofs, mut readers) = (state.level() >= level::BACKUP_PROOFS, Vec::new());
        let outcome = match &report.status {
            WorkStatus::Capturing | WorkStatus::Running | WorkStatus::Retrying(_) => return None,
            WorkStatus::Done => PassOutcome::Done,
            WorkStatus::Stored(snapshot) if is_valid(snapshot) => {
                let catalog = state.catalog(&job.role, &job.service, job.index);
                let is_usable = |it: &Agent| can_work(sessions, it, Features::BACKUPS);
                readers.extend(
                    catalog
                        .into_iter()
                        .flat_map(|it| state.readers_for(it, Some(&job.agent), is_usable)),
                );
                PassOutcome::Stored(Snapshot { origin: None, ..snapshot.clone() })
            }
            WorkStatus::Stored(_) => failure("the agent reported a malformed snapshot id"),
            WorkStatus::Scanned(found) => {
                scanned(job, work, found, state.level()).unwrap_or_else(PassOutcome::Failed)
            }
            WorkStatus::Failed(error) if report.found_damage && has_proofs => {
                PassOutcome::Failed(JobError::Damaged(shortened(error)))
            }
            WorkStatus::Failed(error) => failure(error),
        };
        self.dispatch.propose(job.id, ended(job, agent, outcome, readers), now)
    }
}

/// Returns the request for a scan, if a service needs one and no agent is working on it.
fn rescan(
    state: &State,
    service: &Service,
    is_ready: impl Fn(&Agent) -> bool,
    now: Timestamp,
) -> Option<BackupCommand> {
    let Definition { name, backup, .. } = &*service.definition;
    let is_early =
        matches!(state.rescan_of(service)?, Rescan::Failed(at, _) if now.since(*at) < RESCAN_DELAY);
    let scans = state.running_jobs().filter(|it| it.kind == JobKind::Scan && it.service == *name);
    if is_early || scans.filter_map(|it| state.agent_by_checkpoint(&it.agent)).any(&is_ready) {
        return None;
    }
    // The service's own agents are the most likely to reach its target.
    let own = (0..service.desired()).filter_map(|index| {
        state.agent(&state.locate_instance(&service.definition.instance_name(index))?.1)
    });
    let agent_id = Some(own.chain(state.agents()).find(|it| is_ready(it))?.id.clone());
    let action =
        JobAction::Scan { repository: backup.as_ref()?.repository(name.clone()), agent_id };
    accepted(state, service, action, BTreeMap::new())
}

/// Returns the request for the verification that `verify_every` wants now.
fn verification(
    state: &State,
    service: &Service,
    is_ready: impl Fn(&Agent) -> bool,
    now: Timestamp,
) -> Option<BackupCommand> {
    let action = JobAction::Verify(state.due_verification(service, now)?);
    let away = state.agents().filter(|it| !is_ready(it));
    accepted(
        state,
        service,
        action,
        away.map(|it| (it.id.clone(), Unusable::Disconnected)).collect(),
    )
}

fn accepted(
    state: &State,
    service: &Service,
    action: JobAction,
    unusable: BTreeMap<AgentId, Unusable>,
) -> Option<BackupCommand> {
    let (service, role) = (service.name().to_owned(), service.definition.role.clone());
    let command = BackupCommand::Start(Box::new(JobRequest {
        service,
        role,
        action,
        unusable,
        disks: BTreeMap::new(),
    }));
    // A refused request would be logged every second.
    state.dry_run_command(&BTreeMap::new(), &CommandKind::Backup(command.clone())).ok()?;
    Some(command)
}

fn shortened(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}

fn agent_error(text: &str) -> JobError {
    JobError::Other(Message::Verbatim(shortened(text)))
}

fn failure(error: &str) -> PassOutcome {
    PassOutcome::Failed(agent_error(error))
}

/// Returns whether a snapshot has an id, and not a word such as `latest`.
fn is_valid(snapshot: &Snapshot) -> bool {
    (1..=64).contains(&snapshot.id.len()) && snapshot.id.bytes().all(|it| it.is_ascii_hexdigit())
}

fn read_manifest(job: &Job, found: &FoundRepository) -> Result<Manifest, JobError> {
    let bad = |reason: &str| JobError::BadManifest(shortened(&found.path), shortened(reason));
    let manifest: Manifest =
        serde_json::from_str(&found.manifest).map_err(|it| bad(&it.to_string()))?;
    let Definition { name, role, .. } = &manifest.definition;
    if manifest.level > LEVEL {
        Err(bad("a later release has written it; upgrade the masters"))
    } else if *name != job.service {
        Err(bad(&format!("it is that of service '{name}'")))
    } else if encoded_bytes(&manifest.definition) > 2 * DEFINITION_BYTES_MAX as u64 {
        Err(bad("it is too large"))
    } else if *role != job.role {
        Err(JobError::OtherRole(role.clone()))
    } else {
        Ok(manifest)
    }
}

/// Reduces the result of a scan to what the log stores. An unreadable manifest fails the scan,
/// because skipping its repository would make an older backup pass for the newest.
fn scanned(
    job: &Job,
    work: &BackupWork,
    all: &[FoundRepository],
    level: u32,
) -> Result<PassOutcome, JobError> {
    // Masters of earlier releases would drop what they do not know.
    let known = |it: Origin| {
        let round = it.round.filter(|_| level >= level::ONE_VIEW);
        (level >= level::BACKUP_PROOFS).then_some(Origin { round, ..it })
    };
    let mut found = Vec::new();
    let last = |it: &&FoundRepository| it.snapshots.last().map(Snapshot::generation);
    let intact = all.iter().filter(|it| !it.manifest.is_empty()).max_by_key(last);
    for repository in all {
        // The backups of a damaged repository are listed under the newest definition.
        let other = intact.filter(|_| repository.manifest.is_empty());
        let Manifest { mut index, definition, .. } =
            read_manifest(job, other.unwrap_or(repository))?;
        if let Some(id) = InstanceId::parse(&repository.instance).filter(|_| other.is_some()) {
            index = id.index;
        }
        let volumes = definition.volumes.iter().map(|volume| volume.name.clone()).collect();
        let snapshots = repository.snapshots.iter().filter(|it| is_valid(it)).cloned();
        let snapshots =
            snapshots.map(|it| Snapshot { origin: it.origin.and_then(known), ..it }).collect();
        let is_truncated = repository.snapshots.len() >= FoundRepository::SNAPSHOTS_MAX;
        found.push((
            Listing { index, path: repository.path.clone(), volumes, snapshots, is_truncated },
            definition,
        ));
    }
    found.sort_by_key(|(listing, _)| listing.snapshots.last().map(Snapshot::generation));
    let (mut listings, mut definitions): (Vec<Listing>, Vec<Definition>) =
        found.into_iter().unzip();
    let nothing = || JobError::NothingFound(work.repository.to_string());
    let mut definition = definitions.pop().ok_or_else(nothing)?;
    // The target may have another address here, and the secrets other names.
    if let Some(policy) = &mut definition.backup {
        let it = work.repository.clone();
        (policy.to, policy.password, policy.region) = (it.target, it.password, it.region);
        (policy.access_key, policy.secret_key) = (it.access_key, it.secret_key);
    }
    while encoded_bytes(&listings) > COMMAND_BYTES_MAX / 2 {
        if listings.iter().all(|listing| listing.snapshots.len() < 2) {
            return Ok(failure(&format!("{} repositories are too many to list", listings.len())));
        }
        for Listing { snapshots, is_truncated, .. } in &mut listings {
            *is_truncated = true;
            snapshots.drain(..snapshots.len() / 2);
        }
    }
    Ok(PassOutcome::Scanned(Arc::new(definition), listings))
}
