//! A storm worker: a closed-loop client that writes to one account, transfers between two agents,
//! or reads all accounts. It records every call for the linearizability checker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::Value;
use tokio::sync::watch;

use super::requests;
use crate::check::account::{Account, Call, Move, Told};
use crate::client::{Client, Outcome, Reply, wait};
use crate::drills::workload::Workload;
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;

/// Granularity of amounts, in thousandths of a MB.
const UNIT_MILLI: i64 = 250;

/// Balance above which a worker stops adding to an account.
const RICH_MILLI: i64 = 24_000;

/// Volumes of an account.
const VOLUMES: u8 = 2;

/// Delay before trying the next master.
const PAUSE: Duration = Duration::from_millis(20);

/// Rejections that are independent of an account's state: the agent is unreachable, or the key
/// table or a disk is full.
const NO_AGENT: &str = "No agent found with specified ID";
const TOO_MANY_KEYS: u16 = 429;
const DISK_FULL: u16 = 507;

/// The idempotency key budget per run and per second. Masters keep 20,000 keys per principal for an
/// hour, which must last for all drills of a campaign.
const KEYS_A_RUN: f64 = 2_000.0;
const KEYS_A_SECOND: f64 = 2.0;

/// A rate limiter that spreads the key budget over a run.
#[derive(Debug)]
pub(super) struct Keys {
    /// Interval at which another key becomes available.
    interval: Duration,
    used: AtomicU32,
}

impl Keys {
    pub(super) fn for_run(time: Duration) -> Self {
        let keys = KEYS_A_RUN + KEYS_A_SECOND * time.as_secs_f64();
        Self { interval: time.div_f64(keys), used: AtomicU32::new(0) }
    }

    /// Takes a key if one is available.
    fn take(&self, now: Duration) -> bool {
        let next = |used| (self.interval * used <= now).then_some(used + 1);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

/// The location of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// Index of the agent.
    pub(super) agent: usize,
    /// Label of its reservations.
    pub(super) label: String,
    /// Whether only transfers between agents change it.
    pub(super) is_bank: bool,
}

/// The instruction that workers follow after their current call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hours {
    /// Continue.
    Open,
    /// Wait.
    Break,
    /// Exit.
    Closed,
}

/// The state that a round's workers share.
#[derive(Debug)]
pub(super) struct Town {
    pub(super) client: Client,
    pub(super) workload: Arc<Workload>,
    /// The agents' addresses.
    pub(super) agents: Vec<String>,
    pub(super) accounts: Vec<Place>,
    /// Prefix of the accounts' labels.
    pub(super) prefix: String,
    /// The last known account states; used only to choose operations that are likely to be valid.
    pub(super) rumours: Mutex<Vec<Account>>,
    pub(super) keys: Arc<Keys>,
    pub(super) record: Record,
    pub(super) epoch: Instant,
    pub(super) hours: watch::Sender<Hours>,
    /// Violations that workers detected directly.
    pub(super) complaints: Mutex<Vec<String>>,
}

/// One call, with its result on each account that it touched.
#[derive(Debug, Clone)]
pub(super) struct Done {
    pub(super) calls: Vec<(usize, Call)>,
    pub(super) begun: Duration,
    pub(super) ended: Option<Duration>,
}

impl Town {
    pub(super) fn announce(&self, hours: Hours) {
        self.hours.send_replace(hours);
        match hours {
            Hours::Open => self.record.load_begins(),
            Hours::Break | Hours::Closed => self.record.load_ends(),
        }
    }

    fn is_closed(&self) -> bool {
        *self.hours.borrow() == Hours::Closed
    }

    /// Waits while the workers are paused; returns whether to continue.
    async fn is_open(&self) -> bool {
        let mut hours = self.hours.subscribe();
        hours.wait_for(|it| *it != Hours::Break).await.is_ok_and(|it| *it == Hours::Open)
    }

    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// Checks that a master responds, since a call to a dead one only adds an unknown outcome.
    async fn answers(&self, master: &str) -> bool {
        self.client.text(master, "/health").await.is_ok()
    }

    /// Returns a fresh idempotency key for one call in 16, within the budget.
    fn key(&self, rng: &mut StdRng) -> Option<String> {
        (rng.random_ratio(1, 16) && self.keys.take(self.now()))
            .then(|| format!("{}{:x}", self.prefix, rng.random::<u64>()))
    }
}

