//! A storm worker: a closed-loop client that writes to one account, transfers between two agents,
//! or reads all accounts. It records each call. See `check/account.rs` for what an account is.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use linearizability::account::{Account, AccountOp, Call, WriteResult};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tokio::sync::watch;

use super::requests;
use crate::client::{Client, Outcome, Reply, wait};
use crate::drills::workload::Workload;
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;

/// Granularity of amounts, in thousandths of a MB.
const UNIT_MILLI: i64 = 250;

/// Balance above which a worker stops adding to an account.
const BALANCE_MAX_MILLI: i64 = 24_000;

/// Volumes of an account.
const VOLUMES: u8 = 2;

/// Delay before trying the next master.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Rejections that are independent of an account's state: the agent is unreachable, or the key
/// table or a disk is full.
const NO_AGENT: &str = "No agent found with specified ID";
const TOO_MANY_KEYS: u16 = 429;
pub(super) const DISK_FULL: u16 = 507;

/// The idempotency key budget. Below feature level 10, masters keep 20,000 keys per principal for
/// an hour, which must last for all drills of a campaign.
const KEYS_PER_RUN: f64 = 2_000.0;
const KEYS_PER_SECOND: f64 = 2.0;

/// A rate limiter that spreads the key budget over a run.
#[derive(Debug)]
pub(super) struct KeyBudget {
    /// Interval at which another key becomes available.
    interval: Duration,
    used: AtomicU32,
}

impl KeyBudget {
    pub(super) fn for_run(time: Duration) -> Self {
        let keys = KEYS_PER_RUN + KEYS_PER_SECOND * time.as_secs_f64();
        Self { interval: time.div_f64(keys), used: AtomicU32::new(0) }
    }

    /// Takes a key if one is available.
    fn take(&self, now: Duration) -> bool {
        let next = |used| (self.interval * used <= now).then_some(used + 1);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

/// The location of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AccountAddress {
    /// Index of the agent.
    pub(super) agent: usize,
    /// Label of its reservations.
    pub(super) label: String,
    /// Whether only transfers between agents change it.
    pub(super) is_bank: bool,
}

/// The instruction that workers follow after their current call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Continue.
    Running,
    /// Wait.
    Paused,
    /// Exit.
    Stopped,
}

/// The state that a round's workers share.
#[derive(Debug)]
pub(super) struct StormState {
    pub(super) client: Client,
    pub(super) workload: Arc<Workload>,
    /// The agents' addresses.
    pub(super) agents: Vec<String>,
    pub(super) accounts: Vec<AccountAddress>,
    /// Prefix of the accounts' labels.
    pub(super) prefix: String,
    /// The last known account states; used only to choose operations that are likely to be valid.
    pub(super) estimates: Mutex<Vec<Account>>,
    pub(super) keys: Arc<KeyBudget>,
    pub(super) record: Record,
    pub(super) epoch: Instant,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) additions: Mutex<Additions>,
    /// Violations that workers detected directly.
    pub(super) violations: Mutex<Vec<String>>,
}

/// The answers to calls that add data, which full disks may refuse.
#[derive(Debug, Default)]
pub(super) struct Additions {
    pub(super) accepted: u32,
    /// The number that got 507.
    pub(super) without_space: u32,
    /// The latest time at which an accepted one was first sent.
    pub(super) last_sent: Option<Duration>,
}

impl Additions {
    fn count(&mut self, outcome: &Outcome, sent: Duration) {
        match outcome {
            Outcome::Accepted => {
                self.accepted += 1;
                self.last_sent = self.last_sent.max(Some(sent));
            }
            Outcome::Refused { status: DISK_FULL, .. } => self.without_space += 1,
            Outcome::Refused { .. } | Outcome::NotExecuted { .. } | Outcome::Unknown { .. } => {}
        }
    }
}

/// One call, with its result on each account that it touched.
#[derive(Debug, Clone)]
pub(super) struct RecordedCall {
    pub(super) calls: Vec<(usize, Call)>,
    pub(super) begun: Duration,
    pub(super) ended: Option<Duration>,
}

impl StormState {
    pub(super) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
        match phase {
            Phase::Running => self.record.load_started(),
            Phase::Paused | Phase::Stopped => self.record.load_ended(),
        }
    }

    fn is_stopped(&self) -> bool {
        *self.phase.borrow() == Phase::Stopped
    }

    /// Waits while the workers are paused; returns whether to continue.
    async fn should_continue(&self) -> bool {
        let mut phase = self.phase.subscribe();
        phase.wait_for(|it| *it != Phase::Paused).await.is_ok_and(|it| *it == Phase::Running)
    }

    pub(super) fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// Checks that a master responds, since a call to a dead one only adds an unknown outcome.
    async fn is_up(&self, master: &str) -> bool {
        self.client.text(master, "/health").await.is_ok()
    }

    /// Returns a fresh idempotency key for one call in 16, within the budget.
    fn key(&self, rng: &mut StdRng) -> Option<String> {
        (rng.random_ratio(1, 16) && self.keys.take(self.now()))
            .then(|| format!("{}{:x}", self.prefix, rng.random::<u64>()))
    }
}

