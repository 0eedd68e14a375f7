//! Turns proposals into commands and batches them for the log. Timestamps and ids are assigned only
//! here, and only here are commands refused for lack of disk space. Few batches are in flight at a
//! time, so that batches grow under load.

use std::collections::{BTreeMap, VecDeque};

use raft::adapter::runtime::random;
use raft::{Batch, Committed, Node, ProposeError};
use resources::operation::Operation;
use resources::types::id::{AgentId, ClusterId, MasterId, OperationId, Term};
use resources::types::time::Timestamp;

use super::clock::{Clock, WallClock};
use super::space;
use crate::leader::core::RETRY_AFTER;
use crate::leader::types::event::{Event, Origin, Proposal};
use crate::leader::types::request::{Mutation, ProposeFailure, Request};
use crate::machine::Replica;
use crate::state::command::limits::COMMAND_BYTES_MAX;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Command, CommandKind, Response, SourceAddr};
use crate::state::operations::transactions::{Member, TransactionId};

/// Maximum size of a batch.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of commands per batch.
const BATCH_COMMANDS_MAX: usize = 1_024;
/// Maximum number of batches in flight. More would mean smaller batches, each with its own fsync.
const BATCHES_IN_FLIGHT_MAX: usize = 2;
/// Maximum number of commands that wait for a batch.
const QUEUED_COMMANDS_MAX: usize = 16_384;
/// Length of a cluster id, which gives 95 random bits.
const CLUSTER_ID_LETTERS: usize = 19;

/// Builds the batches of the current term.
pub(crate) struct Proposer {
    node: Node<Replica>,
    master_id: MasterId,
    advertise: String,
    /// Source address of the commands that the leader generates.
    own_source: SourceAddr,
    clock: Clock,
    wall: WallClock,
    active_term: Option<ActiveTerm>,
    queue: VecDeque<Queued>,
    in_flight: usize,
}

/// Per-term state for assigning ids.
struct ActiveTerm {
    term: Term,
    /// Number of operation ids assigned in this term.
    operation_count: u64,
}

struct Queued {
    ticket: Ticket,
    command: Command,
    encoded: Vec<u8>,
}

/// Links a command to the origin of its proposal.
pub(crate) struct Ticket {
    origin: Origin,
    operation_id: Option<OperationId>,
}

/// A batch that is being proposed.
pub(crate) struct InFlightBatch {
    tickets: Vec<Ticket>,
    encoded: Vec<Vec<u8>>,
    batch: Batch<Command>,
}

/// The outcome of a proposed batch.
pub(crate) struct BatchResult {
    tickets: Vec<Ticket>,
    outcome: Result<Committed<Response>, ProposeError>,
}

impl InFlightBatch {
    pub(super) async fn propose(self, node: Node<Replica>) -> BatchResult {
        let Self { tickets, encoded, batch } = self;
        BatchResult { tickets, outcome: node.propose_encoded(batch, encoded).await }
    }
}

impl Proposer {
    pub(crate) fn new(
        node: Node<Replica>,
        master_id: MasterId,
        advertise: String,
        clock: Clock,
        wall: WallClock,
    ) -> Self {
        Self {
            node,
            own_source: SourceAddr(format!("master {master_id}").into()),
            master_id,
            advertise,
            clock,
            wall,
            active_term: None,
            queue: VecDeque::new(),
            in_flight: 0,
        }
    }

    /// Starts a term at this cluster time.
    pub(crate) fn become_leader(&mut self, term: Term, clock: Timestamp) {
        self.clock.start(clock);
        self.active_term = Some(ActiveTerm { term, operation_count: 0 });
    }

    /// Ends the term and fails the queued commands, which were never proposed.
    pub(crate) fn step_down(&mut self) -> Vec<Event> {
        self.clock.stop();
        self.active_term = None;
        let queue = std::mem::take(&mut self.queue);
        let failed = queue.into_iter().map(|queued| {
            let (origin, failure) = (queued.ticket.origin, ProposeFailure::NotLeader);
            Event::Undecided { origin, failure }
        });
        failed.collect()
    }

