//! The leader's part in moves, as a pure core: it proposes the steps that are due, and keeps each
//! agent's list of transfers equal to what the replicated moves imply. It stores nothing that a new
//! leader needs. `master/state/src/addons/jobs/` has the phases, and the agent's `transfer/` does
//! the copying.
//!
//! - `targets.rs`: chooses the target of a move, and the next move of a drain
//! - `affinity.rs`: the agents that a moving reservation should join or avoid
//! - `backups.rs`: the same part for the jobs that write and read backups
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod affinity;
pub mod backups;
pub mod targets;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::transfer::{JobId, Source, Transfer, TransferReport, TransferStatus};
use resources::operation::Operation;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::state::command::level;
use crate::state::command::moves::MoveCommand;
use crate::state::jobs::{Move, Phase};
use crate::state::reservations::safeguards::volume_name;
use crate::state::{Agent, State};

/// Time after which a proposal that had no effect is made again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Characters of an agent's error that are stored in the log.
const ERROR_CHARS_MAX: usize = 1_024;

/// The session of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connection {
    /// The agent is not connected.
    None,
    /// The agent runs a release without this kind of work.
    Outdated,
    /// The agent accepts the work.
    Ready,
}

/// An action for the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output<C = MoveCommand, W = Transfer> {
    /// Propose a command.
    Propose(C),
    /// Send a connected agent all of its work.
    Send(AgentId, Vec<W>),
}

/// The commands that were proposed and the work that was sent, so that neither is repeated.
#[derive(Debug)]
struct Dispatch<C, W> {
    /// The work of the agents that have any. `None` if the agent has some that it should not.
    sent: BTreeMap<AgentId, Option<Vec<W>>>,
    /// The latest proposal for each job, with its time.
    proposed: BTreeMap<JobId, (C, Timestamp)>,
}

impl<C, W> Default for Dispatch<C, W> {
    fn default() -> Self {
        Self { sent: BTreeMap::new(), proposed: BTreeMap::new() }
    }
}

impl<C: Clone + PartialEq, W: Clone + PartialEq> Dispatch<C, W> {
    /// Forgets old proposals, and returns an empty list for each agent that has work.
    fn begin_tick(&mut self, now: Timestamp) -> BTreeMap<AgentId, Vec<W>> {
        self.proposed.retain(|_, (_, at)| now.since(*at) < RETRY_INTERVAL);
        self.sent.keys().map(|id| (id.clone(), Vec::new())).collect()
    }

    /// Proposes a command, unless the same one was proposed a moment ago.
    fn propose(&mut self, id: JobId, command: C, now: Timestamp) -> Option<Output<C, W>> {
        if self.proposed.get(&id).is_some_and(|(last, _)| *last == command) {
            return None;
        }
        self.proposed.insert(id, (command.clone(), now));
        Some(Output::Propose(command))
    }

    /// Sends the lists that have changed.
    fn send(
        &mut self,
        wanted: BTreeMap<AgentId, Vec<W>>,
        connection: impl Fn(&AgentId) -> Connection,
    ) -> Vec<Output<C, W>> {
        let mut outputs = Vec::new();
        for (agent_id, work) in wanted {
            let is_sent = self.sent.get(&agent_id).and_then(Option::as_ref) == Some(&work);
            if is_sent || connection(&agent_id) != Connection::Ready {
                continue;
            }
            if work.is_empty() {
                self.sent.remove(&agent_id);
            } else {
                self.sent.insert(agent_id.clone(), Some(work.clone()));
            }
            outputs.push(Output::Send(agent_id, work));
        }
        outputs
    }
}

/// The soft state of moves in one term.
#[derive(Debug, Default)]
pub struct Mover {
    dispatch: Dispatch<MoveCommand, Transfer>,
}

impl Mover {
    /// Forgets what was sent to an agent whose session has started or ended.
    pub fn session_changed(&mut self, agent_id: &AgentId) {
        self.dispatch.sent.remove(agent_id);
    }

