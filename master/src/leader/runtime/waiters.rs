//! Holds the reply channels of pending operator calls, scheduler calls and waits for operations.
//! Each is answered exactly once.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::types::id::OperationId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::leader::core::handlers::explain::Findings;
use crate::leader::types::event::{AskId, CallId, Event, Origin, WaiterId};
use crate::leader::types::request::{Granted, NotSettled, ProposeFailure, Refusal};
use crate::leader::types::scheduler::{SchedulerEvent, SchedulerRefusal};
use crate::state::operations::OperationRecord;

/// Time after which a caller stops waiting for a proposal and its outcome counts as unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

type Answer = Result<Granted, Refusal>;
type End = Result<OperationRecord, NotSettled>;
/// The result of SUBSCRIBE: the scheduler's event stream.
pub(crate) type Subscribed = Result<mpsc::Receiver<SchedulerEvent>, SchedulerRefusal>;

/// All pending reply channels.
#[derive(Default)]
pub(crate) struct Waiting {
    calls: BTreeMap<CallId, Caller>,
    waiters: BTreeMap<WaiterId, (OperationId, oneshot::Sender<End>)>,
    asks: BTreeMap<AskId, Asker>,
    /// Explain requests, which are answered in the pass that receives them.
    questions: BTreeMap<AskId, oneshot::Sender<Findings>>,
    tickets: u64,
}

struct Asker {
    reply: AskReply,
    since: Instant,
    is_proposed: bool,
    /// Set once an ACCEPT is proposed.
    operation_id: Option<OperationId>,
}

/// The reply channel of a scheduler call.
pub(crate) enum AskReply {
    /// SUBSCRIBE, with the stream to return on success.
    Subscribe(mpsc::Receiver<SchedulerEvent>, oneshot::Sender<Subscribed>),
    /// Any other call.
    Call(oneshot::Sender<Result<(), SchedulerRefusal>>),
}

impl AskReply {
    /// Sends the reply. The scheduler may have dropped the receiver.
    fn send(self, answer: Result<(), SchedulerRefusal>) {
        match self {
            Self::Subscribe(stream, reply) => drop(reply.send(answer.map(|()| stream))),
            Self::Call(reply) => drop(reply.send(answer)),
        }
    }
}

struct Caller {
    reply: oneshot::Sender<Answer>,
    since: Instant,
    is_proposed: bool,
    /// Set once an operation or a transaction is proposed.
    operation_id: Option<OperationId>,
}

impl Waiting {
    pub(crate) fn call(&mut self, reply: oneshot::Sender<Answer>) -> CallId {
        let call_id = CallId(self.ticket());
        let caller =
            Caller { reply, since: Instant::now(), is_proposed: false, operation_id: None };
        self.calls.insert(call_id, caller);
        call_id
    }

    pub(crate) fn wait(
        &mut self,
        operation_id: OperationId,
        reply: oneshot::Sender<End>,
    ) -> WaiterId {
        let waiter_id = WaiterId(self.ticket());
        self.waiters.insert(waiter_id, (operation_id, reply));
        waiter_id
    }

    pub(crate) fn ask(&mut self, reply: AskReply) -> AskId {
        let ask_id = AskId(self.ticket());
        let since = Instant::now();
        let asker = Asker { reply, since, is_proposed: false, operation_id: None };
        self.asks.insert(ask_id, asker);
        ask_id
    }

    pub(crate) fn question(&mut self, reply: oneshot::Sender<Findings>) -> AskId {
        let ask_id = AskId(self.ticket());
        self.questions.insert(ask_id, reply);
        ask_id
    }