pub(super) struct Customer {
    town: Arc<Town>,
    rng: StdRng,
    target: String,
    done: Vec<Done>,
    receipt: Option<Receipt>,
}

/// A keyed call and its response, kept to replay on the next leader.
struct Receipt {
    master: String,
    path: &'static str,
    key: String,
    body: Value,
    reply: Reply,
}

/// Operations on accounts, to be executed atomically.
type Wish = Vec<(usize, Vec<Move>)>;

impl Customer {
    pub(super) fn new(town: Arc<Town>, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let masters = &town.workload.masters;
        let target = masters[rng.random_range(0..masters.len())].clone();
        Self { town, rng, target, done: Vec::new(), receipt: None }
    }

    pub(super) async fn run(mut self) -> Vec<Done> {
        while self.town.is_open().await {
            if self.rng.random_ratio(1, 16) {
                self.look().await;
            } else {
                let wish = self.wish();
                self.ask(wish).await;
            }
        }
        self.done
    }

    /// Reads all accounts in one call.
    async fn look(&mut self) {
        let begun = self.town.now();
        let found = self.town.client.get(&self.target, "/slaves").await;
        let ended = Some(self.town.now());
        let Ok(slaves) = found else {
            // This master is down or not the leader.
            return self.go_elsewhere(None).await;
        };
        let Town { accounts, agents, prefix, .. } = self.town.as_ref();
        match requests::read(&slaves, agents, accounts, prefix) {
            Ok(found) => {
                self.town.record.read();
                self.town.rumours.lock().clone_from(&found);
                let calls = found.into_iter().map(Call::Seen).enumerate().collect();
                self.done.push(Done { calls, begun, ended });
            }
            Err(error) => self.town.complaints.lock().push(format!("/slaves: {error:#}")),
        }
    }

    fn wish(&mut self) -> Wish {
        let rumours = self.town.rumours.lock().clone();
        let of_kind = |is_bank: bool| {
            let accounts = self.town.accounts.iter().enumerate();
            let places = accounts.filter(|(_, place)| place.is_bank == is_bank);
            places.map(|(place, _)| place).collect::<Vec<usize>>()
        };
        let bank = of_kind(true);
        if bank.len() > 1 && self.rng.random_ratio(1, 8) {
            let from = self.rng.random_range(0..bank.len());
            let to = (from + self.rng.random_range(1..bank.len())) % bank.len();
            let milli = UNIT_MILLI * self.rng.random_range(1..=16);
            let out = vec![Move::Unreserve(milli)];
            return vec![(bank[from], out), (bank[to], vec![Move::Reserve(milli)])];
        }
        let others = of_kind(false);
        let account = others[self.rng.random_range(0..others.len())];
        let count = if self.rng.random_ratio(1, 8) { self.rng.random_range(2..=4) } else { 1 };
        let mut held = rumours[account].clone();
        let mut moves = Vec::new();
        for _ in 0..count {
            let by = likely(&held, &mut self.rng);
            held = held.moved(by).unwrap_or(held);
            moves.push(by);
        }
        vec![(account, moves)]
    }

    /// Sends a write, retrying while that is safe, and records its result.
    async fn ask(&mut self, wish: Wish) {
        let (path, body) = requests::call(&self.town.workload, &self.town.accounts, &wish);
        let key = self.town.key(&mut self.rng);
        let mut unsure_since = None;
        loop {
            let sent = self.town.now();
            let client = self.town.client.clone();
            let reply = client.ask(&self.target, path, key.as_deref(), &body).await;
            let ended = self.town.now();
            let begun = unsure_since.unwrap_or(sent);
            let told = match &reply.outcome {
                Outcome::Accepted => Told::Done,
                Outcome::Refused { status, text } if says_nothing(*status, text) => {
                    return self.give_up(&wish, unsure_since);
                }
                Outcome::Refused { text, .. } => {
                    if !wish.iter().any(|(_, moves)| can_hinder(moves)) {
                        let text = format!("{wish:?} was refused: {text}");
                        self.town.complaints.lock().push(text);
                    }
                    Told::Refused
                }
                Outcome::NotExecuted { leader } => {
                    if self.town.is_closed() {
                        return self.give_up(&wish, unsure_since);
                    }
                    self.go_elsewhere(leader.clone()).await;
                    continue;
                }
                Outcome::Unknown { .. } => {
                    unsure_since = Some(begun);
                    self.go_elsewhere(None).await;
                    if key.is_some() && !self.town.is_closed() {
                        continue;
                    }
                    return self.give_up(&wish, unsure_since);
                }
            };
            self.remember(&wish, told, begun, Some(ended));
            let receipt = |key| Receipt { master: self.target.clone(), path, key, body, reply };
            return self.compare_receipts(key.map(receipt)).await;
        }
    }

