//! Bounded outbound queues, one per agent stream. An overflow closes the stream, and the agent gets
//! its outstanding orders when it reconnects. The channels come from `futures` because those
//! preallocate nothing, which matters with one per agent.
//!
//! Orders that only reserve or unreserve are sent at most every [`GROUP_INTERVAL`], so that an
//! agent stores a series of them with fewer fsyncs. This cuts the latency of a single client by 14%
//! where masters and agents share a machine (`tests/bench/vs-etcd/run`).

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::message::{Fence, MasterMessage};
use futures::channel::mpsc;
use resources::operation::Operation;
use resources::types::id::Term;
use tokio::time::Instant;

use super::agent_reader::ReadGuard;
use crate::leader::types::event::SessionId;

/// Capacity of one agent's queue: enough for all orders of a full agent plus an instruction per
/// task.
const OUTBOX_MESSAGES_MAX: usize = 8_192;
/// The longest time for which an order is held back.
const GROUP_INTERVAL: Duration = Duration::from_millis(10);

/// A message with the fence of the term that sent it.
pub type Fenced = (Fence, Box<MasterMessage>);

/// Creates the queue for one agent.
pub(crate) fn queue() -> (mpsc::Sender<Fenced>, mpsc::Receiver<Fenced>) {
    // The channel adds one slot per sender.
    mpsc::channel(OUTBOX_MESSAGES_MAX - 1)
}

/// The sending ends of all open streams.
#[derive(Default)]
pub(crate) struct Outboxes {
    by_session: BTreeMap<SessionId, Outbox>,
    /// Orders that wait for `next_group`, oldest first.
    held: Vec<(SessionId, Fenced)>,
    next_group: Option<Instant>,
}

struct Outbox {
    sender: mpsc::Sender<Fenced>,
    /// The lowest term in the fence of a message.
    term_min: Term,
    /// Stops reading the stream when the outbox is dropped.
    _read_guard: ReadGuard,
}

impl Outboxes {
    pub(crate) fn open(
        &mut self,
        id: SessionId,
        sender: mpsc::Sender<Fenced>,
        read_guard: ReadGuard,
    ) {
        self.by_session.insert(id, Outbox { sender, term_min: Term(0), _read_guard: read_guard });
    }

    pub(crate) fn raise_fence(&mut self, id: SessionId, term: Term) {
        if let Some(outbox) = self.by_session.get_mut(&id) {
            outbox.term_min = term;
        }
    }

    /// Closes a stream after its queued messages.
    pub(crate) fn close(&mut self, id: SessionId) {
        self.flush();
        self.by_session.remove(&id);
    }

    /// Queues a message. Returns false if the stream is closed or its queue is full, which closes
    /// it.
    pub(crate) fn send(
        &mut self,
        id: SessionId,
        fence: &Fence,
        message: Box<MasterMessage>,
    ) -> bool {
        if is_groupable(&message) && self.by_session.contains_key(&id) {
            self.held.push((id, (fence.clone(), message)));
            return true;
        }
        // An acknowledgement concerns earlier orders. No other message may overtake an order.
        if !matches!(*message, MasterMessage::Acknowledge { .. }) {
            self.flush();
        }
        self.enqueue(id, (fence.clone(), message))
    }

    /// Returns the time at which the held orders are due, if there are any.
    pub(crate) fn flush_time(&self) -> Option<Instant> {
        (!self.held.is_empty()).then(|| self.next_group.unwrap_or_else(Instant::now))
    }

    /// Queues the held orders. The end of a stream that overflows is reported by its reader.
    pub(crate) fn flush(&mut self) {
        if !self.held.is_empty() {
            self.next_group = Some(Instant::now() + GROUP_INTERVAL);
        }
        for (id, message) in std::mem::take(&mut self.held) {
            self.enqueue(id, message);
        }
    }

    fn enqueue(&mut self, id: SessionId, (mut fence, message): Fenced) -> bool {
        let Some(outbox) = self.by_session.get_mut(&id) else { return false };
        fence.term = fence.term.max(outbox.term_min);
        let is_sent = outbox.sender.try_send((fence, message));
        if let Err(error) = &is_sent {
            if error.is_full() {
                tracing::warn!(session = %id, "agent queue is full; closing its stream");
            }
            self.by_session.remove(&id);
        }
        is_sent.is_ok()
    }
}

fn is_groupable(message: &MasterMessage) -> bool {
    let MasterMessage::Orders(orders) = message else { return false };
    let mut operations = orders.iter().map(|order| &order.operation);
    operations.all(|it| matches!(it, Operation::Reserve { .. } | Operation::Unreserve { .. }))
}

#[cfg(test)]
mod tests {
    use agent_protocol::message::Order;
    use futures::StreamExt as _;
    use resources::types::id::{ClusterId, Incarnation, OperationId, Seq, Term};

    use super::*;
    use crate::leader::runtime::agent_reader::AgentReader;
    use crate::leader::runtime::inbox::Inbox;

    fn fence() -> Fence {
        let cluster_id = ClusterId::parse("c").unwrap();
        Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) }
    }

    #[tokio::test(start_paused = true)]
    async fn held_orders_are_overtaken_only_by_acknowledgements() {
        let (reader, _task) = AgentReader::new(tokio::sync::mpsc::channel(1).0);
        let (mut outboxes, id, (sender, messages)) = (Outboxes::default(), SessionId(1), queue());
        outboxes.open(id, sender, reader.open(id, futures::stream::pending().boxed()));
        let order = |seq| {
            let operation_id = OperationId::parse("1-1").unwrap();
            let operation = Operation::Unreserve { resources: Vec::new() };
            MasterMessage::Orders(vec![Order::new(Seq(seq), operation_id, operation)])
        };
        let (ack, ping) = (MasterMessage::Acknowledge { upto: Seq(1) }, MasterMessage::Ping);
        let (now, later) = (Some(Instant::now()), Some(Instant::now() + GROUP_INTERVAL));
        let steps =
            [(order(2), now), (ping.clone(), None), (order(3), later), (ack.clone(), later)];
        for (message, flush_time) in steps {
            assert!(outboxes.send(id, &fence(), Box::new(message)));
            assert_eq!(outboxes.flush_time(), flush_time);
        }
        outboxes.close(id);
        let sent: Vec<_> = messages.map(|(_, message)| *message).collect().await;
        assert_eq!(sent, [order(2), ping, ack, order(3)]);
    }

    #[tokio::test]
    async fn overflow_closes_the_stream_and_keeps_queued_messages() {
        let fence = fence();
        let (inbox, mut received) = tokio::sync::mpsc::channel(1);
        let (reader, task) = AgentReader::new(inbox);
        tokio::spawn(task);
        let (mut outboxes, ping) = (Outboxes::default(), || Box::new(MasterMessage::Ping));
        let (id, (sender, mut messages)) = (SessionId(1), queue());
        outboxes.open(id, sender, reader.open(id, futures::stream::pending().boxed()));
        for _ in 0..OUTBOX_MESSAGES_MAX {
            assert!(outboxes.send(id, &fence, ping()));
        }
        messages.next().await.unwrap();
        assert!(outboxes.send(id, &fence, ping()), "reading frees a slot");
        assert!(!outboxes.send(id, &fence, ping()));
        assert!(matches!(received.recv().await, Some(Inbox::SessionEnded(ended)) if ended == id));
        assert_eq!(messages.count().await, OUTBOX_MESSAGES_MAX);
    }
}
