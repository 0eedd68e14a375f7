//! The accounts of a storm and their call histories. It checks linearizability, that transfers
//! conserve the bank's total, and that agents and disks match the leader. Each account is idle
//! every other round, so that calls with unknown outcome settle before it is used again.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use super::requests;
use super::worker::{Done, Hours, Keys, Place, Town};
use crate::check::account::{Account, Call, Move};
use crate::check::linearizability;
use crate::check::linearizability::{Entry, Verdict};
use crate::client::{Client, Outcome, observe};
use crate::cluster::disk;
use crate::cluster::disk::Contents;
use crate::drills::cleanup::sweep;
use crate::drills::fixture::Ground;
use crate::report::record::invariant::Invariant;

/// Accounts per agent and shift, in addition to the bank account.
const ACCOUNTS: usize = 4;

/// Initial balance of each bank account, in thousandths of a MB.
const BANK_MILLI: i64 = 400_000;

/// Timeout of a worker's call.
const CALL_TIME: Duration = Duration::from_secs(3);

struct Kept {
    place: Place,
    /// Accounts of one shift are used in every other round.
    shift: usize,
    /// The state at the start of its active round.
    held: Account,
    /// The state observed after the last recovery.
    seen: Account,
    /// The calls since the start of its active round.
    calls: Vec<Entry<Call>>,
}

/// All accounts of a drill.
pub(super) struct Books {
    kept: Vec<Kept>,
    prefix: String,
    keys: Arc<Keys>,
    epoch: Instant,
}

impl Books {
    /// Creates empty accounts on every agent, for a run of duration `time`.
    pub(super) fn open(ground: &Ground, time: Duration) -> Self {
        let prefix = format!("x{}", ground.run);
        let mut kept = Vec::new();
        for shift in 0..2 {
            for agent in 0..ground.workload.agents.len() {
                for number in 0..=ACCOUNTS {
                    let label = format!("{prefix}{shift}{agent}{number}");
                    let place = Place { agent, label, is_bank: number == 0 };
                    let (held, seen) = (Account::default(), Account::default());
                    kept.push(Kept { place, shift, held, seen, calls: Vec::new() });
                }
            }
        }
        let keys = Arc::new(Keys::for_run(time));
        Self { kept, prefix, keys, epoch: Instant::now() }
    }

    /// Reserves the initial balance of each bank account.
    pub(super) async fn fill_bank(&mut self, ground: &Ground) -> anyhow::Result<()> {
        let mut target = ground.leader_address().await?;
        for kept in self.kept.iter_mut().filter(|kept| kept.place.is_bank) {
            let moves = [(0, vec![Move::Reserve(BANK_MILLI)])];
            let places = std::slice::from_ref(&kept.place);
            let (_, body) = requests::call(&ground.workload, places, &moves);
            let answer = ground.workload.attempt(&mut target, &body).await?;
            if answer.outcome != Outcome::Accepted {
                bail!("disk for the bank: {:?}", answer.outcome);
            }
            kept.held.plain = BANK_MILLI;
            kept.seen.plain = BANK_MILLI;
        }
        Ok(())
    }

    /// Builds the state that a round's workers share.
    pub(super) fn town(&self, ground: &Ground, round: usize) -> anyhow::Result<Arc<Town>> {
        let of_shift = || self.kept.iter().filter(|kept| kept.shift == round % 2);
        let agents = ground.cluster.layout().agents.iter().map(|agent| agent.http.clone());
        Ok(Arc::new(Town {
            client: ground.workload.client.within(CALL_TIME)?,
            workload: Arc::clone(&ground.workload),
            agents: agents.collect(),
            accounts: of_shift().map(|kept| kept.place.clone()).collect(),
            prefix: self.prefix.clone(),
            rumours: Mutex::new(of_shift().map(|kept| kept.held.clone()).collect()),
            keys: Arc::clone(&self.keys),
            record: ground.record.clone(),
            epoch: self.epoch,
            hours: watch::Sender::new(Hours::Break),
            complaints: Mutex::new(Vec::new()),
        }))
    }

    /// Checks all of a round's responses, after the cluster has recovered.
    pub(super) async fn judge(
        &mut self,
        ground: &Ground,
        round: usize,
        done: Vec<Done>,
    ) -> anyhow::Result<Vec<String>> {
        let count = done.len();
        let mut violations = self.check_bank(ground, round, &done);
        let used: Vec<usize> =
            (0..self.kept.len()).filter(|place| self.kept[*place].shift == round % 2).collect();
        for Done { calls, begun, ended } in done {
            for (account, call) in calls {
                self.kept[used[account]].calls.push(Entry { call, begun, ended });
            }
        }
        let (found, wrong) = self.look(ground).await?;
        violations.extend(wrong);
        let now = self.epoch.elapsed();
        let mut searches = Vec::new();
        for (kept, found) in self.kept.iter_mut().zip(found) {
            kept.calls.push(Entry {
                call: Call::Seen(found.clone()),
                begun: now,
                ended: Some(now),
            });
            let has_rested = kept.shift != round % 2;
            // An idle account that has not changed was already checked.
            if !has_rested || found != kept.seen {
                let (held, calls) = (kept.held.clone(), kept.calls.clone());
                let search = move || (linearizability::explain(&held, &calls), calls);
                searches.push((kept.place.label.clone(), tokio::task::spawn_blocking(search)));
            }
            if has_rested {
                kept.held = found.clone();
                kept.calls.clear();
            }
            kept.seen = found;
        }
        let mut impossible = Vec::new();
        let mut undecided = 0;
        for (label, search) in searches {
            let (verdict, calls) = search.await.context("a search panicked")?;
            if verdict == Verdict::Explained {
                continue;
            }
            let path = ground.cluster.dir().join(format!("calls-{label}.txt"));
            fs::write(&path, listing(&calls))?;
            if let Verdict::Impossible(text) = verdict {
                impossible.push(format!("{label}: {text}; all calls: {}", path.display()));
            } else {
                tracing::warn!("the linearizability search hit its limit: {}", path.display());
                undecided += 1;
            }
        }
        let is_judged = usize::from(undecided == 0);
        ground.record.checked(Invariant::Linearizable, count * is_judged, &impossible);
        violations.extend(impossible);
        Ok(violations)
    }

