//! Bounded outbound queues, one per agent stream. An overflow closes the stream, and the agent gets
//! its outstanding orders when it reconnects. The channels come from `futures` because those
//! preallocate nothing, which matters with one per agent.

use std::collections::BTreeMap;

use futures::channel::mpsc;
use resources::cluster::message::{Fence, MasterMessage};

use super::agent_reader::ReadGuard;
use crate::leader::types::event::SessionId;

/// Capacity of one agent's queue: enough for all orders of a full agent plus an instruction per
/// task.
const OUTBOX_MESSAGES_MAX: usize = 8_192;

/// A message with the fence of the term that sent it.
pub(crate) type Fenced = (Fence, Box<MasterMessage>);

/// Creates the queue for one agent.
pub(crate) fn queue() -> (mpsc::Sender<Fenced>, mpsc::Receiver<Fenced>) {
    // The channel adds one slot per sender.
    mpsc::channel(OUTBOX_MESSAGES_MAX - 1)
}

/// The sending ends of all open streams.
#[derive(Default)]
pub(crate) struct Outboxes {
    by_session: BTreeMap<SessionId, Outbox>,
}

struct Outbox {
    sender: mpsc::Sender<Fenced>,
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
        self.by_session.insert(id, Outbox { sender, _read_guard: read_guard });
    }

    /// Closes a stream after its queued messages.
    pub(crate) fn close(&mut self, id: SessionId) {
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
        let Some(outbox) = self.by_session.get_mut(&id) else { return false };
        let is_sent = outbox.sender.try_send((fence.clone(), message));
        if let Err(error) = &is_sent {
            if error.is_full() {
                tracing::warn!(session = %id, "agent queue is full; closing its stream");
            }
            self.close(id);
        }
        is_sent.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use resources::types::id::{ClusterId, Incarnation, Term};

    use super::*;
    use crate::leader::runtime::agent_reader::AgentReader;
    use crate::leader::runtime::inbox::Inbox;

    #[tokio::test]
    async fn overflow_closes_the_stream_and_keeps_queued_messages() {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) };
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
