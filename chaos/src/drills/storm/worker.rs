//! A customer: one call at a time on one of the town's accounts, or a transfer between two agents,
//! or a look at all of them, for as long as the town is open. Remembers what each call came to.
//! Next: `wire.rs`.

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

/// Steps between amounts, in thousandths of a MB.
const UNIT_MILLI: i64 = 250;

/// Disk from which on an account is rather emptied than filled.
const RICH_MILLI: i64 = 24_000;

/// Volumes of an account.
const VOLUMES: u8 = 2;

/// Pause of a customer whom nobody serves.
const PAUSE: Duration = Duration::from_millis(20);

/// Refusals that say nothing of what is held: the agent is unreachable, or the table of keys or a
/// disk is full.
const NO_AGENT: &str = "No agent found with specified ID";
const TOO_MANY_KEYS: u16 = 429;
const DISK_FULL: u16 = 507;

/// Keys of a run, and more for each of its seconds. Masters keep 20,000 of one principal for an
/// hour, and that has to do for all storms of a campaign and the drills after them.
const KEYS_A_RUN: f64 = 2_000.0;
const KEYS_A_SECOND: f64 = 2.0;

/// The keys of a run, which last until its end.
#[derive(Debug)]
pub(super) struct Keys {
    /// Time after which there is one more.
    interval: Duration,
    used: AtomicU32,
}

impl Keys {
    pub(super) fn for_run(time: Duration) -> Self {
        let keys = KEYS_A_RUN + KEYS_A_SECOND * time.as_secs_f64();
        Self { interval: time.div_f64(keys), used: AtomicU32::new(0) }
    }

    /// Takes one, if there is one by now.
    fn take(&self, now: Duration) -> bool {
        let next = |used| (self.interval * used <= now).then_some(used + 1);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

/// Where an account is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// Place of the agent in the cluster's list.
    pub(super) agent: usize,
    /// Label of its reservations.
    pub(super) label: String,
    /// Whether only transfers between agents change it.
    pub(super) is_bank: bool,
}

/// What customers do after the call that they are at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hours {
    /// They make the next one.
    Open,
    /// They wait.
    Break,
    /// They leave.
    Closed,
}

/// What the customers of a round share.
#[derive(Debug)]
pub(super) struct Town {
    pub(super) client: Client,
    pub(super) workload: Arc<Workload>,
    /// Addresses on which the agents are known.
    pub(super) agents: Vec<String>,
    pub(super) accounts: Vec<Place>,
    /// Begin of all their labels.
    pub(super) prefix: String,
    /// What the accounts hold, as far as somebody saw; only to ask for what is likely possible.
    pub(super) rumours: Mutex<Vec<Account>>,
    pub(super) keys: Arc<Keys>,
    pub(super) record: Record,
    pub(super) epoch: Instant,
    pub(super) hours: watch::Sender<Hours>,
    /// What a customer found wrong by itself.
    pub(super) complaints: Mutex<Vec<String>>,
}

/// One call, and what it came to on each account that it touched.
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

    /// Waits for the end of a break.
    async fn is_open(&self) -> bool {
        let mut hours = self.hours.subscribe();
        hours.wait_for(|it| *it != Hours::Break).await.is_ok_and(|it| *it == Hours::Open)
    }

    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// A call to one that is away would only be one more that nobody knows the end of.
    async fn answers(&self, master: &str) -> bool {
        self.client.text(master, "/health").await.is_ok()
    }

    /// A key that nobody used, if there are any left.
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

/// A call under a key with its answer, for the next leader to confirm.
struct Receipt {
    master: String,
    path: &'static str,
    key: String,
    body: Value,
    reply: Reply,
}

/// What to ask for: moves on accounts, all together.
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

    /// Reads what all accounts hold, in one call.
    async fn look(&mut self) {
        let begun = self.town.now();
        let found = self.town.client.get(&self.target, "/slaves").await;
        let ended = Some(self.town.now());
        let Ok(slaves) = found else {
            // Not the leader, or nobody.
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

    /// Asks until the answer is known, or certainly not.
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

    /// Who has just answered is shown the last receipt of another master, and now and then its own.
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

    /// The same call under the same key must be answered the same.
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
        // A refusal is about the one account that can stand in the way of what was asked for.
        let calls = wish
            .iter()
            .filter(|(_, moves)| told != Told::Refused || can_hinder(moves))
            .map(|(account, moves)| (*account, Call::Asked { moves: moves.clone(), told }))
            .collect();
        self.done.push(Done { calls, begun, ended });
    }

    /// Goes on at the leader, or at the next master that answers anything.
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

/// Whether what an account holds can make these moves impossible: there is always more to reserve.
fn can_hinder(moves: &[Move]) -> bool {
    moves.iter().any(|by| !matches!(by, Move::Reserve(_)))
}

fn says_nothing(status: u16, text: &str) -> bool {
    matches!(status, TOO_MANY_KEYS | DISK_FULL) || text.contains(NO_AGENT)
}

/// A move that is possible if `held` is true.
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
