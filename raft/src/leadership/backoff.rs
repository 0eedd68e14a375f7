//! Decides whether this node may start an election. A new election aborts the previous one, so on
//! slow disks a fixed timeout would never elect anybody. Each term without a commit therefore
//! lengthens the wait, and the first commit ends that.
//!
//! After a vote, a node waits at least three times as long as its last sync, up to 9 s. Further
//! terms without a commit add 2, 6 and then 14 election timeouts. A restarted follower first waits
//! for its leader for one lease, which is 550 ms by default, before it votes for another.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::progress::Progress;

/// After this node's vote, a voter may finish a write, sync its vote, and sync the first entry.
const SYNCS: u32 = 3;
/// A longer sync was an outage, and says nothing about the next.
const SYNC_MAX: Duration = Duration::from_secs(3);
const DOUBLINGS_MAX: u32 = 4;

pub(crate) struct Backoff<M: Machine> {
    pub(crate) id: u64,
    pub(crate) log: LogStore<M>,
    pub(crate) progress: Arc<Progress>,
    /// The configured election timeout.
    pub(crate) timeout: Duration,
}

impl<M: Machine> Backoff<M> {
    pub(crate) fn allows_campaign(&self) -> bool {
        let votes = self.log.votes();
        !votes.is_saving
            && votes.saved_at.is_none_or(|at| at.elapsed() >= self.wait())
            && self.progress.down().is_none()
            && !self.progress.is_deferring.load(Relaxed)
    }

    /// Returns the least time between a vote and the next election. A leader's messages do not
    /// restart it, or one that cannot commit would keep its followers waiting forever.
    pub(crate) fn wait(&self) -> Duration {
        wait(self.log.votes().terms_without_commit, self.timeout, self.sync_time(), self.id)
    }

    pub(crate) fn sync_time(&self) -> Duration {
        self.log.last_commit_time().min(SYNC_MAX)
    }
}

fn wait(terms: u32, timeout: Duration, sync: Duration, id: u64) -> Duration {
    if terms == 0 {
        return Duration::ZERO;
    }
    let wait = sync * SYNCS + timeout * ((1 << terms.min(DOUBLINGS_MAX)) - 2);
    // Candidates that have split a vote must not retry together.
    wait + wait / 16 * (id % 5) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_elections_and_slow_syncs_lengthen_the_wait() {
        let ms = Duration::from_millis;
        let waits = |sync| [0, 1, 2, 3, 4, 99].map(|it| wait(it, ms(300), ms(sync), 5).as_millis());
        assert_eq!(waits(0), [0, 0, 600, 1_800, 4_200, 4_200]);
        assert_eq!(waits(2_000), [0, 6_000, 6_600, 7_800, 10_200, 10_200]);
        assert_ne!(wait(2, ms(300), ms(0), 1), wait(2, ms(300), ms(0), 2));
    }
}
