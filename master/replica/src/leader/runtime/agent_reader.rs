//! Forwards the messages of all agent streams to the event loop. One task reads all streams,
//! because a task per stream would use more memory than the agent's record. A full inbox applies
//! backpressure.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use agent_protocol::message::AgentMessage;
use futures::stream::{AbortHandle, Abortable, BoxStream, SelectAll, abortable};
use futures::{Stream, StreamExt as _};
use tokio::sync::mpsc;

use super::inbox::Inbox;
use crate::leader::types::event::SessionId;

/// The inbound messages of one agent.
pub(crate) type AgentStream = BoxStream<'static, Box<AgentMessage>>;

/// A handle to the reader task.
pub(crate) struct AgentReader {
    opened: mpsc::UnboundedSender<SessionReader>,
}

/// Keeps a stream open for reading until it is dropped.
pub(crate) struct ReadGuard(AbortHandle);

struct SessionReader {
    session_id: SessionId,
    /// `None` once the stream has ended.
    messages: Option<Abortable<AgentStream>>,
}

impl AgentReader {
    /// Returns the handle and the task. The task exits when the handle or the inbox is dropped.
    pub(crate) fn new(inbox: mpsc::Sender<Inbox>) -> (Self, impl Future<Output = ()> + Send) {
        let (opened, readers) = mpsc::unbounded_channel();
        (Self { opened }, read(readers, inbox))
    }

    /// Starts to forward a stream's messages in order, followed by a notice of its end.
    pub(crate) fn open(&self, session_id: SessionId, messages: AgentStream) -> ReadGuard {
        let (messages, handle) = abortable(messages);
        // Sending fails only after the loop has exited, and then drops the stream.
        drop(self.opened.send(SessionReader { session_id, messages: Some(messages) }));
        ReadGuard(handle)
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Yields the inbox messages of one session.
impl Stream for SessionReader {
    type Item = Inbox;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Inbox>> {
        let Some(messages) = &mut self.messages else { return Poll::Ready(None) };
        Poll::Ready(Some(match ready!(messages.poll_next_unpin(context)) {
            Some(message) => Inbox::AgentMessage(self.session_id, message),
            None => {
                self.messages = None;
                Inbox::SessionEnded(self.session_id)
            }
        }))
    }
}

async fn read(mut opened: mpsc::UnboundedReceiver<SessionReader>, inbox: mpsc::Sender<Inbox>) {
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
            Some(Inbox::AgentMessage(id, _)) => (id.0, false),
            Some(Inbox::SessionEnded(id)) => (id.0, true),
            _ => panic!("expected an agent message"),
        }
    }

    #[tokio::test]
    async fn busy_stream_does_not_starve_or_reorder_another() {
        let (sender, mut inbox) = mpsc::channel(1);
        let (agent_reader, task) = AgentReader::new(sender);
        tokio::spawn(task);
        let _endless = agent_reader.open(SessionId(1), pongs().boxed());
        let _short = agent_reader.open(SessionId(2), pongs().take(2).boxed());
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
        let (agent_reader, task) = AgentReader::new(sender);
        tokio::spawn(task);
        let (agent, messages) = futures::channel::mpsc::unbounded();
        let guard = agent_reader.open(SessionId(1), messages.boxed());
        agent.unbounded_send(Box::new(AgentMessage::Pong)).unwrap();
        assert_eq!(next(&mut inbox).await, (1, false));
        drop(guard);
        assert_eq!(next(&mut inbox).await, (1, true));
        assert!(agent.is_closed());
    }
}
