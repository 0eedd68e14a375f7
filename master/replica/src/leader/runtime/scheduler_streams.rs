//! Bounded outbound queues, one per scheduler stream. A scheduler that does not read loses its
//! stream and may resubscribe.

use std::collections::BTreeMap;

use resources::types::id::StreamId;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::leader::types::scheduler::SchedulerEvent;

/// Capacity of one scheduler's queue: many times what the core sends per tick.
pub(super) const STREAM_EVENTS_MAX: usize = 16_384;

/// The sending ends of all open streams.
#[derive(Default)]
pub(crate) struct Streams {
    by_id: BTreeMap<StreamId, Stream>,
}

struct Stream {
    sender: mpsc::Sender<SchedulerEvent>,
    /// Stops the stream's watcher when the queue is dropped.
    _watcher: DropGuard,
}

impl Streams {
    /// Opens a queue. Returns the receiver and a future that completes when either end closes.
    pub(crate) fn open(
        &mut self,
        id: StreamId,
    ) -> (mpsc::Receiver<SchedulerEvent>, impl Future<Output = StreamId> + Send + use<>) {
        let (sender, receiver) = mpsc::channel(STREAM_EVENTS_MAX);
        let cancel = CancellationToken::new();
        let watched = sender.clone();
        let (guard, own_id) = (cancel.clone().drop_guard(), id.clone());
        let watcher = async move {
            // Both branches are cancel-safe.
            tokio::select! {
                () = watched.closed() => {}
                () = cancel.cancelled() => {}
            }
            own_id
        };
        self.by_id.insert(id, Stream { sender, _watcher: guard });
        (receiver, watcher)
    }

    /// Closes a stream after its queued events.
    pub(crate) fn end(&mut self, id: &StreamId) {
        self.by_id.remove(id);
    }

    /// Queues an event. Returns false if the stream is closed or its queue is full, which closes
    /// it.
    pub(crate) fn send(&mut self, id: &StreamId, event: SchedulerEvent) -> bool {
        let Some(stream) = self.by_id.get(id) else { return false };
        let result = stream.sender.try_send(event);
        if let Err(error) = &result {
            if matches!(error, mpsc::error::TrySendError::Full(_)) {
                tracing::warn!(stream = %id, "scheduler queue is full; closing its stream");
            }
            self.end(id);
        }
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn overflow_closes_the_stream_and_keeps_queued_events() {
        let mut streams = Streams::default();
        let id = StreamId::parse("x").unwrap();
        let (mut slow, watcher) = streams.open(id.clone());
        let (quick, _watcher) = streams.open(StreamId::parse("y").unwrap());
        for _ in 0..STREAM_EVENTS_MAX {
            assert!(streams.send(&id, SchedulerEvent::Heartbeat));
        }
        assert!(!streams.send(&id, SchedulerEvent::Heartbeat));
        assert_eq!(watcher.await, id);
        let mut received = 0;
        while slow.recv().await.is_some() {
            received += 1;
        }
        assert_eq!(received, STREAM_EVENTS_MAX);
        assert!(!quick.is_closed(), "other streams stay open");
    }

    #[tokio::test]
    async fn dropped_receiver_is_detected() {
        let mut streams = Streams::default();
        let id = StreamId::parse("x").unwrap();
        let (reader, watcher) = streams.open(id.clone());
        drop(reader);
        assert_eq!(watcher.await, id);
        assert!(!streams.send(&id, SchedulerEvent::Heartbeat));
    }
}
