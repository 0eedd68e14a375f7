//! Drill `storm`: injects random, overlapping faults while many workers operate on shared accounts
//! of disk. All responses must be linearizable, and the cluster must recover by itself when the
//! faults end. `partitions`, `kill-storm` and `leader-hunt` run the same workload with one kind of
//! fault.
//!
//! - `fault.rs`: chooses, injects and heals faults
//! - `worker.rs`: the concurrent clients
//! - `requests.rs`: their API calls
//! - `ledger.rs`: the accounts and their checks
//! - `final_checks.rs`: checks of lists, metrics and logs
//! - `export.rs`: the history as a file
//! - `power_loss.rs`: the drill `power-loss`, with the same workload and checks
//! - `degraded/`, `disk_full/`: the drills `degraded` and `disk-full`, likewise

pub mod degraded;
pub mod disk_full;
mod export;
mod fault;
mod final_checks;
mod ledger;
pub mod power_loss;
mod requests;
mod worker;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::RngExt as _;
use tokio::task::JoinSet;

use self::export::HistoryFile;
use self::fault::{Fault, Targets};
use self::final_checks::Baseline;
use self::ledger::Ledger;
use self::worker::{Phase, RecordedCall, StormState, Worker};
use super::fixture::{DEADLINE, Fixture, Options};
use super::links;
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::network::Network;
use crate::report::count;
use crate::report::record::Counts;
use crate::report::record::invariant::Invariant;

/// Slots on each agent, with volumes that outlive many rounds.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 2;

/// Number of workers, each with its own connection.
const WORKERS: usize = 24;

/// Maximum duration of a round's fault phase.
const ROUND_TIME: Duration = Duration::from_secs(15);

/// The kinds of faults to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultMix {
    /// All kinds.
    Storm,
    /// Long network partitions.
    Partitions,
    /// Kills a master every two seconds.
    Kills,
    /// Kills each leader as soon as the previous one has restarted.
    LeaderHunt,
}

/// The drill's state in addition to the fixture.
struct Storm {
    fault_mix: FaultMix,
    /// Duration of a round's fault phase.
    round_time: Duration,
    /// `None` if the drill runs without a virtual network.
    network: Option<Network>,
}

/// The workload and its checks, which are independent of the faults.
struct Load {
    ledger: Ledger,
    baseline: Baseline,
    workers: usize,
}

/// Runs rounds for `time`, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options, time: Duration, fault_mix: FaultMix) -> anyhow::Result<Report> {
    let until = Instant::now() + time;
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.deadline = Some(until);
    let mut load = Load::new(&mut fixture, time, HistoryFile::default());
    let mut storm = Storm { fault_mix, round_time: time.min(ROUND_TIME), network: None };
    // A proxy would hide the immediate connection failure that follows a kill.
    if fault_mix != FaultMix::LeaderHunt {
        storm.network = links::set_up(&mut fixture).await?;
    }
    load.ledger.fill_bank(&fixture).await?;
    let tear_down = async |fixture: &mut Fixture, (storm, load): &mut (Storm, Load)| {
        load.ledger.close(fixture).await?;
        links::tear_down(fixture, storm.network.take()).await
    };
    Ok(fixture.run_rounds(usize::MAX, (storm, load), run_round, tear_down).await)
}

async fn run_round(
    fixture: &mut Fixture,
    (storm, load): &mut (Storm, Load),
    round: usize,
) -> anyhow::Result<Round> {
    load.run_round(fixture, round, async |fixture, state| {
        let faults = storm.inject_faults(fixture, state).await;
        // Heal even after an error, because the cleanup needs a working network.
        storm.network.as_ref().map_or(Ok(()), Network::heal)?;
        Ok(count(faults?, "fault"))
    })
    .await
}

impl Load {
    /// Prepares slots and accounts for a run of about `time`.
    fn new(fixture: &mut Fixture, time: Duration, history: HistoryFile) -> Self {
        fixture.has_many_operations = true;
        fixture.add_slots_everywhere(SLOTS);
        Self {
            ledger: Ledger::open(fixture, time, history),
            baseline: Baseline::begin(&fixture.cluster),
            workers: WORKERS,
        }
    }

    /// Runs the workers during `inject`, which injects, heals and describes the faults. Then waits
    /// for recovery and checks the invariants.
    async fn run_round(
        &mut self,
        fixture: &mut Fixture,
        round: usize,
        inject: impl AsyncFnOnce(&mut Fixture, &StormState) -> anyhow::Result<String>,
    ) -> anyhow::Result<Round> {
        send_slot_steps(fixture).await?;
        let state = self.ledger.shared_state(fixture, round)?;
        let workers = spawn_workers(fixture, &state, self.workers);
        state.set_phase(Phase::Running);
        let fault = inject(fixture, &state).await;
        state.set_phase(Phase::Stopped);
        let calls = join_workers(workers).await?;
        self.ledger.add_calls(round, &calls)?;
        let fault = fault?;

        let faults_ended_at = Instant::now();
        let healed = fixture.settle(Failures::Forbidden).await;
        let missing = healed.as_ref().err().map(|error| format!("{error:#}"));
        fixture.record.record_checks(Invariant::Heals, 1, missing.as_slice());
        let mut settled = healed?;
        settled.recovery_ms = faults_ended_at.elapsed().as_millis();
        settled.calls = calls.len();
        settled.violations.append(&mut state.violations.lock());
        settled.violations.extend(self.ledger.check(fixture, round, &calls).await?);
        settled.violations.extend(final_checks::compare(fixture).await?);
        settled.violations.extend(self.baseline.check(fixture).await?);
        Ok(Round { round, target: "all".to_owned(), fault, ..settled })
    }
}

