//! The accounts of a storm and their call histories. It checks linearizability, that transfers
//! conserve the bank's total, and that agents and disks match the leader. Each account is idle
//! every other round, so that calls with unknown outcome settle before it is used again.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use linearizability::account::{Account, AccountOp, Call, WriteResult};
use linearizability::{Entry, Verdict};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use super::export::HistoryFile;
use super::requests;
use super::worker::{AccountAddress, KeyBudget, Phase, RecordedCall, StormState};
use crate::client::{Client, Outcome, observe};
use crate::cluster::disk;
use crate::cluster::disk::Contents;
use crate::drills::cleanup::remove_all;
use crate::drills::fixture::Fixture;
use crate::report::record::invariant::Invariant;

/// Accounts per agent and shift, in addition to the bank account.
const ACCOUNTS: usize = 4;

/// Initial balance of each bank account, in thousandths of a MB.
const BANK_MILLI: i64 = 400_000;

/// Timeout of a worker's call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

struct TrackedAccount {
    address: AccountAddress,
    /// Accounts of one shift are used in every other round.
    shift: usize,
    /// The state at the start of its active round.
    initial: Account,
    /// The state observed after the last recovery.
    observed: Account,
    /// The calls since the start of its active round.
    calls: Vec<Entry<Call>>,
}

/// All accounts of a drill.
pub(super) struct Ledger {
    accounts: Vec<TrackedAccount>,
    prefix: String,
    keys: Arc<KeyBudget>,
    epoch: Instant,
    history: HistoryFile,
}

impl Ledger {
    /// Creates empty accounts on every agent, for a run of duration `time`.
    pub(super) fn open(fixture: &Fixture, time: Duration, history: HistoryFile) -> Self {
        let prefix = format!("x{}", fixture.run_prefix);
        let mut tracked = Vec::new();
        for shift in 0..2 {
            for agent in 0..fixture.workload.agents.len() {
                for number in 0..=ACCOUNTS {
                    let label = format!("{prefix}{shift}{agent}{number}");
                    let address = AccountAddress { agent, label, is_bank: number == 0 };
                    let (initial, observed) = (Account::default(), Account::default());
                    tracked.push(TrackedAccount {
                        address,
                        shift,
                        initial,
                        observed,
                        calls: Vec::new(),
                    });
                }
            }
        }
        let keys = Arc::new(KeyBudget::for_run(time));
        Self { accounts: tracked, prefix, keys, epoch: Instant::now(), history }
    }

    /// Reserves the initial balance of each bank account.
    pub(super) async fn fill_bank(&mut self, fixture: &Fixture) -> anyhow::Result<()> {
        let mut target = fixture.leader_address().await?;
        for tracked in self.accounts.iter_mut().filter(|tracked| tracked.address.is_bank) {
            let (ops, begun) = (vec![AccountOp::Reserve(BANK_MILLI)], self.epoch.elapsed());
            let batch = [(0, ops.clone())];
            let addresses = std::slice::from_ref(&tracked.address);
            let (_, body) = requests::call(&fixture.workload, addresses, &batch);
            let answer = fixture.workload.attempt(&mut target, &body).await?;
            if answer.outcome != Outcome::Accepted {
                bail!("disk for the bank: {:?}", answer.outcome);
            }
            let call = Call::Write { ops, result: WriteResult::Accepted };
            let entry = Entry { call, begun, ended: Some(self.epoch.elapsed()) };
            self.history.append(&tracked.address.label, &entry)?;
            tracked.initial.balance = BANK_MILLI;
            tracked.observed.balance = BANK_MILLI;
        }
        Ok(())
    }