    /// Returns the proposals and messages that are due.
    pub fn tick(
        &mut self,
        state: &State,
        connection: impl Fn(&AgentId) -> Connection,
        now: Timestamp,
    ) -> Vec<Output> {
        let (mut outputs, mut wanted) = (Vec::new(), self.dispatch.begin_tick(now));
        for job in state.running_moves() {
            let agents = [&job.source, &job.target].map(|id| state.agent_by_checkpoint(id));
            let mut known = agents.into_iter().flatten();
            if let Some(agent) = known.find(|it| connection(&it.id) == Connection::Outdated) {
                let command = MoveCommand::Fail { move_id: job.id, reason: outdated(&agent.id) };
                outputs.extend(self.dispatch.propose(job.id, command, now));
            } else if state.can_advance(job) {
                outputs.extend(self.dispatch.propose(job.id, MoveCommand::Advance(job.id), now));
            }
            let [Some(source), Some(target)] = agents else { continue };
            // Restored masters learn only from the source whether the move has finished since. A
            // pass would mark the target's copy, which may be the only one, as incomplete.
            if source.is_awaited() || has_pending_changes(job, source) {
                continue;
            }
            for (agent, from) in [(source, None), (target, Some(source_of(job, source)))] {
                if let Some(transfer) = transfer(state, job, agent, from) {
                    wanted.entry(agent.id.clone()).or_default().push(transfer);
                }
            }
        }
        outputs.extend(self.dispatch.send(wanted, connection));
        outputs
    }

    /// Handles an agent's report. Agents repeat their reports, so a lost proposal is made again.
    pub fn report(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        report: &TransferReport,
        now: Timestamp,
    ) -> Option<Output> {
        let TransferReport { move_id, pass, bytes, .. } = *report;
        let agent = state.agent(agent_id)?;
        let job = state.find_move(move_id).filter(|job| {
            job.is_running() && [&job.source, &job.target].contains(&&agent.checkpoint_id)
        });
        let Some(job) = job.filter(|job| job.pass == pass) else {
            // The pass ended while the agent was disconnected. The next tick tells it.
            self.dispatch.sent.insert(agent_id.clone(), None);
            return None;
        };
        let command = match &report.status {
            TransferStatus::Done
                if agent.checkpoint_id == job.target && job.accepts_report(now) =>
            {
                MoveCommand::Copied { move_id, pass, boot_counter: agent.boot_counter, bytes }
            }
            TransferStatus::Failed(error) => {
                MoveCommand::Fail { move_id, reason: error.chars().take(ERROR_CHARS_MAX).collect() }
            }
            TransferStatus::Done | TransferStatus::Running | TransferStatus::Retrying(_) => {
                return None;
            }
        };
        self.dispatch.propose(move_id, command, now)
    }
}

/// Returns the error for an agent that runs a release without transfers.
#[must_use]
pub fn outdated(agent_id: &AgentId) -> String {
    format!("agent {agent_id} runs a release that cannot move volumes; upgrade it first")
}

/// Returns whether the source has yet to confirm the creation or resize of a volume of the move.
/// Until then its directory may be missing, or still be that of a destroyed volume with this id.
fn has_pending_changes(job: &Move, source: &Agent) -> bool {
    let is_moved = |it| job.volumes.iter().any(|moved| volume_name(moved) == volume_name(it));
    source.pending.values().any(|record| match &record.operation {
        Operation::Create { volumes } | Operation::Destroy { volumes } => {
            volumes.iter().any(is_moved)
        }
        Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => is_moved(volume),
        Operation::Reserve { .. } | Operation::Unreserve { .. } | Operation::Launch(_) => false,
    })
}

fn source_of(job: &Move, source: &Agent) -> Source {
    let (host, port) = (&source.info.host, source.info.port);
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    Source {
        scheme: job.request.scheme,
        address: if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        bytes_per_second: job.request.bytes_per_second,
    }
}

/// Returns an agent's transfer for a move. An agent whose disk disagrees with the log gets none,
/// because its volumes may be older ones. A completed pass stays assigned until the next one, so
/// that the target keeps its index of what it has copied.
fn transfer(state: &State, job: &Move, agent: &Agent, source: Option<Source>) -> Option<Transfer> {
    let is_final = job.phase == Phase::Syncing;
    (job.pass > 0 && agent.accepts_operations().is_ok()).then(|| Transfer {
        move_id: job.id,
        pass: job.pass,
        is_final,
        stamps_source: is_final && source.is_none() && state.level() >= level::MOVED_AWAY,
        secret: job.request.secret.clone(),
        volumes: agent.volumes_of_job(job.id),
        source,
    })
}
