//! Holds the reply channels of pending operator calls, scheduler calls and waits for operations.
//! Each is answered exactly once.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::types::id::OperationId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::backlog::{Slot, SubscribeResult};
use crate::leader::types::event::{CallId, Event, Origin, RequestId, WaiterId};
use crate::leader::types::request::{ProposeFailure, RequestError, WaitError};
use crate::leader::types::scheduler::{Findings, SchedulerError, SchedulerEvent};
use crate::state::command::Response;
use crate::state::operations::OperationRecord;

/// Time after which a caller stops waiting for a proposal and its outcome counts as unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

type Answer = Result<Response, RequestError>;
type WaitResult = Result<OperationRecord, WaitError>;

/// All pending reply channels.
#[derive(Default)]
pub(crate) struct Waiters {
    calls: BTreeMap<CallId, Caller>,
    waiters: BTreeMap<WaiterId, (OperationId, oneshot::Sender<WaitResult>)>,
    scheduler_calls: BTreeMap<RequestId, SchedulerCaller>,
    /// Explain requests, which are answered in the pass that receives them.
    explains: BTreeMap<RequestId, oneshot::Sender<Findings>>,
    last_id: u64,
}

struct SchedulerCaller {
    reply: SchedulerReply,
    _slot: Slot,
    proposed_at: Option<Instant>,
    /// Set once an ACCEPT is proposed.
    operation_id: Option<OperationId>,
}

/// The reply channel of a scheduler call.
pub(crate) enum SchedulerReply {
    /// SUBSCRIBE, with the stream to return on success.
    Subscribe(mpsc::Receiver<SchedulerEvent>, oneshot::Sender<SubscribeResult>),
    /// Any other call.
    Call(oneshot::Sender<Result<(), SchedulerError>>),
}

impl SchedulerReply {
    /// Sends the reply. The scheduler may have dropped the receiver.
    fn send(self, answer: Result<(), SchedulerError>) {
        match self {
            Self::Subscribe(stream, reply) => drop(reply.send(answer.map(|()| stream))),
            Self::Call(reply) => drop(reply.send(answer)),
        }
    }
}

struct Caller {
    reply: oneshot::Sender<Answer>,
    _slot: Slot,
    proposed_at: Option<Instant>,
    /// Set once an operation or a transaction is proposed.
    operation_id: Option<OperationId>,
}

impl Waiters {
    pub(crate) fn add_call(&mut self, reply: oneshot::Sender<Answer>, slot: Slot) -> CallId {
        let call_id = CallId(self.next_id());
        let caller = Caller { reply, _slot: slot, proposed_at: None, operation_id: None };
        self.calls.insert(call_id, caller);
        call_id
    }

    pub(crate) fn add_wait(
        &mut self,
        operation_id: OperationId,
        reply: oneshot::Sender<WaitResult>,
    ) -> WaiterId {
        let waiter_id = WaiterId(self.next_id());
        self.waiters.insert(waiter_id, (operation_id, reply));
        waiter_id
    }

    pub(crate) fn add_scheduler_call(&mut self, reply: SchedulerReply, slot: Slot) -> RequestId {
        let request_id = RequestId(self.next_id());
        let caller = SchedulerCaller { reply, _slot: slot, proposed_at: None, operation_id: None };
        self.scheduler_calls.insert(request_id, caller);
        request_id
    }

