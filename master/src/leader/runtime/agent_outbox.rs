//! The queues towards agents, one per open stream. Bounded: what runs over ends its stream, and
//! the agent comes back to what is outstanding. They are those of `futures`, which keep no room for
//! messages that are not there: there is one for each agent. Must not know what is said. Next:
//! `hearing.rs`.

use std::collections::BTreeMap;

use futures::channel::mpsc;
use resources::cluster::message::{Fence, MasterMessage};

use super::agent_reader::Heard;
use crate::leader::types::event::SessionId;

/// Messages that may wait for one agent. All orders of a full agent fit, and what is asked about
/// each of its tasks.
const OUTBOX_MESSAGES_MAX: usize = 8_192;

/// A message under the fence of its term.
pub(crate) type Fenced = (Fence, Box<MasterMessage>);

/// The two ends of one agent's queue.
pub(crate) fn queue() -> (mpsc::Sender<Fenced>, mpsc::Receiver<Fenced>) {
    // Each sender has a place of its own beside these.
    mpsc::channel(OUTBOX_MESSAGES_MAX - 1)
}

/// The sending ends of all open streams.
#[derive(Default)]
pub(crate) struct Outboxes {
    by_session: BTreeMap<SessionId, Outbox>,
}

struct Outbox {
    sender: mpsc::Sender<Fenced>,
    /// The stream is read no longer when the outbox goes.
    _heard: Heard,
}

impl Outboxes {
    pub(crate) fn open(&mut self, id: SessionId, sender: mpsc::Sender<Fenced>, heard: Heard) {
        self.by_session.insert(id, Outbox { sender, _heard: heard });
    }

    /// Ends a stream after what was sent.
    pub(crate) fn close(&mut self, id: SessionId) {
        self.by_session.remove(&id);
    }

    /// Queues a message. False when the stream is gone or its queue ran over; it is then ended.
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
    use resources::types::id::{ClusterId, Incarnation, Term};

    use super::*;
    use crate::leader::handle::Inbox;
    use crate::leader::runtime::agent_reader::Hearing;

    #[tokio::test]
    async fn agent_that_does_not_read_loses_its_stream_and_nothing_that_was_queued() {
        let cluster_id = ClusterId::parse("c").unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(1), term: Term(2) };
        let (inbox, mut told) = tokio::sync::mpsc::channel(1);
        let (hearing, task) = Hearing::to(inbox);
        tokio::spawn(task);
        let (mut outboxes, ping) = (Outboxes::default(), || Box::new(MasterMessage::Ping));
        let (id, (sender, mut messages)) = (SessionId(1), queue());
        outboxes.open(id, sender, hearing.open(id, futures::stream::pending().boxed()));
        for _ in 0..OUTBOX_MESSAGES_MAX {
            assert!(outboxes.send(id, &fence, ping()));
        }
        messages.next().await.unwrap();
        assert!(outboxes.send(id, &fence, ping()), "what is read makes room");
        assert!(!outboxes.send(id, &fence, ping()));
        assert!(matches!(told.recv().await, Some(Inbox::Ended(ended)) if ended == id));
        assert_eq!(messages.count().await, OUTBOX_MESSAGES_MAX);
    }
}