    /// Returns the number of commands that wait for a batch.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the cluster time, or zero outside a term.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now().unwrap_or_default()
    }

    /// Queues a proposal for the next batch. Returns the operation id assigned to it, or the event
    /// that reports its immediate failure.
    pub(crate) fn add(
        &mut self,
        origin: Origin,
        proposal: Proposal,
    ) -> Result<Option<OperationId>, Box<Event>> {
        let undecided = |origin, failure| Err(Box::new(Event::Undecided { origin, failure }));
        let Some(active_term) = self.active_term.as_mut() else {
            return undecided(origin, ProposeFailure::NotLeader);
        };
        if self.queue.len() >= QUEUED_COMMANDS_MAX {
            return undecided(origin, ProposeFailure::Overloaded { retry_after: RETRY_AFTER });
        }
        let (command, operation_id) =
            build_command(active_term, self.master_id, &self.advertise, &self.own_source, proposal);
        let adds_data = |replica: &Replica| space::command(replica.state(), &command);
        if self.node.is_out_of_space() && self.node.read(adds_data) {
            return undecided(origin, ProposeFailure::DiskFull);
        }
        let encoded = raft::encode_command(&command);
        let bytes = encoded.len() as u64;
        if bytes > COMMAND_BYTES_MAX {
            let rejection = Rejection::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX };
            let response = Response::Rejected(rejection);
            return Err(Box::new(Event::Decided { origin, response }));
        }
        let ticket = Ticket { origin, operation_id: operation_id.clone() };
        self.queue.push_back(Queued { ticket, command, encoded });
        Ok(operation_id)
    }

    /// Returns the next batch, unless the queue is empty or too many are in flight.
    pub(super) fn next_batch(&mut self) -> Option<InFlightBatch> {
        if self.in_flight >= BATCHES_IN_FLIGHT_MAX || self.queue.is_empty() {
            return None;
        }
        let (mut tickets, mut commands, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut encoded = Vec::new();
        while let Some(next) = self.queue.front() {
            bytes += next.encoded.len();
            let is_full = commands.len() >= BATCH_COMMANDS_MAX || bytes > BATCH_BYTES_MAX;
            if is_full && !commands.is_empty() {
                break;
            }
            if let Some(queued) = self.queue.pop_front() {
                tickets.push(queued.ticket);
                commands.push(queued.command);
                encoded.push(queued.encoded);
            }
        }
        self.in_flight += 1;
        let (at, wall) = (self.now(), self.wall.now());
        Some(InFlightBatch { tickets, encoded, batch: Batch { at, wall, commands } })
    }

    /// Converts the outcome of a batch into one event per command.
    pub(super) fn complete_batch(&mut self, result: BatchResult) -> Vec<Event> {
        self.in_flight -= 1;
        let BatchResult { tickets, outcome } = result;
        match outcome {
            Ok(committed) => {
                let decided = tickets.into_iter().zip(committed.responses);
                let decided = decided
                    .map(|(ticket, response)| Event::Decided { origin: ticket.origin, response });
                decided.collect()
            }
            Err(error) => {
                let undecided = tickets.into_iter().map(|ticket| ticket.undecided(&error));
                undecided.collect()
            }
        }
    }
}

impl Ticket {
    fn undecided(self, error: &ProposeError) -> Event {
        let Self { origin, operation_id } = self;
        // All other proposals are safe to retry, so their unknown outcome is reported as retryable.
        let is_unsafe_to_retry = operation_id.is_some() || matches!(origin, Origin::Call(_));
        let failure = match error {
            ProposeError::Unknown if is_unsafe_to_retry => ProposeFailure::Unknown { operation_id },
            ProposeError::NotLeader { .. } => ProposeFailure::NotLeader,
            ProposeError::TooLarge { .. } => {
                ProposeFailure::Overloaded { retry_after: RETRY_AFTER }
            }
            ProposeError::DiskFull => ProposeFailure::DiskFull,
            ProposeError::NoQuorum
            | ProposeError::Stopped
            | ProposeError::TooNew { .. }
            | ProposeError::Unknown => ProposeFailure::NoLeader,
        };
        Event::Undecided { origin, failure }
    }
}

