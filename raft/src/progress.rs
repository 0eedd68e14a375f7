//! The stages of a write, and which of them are stalled on this node. `health/monitor/` decides
//! that. Readers wait for no stage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The number of terms for which a [`Reason`] is remembered.
const TERMS_MAX: usize = 100;
/// A finding of lost packets expires unless a probe confirms it within this time.
const LOSS_AGE_MAX: Duration = Duration::from_secs(10);
/// The time between two checks of the event loop's progress in a trial.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A part of the path of a write. A stage comes before those that may be waiting for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The log's writer and its disk.
    Log,
    /// The `apply` thread.
    Apply,
    /// The application's event loop.
    Loop,
    /// The application's public listener.
    Port,
    /// The network between the followers and the leader's public port.
    PublicPath,
    /// The network to a majority, for full-size packets.
    LargePackets,
    /// A leader's replication to a majority.
    Quorum,
    /// A follower's catching up with the leader.
    CatchUp,
}

impl Stage {
    /// All stages, in order.
    pub const ALL: [Self; 8] = [
        Self::Log,
        Self::Apply,
        Self::Loop,
        Self::Port,
        Self::PublicPath,
        Self::LargePackets,
        Self::Quorum,
        Self::CatchUp,
    ];

    /// Returns the name that peers, the API and metrics use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "disk",
            Self::Apply => "apply",
            Self::Loop => "event_loop",
            Self::Port => "listener",
            Self::PublicPath => "public_port",
            Self::LargePackets => "large_packets",
            Self::Quorum => "quorum",
            Self::CatchUp => "catch_up",
        }
    }

    /// Describes a master on which this stage is stalled.
    #[must_use]
    pub const fn symptom(self) -> &'static str {
        match self {
            Self::Log => "its disk is not responding",
            Self::Apply => "it has stopped applying its log",
            Self::Loop => "its event loop is not running",
            Self::Port => "its listener accepts no connections",
            Self::PublicPath => "the other masters cannot connect to its public port",
            Self::LargePackets => "large packets to the other masters are lost",
            Self::Quorum => "no majority acknowledges its entries",
            Self::CatchUp => "it is behind the leader",
        }
    }

    /// Returns whether the stage needs only the CPU.
    pub(crate) const fn is_thread(self) -> bool {
        matches!(self, Self::Apply | Self::Loop | Self::Port)
    }

    pub(crate) const fn stops_replication(self) -> bool {
        matches!(self, Self::Quorum | Self::LargePackets)
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The fault for which a leader gave way. The likelier cause comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Reason {
    /// Its state was quarantined.
    Diverged,
    /// Its disk was full.
    DiskFull,
    /// A stage made no progress.
    Stalled(Stage),
    /// The application found it unfit to lead.
    Unfit,
}

impl Reason {
    /// Returns the name that peers and the API use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::DiskFull => "disk_full",
            Self::Stalled(stage) => stage.name(),
            Self::Unfit => "unfit",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let others = [Self::Diverged, Self::DiskFull, Self::Unfit];
        Stage::ALL.map(Self::Stalled).into_iter().chain(others).find(|it| it.name() == name)
    }

    pub(crate) const fn stage(self) -> Option<Stage> {
        match self {
            Self::Stalled(stage) => Some(stage),
            Self::Diverged | Self::DiskFull | Self::Unfit => None,
        }
    }
}

/// A stage that has had work for longer than its limit, without making progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// The stage.
    pub stage: Stage,
    /// The time without progress.
    pub duration: Duration,
    /// Whether it has lasted too long for callers to wait.
    pub is_stuck: bool,
}

/// One value for each stage.
pub(crate) type PerStage<T> = [T; Stage::ALL.len()];