pub(super) struct Worker {
    state: Arc<StormState>,
    rng: StdRng,
    target: String,
    recorded: Vec<RecordedCall>,
    last_keyed: Option<KeyedCall>,
}

/// A keyed call and its response, kept to replay on the next leader.
struct KeyedCall {
    master: String,
    path: &'static str,
    key: String,
    body: Value,
    reply: Reply,
}

/// Operations on accounts, to be executed atomically.
type WriteBatch = Vec<(usize, Vec<AccountOp>)>;

impl Worker {
    pub(super) fn new(state: Arc<StormState>, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let masters = &state.workload.masters;
        let target = masters[rng.random_range(0..masters.len())].clone();
        Self { state, rng, target, recorded: Vec::new(), last_keyed: None }
    }

    pub(super) async fn run(mut self) -> Vec<RecordedCall> {
        while self.state.should_continue().await {
            if self.rng.random_ratio(1, 16) {
                self.read_all().await;
            } else {
                let batch = self.choose_write();
                self.write(batch).await;
            }
        }
        self.recorded
    }

    /// Reads all accounts in one call.
    async fn read_all(&mut self) {
        let begun = self.state.now();
        let found = self.state.client.get(&self.target, "/slaves").await;
        let ended = Some(self.state.now());
        let Ok(slaves) = found else {
            // This master is down or not the leader.
            return self.switch_master(None).await;
        };
        let StormState { accounts, agents, prefix, .. } = self.state.as_ref();
        match requests::read(&slaves, agents, accounts, prefix) {
            Ok(found) => {
                self.state.record.read();
                self.state.estimates.lock().clone_from(&found);
                let calls = found.into_iter().map(Call::Read).enumerate().collect();
                self.recorded.push(RecordedCall { calls, begun, ended });
            }
            Err(error) => self.state.violations.lock().push(format!("/slaves: {error:#}")),
        }
    }

    fn choose_write(&mut self) -> WriteBatch {
        let estimates = self.state.estimates.lock().clone();
        let of_kind = |is_bank: bool| {
            let accounts = self.state.accounts.iter().enumerate();
            let matching = accounts.filter(|(_, place)| place.is_bank == is_bank);
            matching.map(|(place, _)| place).collect::<Vec<usize>>()
        };
        let bank = of_kind(true);
        if bank.len() > 1 && self.rng.random_ratio(1, 8) {
            let from = self.rng.random_range(0..bank.len());
            let to = (from + self.rng.random_range(1..bank.len())) % bank.len();
            let milli = UNIT_MILLI * self.rng.random_range(1..=16);
            let withdrawal = vec![AccountOp::Unreserve(milli)];
            return vec![(bank[from], withdrawal), (bank[to], vec![AccountOp::Reserve(milli)])];
        }
        let others = of_kind(false);
        let account = others[self.rng.random_range(0..others.len())];
        let count = if self.rng.random_ratio(1, 8) { self.rng.random_range(2..=4) } else { 1 };
        let mut account_state = estimates[account].clone();
        let mut ops = Vec::new();
        for _ in 0..count {
            let op = choose_op(&account_state, &mut self.rng);
            account_state = account_state.apply(op).unwrap_or(account_state);
            ops.push(op);
        }
        vec![(account, ops)]
    }

    /// Sends a write, retrying while that is safe, and records its result.
    async fn write(&mut self, batch: WriteBatch) {
        let (path, body) = requests::call(&self.state.workload, &self.state.accounts, &batch);
        let key = self.state.key(&mut self.rng);
        let mut unknown_since = None;
        loop {
            let sent = self.state.now();
            let client = self.state.client.clone();
            let reply = client.send_with_reply(&self.target, path, key.as_deref(), &body).await;
            let ended = self.state.now();
            let begun = unknown_since.unwrap_or(sent);
            if batch.iter().any(|(_, ops)| adds_data(ops)) {
                self.state.additions.lock().count(&reply.outcome, begun);
            }
            let result = match &reply.outcome {
                Outcome::Accepted => WriteResult::Accepted,
                Outcome::Refused { status, text } if is_inconclusive(*status, text) => {
                    return self.record_if_unknown(&batch, unknown_since);
                }
                Outcome::Refused { text, .. } => {
                    if !batch.iter().any(|(_, ops)| depends_on_state(ops)) {
                        let text = format!("{batch:?} was refused: {text}");
                        self.state.violations.lock().push(text);
                    }
                    WriteResult::Refused
                }
                Outcome::NotExecuted { leader } => {
                    if self.state.is_stopped() {
                        return self.record_if_unknown(&batch, unknown_since);
                    }
                    self.switch_master(leader.clone()).await;
                    continue;
                }
                Outcome::Unknown { .. } => {
                    unknown_since = Some(begun);
                    self.switch_master(None).await;
                    if key.is_some() && !self.state.is_stopped() {
                        continue;
                    }
                    return self.record_if_unknown(&batch, unknown_since);
                }
            };
            self.record_write(&batch, result, begun, Some(ended));
            let keyed = |key| KeyedCall { master: self.target.clone(), path, key, body, reply };
            return self.replay_keyed(key.map(keyed)).await;
        }
    }

