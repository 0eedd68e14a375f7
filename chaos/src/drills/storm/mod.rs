//! Drill `storm`: whatever can break breaks, one thing after the other and at the same time, while
//! many customers move disk about. Every answer they got must fit one order of their calls, and
//! once nothing is broken everything must be in order again by itself. `partitions`,
//! `kill-storm` and `leader-hunt` are the same with one kind of fault. Next: `storm/fault.rs` (what
//! breaks), `customer.rs` (who calls), `wire.rs` (the calls), `books.rs` (what must come out),
//! `lists.rs` (what every list must say).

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

/// Most steps of a slot in a round.
const STEPS_MAX: usize = 2;

/// Customers, each with a connection of its own.
const CUSTOMERS: usize = 24;

/// How long things break in a round, at most.
const ROUND_TIME: Duration = Duration::from_secs(15);

/// What breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weather {
    /// Anything.
    Storm,
    /// Lines between processes, for longer times.
    Partitions,
    /// A master every two seconds.
    Kills,
    /// Each leader as soon as the one before it is back.
    Hunt,
}

/// What to drill.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory of a running `holdfast dev` cluster.
    pub dir: PathBuf,
    /// How long.
    pub time: Duration,
    /// Seed of the drill's choices; drawn when not given.
    pub seed: Option<u64>,
    /// What breaks.
    pub weather: Weather,
    /// Where it is noted.
    pub record: Record,
}

/// What the drill has beside the ground.
struct Storm {
    weather: Weather,
    /// How long things break in a round.
    round_time: Duration,
    /// None where this machine gives none.
    web: Option<Web>,
    books: Books,
    memory: Memory,
}

/// Runs the drill, removes what it made, and reports. Violations are in the report.
///
/// # Errors
/// When there is no running cluster in the directory.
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
    // Behind a proxy nobody is found dead at once.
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
    // Also when that went wrong: whoever cleans up needs whole lines.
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
        done.extend(left.context("a customer panicked")?);
    }
    Ok(done)
}

impl Storm {
    /// Breaks one thing after the other for the time of a round, and mends all; gives how many.
    async fn break_things(&self, ground: &mut Ground, town: &Town) -> anyhow::Result<usize> {
        let end = Instant::now() + self.round_time;
        let mut count = 0;
        while Instant::now() < end && ground.record.goes_on() {
            // The calm is one in which somebody leads.
            ground.leader().await?;
            if self.weather == Weather::Hunt {
                // Calls that meet no kill only make the next start longer.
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
            .map(|member| format!("{} has ended by itself", ground.cluster.name(*member)))
            .collect();
        let all = ground.cluster.members().count();
        ground.record.checked(Invariant::NobodyEnds, all, &strange);
        anyhow::ensure!(strange.is_empty(), "{}", strange.join("; "));
        let lost = killed.iter().filter(|member| matches!(member, Member::Master(_))).count();
        if lost * 2 < ground.workload.masters.len() {
            // The others must do without the dead.
            let led = ground.leader().await;
            let missing = led.as_ref().err().map(|error| format!("{error:#}"));
            ground.record.checked(Invariant::Heals, 1, missing.as_slice());
            led.context("a majority lives")?;
        }
        ground.start_dead()
    }

    /// Starts every process anew where it was.
    async fn end(&mut self, ground: &mut Ground) -> anyhow::Result<()> {
        self.books.close(ground).await?;
        links::take_up(ground, self.web.take()).await
    }
}
