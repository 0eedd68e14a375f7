//! What the edges hold of the leader: calls, waits, reads, sessions, and who leads. Must not
//! decide anything. Next: `reading.rs`, then `mod.rs`, the event loop behind it.

pub(super) mod events;
mod forwarding;
mod members;
mod membership_worker;
mod reads;
pub(super) mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::channel::mpsc::{Receiver, Sender};
use parking_lot::Mutex;
use raft::Node;
use resources::cluster::message::AgentMessage;
use resources::types::id::{
    AgentId, ClusterId, FrameworkId, Incarnation, OfferId, OperationId, Principal,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::view::{Leadership, MasterIdentity};
use super::core::RETRY_AFTER;
use super::core::counters::Counts;
use super::core::handlers::explain::{AGENTS_PER_QUESTION, Findings, Question};
use super::runtime::agent_outbox;
use super::runtime::agent_outbox::Fenced;
use super::runtime::agent_reader::Said;
use super::runtime::clock::Clock;
use super::runtime::waiters::Subscribed;
use super::types::event::{SessionId, SessionViews};
use super::types::request::{
    Accepted, Administration, Call, Granted, NotSettled, ProposeFailure, Refusal, Request, Ruling,
    Transaction, TransactionAccepted,
};
use super::types::scheduler::{
    InverseAnswer, Offer, SchedulerCall, SchedulerEvent, SchedulerRefusal, Subscribing,
};
use crate::machine::Replica;
use crate::state::command::SourceAddr;
use crate::state::operations::OperationRecord;

/// Messages that may wait for the event loop; beyond it calls are refused.
pub(super) const INBOX_MESSAGES_MAX: usize = 8_192;

/// What reaches the event loop.
pub(crate) enum Inbox {
    Call(Box<Request>, oneshot::Sender<Result<Granted, Refusal>>),
    Administer(Box<Administration>, oneshot::Sender<Result<Granted, Refusal>>),
    Wait(OperationId, oneshot::Sender<Result<OperationRecord, NotSettled>>),
    Subscribe(Box<Subscribing>, oneshot::Sender<Subscribed>),
    Schedule(Box<SchedulerCall>, oneshot::Sender<Result<(), SchedulerRefusal>>),
    Explain(Box<Question>, oneshot::Sender<Findings>),
    Offers(Vec<OfferId>, oneshot::Sender<Vec<Option<Offer>>>),
    AllOffers(oneshot::Sender<Vec<Offer>>),
    InverseAnswers(oneshot::Sender<Vec<InverseAnswer>>),
    Open(Box<Opening>),
    Spoke(SessionId, Box<AgentMessage>),
    Ended(SessionId),
}

/// A stream that an agent opened.
pub(crate) struct Opening {
    pub(super) session_id: SessionId,
    pub(super) principal: Option<Principal>,
    pub(super) address: SourceAddr,
    pub(super) sender: Sender<Fenced>,
    pub(super) said: Said,
}

/// The edges' way to the leader. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) clock: Clock,
    pub(super) node: Node<Replica>,
    pub(super) inbox: mpsc::Sender<Inbox>,
    pub(super) agents_inbox: mpsc::Sender<Inbox>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) sessions: watch::Receiver<SessionViews>,
    pub(super) counts: watch::Receiver<Arc<Counts>>,
    pub(super) identity: MasterIdentity,
    pub(super) shutdown: CancellationToken,
    pub(super) event_loop: Mutex<Option<JoinHandle<()>>>,
    pub(super) sessions_made: AtomicU64,
}

impl Handle {
    pub(super) fn new(shared: Shared) -> Self {
        Self { shared: Arc::new(shared) }
    }

    pub(super) fn node(&self) -> &Node<Replica> {
        &self.shared.node
    }

