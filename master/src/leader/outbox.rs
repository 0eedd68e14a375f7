//! The queues towards agents, one per open stream. Bounded: what runs over ends its stream, and
//! the agent comes back to what is outstanding. They are those of `futures`, which keep no room for
//! messages that are not there: there is one for each agent. Must not know what is said. Next:
//! `handle.rs`.

use std::collections::BTreeMap;

use futures::channel::mpsc;
use resources::message::{Fence, MasterMessage};
use tokio_util::sync::DropGuard;

use super::event::SessionId;

/// Messages that may wait for one agent. All orders of a full agent fit, and what is asked about
/// each of its tasks.
const OUTBOX_MESSAGES_MAX: usize = 8_192;

/// A message under the fence of its term.
pub(crate) type Fenced = (Fence, MasterMessage);

/// The two ends of one agent's queue.
pub(super) fn queue() -> (mpsc::Sender<Fenced>, mpsc::Receiver<Fenced>) {
    // Each sender has a place of its own beside these.
    mpsc::channel(OUTBOX_MESSAGES_MAX - 1)
}

/// The sending ends of all open streams.
#[derive(Default)]
pub(super) struct Outboxes {
    by_session: BTreeMap<SessionId, Outbox>,
}

struct Outbox {
    sender: mpsc::Sender<Fenced>,
    /// Ends the reader of the stream when the outbox goes.
    _reader: DropGuard,
}

impl Outboxes {
    pub(super) fn open(&mut self, id: SessionId, sender: mpsc::Sender<Fenced>, reader: DropGuard) {
        self.by_session.insert(id, Outbox { sender, _reader: reader });
    }

    /// Ends a stream after what was sent.
    pub(super) fn close(&mut self, id: SessionId) {
        self.by_session.remove(&id);
    }

    /// Queues a message. False when the stream is gone or its queue ran over; it is then ended.
    pub(super) fn send(&mut self, id: SessionId, fence: &Fence, message: MasterMessage) -> bool {
        let Some(outbox) = self.by_session.get_mut(&id) else { return false };
        let is_sent = outbox.sender.try_send((fence.clone(), message));
        if let Err(error) = &is_sent {
            if error.is_full() {
                tracing::warn!(session = %id, "an agent does not read; its stream is ended");
            }
            self.close(id);
        }
        is_sent.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use resources::id::{ClusterId, Incarnation, Term};
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn agent_that_does_not_read_loses_its_stream_and_nothing_that_was_queued() {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) };
        let (mut outboxes, is_over) = (Outboxes::default(), CancellationToken::new());
        let (id, (sender, mut messages)) = (SessionId(1), queue());
        outboxes.open(id, sender, is_over.clone().drop_guard());
        for _ in 0..OUTBOX_MESSAGES_MAX {
            assert!(outboxes.send(id, &fence, MasterMessage::Ping));
        }
        messages.next().await.unwrap();
        assert!(outboxes.send(id, &fence, MasterMessage::Ping), "what is read makes room");
        assert!(!outboxes.send(id, &fence, MasterMessage::Ping));
        assert!(is_over.is_cancelled());
        assert_eq!(messages.count().await, OUTBOX_MESSAGES_MAX);
    }
}
