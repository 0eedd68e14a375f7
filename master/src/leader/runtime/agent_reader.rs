//! Forwards the messages of all agent streams to the event loop. One task reads all streams,
//! because a task per stream would use more memory than the agent's record. A full inbox applies
//! backpressure.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::{AbortHandle, Abortable, BoxStream, SelectAll, abortable};
use futures::{Stream, StreamExt as _};
use resources::cluster::message::AgentMessage;
use tokio::sync::mpsc;

use crate::leader::handle::Inbox;
use crate::leader::types::event::SessionId;

/// The inbound messages of one agent.
pub(crate) type Said = BoxStream<'static, Box<AgentMessage>>;

/// A handle to the reader task.
pub(crate) struct Hearing {
    opened: mpsc::UnboundedSender<Reader>,
}

/// Keeps a stream open for reading until it is dropped.
pub(crate) struct Heard(AbortHandle);

struct Reader {
    session_id: SessionId,
    /// `None` once the stream has ended.
    said: Option<Abortable<Said>>,
}

impl Hearing {
    /// Returns the handle and the task. The task exits when the handle or the inbox is dropped.
    pub(crate) fn to(inbox: mpsc::Sender<Inbox>) -> (Self, impl Future<Output = ()> + Send) {
        let (opened, readers) = mpsc::unbounded_channel();
        (Self { opened }, read(readers, inbox))
    }

    /// Starts to forward a stream's messages in order, followed by a notice of its end.
    pub(crate) fn open(&self, session_id: SessionId, said: Said) -> Heard {
        let (said, handle) = abortable(said);
        // Sending fails only after the loop has exited, and then drops the stream.
        drop(self.opened.send(Reader { session_id, said: Some(said) }));
        Heard(handle)
    }
}

impl Drop for Heard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Yields the inbox messages of one session.
impl Stream for Reader {
    type Item = Inbox;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Inbox>> {
        let Some(said) = &mut self.said else { return Poll::Ready(None) };
        Poll::Ready(Some(match ready!(said.poll_next_unpin(context)) {
            Some(message) => Inbox::Spoke(self.session_id, message),
            None => {
                self.said = None;
                Inbox::Ended(self.session_id)
            }
        }))
    }
}

async fn read(mut opened: mpsc::UnboundedReceiver<Reader>, inbox: mpsc::Sender<Inbox>) {
    let mut readers = SelectAll::new();
    loop {
        // Both branches are cancel-safe.
        tokio::select! {
            reader = opened.recv() => {
                let Some(reader) = reader else { return };
                readers.push(reader);
            }
            Some(message) = readers.next() => {
                if inbox.send(message).await.is_err() {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    fn pongs() -> impl Stream<Item = Box<AgentMessage>> {
        stream::repeat(Box::new(AgentMessage::Pong))
    }

    /// Returns the session of the next message, and whether the message ends its stream.
    async fn next(inbox: &mut mpsc::Receiver<Inbox>) -> (u64, bool) {
        match inbox.recv().await {
            Some(Inbox::Spoke(id, _)) => (id.0, false),
            Some(Inbox::Ended(id)) => (id.0, true),
            _ => panic!("expected an agent message"),
        }
    }

    #[tokio::test]
    async fn end_comes_after_all_that_was_said_beside_one_who_never_stops() {
        let (sender, mut inbox) = mpsc::channel(1);
        let (hearing, task) = Hearing::to(sender);
        tokio::spawn(task);
        let _endless = hearing.open(SessionId(1), pongs().boxed());
        let _short = hearing.open(SessionId(2), pongs().take(2).boxed());
        let mut ends = Vec::new();
        while ends.last() != Some(&true) {
            if let (2, is_end) = next(&mut inbox).await {
                ends.push(is_end);
            }
        }
        assert_eq!(ends, [false, false, true]);
    }

    #[tokio::test]
    async fn silent_stream_is_dropped_with_its_session() {
        let (sender, mut inbox) = mpsc::channel(1);
        let (hearing, task) = Hearing::to(sender);
        tokio::spawn(task);
        let (agent, said) = futures::channel::mpsc::unbounded();
        let heard = hearing.open(SessionId(1), said.boxed());
        agent.unbounded_send(Box::new(AgentMessage::Pong)).unwrap();
        assert_eq!(next(&mut inbox).await, (1, false));
        drop(heard);
        assert_eq!(next(&mut inbox).await, (1, true));
        assert!(agent.is_closed());
    }
}
