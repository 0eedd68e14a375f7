//! The leader's part: it chooses the entry, asks everybody, and tells whoever differs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use proto::holdfast::raft as wire;
use proto::holdfast::raft::digest_response::Result as Answer;
use resources::types::id::LogIndex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::verdict::{Verdict, weigh};
use super::{Audited, PROGRAM, VERSION, digests_from_wire, digests_to_wire};
use crate::adapter::codec;
use crate::adapter::types::{Raft, Vote};
use crate::apply::state_machine::Digests;
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::network::Dialer;

/// Longest wait for a member's digests: that for the entry, and the digesting of a large state.
const PATIENCE: Duration = Duration::from_secs(60);
/// Of the time between two comparisons at most this part goes to digesting.
const SHARE: u32 = 50;
/// But they are no more than so many intervals apart: one digest may have been slow by chance.
const INTERVALS_MAX: u32 = 30;
/// How far ahead the entry lies, in the looks that measure how fast entries come.
const LOOKS_AHEAD: u64 = 5;
/// How long the entry is waited for, in the same looks.
const LOOKS_FOR_IT: u32 = 20;

pub(crate) struct Auditor<M: Machine> {
    pub(crate) id: u64,
    pub(crate) raft: Raft<M>,
    pub(crate) audited: Arc<Audited<M>>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Shortest time between two comparisons.
    pub(crate) every: Duration,
    /// Time of one look.
    pub(crate) heartbeat: Duration,
}

/// Who is asked, by which leadership.
struct Jury {
    vote: Vote,
    voters: BTreeSet<u64>,
    others: BTreeSet<u64>,
}

impl<M: Machine> Auditor<M> {
    /// Never returns.
    pub(crate) async fn run(self) {
        let (mut rests_since, mut is_disputed) = (Instant::now(), false);
        loop {
            tokio::time::sleep(self.every).await;
            let Some(jury) = self.jury() else {
                // A new leader has other work first.
                rests_since = Instant::now();
                continue;
            };
            if rests_since.elapsed() < self.rest() {
                continue;
            }
            let index = self.place().await;
            // What is dropped asks for nothing: the next question replaces this one everywhere.
            let told = tokio::select! {
                told = self.ask(&jury, index) => told,
                () = self.missed(index) => continue,
            };
            rests_since = Instant::now();
            let verdict = weigh(&jury.voters, &told);
            if verdict == Verdict::Disputed && !is_disputed {
                tracing::error!(
                    index = index.0,
                    members = ?told.keys().collect::<Vec<_>>(),
                    "masters hold different states, and no majority says which is right"
                );
            }
            is_disputed = verdict == Verdict::Disputed;
            if let Verdict::Diverged { members, right } = verdict {
                self.convict(&jury, &members, &told, &right).await;
            }
        }
    }

    /// Time between two comparisons, by what the last one took here.
    fn rest(&self) -> Duration {
        (*self.audited.took.lock() * SHARE).min(self.every * INTERVALS_MAX)
    }

    /// Everybody else, while this node leads and there is somebody else.
    fn jury(&self) -> Option<Jury> {
        if !matches!(*self.leadership.borrow(), Leadership::Leading { .. }) {
            return None;
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let others: BTreeSet<u64> =
            membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.id).collect();
        let voters = membership.voter_ids().collect();
        (!others.is_empty()).then_some(Jury { vote: metrics.vote, voters, others })
    }

    /// The entry at which all take an image: so far ahead that the question is there first.
    async fn place(&self) -> LogIndex {
        let applied = || self.audited.state.covers().last.map_or(0, |last| last.index);
        let before = applied();
        tokio::time::sleep(self.heartbeat).await;
        let now = applied();
        LogIndex(now + (now - before.min(now)) * LOOKS_AHEAD)
    }

    /// Returns when entries stopped coming before the chosen one.
    async fn missed(&self, index: LogIndex) {
        tokio::time::sleep(self.heartbeat * LOOKS_FOR_IT).await;
        if self.audited.state.covers().last.is_some_and(|last| last.index >= index.0) {
            std::future::pending().await
        }
    }

    async fn ask(&self, jury: &Jury, index: LogIndex) -> BTreeMap<u64, Digests> {
        let request = wire::DigestRequest {
            version: VERSION,
            vote: Some(codec::vote_to_wire(&jury.vote)),
            index: index.0,
        };
        let asked = jury.others.iter().map(|id| async {
            let asking = self.dialer.ask_digest(*id, request);
            let answer = tokio::time::timeout(PATIENCE, asking).await.ok()?.ok()?;
            match answer.result? {
                Answer::Digests(digests) if digests.program == PROGRAM => {
                    Some((*id, digests_from_wire(Some(&digests)).ok()?))
                }
                // Nothing that could be compared.
                Answer::Digests(_) | Answer::Nothing(_) => None,
            }
        });
        let own = self.audited.tell(index);
        let (own, told) = futures::join!(own, join_all(asked));
        let own = own.map(|own| (self.id, own));
        told.into_iter().flatten().chain(own).collect()
    }

    async fn convict(
        &self,
        jury: &Jury,
        members: &[u64],
        told: &BTreeMap<u64, Digests>,
        right: &Digests,
    ) {
        for (id, ours) in members.iter().filter_map(|id| Some((*id, told.get(id)?))) {
            if id == self.id {
                // The watchdog then ends what this node leads.
                self.audited.hear(ours, right);
                continue;
            }
            let request = wire::QuarantineRequest {
                version: VERSION,
                vote: Some(codec::vote_to_wire(&jury.vote)),
                yours: Some(digests_to_wire(ours)),
                right: Some(digests_to_wire(right)),
            };
            tracing::warn!(peer = id, index = right.at.index, "the state of a master differs");
            if let Err(error) = self.dialer.tell_quarantine(id, request).await {
                // The next comparison finds it again.
                tracing::debug!(peer = id, %error, "a master was not told that it differs");
            }
        }
    }
}
