//! Locates the leader, so that a follower can respond with 307 and its address, or 503 if there is
//! none.
//!
//! Mutating calls wait briefly during a leader change. Reads wait only during a planned leadership
//! transfer.

use std::time::Duration;

use http::Uri;
use resources::types::id::Term;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::error::ApiError;
use crate::leader::Leadership;

/// How long a mutating call waits for a leader.
pub(crate) const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);
/// The maximum number of calls waiting for a leader.
const WAITERS_MAX: usize = 1024;
/// How long a request waits for a later term.
const TERM_WAIT_MAX: Duration = Duration::from_secs(600);
/// The maximum number of such requests.
const TERM_WAITERS_MAX: usize = 4096;

/// The location of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaderLocation {
    /// This master leads, in the given term.
    Local(Term),
    /// The master at this address leads.
    Remote(String),
    /// No leader is known.
    Unknown,
}

/// Watches leadership and limits the calls that wait for a leader.
pub(crate) struct LeaderWatch {
    leadership: watch::Receiver<Leadership>,
    waiters: Semaphore,
    term_waiters: Semaphore,
}

impl LeaderWatch {
    pub(crate) fn new(leadership: watch::Receiver<Leadership>) -> Self {
        Self {
            leadership,
            waiters: Semaphore::new(WAITERS_MAX),
            term_waiters: Semaphore::new(TERM_WAITERS_MAX),
        }
    }

    /// Returns the term of the leader, if one is known.
    pub(crate) fn term(&self) -> Option<Term> {
        term_of(&self.leadership.borrow())
    }

    /// Waits for a leader of a later term, the time limit or the shutdown. Fails if too many
    /// requests are already waiting.
    pub(crate) async fn wait_for_term_after(&self, term: Term) -> Result<(), ApiError> {
        let _permit = self.term_waiters.try_acquire().map_err(|_| ApiError::Overloaded {
            reason: "too many requests wait for a later term",
            retry_after: LEADER_WAIT_MAX,
        })?;
        let mut leadership = self.leadership.clone();
        let later = leadership.wait_for(|current| term_of(current) > Some(term));
        drop(tokio::time::timeout(TERM_WAIT_MAX, later).await);
        Ok(())
    }

    /// Returns the current location of the leader.
    pub(crate) fn leader_location(&self) -> LeaderLocation {
        leader_location(&self.leadership.borrow())
    }

    /// Locates the leader for a read, ignoring this master's own `failed_term`. If there is none,
    /// waits only during a leadership transfer, until its `handover` deadline.
    pub(crate) async fn locate_for_read(
        &self,
        failed_term: Option<Term>,
        handover: Option<Instant>,
    ) -> LeaderLocation {
        let current = match self.leader_location() {
            LeaderLocation::Local(term) if failed_term == Some(term) => LeaderLocation::Unknown,
            current => current,
        };
        match (&current, handover) {
            (LeaderLocation::Unknown, Some(deadline)) => {
                self.wait_for_leader(failed_term, deadline).await.unwrap_or(LeaderLocation::Unknown)
            }
            _ => current,
        }
    }

    /// Waits until the leadership differs from the current one.
    pub(crate) async fn changed(&self) {
        let mut leadership = self.leadership.clone();
        let current = leadership.borrow_and_update().clone();
        // The sender is dropped only at shutdown.
        let _ = leadership.wait_for(|later| *later != current).await;
    }

    /// Waits until `deadline` for a leader other than this master in `failed_term`.
    ///
    /// # Errors
    ///
    /// Fails if too many calls are already waiting.
    pub(crate) async fn wait_for_leader(
        &self,
        failed_term: Option<Term>,
        deadline: Instant,
    ) -> Result<LeaderLocation, ApiError> {
        let Ok(_permit) = self.waiters.try_acquire() else {
            return Err(ApiError::Overloaded {
                reason: "too many calls wait for a leader",
                retry_after: LEADER_WAIT_MAX,
            });
        };
        let mut leadership = self.leadership.clone();
        let settled = leadership.wait_for(|current| match leader_location(current) {
            LeaderLocation::Local(term) => failed_term != Some(term),
            LeaderLocation::Remote(_) => true,
            LeaderLocation::Unknown => false,
        });
        Ok(match tokio::time::timeout_at(deadline, settled).await {
            Ok(Ok(current)) => leader_location(&current),
            Err(_) => LeaderLocation::Unknown,
            // This master is shutting down, so leadership will not change again.
            Ok(Err(_)) => match self.leader_location() {
                LeaderLocation::Local(_) => LeaderLocation::Unknown,
                last => last,
            },
        })
    }
}

pub(super) const fn term_of(leadership: &Leadership) -> Option<Term> {
    match leadership {
        Leadership::Leading { term } | Leadership::Following { term, .. } => Some(*term),
        Leadership::Unknown => None,
    }
}

fn leader_location(leadership: &Leadership) -> LeaderLocation {
    match leadership {
        Leadership::Leading { term } => LeaderLocation::Local(*term),
        Leadership::Following { advertise, .. } => LeaderLocation::Remote(advertise.clone()),
        Leadership::Unknown => LeaderLocation::Unknown,
    }
}

