//! The API layer's interface to the leader.
//!
//! Mutations reach the event loop through a bounded backlog, in which callers take turns.
//! Reads go directly to the replica and do not involve the loop.
//!
//! - `reads.rs`: linearizable and stale reads
//! - `events.rs`: pages of the event history
//! - `members.rs`: cluster membership, ACLs, the audit log and backups
//! - `membership_worker.rs`: executes membership changes
//! - `forwarding.rs`: forwards a follower's commands to the leader
//! - `stall.rs`: releases the callers of an event loop that has stalled
//! - `succession.rs`: gives the lead back if a drill's failover leaves agents behind

pub(super) mod events;
mod forwarding;
mod members;
mod membership_worker;
mod reads;
mod stall;
mod succession;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_protocol::rivals::{Label, Sighting};
use futures::channel::mpsc::Receiver;
use raft::Node;
use resources::types::id::{
    AgentId, ClusterId, FrameworkId, Incarnation, OfferId, OperationId, Principal,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Config;
use super::Mutation;
use super::core::RETRY_AFTER;
use super::core::counters::Counts;
use super::core::handlers::explain::AGENTS_PER_EXPLAIN_MAX;
use super::runtime::agent_outbox;
use super::runtime::agent_outbox::Fenced;
use super::runtime::agent_reader::AgentStream;
use super::runtime::backlog::Call;
use super::runtime::event_loop::{Leader, Shared, Task};
use super::runtime::inbox::{Inbox, NewSession};
use super::runtime::space;
use super::types::event::SessionId;
use super::types::request::{ProposeFailure, Request, RequestError, WaitError};
use super::types::scheduler::{
    ExplainRequest, Findings, InverseOfferResponse, Offer, SchedulerCall, SchedulerError,
    SchedulerEvent, SubscribeRequest,
};
use super::types::stalls::Stall;
use super::types::view::{Leadership, MasterIdentity};
use crate::machine::Replica;
use crate::state::command::{Response, SourceAddr};
use crate::state::operations::OperationRecord;

/// A handle to the leader. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) shared: Arc<Shared>,
}

impl Handle {
    /// Starts the event loop and returns a handle to it. The loop acts as leader whenever the Raft
    /// node is the leader.
    #[must_use]
    pub fn start(node: Node<Replica>, config: Config) -> Self {
        Self::start_wrapped(node, config, |task| task)
    }

    /// Like [`Self::start`], for a simulation that delays the loop.
    pub fn start_wrapped(
        node: Node<Replica>,
        config: Config,
        wrap: impl FnOnce(Task) -> Task,
    ) -> Self {
        Self { shared: Arc::new(Leader::start(node, config, wrap)) }
    }

    pub fn node(&self) -> &Node<Replica> {
        &self.shared.node
    }

