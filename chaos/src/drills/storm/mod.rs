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

mod fault;
mod final_checks;
mod ledger;
mod requests;
mod worker;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::Rng as _;
use tokio::task::JoinSet;

use self::fault::{Fault, View};
use self::final_checks::Memory;
use self::ledger::Books;
use self::worker::{Customer, Done, Hours, Town};
use super::fixture::{DEADLINE, Ground};
use super::outcome::{Report, Round};
use super::{fixture, links};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::network::Web;
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;

/// Slots on each agent, with volumes that outlive many rounds.
const SLOTS: usize = 3;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 2;

/// Number of workers, each with its own connection.
const CUSTOMERS: usize = 24;

/// Maximum duration of a round's fault phase.
const ROUND_TIME: Duration = Duration::from_secs(15);

/// The kinds of faults to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weather {
    /// All kinds.
    Storm,
    /// Long network partitions.
    Partitions,
    /// Kills a master every two seconds.
    Kills,
    /// Kills each leader as soon as the previous one has restarted.
    Hunt,
}

/// The drill's options.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory of a running `holdfast dev` cluster.
    pub dir: PathBuf,
    /// Duration of the drill.
    pub time: Duration,
    /// Random seed; chosen randomly if `None`.
    pub seed: Option<u64>,
    /// The kinds of faults to inject.
    pub weather: Weather,
    /// Receives responses, faults and check results.
    pub record: Record,
}

/// The drill's state in addition to the fixture.
struct Storm {
    weather: Weather,
    /// Duration of a round's fault phase.
    round_time: Duration,
    /// `None` if the drill runs without a virtual network.
    web: Option<Web>,
    books: Books,
    memory: Memory,
}

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let until = Instant::now() + options.time;
    let own = fixture::Options {
        dir: options.dir,
        rounds: usize::MAX,
        seed: options.seed,
        record: options.record,
    };
    let mut ground = Ground::prepare(&own).await?;
    ground.until = Some(until);
    ground.is_crowded = true;
    ground.add_slots_everywhere(SLOTS);
    let mut storm = Storm {
        weather: options.weather,
        round_time: options.time.min(ROUND_TIME),
        web: None,
        books: Books::open(&ground, options.time),
        memory: Memory::begin(&ground.cluster),
    };
    // A proxy would hide the immediate connection failure that follows a kill.
    if options.weather != Weather::Hunt {
        storm.web = links::lay(&mut ground).await?;
    }
    storm.books.fill_bank(&ground).await?;
    Ok(ground.drill(own.rounds, storm, one, async |ground, storm| storm.end(ground).await).await)
}

async fn one(ground: &mut Ground, storm: &mut Storm, round: usize) -> anyhow::Result<Round> {
    for agent in 0..ground.workload.agents.len() {
        ground.plan(agent, STEPS_MAX);
    }
    let burst = ground.send().await?;
    ground.take(burst).await?;

    let town = storm.books.town(ground, round)?;
    let customers = settle_in(ground, &town);
    town.announce(Hours::Open);
    let faults = storm.break_things(ground, &town).await;
    // Heal even after an error, because the cleanup needs a working network.
    storm.web.as_ref().map_or(Ok(()), Web::heal)?;
    town.announce(Hours::Closed);
    let done = leave(customers).await?;
    let faults = faults?;

    let calm_at = Instant::now();
    let healed = ground.settle(Failures::Forbidden).await;
    let missing = healed.as_ref().err().map(|error| format!("{error:#}"));
    ground.record.checked(Invariant::Heals, 1, missing.as_slice());
    let mut settled = healed?;
    settled.healed_ms = calm_at.elapsed().as_millis();
    settled.calls = done.len();
    settled.violations.append(&mut town.complaints.lock());
    settled.violations.extend(storm.books.judge(ground, round, done).await?);
    settled.violations.extend(final_checks::compare(ground).await?);
    settled.violations.extend(storm.memory.look(ground).await?);
    Ok(Round { round, on: "all".to_owned(), what: format!("{faults} faults"), ..settled })
}

fn settle_in(ground: &mut Ground, town: &Arc<Town>) -> JoinSet<Vec<Done>> {
    let mut customers = JoinSet::new();
    for _ in 0..CUSTOMERS {
        customers.spawn(Customer::new(Arc::clone(town), ground.rng.random()).run());
    }
    customers
}

async fn leave(mut customers: JoinSet<Vec<Done>>) -> anyhow::Result<Vec<Done>> {
    let mut done = Vec::new();
    while let Some(left) = customers.join_next().await {
        done.extend(left.context("a worker panicked")?);
    }
    Ok(done)
}

impl Storm {
    /// Injects and heals faults for the duration of a round; returns their number.
    async fn break_things(&self, ground: &mut Ground, town: &Town) -> anyhow::Result<usize> {
        let end = Instant::now() + self.round_time;
        let mut count = 0;
        while Instant::now() < end && ground.record.goes_on() {
            // Start the quiet period only once there is a leader.
            ground.leader().await?;
            if self.weather == Weather::Hunt {
                // Pause the load, since calls between kills only lengthen the next restart.
                town.announce(Hours::Break);
                ground.masters_ready().await?;
                town.announce(Hours::Open);
            }
            let calm = self.weather.calm(&mut ground.rng);
            wait::some(calm).await;
            let view = View::new(ground, self.web.as_ref()).await;
            let mut faults = vec![self.weather.draw(&mut ground.rng, &view)];
            if self.weather == Weather::Storm && ground.rng.random_ratio(1, 4) {
                faults.push(self.weather.draw(&mut ground.rng, &view));
            }
            for (fault, _) in &faults {
                fault.strike(ground, self.web.as_ref())?;
                count += 1;
            }
            let longest = faults.iter().map(|(_, time)| *time).max().unwrap_or_default();
            wait::some(longest).await;
            self.mend(ground, &faults).await?;
        }
        Ok(count)
    }

    async fn mend(&self, ground: &mut Ground, faults: &[(Fault, Duration)]) -> anyhow::Result<()> {
        let mut killed = Vec::new();
        for (fault, _) in faults {
            killed.extend(fault.mend(ground, self.web.as_ref())?);
        }
        ground.cluster.ended(&killed, DEADLINE).await?;
        let dead = ground.cluster.members().filter(|member| !ground.cluster.is_alive(*member));
        let dead: Vec<Member> = dead.collect();
        let strange: Vec<String> = dead
            .iter()
            .filter(|member| !killed.contains(member))
            .map(|member| format!("{} exited unexpectedly", ground.cluster.name(*member)))
            .collect();
        let all = ground.cluster.members().count();
        ground.record.checked(Invariant::NobodyEnds, all, &strange);
        anyhow::ensure!(strange.is_empty(), "{}", strange.join("; "));
        let lost = killed.iter().filter(|member| matches!(member, Member::Master(_))).count();
        if lost * 2 < ground.workload.masters.len() {
            // A majority is alive, so it must elect a leader before the others restart.
            let led = ground.leader().await;
            let missing = led.as_ref().err().map(|error| format!("{error:#}"));
            ground.record.checked(Invariant::Heals, 1, missing.as_slice());
            led.context("no leader although a majority is running")?;
        }
        ground.start_dead()
    }

    /// Removes the accounts and restarts every process in the host's network.
    async fn end(&mut self, ground: &mut Ground) -> anyhow::Result<()> {
        self.books.close(ground).await?;
        links::take_up(ground, self.web.take()).await
    }
}
