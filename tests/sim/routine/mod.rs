//! The scenario of routine operations. An operator overlaps drains, moves, updates, restarts,
//! scaling and resizes of one service, and restores the masters from an older backup. The checks
//! follow the machines' processes and directories, and use none of the masters' rules.
//!
//! - `operator.rs`: the operator
//! - `runbook.rs`: the operator's backup and restore
//! - `jobs.rs`: the operator's backups, restores and recoveries of instances
//! - `losses.rs`: the variant in which machines and disks are lost
//! - `database/`: the variant with a replicated database, which has checks of its own
//! - `absences/`: the variant in which machines return with their disks
//! - `healing/`: the variant in which `holdfast heal` is the only operator
//! - `survey.rs`, `advice.rs`: the operator runs `doctor`, and takes advised steps
//! - `consent.rs`: checks those steps
//! - `repositories.rs`: checks the snapshots and switches of jobs
//! - `budget.rs`: checks the disruption budget
//! - `copies.rs`: checks that the newest copy of a volume is neither lost nor passed over
//! - `coverage.rs`: counts the operations that took effect, and their overlaps
//!
//! `nodes/processes.rs` checks `spread`, and `world/routine.rs` has the scenario's loop.

pub(crate) mod absences;
mod advice;
mod budget;
mod consent;
mod copies;
pub(crate) mod coverage;
pub(crate) mod database;
mod healing;
mod jobs;
pub(crate) mod losses;
pub(crate) mod operator;
mod repositories;
mod runbook;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::{LogIndex, TaskId};

use self::absences::Host;
use self::budget::Budget;
use self::copies::Copies;
use self::coverage::Coverage;
use self::database::Database;
use self::healing::incident::Incident;
use self::repositories::Repositories;
use crate::checks::Violation;
use crate::checks::moves::Directory;
use crate::nodes::master::Masters;

/// This seed and all higher ones run the scenario.
pub(crate) const FIRST_SEED: u64 = 1_000_000;
/// From this seed on, instances are stopped and may start serially. Lower seeds in the corpus keep
/// the operations with which they once failed.
pub(crate) const FIRST_STOP_SEED: u64 = 1_000_450;
/// From this seed on, the service has backups.
pub(crate) const FIRST_BACKUP_SEED: u64 = 2_000_000;
/// From this seed on, instances crash often, and their agents may restart them.
pub(crate) const FIRST_CRASH_SEED: u64 = 3_000_000;
/// From this seed on, machines and disks are lost instead, and the operator follows `doctor`.
pub(crate) const FIRST_LOSS_SEED: u64 = 4_000_000;
/// From this seed on, the service is a replicated database.
pub(crate) const FIRST_DATABASE_SEED: u64 = 5_000_000;
/// From this seed on, machines are absent, and return with their disks.
pub(crate) const FIRST_ABSENCE_SEED: u64 = 6_000_000;
/// From this seed on, timers of `holdfast heal` deal with an absent machine.
pub(crate) const FIRST_HEALING_SEED: u64 = 7_000_000;
const SERVICE: &str = "db";

/// The parameters that a seed selects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameters {
    /// The number of instances that are never scaled away. Scaling adds and removes one more.
    pub(crate) members: u64,
    pub(crate) max_unavailable: usize,
    pub(crate) has_restore: bool,
    pub(crate) has_backups: bool,
    pub(crate) has_stops: bool,
    pub(crate) has_losses: bool,
    pub(crate) has_absences: bool,
    pub(crate) has_healer: bool,
    /// The seed of the replicated database, if there is one.
    pub(crate) database: Option<u64>,
}

/// A lasting change to an agent's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hardware {
    Breaks,
    Returns,
    /// It returns, but takes a while to start its agent.
    Boots,
    /// It restarts with its checkpoint, but without its volumes.
    LosesDisk,
    /// Its agent stays down, and its tasks run on.
    LosesAgent,
    RegainsAgent,
    /// It reaches no master, even after a reboot.
    LosesNetwork,
    RegainsNetwork,
}

/// The observations of the scenario.
#[derive(Debug)]
pub(crate) struct Routine {
    pub(crate) budget: Budget,
    pub(crate) copies: Copies,
    pub(crate) coverage: Coverage,
    pub(crate) database: Option<Database>,
    /// Set by the operator, and taken by the simulation loop.
    pub(crate) backup_to_restore: Option<Vec<u8>>,
    pub(crate) hardware: Vec<(u64, Hardware)>,
    pub(crate) machine_to_lose: Option<u64>,
    /// The last such machine, if its power was cut.
    pub(crate) lost_machine: Option<u64>,
    pub(crate) hosts: BTreeMap<u64, Host>,
    /// The machines that have mounted their disk late.
    pub(crate) late_mounts: BTreeSet<u64>,
    /// The time of one more random fault.
    pub(crate) fault_at: Option<Duration>,
    incident: Option<Incident>,
    repositories: Repositories,
    listed: Vec<consent::Listed>,
    checked: LogIndex,
}

impl Routine {
    pub(crate) fn new(parameters: Parameters) -> Self {
        Self {
            budget: Budget::new(parameters),
            copies: Copies::default(),
            coverage: Coverage::new(parameters),
            database: parameters.database.map(Database::new),
            backup_to_restore: None,
            hardware: Vec::new(),
            machine_to_lose: None,
            lost_machine: None,
            hosts: BTreeMap::new(),
            late_mounts: BTreeSet::new(),
            fault_at: None,
            incident: None,
            repositories: Repositories::default(),
            listed: Vec::new(),
            checked: LogIndex(0),
        }
    }

    /// Runs after each step of the simulation.
    pub(crate) fn check(&mut self, masters: &Masters, now: Duration) -> Result<(), Violation> {
        if let Some(database) = &mut self.database {
            database.advance(now)?;
            database.events.drain(..).for_each(|it| self.coverage.count(it));
        }
        for running in masters.values() {
            running.master.node().read_at(|applied, replica| {
                if applied > self.checked {
                    self.checked = applied;
                    self.incident.iter_mut().try_for_each(|it| it.check(replica.state(), now))?;
                    if let Some(database) = &mut self.database {
                        database.record_state(replica.state());
                        return Ok(());
                    }
                    self.budget.record_reports(applied, replica.state());
                    self.coverage.record_jobs(replica.state());
                    self.record_listed(replica.state());
                    self.check_backups(replica.state())?;
                }
                Ok::<(), Violation>(())
            })?;
        }
        self.copies.newest_exist()
    }

    /// Returns whether a volume has a reason to be unavailable: its disk was lost or mounted late,
    /// or the masters were restored before it was filled.
    pub(crate) fn may_be_unavailable(&self, directory: &Directory) -> bool {
        let version = self.copies.version(directory);
        let is_unused =
            version == copies::EMPTY || self.repositories.origins.contains_key(&version);
        self.copies.was_erased(directory)
            || self.late_mounts.contains(&directory.0)
            || self.copies.are_masters_restored && is_unused
    }

    pub(crate) fn record_restore(&mut self) {
        self.checked = LogIndex(0);
        self.budget.record_restore();
        self.copies.record_restore();
        self.coverage.count("restores");
    }
}

/// Returns the index of the instance in a task id such as `db-1.4.17`, or in a volume name such as
/// `services/db-1-data.2`.
fn index_of(name: &str) -> u64 {
    name.split(['-', '.']).nth(1).unwrap().parse().unwrap()
}

fn revision_of(task_id: &TaskId) -> u64 {
    task_id.as_str().split('.').nth(1).unwrap().parse().unwrap()
}