    fn ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Marks a call as proposed. From then on, its outcome may be unknown.
    pub(crate) fn proposed(&mut self, origin: &Origin, operation_id: Option<OperationId>) {
        match origin {
            Origin::Subscribe(ask_id)
            | Origin::Ask(ask_id)
            | Origin::Suppress(ask_id, _)
            | Origin::Accept(ask_id) => {
                if let Some(asker) = self.asks.get_mut(ask_id) {
                    asker.is_proposed = true;
                    asker.operation_id = operation_id;
                }
            }
            Origin::Call(call_id) => {
                if let Some(caller) = self.calls.get_mut(call_id) {
                    caller.is_proposed = true;
                    caller.operation_id = operation_id;
                }
            }
            Origin::Session(_)
            | Origin::Report(_)
            | Origin::Tasks(_)
            | Origin::Departures
            | Origin::Absences
            | Origin::Presence(_)
            | Origin::Farewell(_)
            | Origin::Removal(_)
            | Origin::Nobody => {}
        }
    }

    /// Answers a call. The caller may have dropped the receiver, which does not affect the
    /// operation.
    pub(crate) fn answer(&mut self, call_id: CallId, answer: Answer) {
        if let Some(caller) = self.calls.remove(&call_id) {
            drop(caller.reply.send(answer));
        }
    }

    pub(super) fn answer_wait(&mut self, waiter_id: WaiterId, end: End) {
        if let Some((_, reply)) = self.waiters.remove(&waiter_id) {
            drop(reply.send(end));
        }
    }

    pub(super) fn answer_ask(&mut self, ask_id: AskId, answer: Result<(), SchedulerRefusal>) {
        if let Some(asker) = self.asks.remove(&ask_id) {
            asker.reply.send(answer);
        }
    }

    pub(super) fn answer_question(&mut self, ask_id: AskId, findings: Findings) {
        if let Some(reply) = self.questions.remove(&ask_id) {
            drop(reply.send(findings));
        }
    }

    /// Times out calls that waited too long for a quorum, and drops cancelled waits.
    pub(crate) fn sweep(&mut self) -> Vec<Event> {
        let is_late = |caller: &Caller| caller.is_proposed && caller.since.elapsed() > CALL_TIMEOUT;
        let late: Vec<CallId> =
            self.calls.iter().filter(|(_, caller)| is_late(caller)).map(|(id, _)| *id).collect();
        for call_id in late {
            if let Some(caller) = self.calls.remove(&call_id) {
                caller.give_up();
            }
        }
        let is_late = |asker: &Asker| asker.is_proposed && asker.since.elapsed() > CALL_TIMEOUT;
        for (_, asker) in self.asks.extract_if(.., |_, asker| is_late(asker)) {
            asker.give_up();
        }
        let gone: Vec<WaiterId> =
            self.waiters.iter().filter(|(_, (_, r))| r.is_closed()).map(|(id, _)| *id).collect();
        let ended = gone.into_iter().filter_map(|waiter_id| {
            let (operation_id, _) = self.waiters.remove(&waiter_id)?;
            Some(Event::WaitEnded { waiter_id, operation_id })
        });
        ended.collect()
    }

    /// Fails all remaining calls.
    pub(crate) fn end(&mut self) {
        std::mem::take(&mut self.calls).into_values().for_each(Caller::give_up);
        std::mem::take(&mut self.asks).into_values().for_each(Asker::give_up);
        for (_, reply) in std::mem::take(&mut self.waiters).into_values() {
            drop(reply.send(Err(NotSettled::LeadershipLost)));
        }
    }
}

impl Caller {
    fn give_up(self) {
        let failure = match self.is_proposed {
            true => ProposeFailure::Unknown { operation_id: self.operation_id },
            false => ProposeFailure::NoLeader,
        };
        drop(self.reply.send(Err(Refusal::Propose(failure))));
    }
}

impl Asker {
    /// Fails the call. Every call except ACCEPT is safe to retry, whatever its outcome.
    fn give_up(self) {
        let failure = match self.operation_id {
            operation_id @ Some(_) => ProposeFailure::Unknown { operation_id },
            None => ProposeFailure::NoLeader,
        };
        self.reply.send(Err(SchedulerRefusal::Propose(failure)));
    }
}