/// The progress of one node.
#[derive(Debug, Default)]
pub struct Progress {
    /// Whether each stage has a [`Pulse`], and its number of beats.
    pulses: PerStage<(AtomicBool, AtomicU64)>,
    /// The number of beats that a trial wants the event loop to reach, and the signal to start.
    wanted_beats: AtomicU64,
    trial_started: Notify,
    /// Sets of stages, for readers on the path of every call.
    stalled: AtomicU8,
    stuck: AtomicU8,
    stalls: Mutex<Vec<Stall>>,
    /// The longest recent time without progress.
    delays: Mutex<PerStage<Duration>>,
    /// Whether this node should lead only if no other can.
    pub(crate) is_degraded: AtomicBool,
    /// Whether it currently leaves elections to the others.
    pub(crate) is_deferring: AtomicBool,
    pub(crate) has_caught_up: AtomicBool,
    /// The last term in which this node gave way, and the reason for each term that ended so.
    own_term: Mutex<Option<(u64, Instant)>>,
    terms: Mutex<BTreeMap<u64, Reason>>,
    resignations: PerStage<AtomicU64>,
    pub(crate) unreachable_term: AtomicU64,
    /// The peers to which large packets were lost, and when.
    losses: Mutex<BTreeMap<u64, Instant>>,
    /// The start of the last successful test commit.
    pub(crate) tested_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Progress {
    /// Records that a stage of the application has made progress.
    pub fn beat(&self, stage: Stage) {
        self.pulses[stage as usize].1.fetch_add(1, Relaxed);
    }

    /// Returns the current stalls, with the likeliest cause first.
    pub fn stalls(&self) -> Vec<Stall> {
        self.stalls.lock().clone()
    }

    /// Returns whether a stage is stalled.
    pub fn is_stalled(&self, stage: Stage) -> bool {
        self.stalled.load(Relaxed) & stage.bit() != 0
    }

    /// Returns the first of `stages` that is stuck.
    pub fn stuck(&self, stages: &[Stage]) -> Option<Stage> {
        let stuck = self.stuck.load(Relaxed);
        stages.iter().copied().find(|stage| stuck & stage.bit() != 0)
    }

    /// Returns the reason for the last of these terms whose leader gave way.
    pub fn last_reason_in(&self, terms: Range<u64>) -> Option<Reason> {
        self.terms.lock().iter().rfind(|(term, _)| terms.contains(term)).map(|(_, reason)| *reason)
    }

    /// Returns the stage and the time since, if a stall caused this node's last resignation.
    pub fn last_resignation(&self) -> Option<(Stage, Duration)> {
        let (term, at) = (*self.own_term.lock())?;
        Some((self.last_reason_in(term..term + 1)?.stage()?, at.elapsed()))
    }

    /// Returns how often this node has given way for each stage.
    pub fn resignations(&self) -> Vec<(Stage, u64)> {
        Stage::ALL.map(|stage| (stage, self.resignations[stage as usize].load(Relaxed))).into()
    }

    /// Counts the end of a term, once its cause is final.
    pub(crate) fn count_resignation(&self, term: u64) {
        if let Some(Reason::Stalled(stage)) = self.last_reason_in(term..term + 1) {
            self.resignations[stage as usize].fetch_add(1, Relaxed);
        }
    }

    /// Tells the leader of a term that this node has lost its public port, or withdraws that.
    pub fn report_unreachable(&self, term: Option<u64>) {
        self.unreachable_term.store(term.unwrap_or(0), Relaxed);
    }

    /// Returns the stage that keeps this node from working even as a follower.
    pub(crate) fn down(&self) -> Option<Stage> {
        self.stuck(&[Stage::Log, Stage::Apply])
    }

    pub(crate) fn beats(&self, stage: Stage) -> Option<u64> {
        let (is_watched, beats) = &self.pulses[stage as usize];
        is_watched.load(Relaxed).then(|| beats.load(Relaxed))
    }

    /// Has the event loop complete `turns` iterations without pausing, and waits for that.
    pub(crate) async fn run_loop(&self, turns: u32) {
        let Some(beats) = self.beats(Stage::Loop).filter(|_| turns > 0) else { return };
        let wanted = beats + u64::from(turns);
        self.wanted_beats.fetch_max(wanted, Relaxed);
        self.trial_started.notify_one();
        while self.beats(Stage::Loop).is_some_and(|beats| beats < wanted) {
            sleep(TRIAL_POLL_INTERVAL).await;
        }
    }

    pub(crate) fn delay(&self, stage: Stage) -> Duration {
        self.delays.lock()[stage as usize]
    }

    pub(crate) fn publish(&self, stalls: &[Stall], delays: PerStage<Duration>) {
        self.stalled.store(stalls.iter().map(|it| it.stage.bit()).sum(), Relaxed);
        let stuck = stalls.iter().filter(|it| it.is_stuck);
        self.stuck.store(stuck.map(|it| it.stage.bit()).sum(), Relaxed);
        stalls.clone_into(&mut self.stalls.lock());
        *self.delays.lock() = delays;
    }

    pub(crate) fn record_own_term(&self, term: u64, reason: Reason) {
        self.record_term(term, reason);
        *self.own_term.lock() = Some((term, Instant::now()));
    }

    pub(crate) fn own_term(&self) -> Option<(u64, Reason)> {
        let (term, _) = (*self.own_term.lock())?;
        Some((term, *self.terms.lock().get(&term)?))
    }

    /// Keeps the likelier cause, because a leader may find it only after it has given way.
    pub(crate) fn record_term(&self, term: u64, reason: Reason) {
        let mut terms = self.terms.lock();
        terms.entry(term).and_modify(|known| *known = reason.min(*known)).or_insert(reason);
        if terms.len() > TERMS_MAX {
            terms.pop_first();
        }
    }

    pub(crate) fn set_loses_large_packets(&self, peer: u64, loses: bool) {
        let mut losses = self.losses.lock();
        losses.remove(&peer);
        losses.extend(loses.then(|| (peer, Instant::now())));
    }

    pub(crate) fn loses_large_packets(&self, peer: u64) -> bool {
        self.losses.lock().get(&peer).is_some_and(|at| at.elapsed() < LOSS_AGE_MAX)
    }
}

/// Has a stage of the application monitored until it is dropped. The stage must beat about every
/// 100 ms, also while it is idle.
#[derive(Debug)]
pub struct Pulse {
    progress: Arc<Progress>,
    stage: Stage,
}

impl Pulse {
    pub(crate) fn new(progress: Arc<Progress>, stage: Stage) -> Self {
        progress.pulses[stage as usize].0.store(true, Relaxed);
        Self { progress, stage }
    }

    /// Records that the stage is running.
    pub fn beat(&self) {
        self.progress.beat(self.stage);
    }

    /// Completes when a trial wants another beat. The event loop must then run one iteration, even
    /// without input. It is cancel-safe.
    pub async fn wanted(&self) {
        let progress = &self.progress;
        while progress.beats(self.stage) >= Some(progress.wanted_beats.load(Relaxed)) {
            progress.trial_started.notified().await;
        }
    }
}

impl Drop for Pulse {
    fn drop(&mut self) {
        self.progress.pulses[self.stage as usize].0.store(false, Relaxed);
    }
}
