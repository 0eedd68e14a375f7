//! Defines the messages to the loop, and converts its input into events: those messages, finished
//! jobs, closed streams and applied entries.

use agent_protocol::message::AgentMessage;
use agent_protocol::rivals::Sighting;
use futures::channel::mpsc::Sender;
use raft::AppliedBatch;
use resources::operation::Operation;
use resources::types::id::{AgentId, FrameworkId, OfferId, OperationId, Principal, StreamId, Term};
use tokio::sync::oneshot;
use tokio::task::JoinError;

use super::agent_outbox::Fenced;
use super::agent_reader::AgentStream;
use super::backlog::{Call, Slot};
use super::event_loop::{Job, Leader};
use super::waiters::SchedulerReply;
use crate::leader::types::event::{Event, SessionId};
use crate::leader::types::request::WaitError;
use crate::leader::types::scheduler::{ExplainRequest, Findings, InverseOfferResponse, Offer};
use crate::leader::types::stalls::Stall;
use crate::machine::Replica;
use crate::state::command::{Change, Effect, SourceAddr};
use crate::state::operations::OperationRecord;

/// Capacity of the inbox. Requests are rejected when it is full.
pub(super) const INBOX_MESSAGES_MAX: usize = 8_192;

/// A message to the event loop.
pub(crate) enum Inbox {
    Wait(OperationId, oneshot::Sender<Result<OperationRecord, WaitError>>),
    Explain(Box<ExplainRequest>, oneshot::Sender<Findings>),
    Offers(Vec<OfferId>, oneshot::Sender<Vec<Option<Offer>>>),
    AllOffers(oneshot::Sender<Vec<Offer>>),
    InverseOfferResponses(oneshot::Sender<Vec<InverseOfferResponse>>),
    Stalls(oneshot::Sender<Vec<(FrameworkId, Stall)>>),
    Ping(Vec<AgentId>, oneshot::Sender<Vec<AgentId>>),
    OpenSession(Box<NewSession>),
    AgentMessage(SessionId, Box<AgentMessage>),
    SessionEnded(SessionId),
    Sighting(Box<Sighting>),
}

/// A stream that an agent opened.
pub(crate) struct NewSession {
    pub(crate) session_id: SessionId,
    pub(crate) principal: Option<Principal>,
    pub(crate) address: SourceAddr,
    pub(crate) sender: Sender<Fenced>,
    pub(crate) stream: AgentStream,
}

impl Leader {
    pub(super) fn admit(&mut self, call: Call, slot: Slot) -> Event {
        match call {
            Call::Operator(request, reply) => {
                Event::CallArrived { call_id: self.waiters.add_call(reply, slot), request }
            }
            Call::Subscribe(subscribe, reply) => {
                let (stream, watcher) = self.streams.open(subscribe.stream_id.clone());
                self.watchers.spawn(watcher);
                let request_id =
                    self.waiters.add_scheduler_call(SchedulerReply::Subscribe(stream, reply), slot);
                Event::SubscribeArrived { request_id, request: subscribe }
            }
            Call::Scheduler(call, reply) => {
                let request_id = self.waiters.add_scheduler_call(SchedulerReply::Call(reply), slot);
                Event::SchedulerCallArrived { request_id, call }
            }
        }
    }

    pub(crate) fn receive(&mut self, message: Inbox, events: &mut Vec<Event>) {
        match message {
            Inbox::Wait(operation_id, reply) => {
                let waiter_id = self.waiters.add_wait(operation_id.clone(), reply);
                events.push(Event::WaitArrived { waiter_id, operation_id });
            }
            Inbox::Explain(explain, reply) => {
                let request_id = self.waiters.add_explain(reply);
                events.push(Event::ExplainArrived { request_id, request: explain });
            }
            // The caller may have dropped the receiver.
            Inbox::Offers(ids, reply) => drop(reply.send(self.core.find_offers(&ids))),
            Inbox::InverseOfferResponses(reply) => {
                drop(reply.send(self.core.inverse_offer_responses()))
            }
            Inbox::AllOffers(reply) => drop(reply.send(self.core.outstanding_offers())),
            Inbox::Stalls(reply) => drop(reply.send(self.core.stalls(self.proposer.now()))),
            Inbox::Ping(ids, reply) => {
                let silent = ids.iter().filter(|id| self.core.awaits_pong(id));
                drop(reply.send(silent.cloned().collect()));
                events.push(Event::PingsRequested(ids));
            }
            Inbox::OpenSession(session) => {
                let NewSession { session_id, principal, address, sender, stream } = *session;
                self.outboxes.open(session_id, sender, self.agent_reader.open(session_id, stream));
                events.push(Event::SessionOpened { session_id, principal, address });
            }
            Inbox::AgentMessage(session_id, message) => {
                events.push(Event::AgentMessage { session_id, message: *message });
            }
            Inbox::Sighting(sighting) => events.push(Event::Sighted(sighting)),
            Inbox::SessionEnded(session_id) => {
                self.outboxes.close(session_id);
                events.push(Event::SessionClosed { session_id });
            }
        }
    }

