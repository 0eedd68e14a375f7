//! Converts the loop's input into events: inbox messages, finished jobs, closed streams and applied
//! entries.

use raft::AppliedBatch;
use resources::operation::Operation;
use resources::types::id::{StreamId, Term};
use tokio::task::JoinError;

use super::waiters::AskReply;
use crate::leader::handle::Inbox;
use crate::leader::types::event::Event;
use crate::leader::{Job, Leader, handle};
use crate::machine::Replica;
use crate::state::command::{Change, Effect};

impl Leader {
    pub(crate) fn take_in(&mut self, message: Inbox, events: &mut Vec<Event>) {
        match message {
            Inbox::Call(request, reply) => {
                let call_id = self.waiting.call(reply);
                events.push(Event::CallArrived { call_id, request });
            }
            Inbox::Administer(administration, reply) => {
                let call_id = self.waiting.call(reply);
                events.push(Event::AdministrationArrived { call_id, administration });
            }
            Inbox::Wait(operation_id, reply) => {
                let waiter_id = self.waiting.wait(operation_id.clone(), reply);
                events.push(Event::WaitArrived { waiter_id, operation_id });
            }
            Inbox::Subscribe(subscribing, reply) => {
                let (stream, watcher) = self.streams.open(subscribing.stream_id.clone());
                self.watchers.spawn(watcher);
                let ask_id = self.waiting.ask(AskReply::Subscribe(stream, reply));
                events.push(Event::SubscribeArrived { ask_id, subscribing });
            }
            Inbox::Schedule(call, reply) => {
                let ask_id = self.waiting.ask(AskReply::Call(reply));
                events.push(Event::AskArrived { ask_id, call });
            }
            Inbox::Explain(question, reply) => {
                let ask_id = self.waiting.question(reply);
                events.push(Event::QuestionArrived { ask_id, question });
            }
            // The caller may have dropped the receiver.
            Inbox::Offers(ids, reply) => drop(reply.send(self.core.find_offers(&ids))),
            Inbox::InverseAnswers(reply) => drop(reply.send(self.core.inverse_answers())),
            Inbox::AllOffers(reply) => drop(reply.send(self.core.outstanding_offers())),
            Inbox::Open(opening) => {
                let handle::Opening { session_id, principal, address, sender, said } = *opening;
                self.outboxes.open(session_id, sender, self.hearing.open(session_id, said));
                events.push(Event::SessionOpened { session_id, principal, address });
            }
            Inbox::Spoke(session_id, message) => {
                events.push(Event::SessionSpoke { session_id, message: *message });
            }
            Inbox::Ended(session_id) => {
                self.outboxes.close(session_id);
                events.push(Event::SessionClosed { session_id });
            }
        }
    }

    pub(crate) fn finished(&mut self, job: Result<Job, JoinError>, events: &mut Vec<Event>) {
        let job = match job {
            Ok(job) => job,
            Err(error) => {
                tracing::error!(%error, "a background task of the leader failed");
                return;
            }
        };
        match job {
            Job::Landed(landed) => events.extend(self.proposer.landed(landed)),
            Job::Barrier(passed) => events.push(Event::BarrierEnded { passed: passed.is_ok() }),
            Job::Assumed(term, assumed) => self.assumed(term, assumed, events),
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
pub(crate) fn noted(applied: AppliedBatch<Replica>, term: Option<Term>) -> Event {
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
            | Change::TransactionMoved(..)
            | Change::TaskAdded(..)
            | Change::TaskMoved(..) => {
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
            | Change::Safeguarded(_)
            | Change::PurgeStarted(..)
            | Change::PurgeLeft(..)
            | Change::PurgeCancelled(_)
            | Change::GuardUpdated(_)
            | Change::MachinesUp(_) => tracing::info!(term, index, "{change}"),
        }
    }
    Event::Applied { effects }
}