/// Builds the command for a proposal and assigns its ids.
fn build_command(
    active_term: &mut ActiveTerm,
    master_id: MasterId,
    advertise: &str,
    own_source: &SourceAddr,
    proposal: Proposal,
) -> (Command, Option<OperationId>) {
    let (principal, source, kind) = match proposal {
        Proposal::FormCluster => {
            (None, own_source.clone(), CommandKind::FormCluster { cluster_id: random_cluster_id() })
        }
        Proposal::AnnounceLeader => {
            let (advertise, term) = (advertise.to_owned(), active_term.term);
            (None, own_source.clone(), CommandKind::AnnounceLeader { master_id, advertise, term })
        }
        Proposal::Register { principal, source, registration } => {
            (principal, source, CommandKind::RegisterAgent(registration))
        }
        Proposal::Request(request) => return build_request_command(active_term, *request),
        Proposal::Accept { principal, source, accept } => {
            let name = next_operation_id(active_term);
            let kind = CommandKind::Accept { name: name.clone(), accept };
            let if_versions = BTreeMap::new();
            return (
                Command { principal, source, key: None, if_versions, kind, details: None },
                Some(name),
            );
        }
        Proposal::EmptyTrash { agent_id, volume, until } => {
            let operation_id = next_operation_id(active_term);
            (
                None,
                own_source.clone(),
                CommandKind::EmptyTrash { agent_id, operation_id, volume, until },
            )
        }
        Proposal::Reclaim { agent_id } => (
            None,
            own_source.clone(),
            CommandKind::Reclaim { agent_id, name: next_operation_id(active_term) },
        ),
        Proposal::Command { principal, source, kind } => {
            (principal, source.unwrap_or_else(|| own_source.clone()), *kind)
        }
        Proposal::Confirm { agent_id, upto, exceptions } => {
            (None, own_source.clone(), CommandKind::Confirm { agent_id, upto, exceptions })
        }
        Proposal::RecordDivergence { agent_id, foreign, missing, held } => {
            let held = Some(held);
            (
                None,
                own_source.clone(),
                CommandKind::RecordDivergence { agent_id, foreign, missing, held },
            )
        }
        Proposal::RaiseAlarm { agent_id, text } => {
            (None, own_source.clone(), CommandKind::RaiseAlarm { agent_id, text })
        }
    };
    (
        Command { principal, source, key: None, if_versions: BTreeMap::new(), kind, details: None },
        None,
    )
}

/// Builds the command for a request. A transaction gets an operation id, and its members get that
/// id with a numeric suffix.
fn build_request_command(
    active_term: &mut ActiveTerm,
    request: Request,
) -> (Command, Option<OperationId>) {
    let Request { caller, if_versions, kind } = request;
    let (kind, operation_id) = match kind {
        Mutation::Operate(agent_id, operation) => {
            let operation_id = next_operation_id(active_term);
            let kind =
                CommandKind::Operate { agent_id, operation_id: operation_id.clone(), operation };
            (kind, Some(operation_id))
        }
        Mutation::Transact(operations) => {
            let operation_id = next_operation_id(active_term);
            let (transaction_id, members) = transaction(&operation_id, operations);
            (CommandKind::Transact { transaction_id, members }, Some(operation_id))
        }
        Mutation::Declare(operations, declaration) => {
            let (transaction_id, members) =
                transaction(&next_operation_id(active_term), operations);
            (CommandKind::Declare { transaction_id, members, declaration }, None)
        }
        Mutation::SetRule(rule) => {
            // A rule uses up a number, although it has no operation record.
            active_term.operation_count += 1;
            (CommandKind::SetRule(Box::new(rule)), None)
        }
        Mutation::Admin(kind) => (kind, None),
    };
    (caller.command(if_versions, kind), operation_id)
}

fn transaction(
    name: &OperationId,
    operations: Vec<(AgentId, Operation)>,
) -> (TransactionId, Vec<Member>) {
    let members = operations.into_iter().zip(1u32..).map(|((agent_id, operation), number)| {
        Member { agent_id, operation_id: id(format!("{name}.{number}")), operation }
    });
    (TransactionId::from(name.clone()), members.collect())
}

/// Returns a new operation id. It contains the term, so it is unique across leaders.
fn next_operation_id(active_term: &mut ActiveTerm) -> OperationId {
    active_term.operation_count += 1;
    id(format!("{}-{}", active_term.term, active_term.operation_count))
}

fn id(text: String) -> OperationId {
    OperationId::parse(text).expect("digits, dashes and dots form a valid id")
}

fn random_cluster_id() -> ClusterId {
    const LETTERS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let letters = (0..CLUSTER_ID_LETTERS).map(|_| LETTERS[(random() % 32) as usize]);
    let text: String = letters.map(char::from).collect();
    ClusterId::parse(text).expect("letters and digits form a valid id")
}