    pub(crate) fn add_explain(&mut self, reply: oneshot::Sender<Findings>) -> RequestId {
        let request_id = RequestId(self.next_id());
        self.explains.insert(request_id, reply);
        request_id
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Marks a call as proposed. From then on, its outcome may be unknown.
    pub(crate) fn proposed(&mut self, origin: &Origin, operation_id: Option<OperationId>) {
        match origin {
            Origin::Subscribe(request_id)
            | Origin::Scheduler(request_id)
            | Origin::Suppress(request_id, _)
            | Origin::Accept(request_id) => {
                if let Some(asker) = self.scheduler_calls.get_mut(request_id) {
                    asker.proposed_at.get_or_insert_with(Instant::now);
                    asker.operation_id = operation_id;
                }
            }
            Origin::Call(call_id) => {
                if let Some(caller) = self.calls.get_mut(call_id) {
                    caller.proposed_at.get_or_insert_with(Instant::now);
                    caller.operation_id = operation_id;
                }
            }
            Origin::Session(_)
            | Origin::Report(_)
            | Origin::Tasks(_)
            | Origin::Disconnects
            | Origin::MarkAway
            | Origin::LaterTerm
            | Origin::Presence(_)
            | Origin::Unregister(_)
            | Origin::Removal(_)
            | Origin::TermStart
            | Origin::Internal => {}
        }
    }

    /// Answers a call. The caller may have dropped the receiver, which does not affect the
    /// operation.
    pub(crate) fn answer(&mut self, call_id: CallId, answer: Answer) {
        if let Some(caller) = self.calls.remove(&call_id) {
            drop(caller.reply.send(answer));
        }
    }

    pub(super) fn answer_wait(&mut self, waiter_id: WaiterId, result: WaitResult) {
        if let Some((_, reply)) = self.waiters.remove(&waiter_id) {
            drop(reply.send(result));
        }
    }

    pub(super) fn answer_scheduler(
        &mut self,
        request_id: RequestId,
        answer: Result<(), SchedulerError>,
    ) {
        if let Some(caller) = self.scheduler_calls.remove(&request_id) {
            caller.reply.send(answer);
        }
    }

    pub(super) fn answer_explain(&mut self, request_id: RequestId, findings: Findings) {
        if let Some(reply) = self.explains.remove(&request_id) {
            drop(reply.send(findings));
        }
    }

    /// Fails the calls that had waited too long for a quorum at the time `known`, up to which the
    /// loop has handled all applied entries. A slow loop thus fails no call that has committed.
    pub(crate) fn time_out(&mut self, known: Instant, sync: Duration) {
        // A call waits for up to two batches before its own, so slow disks would fail every call.
        let timeout = (sync * 4).clamp(CALL_TIMEOUT, CALL_TIMEOUT * 2);
        let is_late =
            |proposed_at: Option<Instant>| proposed_at.is_some_and(|at| at + timeout < known);
        for (_, caller) in self.calls.extract_if(.., |_, it| is_late(it.proposed_at)) {
            caller.fail();
        }
        for (_, caller) in self.scheduler_calls.extract_if(.., |_, it| is_late(it.proposed_at)) {
            caller.fail();
        }
    }

    /// Drops the waits whose callers have left.
    pub(crate) fn drop_cancelled(&mut self) -> Vec<Event> {
        let cancelled: Vec<WaiterId> =
            self.waiters.iter().filter(|(_, (_, r))| r.is_closed()).map(|(id, _)| *id).collect();
        let ended = cancelled.into_iter().filter_map(|waiter_id| {
            let (operation_id, _) = self.waiters.remove(&waiter_id)?;
            Some(Event::WaitEnded { waiter_id, operation_id })
        });
        ended.collect()
    }

    /// Fails all remaining calls.
    pub(crate) fn fail_all(&mut self) {
        std::mem::take(&mut self.calls).into_values().for_each(Caller::fail);
        std::mem::take(&mut self.scheduler_calls).into_values().for_each(SchedulerCaller::fail);
        for (_, reply) in std::mem::take(&mut self.waiters).into_values() {
            drop(reply.send(Err(WaitError::LeadershipLost)));
        }
    }
}

impl Caller {
    fn fail(self) {
        let failure = if self.proposed_at.is_some() {
            ProposeFailure::Unknown { operation_id: self.operation_id }
        } else {
            ProposeFailure::NoLeader
        };
        drop(self.reply.send(Err(RequestError::Propose(failure))));
    }
}

impl SchedulerCaller {
    /// Fails the call. Every call except ACCEPT is safe to retry, whatever its outcome.
    fn fail(self) {
        let failure = match self.operation_id {
            operation_id @ Some(_) => ProposeFailure::Unknown { operation_id },
            None => ProposeFailure::NoLeader,
        };
        self.reply.send(Err(SchedulerError::Propose(failure)));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delays_of_the_loop_do_not_count_towards_the_timeout() {
        let (mut waiters, (reply, mut answer)) = (Waiters::default(), oneshot::channel());
        let slot = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let call_id = waiters.add_call(reply, slot);
        tokio::time::advance(CALL_TIMEOUT * 2).await;
        waiters.proposed(&Origin::Call(call_id), None);
        let known = Instant::now() + CALL_TIMEOUT;
        tokio::time::advance(CALL_TIMEOUT * 2).await;
        waiters.time_out(known, Duration::ZERO);
        assert!(answer.try_recv().is_err(), "the call still waits");

        waiters.time_out(Instant::now(), Duration::ZERO);
        let unknown = ProposeFailure::Unknown { operation_id: None };
        assert_eq!(answer.try_recv().unwrap(), Err(RequestError::Propose(unknown)));
    }
}
