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
pub(crate) struct Lines {
    /// Number of open connections per process; never 0.
    open: Mutex<BTreeMap<Incarnation, usize>>,
    lost: Notify,
    ended: Notify,
}

impl Lines {
    /// Registers a newly accepted connection, whose peer is not identified yet.
    pub(crate) fn accept(self: &Arc<Self>) -> Line {
        Line(Arc::new(End { lines: self.clone(), state: Mutex::new(State::Unclaimed) }))
    }

    /// Returns whether the process has an open connection.
    pub(crate) fn has(&self, process: Incarnation) -> bool {
        self.open.lock().contains_key(&process)
    }

    /// Waits until some process has lost its last connection since the previous call. Supports one
    /// waiter, and remembers a disconnect that happened between calls.
    pub(crate) async fn lost(&self) {
        self.lost.notified().await;
    }

    /// Waits until the process has no connection, or until the timeout.
    pub(crate) async fn wait_for_end(&self, process: Incarnation, patience: Duration) {
        let waiting = async {
            loop {
                // Register before checking, so that a disconnect in between is not missed.
                let ended = self.ended.notified();
                if !self.has(process) {
                    return;
                }
                ended.await;
            }
        };
        // The caller checks the outcome itself.
        let _ = tokio::time::timeout(patience, waiting).await;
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
pub(crate) struct Line(Arc<End>);

#[derive(Debug)]
struct End {
    lines: Arc<Lines>,
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unclaimed,
    Claimed(Incarnation),
    Closed,
}

impl Line {
    /// Attributes the connection to a process. Only the first call has an effect.
    pub(crate) fn claim(&self, process: Incarnation) {
        let mut state = self.0.state.lock();
        if *state == State::Unclaimed {
            *state = State::Claimed(process);
            self.0.lines.add(process);
        }
    }

    /// Marks the connection as closed.
    pub(crate) fn close(&self) {
        let before = std::mem::replace(&mut *self.0.state.lock(), State::Closed);
        if let State::Claimed(process) = before {
            self.0.lines.remove(process);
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

    fn is_lost(lines: &Lines) -> bool {
        futures::FutureExt::now_or_never(lines.lost()).is_some()
    }

    #[test]
    fn last_end_of_a_process_is_told() {
        let lines = Arc::new(Lines::default());
        let (first, second) = (lines.accept(), lines.accept());
        first.claim(ONE);
        first.claim(ONE);
        second.claim(ONE);
        first.close();
        assert!(lines.has(ONE) && !is_lost(&lines));
        second.close();
        second.close();
        assert!(!lines.has(ONE) && is_lost(&lines));
        assert!(!is_lost(&lines), "reported once");
    }

    #[test]
    fn unclaimed_connections_are_nobodys() {
        let lines = Arc::new(Lines::default());
        let line = lines.accept();
        line.close();
        assert!(!is_lost(&lines) && !line.is_open());
        line.claim(ONE);
        assert!(!lines.has(ONE), "a closed connection cannot be claimed");
    }

    #[test]
    fn lives_of_one_node_are_told_apart() {
        let lines = Arc::new(Lines::default());
        let (old, new) = (lines.accept(), lines.accept());
        old.claim(ONE);
        new.claim(Incarnation { boot: 11, ..ONE });
        old.close();
        assert!(!lines.has(ONE) && is_lost(&lines));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_an_end_has_an_end() {
        let lines = Arc::new(Lines::default());
        let line = lines.accept();
        line.claim(ONE);
        let patience = Duration::from_secs(5);
        lines.wait_for_end(ONE, patience).await;
        assert!(lines.has(ONE));
        let closing = async { line.close() };
        tokio::join!(lines.wait_for_end(ONE, patience), closing);
        assert!(!lines.has(ONE));
    }
}
