//! Drill `disk-full`: fills the disks of one, most and all masters under the storm's workload, and
//! the disk of an agent with orders in flight. No process may end, and nothing may be acknowledged
//! that was not stored. Once space is freed, every operation must complete and nothing may be lost.
//!
//! With fewer than three masters, one full disk already leaves no majority with space, so every
//! round on masters requires 507. In the report, `HEALED MS` is the time from freeing the space
//! until a call that adds data succeeds, and no process reports a full disk.
//!
//! - `disks.rs`: moves the processes to small disks and back
//! - `masters.rs`: the rounds on masters
//! - `agent.rs`: the round on an agent

mod agent;
mod disks;
mod masters;

use std::path::Path;
use std::time::Duration;

use self::disks::Disks;
use self::masters::Target;
use super::Load;
use super::export::HistoryFile;
use crate::drills::fixture::{Fixture, Options};
use crate::drills::outcome::{Report, Round};

/// Approximate duration of a round.
pub(crate) const ROUND_TIME: Duration = Duration::from_secs(6);

/// The rounds in their order. `None` is the round on the agent.
const CYCLE: [Option<Target>; ROUNDS_MIN] =
    [Some(Target::Follower), Some(Target::Most), Some(Target::All), None, Some(Target::Leader)];

/// The number of rounds that covers all cases.
pub(crate) const ROUNDS_MIN: usize = 5;

/// Few workers, so that their calls do not fill the small disks.
const WORKERS: usize = 4;

/// The drill's state in addition to the fixture.
struct Drill {
    disks: Disks,
    load: Load,
    /// The number of rounds on masters. The accounts take turns by this number.
    load_rounds: usize,
}

/// Runs the drill, cleans up, and returns a report with any violations. All calls on accounts are
/// written to `history`.
///
/// # Errors
/// Fails if no cluster is running in the directory, or `history` cannot be created.
pub async fn run(options: Options, history: Option<&Path>) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let history = HistoryFile::create(history)?;
    if let Err(reason) = Disks::check_support(&fixture) {
        let skipped = vec![format!("all rounds: {reason:#}")];
        return Ok(Report { seed: options.seed, skipped, ..Report::default() });
    }
    // This precedes the temporary agent, which gets no accounts because its orders may fail.
    let mut load = Load::new(&mut fixture, ROUND_TIME * u32::try_from(options.rounds)?, history);
    load.workers = WORKERS;
    let mut disks = Disks::default();
    let prepared = async {
        disks.set_up(&mut fixture).await?;
        load.ledger.fill_bank(&fixture).await
    };
    if let Err(error) = prepared.await {
        disks.tear_down(&mut fixture).await?;
        return Err(error);
    }
    fixture.add_slots(disks.agent, agent::SLOTS);
    let end = async |fixture: &mut Fixture, Drill { disks, load, .. }: &mut Drill| {
        let removed = async {
            load.ledger.close(fixture).await?;
            masters::remove_probes(fixture).await?;
            disks.mark_agent_gone(fixture).await
        };
        // The masters must leave the small disks even if something could not be removed.
        let removed = removed.await;
        disks.tear_down(fixture).await.and(removed)
    };
    let drill = Drill { disks, load, load_rounds: 0 };
    Ok(fixture.run_rounds(options.rounds, drill, run_round, end).await)
}

async fn run_round(
    fixture: &mut Fixture,
    Drill { disks, load, load_rounds }: &mut Drill,
    round: usize,
) -> anyhow::Result<Round> {
    let done = match CYCLE[(round - 1) % CYCLE.len()] {
        Some(target) => {
            *load_rounds += 1;
            let full = target.choose(fixture, (round - 1) / CYCLE.len()).await?;
            Box::pin(masters::run_round(fixture, disks, load, *load_rounds, &full)).await
        }
        None => Box::pin(agent::run_round(fixture, disks)).await,
    };
    // After an error, the clean-up still needs space.
    let freed = disks.free(fixture);
    let done = done?;
    freed.map(|()| Round { round, ..done })
}
