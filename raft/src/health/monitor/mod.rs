//! The rule of progress: a leader gives way if a stage of its writes is stalled, and another voter
//! passes a trial of the same stages. Heartbeats cannot show that, because they are small and pass
//! through few stages.
//!
//! The monitor runs on the consensus thread and waits for no stage. If that thread stops, so do the
//! heartbeats, and the followers elect another leader. A healthy cluster runs no trials.
//!
//! - `sampler.rs`: reads the position of each stage
//! - `rule.rs`: finds the stalls, and decides when to act (pure)

mod rule;
mod sampler;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::rule::Rule;
use self::sampler::Sampler;
use crate::adapter::env::Executor;
use crate::config::NodeConfig;
use crate::health::disk_reserve::DiskReserve;
use crate::leadership::backoff::Backoff;
use crate::leadership::handover::{best_successor, has_successor_with_space, step_down};
use crate::leadership::{LeaderContact, Leadership};
use crate::machine::Machine;
use crate::network::{Trial, Trials};
use crate::progress::{Progress, Reason, Stage};

/// The limit of a stage exceeds the longest election timeout by this much. With the defaults it is
/// 1.5 s: long enough for two retransmissions of a packet, or for a disk's hiccup.
const LIMIT_MARGIN: Duration = Duration::from_millis(900);

pub(crate) struct Monitor<M: Machine> {
    pub(crate) id: u64,
    pub(crate) trials: Arc<Trials<M>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) backoff: Backoff<M>,
    pub(crate) disk_reserve: Arc<DiskReserve>,
    pub(crate) executor: Arc<dyn Executor>,
    /// At least the longest election timeout.
    pub(crate) timeout: Duration,
    pub(crate) compute_limit: Duration,
    pub(crate) heartbeat: Duration,
}

/// The running trials of one stall. Each returns its voter, and whether that has passed.
#[derive(Default)]
struct Search {
    running: JoinSet<(u64, bool)>,
    asked: BTreeSet<u64>,
}

impl<M: Machine> Monitor<M> {
    /// Never returns.
    pub(crate) async fn run(self) {
        let mut rule = Rule::new(self.timeout + LIMIT_MARGIN, self.compute_limit);
        let (mut sampler, mut search) = (Sampler::default(), None);
        let (mut handovers, mut could_campaign) = (JoinSet::new(), true);
        loop {
            sleep(self.heartbeat.min(NodeConfig::HEARTBEAT)).await;
            while handovers.try_join_next().is_some() {}
            rule.observe(&sampler.take(&self));
            let reason_to_leave = self.reason_to_leave();
            let leadership = *self.leadership.borrow();
            if let Leadership::Leading { term } = leadership {
                if let Some(reason) = reason_to_leave {
                    let to = self.successor(|_| true);
                    handovers.extend(to.map(|to| self.resign(term.0, to, reason)));
                } else if let Some(trial) = rule.reason_to_give_way() {
                    if let Some(to) = self.search(search.get_or_insert_default(), trial) {
                        rule.record_resignation(trial.stage);
                        handovers.spawn(self.resign(term.0, to, Reason::Stalled(trial.stage)));
                    }
                } else if !rule.is_starved() {
                    search = None;
                }
            } else {
                search = None;
            }
            self.publish(&rule);
            let may_campaign = reason_to_leave.is_none() && self.backoff.allows_campaign();
            if may_campaign != std::mem::replace(&mut could_campaign, may_campaign) {
                self.trials.raft.runtime_config().elect(may_campaign);
            }
        }
    }

    fn progress(&self) -> &Progress {
        &self.trials.members.progress
    }

    /// Returns the fault with which this node neither leads nor campaigns. A full disk is one only
    /// for a leader, and only if the voters with space are a majority.
    fn reason_to_leave(&self) -> Option<Reason> {
        let Trials { raft, state, handshake, .. } = &*self.trials;
        if state.quarantine().is_active() {
            return Some(Reason::Diverged);
        }
        (self.disk_reserve.is_full()
            && has_successor_with_space(raft, handshake, self.timeout, self.backoff.sync_time()))
        .then_some(Reason::DiskFull)
    }