    /// Replays the last keyed call if the master has changed, and sometimes the new one.
    async fn replay_keyed(&mut self, new: Option<KeyedCall>) {
        if let Some(old) = self.last_keyed.take_if(|old| old.master != self.target) {
            self.replay(&old).await;
        }
        if let Some(new) = new {
            if self.rng.random_ratio(1, 4) {
                self.replay(&new).await;
            }
            self.last_keyed = Some(new);
        }
    }

    /// Checks that a replayed call gets the same response.
    async fn replay(&self, keyed: &KeyedCall) {
        let KeyedCall { path, key, body, reply: first, .. } = keyed;
        let again = self.state.client.send_with_reply(&self.target, path, Some(key), body).await;
        if let Outcome::NotExecuted { .. } | Outcome::Unknown { .. } = again.outcome {
            return;
        }
        let differs = (again != *first).then(|| format!("key {key}: {first:?}, then {again:?}"));
        self.state.record.record_checks(Invariant::IdempotentKeys, 1, differs.as_slice());
        self.state.violations.lock().extend(differs);
    }

    fn record_if_unknown(&mut self, batch: &WriteBatch, unknown_since: Option<Duration>) {
        if let Some(begun) = unknown_since {
            self.record_write(batch, WriteResult::Unknown, begun, None);
        }
    }

    fn record_write(
        &mut self,
        batch: &WriteBatch,
        result: WriteResult,
        begun: Duration,
        ended: Option<Duration>,
    ) {
        if result == WriteResult::Accepted {
            let mut estimates = self.state.estimates.lock();
            for (account, ops) in batch {
                if let Some(account_state) = estimates[*account].apply_all(ops) {
                    estimates[*account] = account_state;
                }
            }
        }
        // Record a rejection only for the account whose state can have caused it.
        let calls = batch
            .iter()
            .filter(|(_, ops)| result != WriteResult::Refused || depends_on_state(ops))
            .map(|(account, ops)| (*account, Call::Write { ops: ops.clone(), result }))
            .collect();
        self.recorded.push(RecordedCall { calls, begun, ended });
    }

    /// Switches to the leader, or to the next master that responds.
    async fn switch_master(&mut self, leader: Option<String>) {
        if let Some(leader) = leader
            && self.state.is_up(&leader).await
        {
            self.target = leader;
            return;
        }
        while !self.state.is_stopped() {
            self.target = self.state.workload.next_master(&self.target);
            wait::sleep(RETRY_DELAY).await;
            if self.state.is_up(&self.target).await {
                return;
            }
        }
    }
}

/// Returns whether an account's state can invalidate these operations; RESERVE always fits.
fn depends_on_state(ops: &[AccountOp]) -> bool {
    ops.iter().any(|op| !matches!(op, AccountOp::Reserve(_)))
}

fn adds_data(ops: &[AccountOp]) -> bool {
    ops.iter().any(|op| {
        matches!(op, AccountOp::Reserve(_) | AccountOp::Create { .. } | AccountOp::Grow { .. })
    })
}

fn is_inconclusive(status: u16, text: &str) -> bool {
    matches!(status, TOO_MANY_KEYS | DISK_FULL) || text.contains(NO_AGENT)
}

/// Chooses an operation that is valid in `account_state`.
fn choose_op(account_state: &Account, rng: &mut StdRng) -> AccountOp {
    let amount = |rng: &mut StdRng, max: i64| {
        UNIT_MILLI * rng.random_range(1..=(max / UNIT_MILLI).clamp(1, 16))
    };
    let volume = rng.random_range(1..=VOLUMES);
    match (account_state.volumes.get(&volume), rng.random_range(0..6)) {
        (_, 0 | 1) if account_state.balance < BALANCE_MAX_MILLI => {
            AccountOp::Reserve(amount(rng, BALANCE_MAX_MILLI))
        }
        (_, 0..=2) => AccountOp::Unreserve(amount(rng, account_state.balance)),
        (None, _) => AccountOp::Create { volume, milli: amount(rng, account_state.balance) },
        (Some(milli), 3) => AccountOp::Destroy { volume, milli: *milli },
        (Some(milli), 4) if *milli > UNIT_MILLI => {
            AccountOp::Shrink { volume, milli: *milli, by: amount(rng, milli - UNIT_MILLI) }
        }
        (Some(milli), _) => {
            AccountOp::Grow { volume, milli: *milli, by: amount(rng, account_state.balance) }
        }
    }
}