    /// Replays the last keyed call if the master has changed, and sometimes the new one.
    async fn compare_receipts(&mut self, new: Option<Receipt>) {
        if let Some(old) = self.receipt.take_if(|old| old.master != self.target) {
            self.ask_again(&old).await;
        }
        if let Some(new) = new {
            if self.rng.random_ratio(1, 4) {
                self.ask_again(&new).await;
            }
            self.receipt = Some(new);
        }
    }

    /// Checks that a replayed call gets the same response.
    async fn ask_again(&self, receipt: &Receipt) {
        let Receipt { path, key, body, reply: first, .. } = receipt;
        let again = self.town.client.ask(&self.target, path, Some(key), body).await;
        if let Outcome::NotExecuted { .. } | Outcome::Unknown { .. } = again.outcome {
            return;
        }
        let differs = (again != *first).then(|| format!("key {key}: {first:?}, then {again:?}"));
        self.town.record.checked(Invariant::KeysAnswerOnce, 1, differs.as_slice());
        self.town.complaints.lock().extend(differs);
    }

    fn give_up(&mut self, wish: &Wish, unsure_since: Option<Duration>) {
        if let Some(begun) = unsure_since {
            self.remember(wish, Told::Unknown, begun, None);
        }
    }

    fn remember(&mut self, wish: &Wish, told: Told, begun: Duration, ended: Option<Duration>) {
        if told == Told::Done {
            let mut rumours = self.town.rumours.lock();
            for (account, moves) in wish {
                if let Some(held) = rumours[*account].moved_by(moves) {
                    rumours[*account] = held;
                }
            }
        }
        // Record a rejection only for the account whose state can have caused it.
        let calls = wish
            .iter()
            .filter(|(_, moves)| told != Told::Refused || can_hinder(moves))
            .map(|(account, moves)| (*account, Call::Asked { moves: moves.clone(), told }))
            .collect();
        self.done.push(Done { calls, begun, ended });
    }

    /// Switches to the leader, or to the next master that responds.
    async fn go_elsewhere(&mut self, leader: Option<String>) {
        if let Some(leader) = leader
            && self.town.answers(&leader).await
        {
            self.target = leader;
            return;
        }
        while !self.town.is_closed() {
            self.target = self.town.workload.after(&self.target);
            wait::some(PAUSE).await;
            if self.town.answers(&self.target).await {
                return;
            }
        }
    }
}

/// Returns whether an account's state can invalidate these operations; RESERVE always fits.
fn can_hinder(moves: &[Move]) -> bool {
    moves.iter().any(|by| !matches!(by, Move::Reserve(_)))
}

fn says_nothing(status: u16, text: &str) -> bool {
    matches!(status, TOO_MANY_KEYS | DISK_FULL) || text.contains(NO_AGENT)
}

/// Chooses an operation that is valid in the state `held`.
fn likely(held: &Account, rng: &mut StdRng) -> Move {
    let amount = |rng: &mut StdRng, most: i64| {
        UNIT_MILLI * rng.random_range(1..=(most / UNIT_MILLI).clamp(1, 16))
    };
    let volume = rng.random_range(1..=VOLUMES);
    match (held.volumes.get(&volume), rng.random_range(0..6)) {
        (_, 0 | 1) if held.plain < RICH_MILLI => Move::Reserve(amount(rng, RICH_MILLI)),
        (_, 0..=2) => Move::Unreserve(amount(rng, held.plain)),
        (None, _) => Move::Create { volume, milli: amount(rng, held.plain) },
        (Some(milli), 3) => Move::Destroy { volume, milli: *milli },
        (Some(milli), 4) if *milli > UNIT_MILLI => {
            Move::Shrink { volume, milli: *milli, by: amount(rng, milli - UNIT_MILLI) }
        }
        (Some(milli), _) => Move::Grow { volume, milli: *milli, by: amount(rng, held.plain) },
    }
}
