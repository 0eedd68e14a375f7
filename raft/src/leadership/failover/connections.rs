//! Counts the accepted connections of each peer process and signals when a process loses its last
//! one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// One run of a peer's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation {
    pub(crate) node: u64,
    /// A random id chosen at each start.
    pub(crate) boot: u64,
}

/// All accepted connections of this node.
#[derive(Debug, Default)]
pub(crate) struct PeerConnections {
    /// Number of open connections per process; never 0.
    open: Mutex<BTreeMap<Incarnation, usize>>,
    lost: Notify,
    ended: Notify,
}

impl PeerConnections {
    /// Registers a newly accepted connection, whose peer is not identified yet.
    pub(crate) fn accept(self: &Arc<Self>) -> PeerConnection {
        PeerConnection(Arc::new(ConnectionInner {
            connections: self.clone(),
            state: Mutex::new(State::Unclaimed),
        }))
    }

    /// Returns whether the process has an open connection.
    pub(crate) fn is_connected(&self, process: Incarnation) -> bool {
        self.open.lock().contains_key(&process)
    }

    /// Waits until some process has lost its last connection since the previous call. Supports one
    /// waiter, and remembers a disconnect that happened between calls.
    pub(crate) async fn lost(&self) {
        self.lost.notified().await;
    }

    /// Waits until the process has no connection, or until the timeout.
    pub(crate) async fn wait_for_disconnect(&self, process: Incarnation, timeout: Duration) {
        let waiting = async {
            loop {
                // Register before checking, so that a disconnect in between is not missed.
                let ended = self.ended.notified();
                if !self.is_connected(process) {
                    return;
                }
                ended.await;
            }
        };
        // The caller checks the outcome itself.
        let _ = tokio::time::timeout(timeout, waiting).await;
    }

    fn add(&self, process: Incarnation) {
        *self.open.lock().entry(process).or_default() += 1;
    }

    fn remove(&self, process: Incarnation) {
        {
            let mut open = self.open.lock();
            let count = open.get_mut(&process).expect("each claimed connection was counted");
            *count -= 1;
            if *count > 0 {
                return;
            }
            open.remove(&process);
        }
        self.lost.notify_one();
        self.ended.notify_waiters();
    }
}

/// An accepted connection. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct PeerConnection(Arc<ConnectionInner>);

#[derive(Debug)]
struct ConnectionInner {
    connections: Arc<PeerConnections>,
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unclaimed,
    Claimed(Incarnation),
    Closed,
}

impl PeerConnection {
    /// Attributes the connection to a process. Only the first call has an effect.
    pub(crate) fn claim(&self, process: Incarnation) {
        let mut state = self.0.state.lock();
        if *state == State::Unclaimed {
            *state = State::Claimed(process);
            self.0.connections.add(process);
        }
    }

    /// Marks the connection as closed.
    pub(crate) fn close(&self) {
        let before = std::mem::replace(&mut *self.0.state.lock(), State::Closed);
        if let State::Claimed(process) = before {
            self.0.connections.remove(process);
        }
    }

    /// Returns whether the connection is still open. Buffered messages may be read after it closed.
    pub(crate) fn is_open(&self) -> bool {
        *self.0.state.lock() != State::Closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Incarnation = Incarnation { node: 1, boot: 10 };

    fn is_lost(connections: &PeerConnections) -> bool {
        futures::FutureExt::now_or_never(connections.lost()).is_some()
    }

    #[test]
    fn closing_the_last_connection_is_reported() {
        let connections = Arc::new(PeerConnections::default());
        let (first, second) = (connections.accept(), connections.accept());
        first.claim(ONE);
        first.claim(ONE);
        second.claim(ONE);
        first.close();
        assert!(connections.is_connected(ONE) && !is_lost(&connections));
        second.close();
        second.close();
        assert!(!connections.is_connected(ONE) && is_lost(&connections));
        assert!(!is_lost(&connections), "reported once");
    }

    #[test]
    fn unclaimed_connections_are_not_counted() {
        let connections = Arc::new(PeerConnections::default());
        let connection = connections.accept();
        connection.close();
        assert!(!is_lost(&connections) && !connection.is_open());
        connection.claim(ONE);
        assert!(!connections.is_connected(ONE), "a closed connection cannot be claimed");
    }

    #[test]
    fn incarnations_are_tracked_separately() {
        let connections = Arc::new(PeerConnections::default());
        let (old, new) = (connections.accept(), connections.accept());
        old.claim(ONE);
        new.claim(Incarnation { boot: 11, ..ONE });
        old.close();
        assert!(!connections.is_connected(ONE) && is_lost(&connections));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_disconnect_times_out() {
        let connections = Arc::new(PeerConnections::default());
        let connection = connections.accept();
        connection.claim(ONE);
        let timeout = Duration::from_secs(5);
        connections.wait_for_disconnect(ONE, timeout).await;
        assert!(connections.is_connected(ONE));
        let closing = async { connection.close() };
        tokio::join!(connections.wait_for_disconnect(ONE, timeout), closing);
        assert!(!connections.is_connected(ONE));
    }
}