    /// Checks that every read shows the same total across the bank accounts.
    fn check_bank(&self, ground: &Ground, round: usize, done: &[Done]) -> Vec<String> {
        let of_shift = self.kept.iter().filter(|kept| kept.shift == round % 2);
        let is_bank: Vec<bool> = of_shift.map(|kept| kept.place.is_bank).collect();
        let banks = is_bank.iter().filter(|is_bank| **is_bank).count();
        let wanted = BANK_MILLI * i64::try_from(banks).unwrap_or(i64::MAX);
        let mut looks = 0;
        let mut violations = Vec::new();
        for Done { calls, .. } in done {
            let seen = calls.iter().filter_map(|(account, call)| match call {
                Call::Seen(held) if is_bank[*account] => Some(held.plain),
                Call::Seen(_) | Call::Asked { .. } => None,
            });
            let seen: Vec<i64> = seen.collect();
            if seen.is_empty() {
                continue;
            }
            looks += 1;
            if seen.iter().sum::<i64>() != wanted {
                violations.push(format!("a read shows {seen:?} in the bank, not {wanted} in all"));
            }
        }
        ground.record.checked(Invariant::TransfersWhole, looks, &violations);
        violations
    }

    /// Reads every account from the leader, and compares it with the agents and their disks.
    async fn look(&self, ground: &Ground) -> anyhow::Result<(Vec<Account>, Vec<String>)> {
        let client = &ground.workload.client;
        let leader = ground.leader_address().await?;
        let slaves = read(client, &leader).await?;
        let agents: Vec<String> =
            ground.cluster.layout().agents.iter().map(|agent| agent.http.clone()).collect();
        let places: Vec<Place> = self.kept.iter().map(|kept| kept.place.clone()).collect();
        let found = requests::read(&slaves, &agents, &places, &self.prefix)?;
        let mut differing = Vec::new();
        let mut astray = Vec::new();
        let mut volumes = 0;
        for (agent, http) in agents.iter().enumerate() {
            let name = &ground.cluster.layout().agents[agent].name;
            let there = observe::agent(client, http, &self.prefix).await?;
            let mut wanted = BTreeSet::new();
            for (place, held) in places.iter().zip(&found).filter(|(p, _)| p.agent == agent) {
                let own = requests::account(there.get(&place.label), &place.label)?;
                if own != *held {
                    let text = format!("{name} holds {own:?} under {}, not {held:?}", place.label);
                    differing.push(text);
                }
                wanted
                    .extend(held.volumes.keys().map(|number| format!("{}-{number}", place.label)));
            }
            let on_disk = disk::volumes(&ground.work_dir(agent), &self.prefix)?;
            volumes += wanted.len();
            let kept = on_disk.iter().filter(|(_, held)| **held == Contents::Empty);
            let kept: BTreeSet<String> = kept.map(|(id, _)| id.clone()).collect();
            let wrong = wanted.symmetric_difference(&kept);
            astray.extend(wrong.map(|id| format!("{name}: volume {id}: {:?}", on_disk.get(id))));
        }
        ground.record.checked(Invariant::AgentsAgree, places.len(), &differing);
        ground.record.checked(Invariant::VolumesKeepData, volumes, &astray);
        differing.extend(astray);
        Ok((found, differing))
    }

    /// Removes everything.
    pub(super) async fn close(&self, ground: &Ground) -> anyhow::Result<()> {
        sweep(&ground.workload.client, &ground.cluster, &self.prefix).await
    }
}

async fn read(client: &Client, address: &str) -> anyhow::Result<Value> {
    client.get(address, "/slaves").await.map_err(|error| anyhow::anyhow!("{error}"))
}

/// Formats an account's calls in the order in which they were sent.
fn listing(calls: &[Entry<Call>]) -> String {
    let mut calls: Vec<&Entry<Call>> = calls.iter().collect();
    calls.sort_by_key(|entry| entry.begun);
    let mut text = String::new();
    for Entry { call, begun, ended } in calls {
        let ended = ended.map_or("?".to_owned(), |ended| format!("{:.6}", ended.as_secs_f64()));
        // Writing to a string cannot fail.
        let _written = writeln!(text, "{:.6} {ended} {call:?}", begun.as_secs_f64());
    }
    text
}
