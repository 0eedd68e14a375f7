//! The leader's part in backup jobs: it proposes the steps and scheduled backups that are due, and
//! keeps each agent's work equal to what the replicated jobs imply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::backup::{BackupReport, BackupWork, FoundRepository, Snapshot, WorkStatus};
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::{Connection, Dispatch, ERROR_CHARS_MAX};
use crate::state::codec::encoded_bytes;
use crate::state::command::backup::{
    BackupCommand, JobAction, JobError, JobId, JobRequest, Listing, PassOutcome,
};
use crate::state::command::limits::COMMAND_BYTES_MAX;
use crate::state::jobs::backups::{Job, JobKind, Manifest, Rescan};
use crate::state::services::Service;
use crate::state::services::definition::{DEFINITION_BYTES_MAX, Definition};
use crate::state::{Agent, CommandKind, LEVEL, Message, State};

/// A job fails when its agent has been unable to work for this long. A restart takes less.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// Time between checks of the schedules. Each starts at most one backup of a service, so that its
/// instances are rarely frozen at the same time.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of scheduled backups that one check starts. Each scans the cluster's resources.
const SCHEDULED_MAX: usize = 16;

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
}

fn ended(job: &Job, agent: &Agent, outcome: PassOutcome) -> BackupCommand {
    let (boot_counter, outcome) = (agent.boot_counter, Box::new(outcome));
    BackupCommand::Report { job_id: job.id, pass: job.pass, boot_counter, outcome }
}

impl Coordinator {
    /// Sends an agent its list again in its next session, even if that is empty by then.
    pub fn session_changed(&mut self, agent_id: &AgentId) {
        self.dispatch.sent.entry(agent_id.clone()).and_modify(|sent| *sent = None);
    }

    /// Returns the proposals and messages that are due.
    pub fn tick(
        &mut self,
        state: &State,
        connection: impl Fn(&AgentId) -> Connection,
        now: Timestamp,
    ) -> Vec<Output> {
        // The jobs of a restored state are about to fail, and must not reach an agent.
        if state.is_restored() {
            return Vec::new();
        }
        let (mut outputs, mut wanted) =
            (self.scheduled(state, &connection, now), self.dispatch.begin_tick(now));
        let stalled = std::mem::take(&mut self.stalled);
        for job in state.running_jobs() {
            let mut command =
                state.can_advance_job(job, now).then_some(BackupCommand::Advance(job.id));
            if let Some(agent) = state.agent_by_checkpoint(&job.agent) {
                let error = match connection(&agent.id) {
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
                        (now.since(since) >= ABSENCE_MAX)
                            .then(|| JobError::AgentAway(agent.id.clone()))
                    }
                };
                command = command.or(error.map(|it| ended(job, agent, PassOutcome::Failed(it))));
            }
            outputs.extend(command.and_then(|it| self.dispatch.propose(job.id, it, now)));
        }
        outputs.extend(self.dispatch.send(wanted, connection));
        outputs
    }

    fn scheduled(
        &mut self,
        state: &State,
        connection: &impl Fn(&AgentId) -> Connection,
        now: Timestamp,
    ) -> Vec<Output> {
        if now < self.next_check_at {
            return Vec::new();
        }
        self.next_check_at = now + SCHEDULE_INTERVAL;
        let due = state.services_with_backups().filter_map(|service| {
            let (at, index) = state.due_backups(service, now).min()?;
            Some((at, service.definition.instance_name(index)))
        });
        let mut due: Vec<_> = due.collect();
        due.sort_unstable();
        due.truncate(SCHEDULED_MAX);
        let is_ready =
            |it: &Agent| connection(&it.id) == Connection::Ready && it.accepts_operations().is_ok();
        let scans = state.services_with_backups().filter_map(|it| rescan(state, it, is_ready, now));
        let running = state.running_jobs().filter(|job| job.kind == JobKind::Scan).count();
        let scans = scans.take(SCHEDULED_MAX.saturating_sub(running));
        let backups = due.into_iter().map(|(_, name)| BackupCommand::Schedule(name));
        scans.chain(backups).map(Output::Propose).collect()
    }

    /// Handles an agent's report. Agents repeat their reports, so a lost proposal is made again.
    pub fn report(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        report: &BackupReport,
        now: Timestamp,
    ) -> Option<Output> {
        let agent = state.agent(agent_id).filter(|_| !state.is_restored())?;
        let job = state.running_jobs().find(|job| {
            (job.id.0, job.pass) == (report.job, report.pass) && job.agent == agent.checkpoint_id
        });
        let Some((job, work)) = job.and_then(|job| Some((job, job.current_work()?))) else {
            // The pass ended while the agent was disconnected. The next tick tells it.
            self.dispatch.sent.insert(agent_id.clone(), None);
            return None;
        };
        let outcome = match &report.status {
            WorkStatus::Capturing | WorkStatus::Running | WorkStatus::Retrying(_) => return None,
            WorkStatus::Done => PassOutcome::Done,
            WorkStatus::Stored(snapshot) if is_valid(snapshot) => {
                PassOutcome::Stored(snapshot.clone())
            }
            WorkStatus::Stored(_) => failure("the agent reported a malformed snapshot id"),
            WorkStatus::Scanned(found) => {
                scanned(job, work, found).unwrap_or_else(PassOutcome::Failed)
            }
            WorkStatus::Failed(error) => failure(error),
        };
        self.dispatch.propose(job.id, ended(job, agent, outcome), now)
    }
}

/// Returns the request for a scan, if a service needs one and no agent is working on it.
fn rescan(
    state: &State,
    service: &Service,
    is_ready: impl Fn(&Agent) -> bool,
    now: Timestamp,
) -> Option<BackupCommand> {
    let Definition { name, role, backup, .. } = &*service.definition;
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
    let (service, role, unusable) = (name.clone(), role.clone(), BTreeMap::new());
    let command = BackupCommand::Start(Box::new(JobRequest { service, role, action, unusable }));
    // A refused request would be logged every second.
    state.dry_run_command(&BTreeMap::new(), &CommandKind::Backup(command.clone())).ok()?;
    Some(command)
}

fn shortened(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}

fn failure(error: &str) -> PassOutcome {
    PassOutcome::Failed(JobError::Other(Message::Verbatim(shortened(error))))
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
fn scanned(job: &Job, work: &BackupWork, all: &[FoundRepository]) -> Result<PassOutcome, JobError> {
    let mut found = Vec::new();
    for repository in all {
        let Manifest { index, definition, .. } = read_manifest(job, repository)?;
        let volumes = definition.volumes.iter().map(|volume| volume.name.clone()).collect();
        let snapshots = repository.snapshots.iter().filter(|it| is_valid(it)).cloned().collect();
        let is_truncated = repository.snapshots.len() >= FoundRepository::SNAPSHOTS_MAX;
        found.push((
            Listing { index, path: repository.path.clone(), volumes, snapshots, is_truncated },
            definition,
        ));
    }
    found.sort_by_key(|(listing, _)| listing.snapshots.last().map(|it| it.captured_at_ms));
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