    fn publish(&self, rule: &Rule) {
        let (progress, stalls) = (self.progress(), Vec::from_iter(rule.stalls()));
        for stage in Stage::ALL {
            let is_stuck = stalls.iter().any(|it| it.stage == stage && it.is_stuck);
            if is_stuck != progress.stuck(&[stage]).is_some() {
                log_change(stage, is_stuck);
            }
        }
        progress.publish(&stalls, rule.delays());
        progress.is_degraded.store(rule.is_degraded(), Relaxed);
        // The others may be backing off too.
        let slow_election = self.backoff.wait() * 3 / 2 + self.backoff.sync_time() * 4;
        progress.is_deferring.store(rule.is_deferring(slow_election), Relaxed);
    }

    /// Returns the best voter that has passed a trial since the last sample, which has shown that
    /// the stall still lasts. Starts a trial of each voter that has none running.
    fn search(&self, search: &mut Search, mut trial: Trial) -> Option<u64> {
        // To replace a stalled thread, a successor needs no faster disk than this node's.
        trial.budget += self.backoff.sync_time() * if trial.stage.is_thread() { 3 } else { 0 };
        let mut passed = BTreeSet::new();
        while let Some(Ok((voter, has_passed))) = search.running.try_join_next() {
            if has_passed {
                passed.insert(voter);
            } else {
                search.asked.remove(&voter);
            }
        }
        for voter in self.trials.other_voters().filter(|it| search.asked.insert(*it)) {
            let trials = self.trials.clone();
            search.running.spawn(async move {
                let has_passed = trials.could_replace(voter, trial).await;
                if !has_passed {
                    sleep(trial.budget).await;
                }
                (voter, has_passed)
            });
        }
        self.successor(|id| passed.contains(&id))
    }

    fn successor(&self, is_allowed: impl Fn(u64) -> bool) -> Option<u64> {
        let Trials { raft, handshake, members, .. } = &*self.trials;
        best_successor(raft, handshake, members, self.timeout, is_allowed)
    }

    /// Stops reporting leadership at once. Returns the transfer, which may block on the disk.
    fn resign(&self, term: u64, to: u64, reason: Reason) -> impl Future<Output = ()> + use<M> {
        let stall = reason.stage();
        if let Some(stage) = stall {
            let cause = stage.name();
            tracing::warn!(term, to, cause, "this leader gives way: {}", stage.symptom());
        }
        self.progress().record_own_term(term, reason);
        self.leader_contact.resign(term);
        self.leader_contact.record_handover();
        let (trials, timeout) = (self.trials.clone(), self.timeout);
        async move {
            // Even a failed transfer ends the heartbeats and the leases, so an election follows.
            let transfer = async {
                if trials.raft.trigger().transfer_leader(to).await.is_ok() {
                    if stall.is_some_and(Stage::stops_replication) {
                        trials.dialer.request_takeover(term, to).await;
                    }
                    sleep(timeout).await;
                    step_down(&trials.raft, term, to).await;
                }
            };
            let suspects = trials.other_voters().filter(|_| stall == Some(Stage::Quorum));
            let trials = &trials;
            let diagnoses = suspects.map(|voter| async move {
                drop(trials.greet(voter).await);
                if trials.members.progress.loses_large_packets(voter) {
                    trials.members.progress.record_term(term, Reason::Stalled(Stage::LargePackets));
                }
            });
            let diagnoses: Vec<_> = diagnoses.collect();
            tokio::join!(transfer, async {
                join_all(diagnoses).await;
                trials.members.progress.count_resignation(term);
            });
        }
    }
}

fn log_change(stage: Stage, is_stuck: bool) {
    let (cause, symptom) = (stage.name(), stage.symptom());
    if !is_stuck {
        tracing::info!(cause, "a stall of this master has ended");
    } else if matches!(stage, Stage::Quorum | Stage::CatchUp | Stage::Loop | Stage::Port) {
        // These also occur under overload or around an outage, and then end by themselves.
        tracing::warn!(cause, "this master is stalled: {symptom}");
    } else {
        tracing::error!(cause, "this master is stalled: {symptom}");
    }
}
