//! Tracks the current leader and publishes it as [`Leadership`].
//!
//! openraft keeps naming a leader until a new one is elected. `LeadershipWatcher` reports `Unknown`
//! instead as soon as the leader has been silent for the longest election timeout, was found dead,
//! or is this node and has resigned.
//!
//! - `failover/`: fast elections after the leader's process dies or goes silent
//! - `backoff.rs`: lengthens the time between failed elections
//! - `jitter.rs`: how late a healthy leader's messages can be
//! - `handover.rs`: choosing a successor and stepping down
//! - `quorum_loss.rs`: pausing a leader that has lost its quorum

pub(crate) mod backoff;
pub(crate) mod failover;
pub(crate) mod handover;
mod jitter;
pub(crate) mod quorum_loss;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use resources::types::id::{MasterId, Term};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::jitter::Gaps;
use crate::adapter::types::{Types, Vote};
use crate::machine::Machine;

/// Time after which a leadership transfer is considered failed.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(1);

/// The current leader, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This node leads.
    Leading {
        /// The term that this node leads.
        term: Term,
    },
    /// Another node leads. It sent a message within the longest election timeout and has not been
    /// found dead since.
    Following {
        /// The leader.
        leader: MasterId,
        /// The leader's term.
        term: Term,
    },
    /// No leader is known, or the last one was found dead or has been silent for too long.
    Unknown {
        /// The newest term that this node knows.
        term: Term,
    },
}

impl Leadership {
    /// Returns the newest term that this node knows.
    #[must_use]
    pub fn term(&self) -> Term {
        match self {
            Self::Leading { term } | Self::Following { term, .. } | Self::Unknown { term } => *term,
        }
    }
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leading { term } => write!(f, "leading term {term}"),
            Self::Following { leader, term } => write!(f, "following {leader} in term {term}"),
            Self::Unknown { term } => write!(f, "no leader known in term {term}"),
        }
    }
}

/// The last message from a leader: when it arrived, which process sent it, and whether that process
/// was found dead afterwards.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    last: Mutex<Option<Contact>>,
    is_watcher_waiting: AtomicBool,
    received: Notify,
    invalidated: Notify,
    /// The last term in which this node has led.
    led_term: AtomicU64,
    /// The last term in which this node resigned as leader.
    resigned_term: AtomicU64,
    /// The last term whose leader announced a transfer. A silent leader announces none.
    transferred_term: AtomicU64,
    /// The previous leader's term, and the time from its last message to its successor's first.
    succession: Mutex<Option<(u64, Duration)>>,
    /// Deadline of the last known leadership transfer.
    handover_deadline: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    term: u64,
    leader: u64,
    boot: u64,
    at: Instant,
    /// The arrival time of the first message of this term.
    first_at: Instant,
    gaps: Gaps,
    is_marked_dead: bool,
}

impl Contact {
    fn matches(&self, vote: &Vote) -> bool {
        self.term == vote.leader_id().term() && self.leader == *vote.leader_id().node_id()
    }
}

impl LeaderContact {
    /// Records a message from the leader with this vote, sent by its incarnation `boot`.
    pub(crate) fn record(&self, vote: &Vote, boot: u64) {
        if !vote.is_committed() {
            return;
        }
        let (term, leader) = (vote.leader_id().term(), *vote.leader_id().node_id());
        // When a partition heals, the messages of the leader that this node replaced still arrive.
        // Their delay must not count as jitter, which would slow down the next failover.
        if term < self.led_term.load(Ordering::Acquire) {
            return;
        }
        {
            let mut last = self.last.lock();
            if last.is_some_and(|last| last.term > term) {
                return;
            }
            let at = Instant::now();
            let (mut first_at, mut gaps) = (at, last.map(|last| last.gaps).unwrap_or_default());
            if let Some(last) = last.filter(|last| last.term == term) {
                first_at = last.first_at;
                gaps.record(at - last.at, at);
            } else if last.map_or(0, |last| last.term) + 1 < term {
                // This node did not follow the previous leader: it was that leader, or was away.
                gaps.rejoin(at);
            }
            if let Some(last) = last.filter(|last| last.term < term) {
                *self.succession.lock() = Some((last.term, at - last.at));
            }
            *last = Some(Contact { term, leader, boot, at, first_at, gaps, is_marked_dead: false });
        }
        // This runs thousands of times a second, so wake the watcher only if it is waiting.
        if self.is_watcher_waiting.swap(false, Ordering::AcqRel) {
            self.received.notify_one();
        }
    }

    /// Returns the time of the last message from a leader.
    pub(crate) fn last(&self) -> Option<Instant> {
        self.last.lock().map(|contact| contact.at)
    }

    fn latest(&self) -> Option<Contact> {
        *self.last.lock()
    }

    /// Returns the incarnation that last sent a message with this vote.
    pub(crate) fn boot_of(&self, vote: &Vote) -> Option<u64> {
        (*self.last.lock()).filter(|contact| contact.matches(vote)).map(|contact| contact.boot)
    }

    /// Marks the leader with this vote as dead until its next message. Returns whether it was not
    /// marked already.
    pub(crate) fn mark_dead(&self, vote: &Vote) -> bool {
        let mut last = self.last.lock();
        let Some(contact) = last.as_mut().filter(|contact| contact.matches(vote)) else {
            return false;
        };
        let is_changed = !std::mem::replace(&mut contact.is_marked_dead, true);
        self.invalidated.notify_one();
        is_changed
    }

