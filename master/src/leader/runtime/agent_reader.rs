//! What agents say, on its way to the loop. One task reads all streams, beside the loop: a task for
//! each would take more memory than the record of its agent. While the loop has no room, nothing
//! is read. Must not know what is said. Next: `streams.rs`.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::{AbortHandle, Abortable, BoxStream, SelectAll, abortable};
use futures::{Stream, StreamExt as _};
use resources::cluster::message::AgentMessage;
use tokio::sync::mpsc;

use crate::leader::handle::Inbox;
use crate::leader::types::event::SessionId;

/// The messages of one agent, until its stream ends.
pub(crate) type Said = BoxStream<'static, Box<AgentMessage>>;

/// The way to the task that reads.
pub(crate) struct Hearing {
    opened: mpsc::UnboundedSender<Reader>,
}

/// A stream is read as long as this lives.
pub(crate) struct Heard(AbortHandle);

struct Reader {
    session_id: SessionId,
    /// None once it has ended.
    said: Option<Abortable<Said>>,
}

impl Hearing {
    /// The way, and the task. That ends with this or with the inbox.
    pub(crate) fn to(inbox: mpsc::Sender<Inbox>) -> (Self, impl Future<Output = ()> + Send) {
        let (opened, readers) = mpsc::unbounded_channel();
        (Self { opened }, read(readers, inbox))
    }

    /// Has all that is said handed on in its order, and then that the stream has ended.
    pub(crate) fn open(&self, session_id: SessionId, said: Said) -> Heard {
        let (said, handle) = abortable(said);
        // Nobody reads once the loop ends, and then the stream does too.
        drop(self.opened.send(Reader { session_id, said: Some(said) }));
        Heard(handle)
    }
}

impl Drop for Heard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What the loop is told of one agent.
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
        // Either arm may be dropped: the receiver and the set lose nothing.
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

    /// The session of the next message, and whether that says that its stream has ended.
    async fn next(inbox: &mut mpsc::Receiver<Inbox>) -> (u64, bool) {
        match inbox.recv().await {
            Some(Inbox::Spoke(id, _)) => (id.0, false),
            Some(Inbox::Ended(id)) => (id.0, true),
            _ => panic!("no word of an agent"),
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