    /// Who leads.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.shared.leadership.borrow().clone()
    }

    /// Until when a handover of the leadership may last that this master takes part in.
    #[must_use]
    pub fn handover_deadline(&self) -> Option<Instant> {
        self.shared.node.handover_deadline()
    }

    /// Who leads, now and from now on.
    #[must_use]
    pub fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// The cluster and its incarnation, as far as this master has applied; none until it is formed.
    #[must_use]
    pub fn cluster(&self) -> Option<(ClusterId, Incarnation)> {
        self.shared.node.read(|replica| {
            let state = replica.state();
            Some((state.cluster_id()?.clone(), state.incarnation()))
        })
    }

    /// Has an operation committed and applied.
    ///
    /// # Errors
    /// When the state says no, or there is no consensus.
    pub async fn execute(&self, call: Call) -> Result<Accepted, Refusal> {
        match self.request(Request::Operate(call)).await? {
            Granted::Operation(accepted) => Ok(accepted),
            Granted::Transaction(_)
            | Granted::Rule
            | Granted::Purge(_)
            | Granted::Change(_)
            | Granted::Nothing => {
                unreachable!("an operation is granted as one")
            }
        }
    }

    /// Has several operations committed and applied, all or none of them.
    ///
    /// # Errors
    /// When the state says no, or there is no consensus.
    pub async fn transact(&self, transaction: Transaction) -> Result<TransactionAccepted, Refusal> {
        match self.request(Request::Transact(transaction)).await? {
            Granted::Transaction(accepted) => Ok(accepted),
            Granted::Operation(_)
            | Granted::Rule
            | Granted::Purge(_)
            | Granted::Change(_)
            | Granted::Nothing => {
                unreachable!("a transaction is granted as one")
            }
        }
    }

    /// Has a rule for the whole cluster committed and applied.
    ///
    /// # Errors
    /// When the state says no, or there is no consensus.
    pub async fn rule(&self, ruling: Ruling) -> Result<(), Refusal> {
        match self.request(Request::Rule(ruling)).await? {
            Granted::Rule => Ok(()),
            Granted::Operation(_)
            | Granted::Transaction(_)
            | Granted::Purge(_)
            | Granted::Change(_)
            | Granted::Nothing => {
                unreachable!("a rule is granted as one")
            }
        }
    }

    /// Has a command of an operator committed and applied. It may be repeated as it is.
    ///
    /// # Errors
    /// When the state says no, or there is no consensus.
    pub async fn administer(&self, administration: Administration) -> Result<Granted, Refusal> {
        let ask = |reply| Inbox::Administer(Box::new(administration), reply);
        let answer = self.ask_leader(ask).await;
        answer.unwrap_or_else(|failure| Err(Refusal::Propose(failure)))
    }

    async fn request(&self, request: Request) -> Result<Granted, Refusal> {
        let ask = |reply| Inbox::Call(Box::new(request), reply);
        let answer = self.ask_leader(ask).await;
        answer.unwrap_or_else(|failure| Err(Refusal::Propose(failure)))
    }

    /// Asks the loop something that only a leader answers. Never waits for room.
    async fn ask_leader<A>(
        &self,
        message: impl FnOnce(oneshot::Sender<A>) -> Inbox,
    ) -> Result<A, ProposeFailure> {
        match self.leadership() {
            Leadership::Leading { .. } => {}
            Leadership::Following { .. } => return Err(ProposeFailure::NotLeader),
            Leadership::Unknown => return Err(ProposeFailure::NoLeader),
        }
        let (reply, answer) = oneshot::channel();
        match self.shared.inbox.try_send(message(reply)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                return Err(ProposeFailure::Overloaded { retry_after: RETRY_AFTER });
            }
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(ProposeFailure::NoLeader),
        }
        // The loop answers every call that it took in before it ends.
        answer.await.map_err(|_| ProposeFailure::NoLeader)
    }

    /// Opens a scheduler's stream, once its subscription is applied. What is wrong with the
    /// framework itself is said on the stream, which then ends (spec §4.2).
    ///
    /// # Errors
    /// When this master does not lead, or there is no consensus.
    pub async fn subscribe(
        &self,
        subscribing: Subscribing,
    ) -> Result<mpsc::Receiver<SchedulerEvent>, SchedulerRefusal> {
        let ask = |reply| Inbox::Subscribe(Box::new(subscribing), reply);
        let answer = self.ask_leader(ask).await;
        answer.unwrap_or_else(|failure| Err(SchedulerRefusal::Propose(failure)))
    }

    /// Takes any other call of a scheduler; returns when what the log must know of it is
    /// committed and applied.
    ///
    /// # Errors
    /// By rows 10 to 13 of spec §4.1, for an UPDATE_FRAMEWORK that is refused, and when there
    /// is no consensus.
    pub async fn schedule(&self, call: SchedulerCall) -> Result<(), SchedulerRefusal> {
        let ask = |reply| Inbox::Schedule(Box::new(call), reply);
        let answer = self.ask_leader(ask).await;
        answer.unwrap_or_else(|failure| Err(SchedulerRefusal::Propose(failure)))
    }

    /// Outstanding offers by id. A master that does not lead has none.
    pub async fn offers(&self, ids: Vec<OfferId>) -> Vec<Option<Offer>> {
        let nothing = vec![None; ids.len()];
        self.ask_leader(|reply| Inbox::Offers(ids, reply)).await.unwrap_or(nothing)
    }

    /// All outstanding offers, oldest first. A master that does not lead has none.
    pub async fn outstanding_offers(&self) -> Vec<Offer> {
        self.ask_leader(Inbox::AllOffers).await.unwrap_or_default()
    }

    /// What frameworks said to inverse offers. A master that does not lead has heard nothing.
    pub async fn inverse_answers(&self) -> Vec<InverseAnswer> {
        self.ask_leader(Inbox::InverseAnswers).await.unwrap_or_default()
    }

    /// What a framework would be offered of these agents, or why it is nothing.
    ///
    /// # Errors
    /// When this master does not lead, or has only begun to.
    pub async fn explain(&self, framework_id: &FrameworkId, agents: &[AgentId]) -> Findings {
        let (first, rest) = agents.split_at(agents.len().min(AGENTS_PER_QUESTION));
        let mut findings = self.explain_some(framework_id, first).await?;
        for some in rest.chunks(AGENTS_PER_QUESTION) {
            // What is so on every agent was told with the first ones.
            let more = self.explain_some(framework_id, some).await?.into_iter();
            findings.extend(more.filter(|finding| finding.agent_id.is_some()));
        }
        Ok(findings)
    }

    async fn explain_some(&self, framework_id: &FrameworkId, agents: &[AgentId]) -> Findings {
        let (framework_id, agents) = (framework_id.clone(), agents.to_vec());
        let question = Box::new(Question { framework_id, agents });
        self.ask_leader(|reply| Inbox::Explain(question, reply)).await?
    }

    /// What this master has done as a leader since its process began.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts::clone(&self.shared.counts.borrow())
    }

    /// Waits until an agent has confirmed or failed an operation.
    ///
    /// # Errors
    /// When there is no such operation, it takes too long, or this master stops leading.
    pub async fn settled(
        &self,
        operation_id: &OperationId,
        timeout: Duration,
    ) -> Result<OperationRecord, NotSettled> {
        let (reply, answer) = oneshot::channel();
        let wait = Inbox::Wait(operation_id.clone(), reply);
        let settled = async {
            if self.shared.inbox.send(wait).await.is_err() {
                return Err(NotSettled::LeadershipLost);
            }
            answer.await.unwrap_or(Err(NotSettled::LeadershipLost))
        };
        tokio::time::timeout(timeout, settled).await.unwrap_or(Err(NotSettled::Timeout))
    }

    /// Whether no master that could lead has room on its disk: only what frees something should
    /// be asked for.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.shared.node.lacks_room()
    }

    /// What the consensus says of itself.
    #[must_use]
    pub fn status(&self) -> raft::Status {
        self.shared.node.status()
    }

    /// Which master this is.
    #[must_use]
    pub fn identity(&self) -> &MasterIdentity {
        &self.shared.identity
    }

    /// Opens a session for what an agent says, which is dropped when the leader ends it. Gives what
    /// the leader says; none when the loop has ended.
    pub(crate) async fn open_session(
        &self,
        principal: Option<Principal>,
        address: SourceAddr,
        said: Said,
    ) -> Option<Receiver<Fenced>> {
        let session_id = SessionId(self.shared.sessions_made.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = agent_outbox::queue();
        let opening = Opening { session_id, principal, address, sender, said };
        self.shared.agents_inbox.send(Inbox::Open(Box::new(opening))).await.ok()?;
        Some(receiver)
    }

    /// Ends every stream cleanly, answers every call, and stops the loop. The node goes on.
    pub async fn shutdown(&self) {
        self.shared.shutdown.cancel();
        let event_loop = self.shared.event_loop.lock().take();
        if let Some(event_loop) = event_loop
            && let Err(error) = event_loop.await
        {
            tracing::error!(%error, "the leader's loop did not end by itself");
        }
    }
}
