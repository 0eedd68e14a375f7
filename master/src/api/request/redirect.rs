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

use super::error::Failure;
use crate::leader::Leadership;

/// How long a mutating call waits for a leader.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(1);
/// The maximum number of calls waiting for a leader.
const HELD_MAX: usize = 1024;

/// The location of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Standing {
    /// This master leads, in the given term.
    Here(Term),
    /// The master at this address leads.
    Elsewhere(String),
    /// No leader is known.
    Nowhere,
}

/// Watches leadership and limits the calls that wait for a leader.
pub(crate) struct Gate {
    leadership: watch::Receiver<Leadership>,
    held: Semaphore,
}

impl Gate {
    pub(crate) fn new(leadership: watch::Receiver<Leadership>) -> Self {
        Self { leadership, held: Semaphore::new(HELD_MAX) }
    }

    /// Returns the current location of the leader.
    pub(crate) fn standing(&self) -> Standing {
        standing(&self.leadership.borrow())
    }

    /// Locates the leader for a read, ignoring this master's own term `failed`. If there is none,
    /// waits only during a leadership transfer, until its `handover` deadline.
    pub(crate) async fn settled(
        &self,
        failed: Option<Term>,
        handover: Option<Instant>,
    ) -> Standing {
        let now = match self.standing() {
            Standing::Here(term) if failed == Some(term) => Standing::Nowhere,
            now => now,
        };
        match (&now, handover) {
            (Standing::Nowhere, Some(deadline)) => {
                self.hold(failed, deadline).await.unwrap_or(Standing::Nowhere)
            }
            _ => now,
        }
    }

    /// Waits until the leadership differs from the current one.
    pub(crate) async fn lost(&self) {
        let mut leadership = self.leadership.clone();
        let now = leadership.borrow_and_update().clone();
        // The sender is dropped only at shutdown.
        let _ = leadership.wait_for(|later| *later != now).await;
    }

    /// Waits until `deadline` for a leader other than this master in term `failed`.
    ///
    /// # Errors
    ///
    /// Fails if too many calls are already waiting.
    pub(crate) async fn hold(
        &self,
        failed: Option<Term>,
        deadline: Instant,
    ) -> Result<Standing, Failure> {
        let Ok(_permit) = self.held.try_acquire() else {
            return Err(Failure::Overloaded {
                what: "too many calls wait for a leader",
                retry_after: HOLD_MAX,
            });
        };
        let mut leadership = self.leadership.clone();
        let settled = leadership.wait_for(|now| match standing(now) {
            Standing::Here(term) => failed != Some(term),
            Standing::Elsewhere(_) => true,
            Standing::Nowhere => false,
        });
        Ok(match tokio::time::timeout_at(deadline, settled).await {
            Ok(Ok(now)) => standing(&now),
            Err(_) => Standing::Nowhere,
            // This master is shutting down, so leadership will not change again.
            Ok(Err(_)) => match self.standing() {
                Standing::Here(_) => Standing::Nowhere,
                last => last,
            },
        })
    }
}

fn standing(leadership: &Leadership) -> Standing {
    match leadership {
        Leadership::Leading { term } => Standing::Here(*term),
        Leadership::Following { advertise, .. } => Standing::Elsewhere(advertise.clone()),
        Leadership::Unknown => Standing::Nowhere,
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
        for (asked, expected) in [
            ("/api/v1", "//h:5051/master/api/v1"),
            ("/master/api/v1", "//h:5051/master/api/v1"),
            ("/api/v1/scheduler?x=1", "//h:5051/master/api/v1/scheduler?x=1"),
            ("/master/slaves/?slave_id=a%20b", "//h:5051/master/slaves/?slave_id=a%20b"),
            ("/masterful", "//h:5051/master/masterful"),
            ("/state?", "//h:5051/master/state?"),
        ] {
            assert_eq!(location("h:5051", &asked.parse().unwrap()), expected, "{asked}");
        }
    }

    #[tokio::test]
    async fn calls_are_held_until_somebody_leads() {
        let (tx, rx) = watch::channel(Leadership::Unknown);
        let gate = Gate::new(rx);
        assert_eq!(gate.standing(), Standing::Nowhere);
        let deadline = Instant::now() + Duration::from_millis(20);
        assert_eq!(gate.hold(None, deadline).await, Ok(Standing::Nowhere));
        assert!(Instant::now() >= deadline);

        tx.send_replace(Leadership::Leading { term: Term(4) });
        let deadline = Instant::now() + HOLD_MAX;
        assert_eq!(gate.hold(None, deadline).await, Ok(Standing::Here(Term(4))));
        let (held, ()) = tokio::join!(gate.hold(Some(Term(4)), deadline), async {
            tx.send_replace(Leadership::Unknown);
            tx.send_replace(Leadership::Leading { term: Term(5) });
        });
        assert_eq!(held, Ok(Standing::Here(Term(5))));
    }

    #[tokio::test]
    async fn reads_wait_for_a_handover_only() {
        let (tx, rx) = watch::channel(Leadership::Unknown);
        let gate = Gate::new(rx);
        assert_eq!(gate.settled(None, None).await, Standing::Nowhere);
        tx.send_replace(Leadership::Leading { term: Term(4) });
        assert_eq!(gate.settled(Some(Term(3)), None).await, Standing::Here(Term(4)));
        assert_eq!(gate.settled(Some(Term(4)), None).await, Standing::Nowhere);

        let handover = Some(Instant::now() + HOLD_MAX);
        let (settled, ()) = tokio::join!(gate.settled(Some(Term(4)), handover), async {
            tx.send_replace(Leadership::Unknown);
            let (master_id, advertise) = (MasterId(2), "h:5051".to_owned());
            tx.send_replace(Leadership::Following { master_id, term: Term(5), advertise });
        });
        assert_eq!(settled, Standing::Elsewhere("h:5051".to_owned()));
        drop(tx);
        let held = gate.hold(None, Instant::now() + HOLD_MAX).await;
        assert_eq!(held, Ok(Standing::Elsewhere("h:5051".to_owned())));
    }

    #[tokio::test]
    async fn nobody_is_waited_for_at_the_end() {
        let (tx, rx) = watch::channel(Leadership::Leading { term: Term(4) });
        let gate = Gate::new(rx);
        drop(tx);
        let held = gate.hold(Some(Term(4)), Instant::now() + HOLD_MAX).await;
        assert_eq!(held, Ok(Standing::Nowhere));
    }

    #[tokio::test]
    async fn not_more_than_the_limit_is_held() {
        let (_tx, rx) = watch::channel(Leadership::Unknown);
        let gate = Gate::new(rx);
        let deadline = Instant::now() + Duration::from_millis(20);
        let calls = (0..=HELD_MAX).map(|_| gate.hold(None, deadline));
        let results = futures::future::join_all(calls).await;
        assert_eq!(results.iter().filter(|result| result.is_err()).count(), 1);
        assert_eq!(gate.held.available_permits(), HELD_MAX);
    }
}