    /// Returns the current leadership.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.shared.leadership.borrow().clone()
    }

    /// Returns the deadline of a leadership transfer that involves this master, if any.
    #[must_use]
    pub fn handover_deadline(&self) -> Option<Instant> {
        self.shared.node.handover_deadline()
    }

    /// Subscribes to leadership changes.
    #[must_use]
    pub fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// Returns the cluster id and incarnation from the local state, or `None` until the cluster is
    /// formed.
    #[must_use]
    pub fn cluster(&self) -> Option<(ClusterId, Incarnation)> {
        self.shared.node.read(|replica| {
            let state = replica.state();
            Some((state.cluster_id()?.clone(), state.incarnation()))
        })
    }

    /// Proposes a request and waits until it is applied.
    ///
    /// # Errors
    /// Fails if the state rejects it or there is no consensus.
    pub async fn execute(&self, request: Request) -> Result<Response, RequestError> {
        let answer = self.call(|reply| Call::Operator(Box::new(request), reply)).await;
        answer.unwrap_or_else(|failure| Err(RequestError::Propose(failure)))
    }

    async fn call<A>(
        &self,
        call: impl FnOnce(oneshot::Sender<A>) -> Call,
    ) -> Result<A, ProposeFailure> {
        self.check_leading()?;
        let (reply, answer) = oneshot::channel();
        self.shared.backlog.push(call(reply));
        tokio::select! {
            biased;
            // Only a call that the loop never took is dropped without an answer.
            answer = answer => answer.map_err(|_| ProposeFailure::NoLeader),
            () = self.loop_stuck() => Err(ProposeFailure::Unknown { operation_id: None }),
        }
    }

    fn check_leading(&self) -> Result<(), ProposeFailure> {
        match *self.shared.leadership.borrow() {
            Leadership::Leading { .. } => Ok(()),
            Leadership::Following { .. } => Err(ProposeFailure::NotLeader),
            Leadership::Unknown => Err(ProposeFailure::NoLeader),
        }
    }

    /// Sends a request that only a leader can answer. Fails instead of waiting if the inbox is
    /// full.
    async fn send_to_leader<A>(
        &self,
        message: impl FnOnce(oneshot::Sender<A>) -> Inbox,
    ) -> Result<A, ProposeFailure> {
        self.check_leading()?;
        let (reply, answer) = oneshot::channel();
        match self.shared.inbox.try_send(message(reply)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                return Err(ProposeFailure::Overloaded { retry_after: RETRY_AFTER });
            }
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(ProposeFailure::NoLeader),
        }
        // The loop answers every call that it received before it exits.
        answer.await.map_err(|_| ProposeFailure::NoLeader)
    }

    /// Reads a list for a report, which must not hang with the loop. It is empty without an answer.
    async fn list<T>(&self, message: impl FnOnce(oneshot::Sender<Vec<T>>) -> Inbox) -> Vec<T> {
        tokio::select! {
            biased;
            answer = self.send_to_leader(message) => answer.unwrap_or_default(),
            () = self.loop_stalled() => Vec::new(),
        }
    }

    /// Subscribes a scheduler and returns its event stream. An invalid framework gets an ERROR
    /// event, after which the stream closes.
    ///
    /// # Errors
    /// Fails if this master is not the leader or there is no consensus.
    pub async fn subscribe(
        &self,
        request: SubscribeRequest,
    ) -> Result<mpsc::Receiver<SchedulerEvent>, SchedulerError> {
        let answer = self.call(|reply| Call::Subscribe(Box::new(request), reply)).await;
        answer.unwrap_or_else(|failure| Err(SchedulerError::Propose(failure)))
    }

    /// Handles any other scheduler call. Returns once its command, if any, is applied.
    ///
    /// # Errors
    /// Fails if the framework is unknown or not subscribed, the principal or stream id does not
    /// match, an UPDATE_FRAMEWORK is rejected, or there is no consensus.
    pub async fn scheduler_call(&self, call: SchedulerCall) -> Result<(), SchedulerError> {
        let answer = self.call(|reply| Call::Scheduler(Box::new(call), reply)).await;
        answer.unwrap_or_else(|failure| Err(SchedulerError::Propose(failure)))
    }

    /// Looks up outstanding offers by id. A follower has none.
    pub async fn offers(&self, ids: Vec<OfferId>) -> Vec<Option<Offer>> {
        let not_found = vec![None; ids.len()];
        self.send_to_leader(|reply| Inbox::Offers(ids, reply)).await.unwrap_or(not_found)
    }

    /// Returns all outstanding offers, oldest first. A follower has none.
    pub async fn outstanding_offers(&self) -> Vec<Offer> {
        self.list(Inbox::AllOffers).await
    }

    /// Returns the signs that frameworks are stuck. A follower has none.
    pub async fn stalls(&self) -> Vec<(FrameworkId, Stall)> {
        self.list(Inbox::Stalls).await
    }

    /// Pings agents over their sessions. Returns those that have yet to answer an earlier ping.
    pub async fn ping_agents(&self, ids: Vec<AgentId>) -> Vec<AgentId> {
        self.list(|reply| Inbox::Ping(ids, reply)).await
    }

    /// Returns the frameworks' responses to inverse offers. A follower has none.
    pub async fn inverse_offer_responses(&self) -> Vec<InverseOfferResponse> {
        self.list(Inbox::InverseOfferResponses).await
    }

    /// Returns what a framework would be offered from these agents, or why it gets nothing.
    ///
    /// # Errors
    /// Fails if this master is not the leader or is still rebuilding its allocator.
    pub async fn explain(&self, framework_id: &FrameworkId, agents: &[AgentId]) -> Findings {
        let (first, rest) = agents.split_at(agents.len().min(AGENTS_PER_EXPLAIN_MAX));
        let mut findings = self.explain_chunk(framework_id, first).await?;
        for chunk in rest.chunks(AGENTS_PER_EXPLAIN_MAX) {
            // Findings that apply to all agents were already returned with the first chunk.
            let more = self.explain_chunk(framework_id, chunk).await?.into_iter();
            findings.extend(more.filter(|finding| finding.agent_id.is_some()));
        }
        Ok(findings)
    }

    async fn explain_chunk(&self, framework_id: &FrameworkId, agents: &[AgentId]) -> Findings {
        let (framework_id, agents) = (framework_id.clone(), agents.to_vec());
        let request = Box::new(ExplainRequest { framework_id, agents });
        self.send_to_leader(|reply| Inbox::Explain(request, reply)).await?
    }

    /// Returns the counters of this master's activity as leader since the process started.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts::clone(&self.shared.counts.borrow())
    }

    /// Waits until the agent has confirmed or failed an operation.
    ///
    /// # Errors
    /// Fails if the operation is unknown, the timeout expires, or this master loses leadership.
    pub async fn wait_for_operation(
        &self,
        operation_id: &OperationId,
        timeout: Duration,
    ) -> Result<OperationRecord, WaitError> {
        let (reply, answer) = oneshot::channel();
        let wait = Inbox::Wait(operation_id.clone(), reply);
        let settled = async {
            if self.shared.inbox.send(wait).await.is_err() {
                return Err(WaitError::LeadershipLost);
            }
            answer.await.unwrap_or(Err(WaitError::LeadershipLost))
        };
        tokio::time::timeout(timeout, settled).await.unwrap_or(Err(WaitError::Timeout))
    }

    /// Returns whether this leader refuses the calls that add data, because the voters with free
    /// space are no majority.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.shared.node.is_out_of_space()
    }

    /// Predicts the proposer's check of the disks, for a call that is only tried.
    ///
    /// # Errors
    /// `DiskFull` if the call would be refused now.
    pub fn preview_space(&self, call: impl FnOnce() -> Mutation) -> Result<(), ProposeFailure> {
        let adds_data = |call| self.shared.node.read(|it| space::mutation(it.state(), &call));
        let is_refused = self.is_disk_full() && adds_data(call());
        if is_refused { Err(ProposeFailure::DiskFull) } else { Ok(()) }
    }

    /// Returns the status of the Raft node.
    #[must_use]
    pub fn status(&self) -> raft::Status {
        self.shared.node.status()
    }

    /// Returns this master's identity.
    #[must_use]
    pub fn identity(&self) -> &MasterIdentity {
        &self.shared.identity
    }

    /// Opens a session that reads `stream` until the leader closes it. Returns the receiver of the
    /// leader's messages, or `None` if the loop has exited.
    pub async fn open_session(
        &self,
        principal: Option<Principal>,
        address: SourceAddr,
        stream: AgentStream,
    ) -> Option<Receiver<Fenced>> {
        let session_id = SessionId(self.shared.next_session_id.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = agent_outbox::queue();
        let session = NewSession { session_id, principal, address, sender, stream };
        self.shared.agents_inbox.send(Inbox::OpenSession(Box::new(session))).await.ok()?;
        Some(receiver)
    }

    /// Returns the description of these masters for agents, from the local state.
    #[must_use]
    pub fn label(&self) -> Option<Label> {
        self.shared.node.read(|replica| replica.state().label())
    }

    /// Passes on an agent's report of another incarnation.
    pub async fn report_sighting(&self, sighting: Sighting) {
        // Sending fails only after the loop has exited.
        drop(self.shared.agents_inbox.send(Inbox::Sighting(Box::new(sighting))).await);
    }

    /// Closes all streams, answers all calls and stops the loop. The Raft node keeps running.
    pub async fn shutdown(&self) {
        self.shared.shutdown.cancel();
        let event_loop = self.shared.event_loop.lock().take();
        let Some(event_loop) = event_loop else { return };
        tokio::select! {
            biased;
            exit = event_loop => if let Err(error) = exit {
                tracing::error!(%error, "the leader's event loop did not exit cleanly");
            },
            () = self.loop_stalled() => tracing::warn!("stopping without the stalled event loop"),
        }
    }
}