async fn send_slot_steps(fixture: &mut Fixture) -> anyhow::Result<()> {
    for agent in 0..fixture.workload.agents.len() {
        fixture.plan(agent, STEPS_MAX);
    }
    let burst = fixture.send().await?;
    fixture.collect(burst).await
}

/// Waits until the workers have raised a count by `more`.
async fn wait_for_more(
    fixture: &Fixture,
    kind: &str,
    more: u32,
    count: fn(Counts) -> u32,
) -> anyhow::Result<()> {
    let current = || count(fixture.record.snapshot().totals());
    let start = current();
    wait::until(&format!("{more} {kind} succeed"), DEADLINE, async || {
        let done = current() - start;
        if done >= more { Ok(()) } else { Err(format!("only {done}")) }
    })
    .await
}

fn spawn_workers(
    fixture: &mut Fixture,
    state: &Arc<StormState>,
    count: usize,
) -> JoinSet<Vec<RecordedCall>> {
    let mut workers = JoinSet::new();
    for _ in 0..count {
        workers.spawn(Worker::new(Arc::clone(state), fixture.rng.random()).run());
    }
    workers
}

async fn join_workers(
    mut workers: JoinSet<Vec<RecordedCall>>,
) -> anyhow::Result<Vec<RecordedCall>> {
    let mut calls = Vec::new();
    while let Some(worker_calls) = workers.join_next().await {
        calls.extend(worker_calls.context("a worker panicked")?);
    }
    Ok(calls)
}

impl Storm {
    /// Injects and heals faults for the duration of a round; returns their number.
    async fn inject_faults(
        &self,
        fixture: &mut Fixture,
        state: &StormState,
    ) -> anyhow::Result<usize> {
        let end = Instant::now() + self.round_time;
        let mut count = 0;
        while Instant::now() < end && fixture.record.is_running() {
            // Start the quiet period only once there is a leader.
            fixture.leader().await?;
            if self.fault_mix == FaultMix::LeaderHunt {
                // Pause the load, since calls between kills only lengthen the next restart.
                state.set_phase(Phase::Paused);
                fixture.masters_ready().await?;
                state.set_phase(Phase::Running);
            }
            let quiet_period = self.fault_mix.quiet_period(&mut fixture.rng);
            wait::sleep(quiet_period).await;
            let targets = Targets::new(fixture, self.network.as_ref()).await;
            let mut faults = vec![self.fault_mix.choose_fault(&mut fixture.rng, &targets)];
            if self.fault_mix == FaultMix::Storm && fixture.rng.random_ratio(1, 4) {
                faults.push(self.fault_mix.choose_fault(&mut fixture.rng, &targets));
            }
            for (fault, _) in &faults {
                fault.inject(fixture, self.network.as_ref())?;
                count += 1;
            }
            let longest = faults.iter().map(|(_, time)| *time).max().unwrap_or_default();
            wait::sleep(longest).await;
            self.heal(fixture, &faults).await?;
        }
        Ok(count)
    }

    async fn heal(
        &self,
        fixture: &mut Fixture,
        faults: &[(Fault, Duration)],
    ) -> anyhow::Result<()> {
        let mut killed = Vec::new();
        for (fault, _) in faults {
            killed.extend(fault.heal(fixture, self.network.as_ref())?);
        }
        fixture.cluster.wait_for_exit(&killed, DEADLINE).await?;
        check_exits(fixture, &killed).await?;
        fixture.start_dead()
    }
}

/// Checks that only the `killed` processes are down, and that a remaining majority has a leader.
async fn check_exits(fixture: &Fixture, killed: &[Member]) -> anyhow::Result<()> {
    let dead = fixture.cluster.members().filter(|member| !fixture.cluster.is_alive(*member));
    let dead: Vec<Member> = dead.collect();
    let crashed: Vec<String> = dead
        .iter()
        .filter(|member| !killed.contains(member))
        .map(|member| format!("{} exited unexpectedly", fixture.cluster.name(*member)))
        .collect();
    let all = fixture.cluster.members().count();
    fixture.record.record_checks(Invariant::NoCrashes, all, &crashed);
    anyhow::ensure!(crashed.is_empty(), "{}", crashed.join("; "));
    let lost = killed.iter().filter(|member| matches!(member, Member::Master(_))).count();
    if lost * 2 < fixture.workload.masters.len() {
        // A majority is alive, so it must elect a leader before the others restart.
        let leader = fixture.leader().await;
        let missing = leader.as_ref().err().map(|error| format!("{error:#}"));
        fixture.record.record_checks(Invariant::Heals, 1, missing.as_slice());
        leader.context("no leader although a majority is running")?;
    }
    Ok(())
}