    /// Builds the state that a round's workers share.
    pub(super) fn shared_state(
        &self,
        fixture: &Fixture,
        round: usize,
    ) -> anyhow::Result<Arc<StormState>> {
        let of_shift = || self.accounts.iter().filter(|tracked| tracked.shift == round % 2);
        let agents = fixture.cluster.layout().agents.iter().map(|agent| agent.http.clone());
        Ok(Arc::new(StormState {
            client: fixture.workload.client.with_timeout(CALL_TIMEOUT)?,
            workload: Arc::clone(&fixture.workload),
            agents: agents.collect(),
            accounts: of_shift().map(|tracked| tracked.address.clone()).collect(),
            prefix: self.prefix.clone(),
            estimates: Mutex::new(of_shift().map(|tracked| tracked.initial.clone()).collect()),
            keys: Arc::clone(&self.keys),
            record: fixture.record.clone(),
            epoch: self.epoch,
            phase: watch::Sender::new(Phase::Paused),
            additions: Mutex::default(),
            violations: Mutex::new(Vec::new()),
        }))
    }

    /// Adds a round's calls to the histories of their accounts.
    pub(super) fn add_calls(
        &mut self,
        round: usize,
        recorded: &[RecordedCall],
    ) -> anyhow::Result<()> {
        let mut used: Vec<&mut TrackedAccount> =
            self.accounts.iter_mut().filter(|tracked| tracked.shift == round % 2).collect();
        for RecordedCall { calls, begun, ended } in recorded {
            for (account, call) in calls {
                let entry = Entry { call: call.clone(), begun: *begun, ended: *ended };
                self.history.append(&used[*account].address.label, &entry)?;
                used[*account].calls.push(entry);
            }
        }
        Ok(())
    }

    /// Checks the calls that were added in this round, after the cluster has recovered.
    pub(super) async fn check(
        &mut self,
        fixture: &Fixture,
        round: usize,
        recorded: &[RecordedCall],
    ) -> anyhow::Result<Vec<String>> {
        let count = recorded.len();
        let mut violations = self.check_bank(fixture, round, recorded);
        let (found, mismatches) = self.observe_accounts(fixture).await?;
        violations.extend(mismatches);
        let now = self.epoch.elapsed();
        let mut searches = Vec::new();
        for (tracked, found) in self.accounts.iter_mut().zip(found) {
            let entry = Entry { call: Call::Read(found.clone()), begun: now, ended: Some(now) };
            self.history.append(&tracked.address.label, &entry)?;
            tracked.calls.push(entry);
            let was_idle = tracked.shift != round % 2;
            // An idle account that has not changed was already checked.
            if !was_idle || found != tracked.observed {
                let (state, calls) = (tracked.initial.clone(), tracked.calls.clone());
                let search = move || (state.check(&calls), calls);
                searches.push((tracked.address.label.clone(), tokio::task::spawn_blocking(search)));
            }
            if was_idle {
                tracked.initial = found.clone();
                tracked.calls.clear();
            }
            tracked.observed = found;
        }
        let mut not_linearizable = Vec::new();
        let mut undecided = Vec::new();
        for (label, search) in searches {
            let (verdict, calls) = search.await.context("a search panicked")?;
            if verdict == Verdict::Linearizable {
                continue;
            }
            let path = fixture.cluster.dir().join(format!("calls-{label}.txt"));
            fs::write(&path, format_calls(&calls))?;
            if let Verdict::NotLinearizable(text) = verdict {
                not_linearizable.push(format!("{label}: {text}; all calls: {}", path.display()));
            } else {
                undecided.push(format!(
                    "{label}: undecided: the linearizability search hit its limit, so these calls \
                     are not verified: {}",
                    path.display()
                ));
            }
        }
        let is_decided = usize::from(undecided.is_empty());
        fixture.record.record_checks(
            Invariant::Linearizable,
            count * is_decided,
            &not_linearizable,
        );
        violations.extend(not_linearizable);
        violations.extend(undecided);
        Ok(violations)
    }