/// Returns the URL of the same request on the leader. It has no scheme, so the client keeps its
/// own, and always starts with `/master`, as in Mesos.
pub(crate) fn location(advertise: &str, uri: &Uri) -> String {
    let path = uri.path();
    let rest = path
        .strip_prefix("/master")
        .filter(|rest| rest.is_empty() || rest.starts_with('/'))
        .unwrap_or(path);
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("//{advertise}/master{rest}{query}")
}

#[cfg(test)]
mod tests {
    use resources::types::id::MasterId;

    use super::*;

    #[test]
    fn locations() {
        for (uri_text, expected) in [
            ("/api/v1", "//h:5051/master/api/v1"),
            ("/master/api/v1", "//h:5051/master/api/v1"),
            ("/api/v1/scheduler?x=1", "//h:5051/master/api/v1/scheduler?x=1"),
            ("/master/slaves/?slave_id=a%20b", "//h:5051/master/slaves/?slave_id=a%20b"),
            ("/masterful", "//h:5051/master/masterful"),
            ("/state?", "//h:5051/master/state?"),
        ] {
            assert_eq!(location("h:5051", &uri_text.parse().unwrap()), expected, "{uri_text}");
        }
    }

    #[tokio::test]
    async fn only_a_later_leader_ends_the_wait_for_a_term() {
        let (tx, rx) = watch::channel(Leadership::Unknown);
        let leader_watch = LeaderWatch::new(rx);
        let mut waiting = std::pin::pin!(leader_watch.wait_for_term_after(Term(4)));
        for term in [Term(4), Term(5)] {
            assert!(futures::poll!(&mut waiting).is_pending());
            tx.send_replace(Leadership::Leading { term });
        }
        assert_eq!(futures::poll!(waiting), std::task::Poll::Ready(Ok(())));
    }

    #[tokio::test]
    async fn calls_wait_for_a_leader() {
        let (tx, rx) = watch::channel(Leadership::Unknown);
        let leader_watch = LeaderWatch::new(rx);
        assert_eq!(leader_watch.leader_location(), LeaderLocation::Unknown);
        let deadline = Instant::now() + Duration::from_millis(20);
        assert_eq!(leader_watch.wait_for_leader(None, deadline).await, Ok(LeaderLocation::Unknown));
        assert!(Instant::now() >= deadline);

        tx.send_replace(Leadership::Leading { term: Term(4) });
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        assert_eq!(
            leader_watch.wait_for_leader(None, deadline).await,
            Ok(LeaderLocation::Local(Term(4)))
        );
        let (found, ()) =
            tokio::join!(leader_watch.wait_for_leader(Some(Term(4)), deadline), async {
                tx.send_replace(Leadership::Unknown);
                tx.send_replace(Leadership::Leading { term: Term(5) });
            });
        assert_eq!(found, Ok(LeaderLocation::Local(Term(5))));
    }

    #[tokio::test]
    async fn reads_wait_for_a_handover_only() {
        let (tx, rx) = watch::channel(Leadership::Unknown);
        let leader_watch = LeaderWatch::new(rx);
        assert_eq!(leader_watch.locate_for_read(None, None).await, LeaderLocation::Unknown);
        tx.send_replace(Leadership::Leading { term: Term(4) });
        assert_eq!(
            leader_watch.locate_for_read(Some(Term(3)), None).await,
            LeaderLocation::Local(Term(4))
        );
        assert_eq!(
            leader_watch.locate_for_read(Some(Term(4)), None).await,
            LeaderLocation::Unknown
        );

        let handover = Some(Instant::now() + LEADER_WAIT_MAX);
        let (settled, ()) =
            tokio::join!(leader_watch.locate_for_read(Some(Term(4)), handover), async {
                tx.send_replace(Leadership::Unknown);
                let (master_id, advertise) = (MasterId(2), "h:5051".to_owned());
                tx.send_replace(Leadership::Following { master_id, term: Term(5), advertise });
            });
        assert_eq!(settled, LeaderLocation::Remote("h:5051".to_owned()));
        drop(tx);
        let found = leader_watch.wait_for_leader(None, Instant::now() + LEADER_WAIT_MAX).await;
        assert_eq!(found, Ok(LeaderLocation::Remote("h:5051".to_owned())));
    }

    #[tokio::test]
    async fn wait_ends_at_shutdown() {
        let (tx, rx) = watch::channel(Leadership::Leading { term: Term(4) });
        let leader_watch = LeaderWatch::new(rx);
        drop(tx);
        let found =
            leader_watch.wait_for_leader(Some(Term(4)), Instant::now() + LEADER_WAIT_MAX).await;
        assert_eq!(found, Ok(LeaderLocation::Unknown));
    }

    #[tokio::test]
    async fn waiting_calls_are_limited() {
        let (_tx, rx) = watch::channel(Leadership::Unknown);
        let leader_watch = LeaderWatch::new(rx);
        let deadline = Instant::now() + Duration::from_millis(20);
        let calls = (0..=WAITERS_MAX).map(|_| leader_watch.wait_for_leader(None, deadline));
        let results = futures::future::join_all(calls).await;
        assert_eq!(results.iter().filter(|result| result.is_err()).count(), 1);
        assert_eq!(leader_watch.waiters.available_permits(), WAITERS_MAX);
    }
}