    /// Returns whether the leader with this vote was found dead and has sent nothing since.
    pub(crate) fn is_marked_dead(&self, vote: &Vote) -> bool {
        self.last.lock().is_some_and(|contact| contact.matches(vote) && contact.is_marked_dead)
    }

    /// Records that this node no longer leads `term`, regardless of the consensus core's state.
    pub(crate) fn resign(&self, term: u64) {
        self.resigned_term.fetch_max(term, Ordering::AcqRel);
        self.invalidated.notify_one();
    }

    /// Records that a leadership transfer has started. Called on the leader, the successor and the
    /// voters.
    pub(crate) fn record_handover(&self) {
        *self.handover_deadline.lock() = Some(Instant::now() + HANDOVER_TIME_MAX);
    }

    pub(crate) fn record_transfer(&self, term: u64) {
        self.transferred_term.fetch_max(term, Ordering::AcqRel);
        self.record_handover();
    }

    pub(crate) fn was_transferred(&self, term: u64, election_timeout: Duration) -> bool {
        self.transferred_term.load(Ordering::Acquire) == term
            || self.succession.lock().is_some_and(|(it, gap)| it == term && gap < election_timeout)
    }

    /// Returns the deadline of an ongoing leadership transfer.
    pub(crate) fn handover_deadline(&self) -> Option<Instant> {
        (*self.handover_deadline.lock()).filter(|deadline| *deadline > Instant::now())
    }

    fn has_resigned(&self, term: u64) -> bool {
        self.resigned_term.load(Ordering::Acquire) == term
    }

    fn deadline(&self, vote: &Vote, timeout: Duration) -> Option<Instant> {
        let contact = (*self.last.lock())?;
        (contact.matches(vote) && !contact.is_marked_dead).then(|| contact.at + timeout)
    }
}

/// The task that keeps the published `Leadership` current until the node stops.
pub(crate) struct LeadershipWatcher {
    pub(crate) leader_contact: Arc<LeaderContact>,
    /// The longest election timeout.
    pub(crate) timeout: Duration,
    pub(crate) publisher: watch::Sender<Leadership>,
    pub(crate) closing: CancellationToken,
}

impl LeadershipWatcher {
    pub(crate) async fn run<M: Machine>(
        self,
        mut metrics: WatchReceiverOf<Types<M>, RaftServerMetrics<Types<M>>>,
    ) {
        let leader_contact = &self.leader_contact;
        loop {
            leader_contact.is_watcher_waiting.store(true, Ordering::Release);
            let (leadership, deadline) =
                current_leadership(&metrics.borrow_and_update(), leader_contact, self.timeout);
            if let Leadership::Leading { term } = leadership {
                leader_contact.led_term.store(term.0, Ordering::Release);
            }
            self.publish(leadership);
            let expired = async {
                match deadline {
                    Some(deadline) => tokio::time::sleep_until(deadline).await,
                    None => leader_contact.received.notified().await,
                }
            };
            tokio::select! {
                biased;
                () = self.closing.cancelled() => break,
                changed = metrics.changed() => if changed.is_err() { break },
                () = leader_contact.invalidated.notified() => {}
                () = expired => {}
            }
        }
        let term = self.publisher.borrow().term();
        self.publish(Leadership::Unknown { term });
    }

    fn publish(&self, leadership: Leadership) {
        self.publisher.send_if_modified(|published| {
            let is_changed = *published != leadership;
            if is_changed {
                tracing::info!(term = leadership.term().0, "{leadership}");
                *published = leadership;
            }
            is_changed
        });
    }
}

/// Returns the current leadership and the time at which it expires without further messages.
fn current_leadership<M: Machine>(
    metrics: &RaftServerMetrics<Types<M>>,
    leader_contact: &LeaderContact,
    timeout: Duration,
) -> (Leadership, Option<Instant>) {
    let term = metrics.vote.leader_id().term();
    if metrics.state.is_leader() && leader_contact.has_resigned(term) {
        return (Leadership::Unknown { term: Term(term) }, None);
    }
    if metrics.state.is_leader() {
        return (Leadership::Leading { term: Term(term) }, None);
    }
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
    let deadline = leader.and_then(|_| leader_contact.deadline(&metrics.vote, timeout));
    match (leader, deadline) {
        (Some(leader), Some(deadline)) if deadline > Instant::now() => {
            let following = Leadership::Following { leader: MasterId(leader), term: Term(term) };
            (following, Some(deadline))
        }
        _ => (Leadership::Unknown { term: Term(term) }, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn late_messages_of_a_replaced_leader_add_no_allowance() {
        let ms = Duration::from_millis;
        for (led_term, expected) in [(0, 2_000), (2, 0)] {
            let (contact, vote) = (LeaderContact::default(), Vote::new_committed(1, 7));
            contact.record(&vote, 1);
            contact.led_term.store(led_term, Ordering::Release);
            tokio::time::advance(ms(625)).await;
            contact.record(&vote, 1);
            assert_eq!(contact.latest().unwrap().gaps.allowance(ms(100), ms(0)), ms(expected));
        }
    }
}