    /// Checks that every read shows the same total across the bank accounts.
    fn check_bank(
        &self,
        fixture: &Fixture,
        round: usize,
        recorded: &[RecordedCall],
    ) -> Vec<String> {
        let of_shift = self.accounts.iter().filter(|tracked| tracked.shift == round % 2);
        let is_bank: Vec<bool> = of_shift.map(|tracked| tracked.address.is_bank).collect();
        let banks = is_bank.iter().filter(|is_bank| **is_bank).count();
        let wanted = BANK_MILLI * i64::try_from(banks).unwrap_or(i64::MAX);
        let mut reads = 0;
        let mut violations = Vec::new();
        for RecordedCall { calls, .. } in recorded {
            let seen = calls.iter().filter_map(|(account, call)| match call {
                Call::Read(state) if is_bank[*account] => Some(state.balance),
                Call::Read(_) | Call::Write { .. } => None,
            });
            let seen: Vec<i64> = seen.collect();
            if seen.is_empty() {
                continue;
            }
            reads += 1;
            if seen.iter().sum::<i64>() != wanted {
                violations.push(format!("a read shows {seen:?} in the bank, not {wanted} in all"));
            }
        }
        fixture.record.record_checks(Invariant::TransfersAtomic, reads, &violations);
        violations
    }

    /// Reads every account from the leader, and compares it with the agents and their disks.
    async fn observe_accounts(
        &self,
        fixture: &Fixture,
    ) -> anyhow::Result<(Vec<Account>, Vec<String>)> {
        let client = &fixture.workload.client;
        let leader = fixture.leader_address().await?;
        let slaves = read(client, &leader).await?;
        let agents: Vec<String> =
            fixture.cluster.layout().agents.iter().map(|agent| agent.http.clone()).collect();
        let addresses: Vec<AccountAddress> =
            self.accounts.iter().map(|tracked| tracked.address.clone()).collect();
        let found = requests::read(&slaves, &agents, &addresses, &self.prefix)?;
        let mut differing = Vec::new();
        let mut mismatched = Vec::new();
        let mut volumes = 0;
        for (agent, http) in agents.iter().enumerate() {
            let name = &fixture.cluster.layout().agents[agent].name;
            let on_agent = observe::agent(client, http, &self.prefix).await?;
            let mut wanted = BTreeSet::new();
            for (place, state) in addresses.iter().zip(&found).filter(|(p, _)| p.agent == agent) {
                let agent_state = requests::account(on_agent.get(&place.label), &place.label)?;
                if agent_state != *state {
                    let text = format!(
                        "{name} holds {agent_state:?} under {}, not {state:?}",
                        place.label
                    );
                    differing.push(text);
                }
                wanted
                    .extend(state.volumes.keys().map(|number| format!("{}-{number}", place.label)));
            }
            let on_disk = disk::volumes(&fixture.work_dir(agent), &self.prefix)?;
            volumes += wanted.len();
            let tracked = on_disk.iter().filter(|(_, state)| **state == Contents::Empty);
            let tracked: BTreeSet<String> = tracked.map(|(id, _)| id.clone()).collect();
            let mismatches = wanted.symmetric_difference(&tracked);
            mismatched
                .extend(mismatches.map(|id| format!("{name}: volume {id}: {:?}", on_disk.get(id))));
        }
        fixture.record.record_checks(Invariant::AgentsAgree, addresses.len(), &differing);
        fixture.record.record_checks(Invariant::VolumesKeepData, volumes, &mismatched);
        differing.extend(mismatched);
        Ok((found, differing))
    }

    /// Removes the volumes and reservations of all accounts.
    pub(super) async fn close(&self, fixture: &Fixture) -> anyhow::Result<()> {
        remove_all(&fixture.workload.client, &fixture.cluster, &self.prefix).await
    }
}

async fn read(client: &Client, address: &str) -> anyhow::Result<Value> {
    client.get(address, "/slaves").await.map_err(|error| anyhow::anyhow!("{error}"))
}

/// Formats an account's calls in the order in which they were sent.
fn format_calls(calls: &[Entry<Call>]) -> String {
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