    pub(crate) fn job_finished(&mut self, job: Result<Job, JoinError>, events: &mut Vec<Event>) {
        let job = match job {
            Ok(job) => job,
            Err(error) => {
                tracing::error!(%error, "a background task of the leader failed");
                return;
            }
        };
        match job {
            Job::BatchDone(result) => events.extend(self.proposer.complete_batch(result)),
            Job::Barrier(passed) => events.push(Event::BarrierEnded { passed: passed.is_ok() }),
            Job::TermStarted(term, assumed) => self.term_started(term, assumed, events),
            Job::ClusterIdStored(Ok(())) => {}
            Job::ClusterIdStored(Err(error)) => {
                tracing::error!(%error, "cannot store the cluster id");
            }
        }
    }

    pub(crate) fn stream_ended(
        &mut self,
        watcher: Result<StreamId, JoinError>,
        events: &mut Vec<Event>,
    ) {
        match watcher {
            Ok(stream_id) => {
                self.streams.end(&stream_id);
                events.push(Event::StreamEnded { stream_id });
            }
            Err(error) => tracing::error!(%error, "the watcher of a scheduler's stream failed"),
        }
    }
}

/// Converts an applied entry into an event and logs the effects that matter to operators.
pub(crate) fn applied_event(applied: AppliedBatch<Replica>, term: Option<Term>) -> Event {
    let (index, term) = (applied.index.0, term.map(|term| term.0));
    let effects: Vec<Effect> =
        applied.outcomes.into_iter().flat_map(|(_, effects)| effects).collect();
    for effect in &effects {
        // Reservations are too frequent to log here (10,000 per second). The audit log has them.
        if let Effect::Order(record) = effect
            && let Operation::Create { .. } | Operation::Destroy { .. } = record.operation
        {
            tracing::info!(term, index, operation_id = %record.operation_id, "{effect}");
        }
        let Effect::Change(change) = effect else { continue };
        match change {
            Change::AlarmRaised(_) => tracing::error!(term, index, "{change}"),
            Change::AgentUnreachable(_) => tracing::warn!(term, index, "{change}"),
            Change::AgentAway(_)
            | Change::OperationSettled(..)
            | Change::TransactionUpdated(..)
            | Change::TaskAdded(..)
            | Change::TaskUpdated(..) => {
                tracing::debug!(term, index, "{change}");
            }
            Change::ClusterFormed(_)
            | Change::LeaderAnnounced(..)
            | Change::AgentAdded(..)
            | Change::AgentUpdated(_)
            | Change::AgentReturned(..)
            | Change::AgentUnregistered(_)
            | Change::AgentGone(_)
            | Change::AgentForgotten(_)
            | Change::ReservationGone { .. }
            | Change::VolumeGone { .. }
            | Change::AgentSuperseded { .. }
            | Change::FrameworkSubscribed(_)
            | Change::FrameworkUpdated(_)
            | Change::FrameworkDisconnected(_)
            | Change::FrameworkRemoved(_)
            | Change::QuotaUpdated(_)
            | Change::QuotaSet(_)
            | Change::WeightsUpdated(_)
            | Change::MaintenanceScheduled(_)
            | Change::AgentShutDown(_)
            | Change::AclsReplaced
            | Change::LeaseExpiring(_)
            | Change::SafeguardChanged(_)
            | Change::CopyChanged(_)
            | Change::LossRecorded(_)
            | Change::LossCleared(_)
            | Change::PurgeStarted(..)
            | Change::PurgeAgentFinished(..)
            | Change::PurgeCancelled(_)
            | Change::GuardUpdated(_)
            | Change::MachinesUp(_) => tracing::info!(term, index, "{change}"),
        }
    }
    Event::Applied { effects }
}
