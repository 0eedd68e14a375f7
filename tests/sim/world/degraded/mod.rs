//! The liveness mode. Masters half fail until a random time. Then a majority becomes healthy, and
//! all other faults stay, so that no restart or repair can end a livelock by chance. Writes and the
//! agents' confirmations must resume, and the leadership must settle. Full disks may also stay in
//! the majority at first.
//!
//! - `faults.rs`: degrades and cures disks, threads, links and ports
//! - `space.rs`: fills disks, and says which answer a write must get
//! - `damage.rs`: changes the stored bytes of one master
//! - `spares.rs`: tests the number of spares that the leader reports

mod damage;
mod faults;
mod space;
mod spares;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raft::NodeConfig;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use self::damage::BadDisk;
use super::World;
use crate::checks::Violation;
use crate::clients::probe::{self, Answer};
use crate::clients::steady;
use crate::nodes::master;

/// The counters that the seeds of the test must reach.
pub(crate) const REQUIRED: [&str; 16] = [
    "slow disks on all masters",
    "gave way for disk",
    "gave way for apply",
    "gave way for event_loop",
    "gave way for large_packets",
    "gave way for public_port",
    "timed ways around a closed port",
    "writes beside a full disk",
    "507 of a full leader",
    "507 of a leader with space",
    "starts on a full disk",
    "disks that refused writes",
    "repairs of raft-log.redb",
    "repairs of raft-snapshot.redb",
    "starts refused for damage",
    "spares that took part in a commit",
];
/// A leader has settled once it has served for this long, which exceeds every limit of a stage.
const SETTLED_AFTER: Duration = Duration::from_secs(6);
/// The time in which a leader learns which disks are full.
const REPORTS_SETTLE: Duration = Duration::from_secs(3);
/// Each faulty master may lead a few times before a healthy one does.
const LEADERS_MAX: usize = 6;
/// The syncs that a confirmed write may take: two elections, with the truncation of a log, an
/// agent's registration, and the commits of the write and its confirmation.
const SYNCS_MAX: u32 = 30;
/// The manual's limit for new clients after the leader's port has closed in a healthy cluster.
const CLOSED_PORT_MAX: Duration = Duration::from_secs(3);

/// The faults that this mode has caused and not cured.
#[derive(Default)]
pub(super) struct Degradations {
    /// The masters with a fault of their own or of one of their links, other than a full disk.
    impaired: BTreeSet<u64>,
    full: BTreeSet<u64>,
    bad_disk: Option<BadDisk>,
}

impl World {
    pub(super) fn run_degraded(&mut self) -> Result<(), Violation> {
        let mut all = Vec::from_iter(1..=self.profile.size.masters);
        self.start_load(&all)?;
        if self.random.random_ratio(1, 6) {
            self.expect_way_around_closed_port(&all)?;
        }
        self.degrade_at_random(&all)?;
        // Mostly the leader is outside the majority, and has a fault.
        all.shuffle(&mut self.random);
        if let Some(leader) = self.leader().filter(|_| self.random.random_ratio(4, 5)) {
            all.sort_by_key(|id| *id == leader);
            self.degrade(leader)?;
        }
        all.sort_by_key(|id| self.has_bad_disk(*id));
        let majority = &all[..=all.len() / 2];
        self.cure(majority);
        let mut limit = probe::DEADLINE;
        if self.random.random_ratio(1, 5) {
            let sync = self.random_duration(300..2_001);
            self.masters.values().for_each(|machine| machine.disk.set_commit_delay(sync));
            self.trace_event(&format!("all syncs take {sync:?}"));
            self.count("slow disks on all masters");
            limit += sync * SYNCS_MAX;
        }
        self.expect_service_on_full_disks(majority, limit)?;
        self.expect_settled(majority, limit)?;
        self.trace_resignations();
        self.expect_true_spares(majority)?;
        self.cure(&all);
        self.free_disks(&all);
        self.heal_all();
        self.shared.should_stop.store(true, Ordering::Relaxed);
        self.settle()?;
        self.expect_all_spares()?;
        self.trace_repairs();
        let running = self.running.lock();
        let mut timings = running.values().map(|it| it.master.node().status().timing);
        match timings.find(|it| it.election_timeout != NodeConfig::ELECTION_TIMEOUT) {
            Some(timing) => Err(format!("the election timeout stays raised: {timing:?}")),
            None => Ok(()),
        }
    }

    /// Reserves what the probes release on full disks, and starts the steady client.
    fn start_load(&mut self, all: &[u64]) -> Result<(), Violation> {
        let (all, context) = (all.to_vec(), self.shared.clone());
        self.run_probe(probe::DEADLINE, "without faults", move || probe::stock(all.clone()))?;
        let pause = Duration::from_millis(*[20, 200, 1_000].choose(&mut self.random).unwrap());
        self.sim.host(steady::MACHINE, move || steady::run(context.clone(), pause));
        Ok(())
    }

    fn degrade_at_random(&mut self, all: &[u64]) -> Result<(), Violation> {
        let end = self.elapsed() + self.profile.duration;
        while self.elapsed() < end {
            if self.random.random_ratio(1, 4) {
                self.inject_fault();
            } else {
                let any = *all.choose(&mut self.random).unwrap();
                let id = self.leader().filter(|_| self.random.random()).unwrap_or(any);
                self.degrade(id)?;
            }
            let interval = self.random_duration(self.profile.fault_interval_ms.clone());
            self.run_for(interval)?;
            self.recover(self.elapsed());
        }
        Ok(())
    }

    /// Closes the public port of a busy leader in a healthy cluster. The port stays closed.
    fn expect_way_around_closed_port(&mut self, all: &[u64]) -> Result<(), Violation> {
        // The followers must have reached the port once, and the steady client must be connected.
        let time = self.random_duration(2_500..3_500);
        self.run_for(time)?;
        let leader = self.leader().ok_or("a healthy cluster has no leader")?;
        self.close_port(leader, master::PORT);
        let all = all.to_vec();
        self.run_probe(CLOSED_PORT_MAX, "behind a closed port", move || probe::write(all.clone()))?;
        self.count("timed ways around a closed port");
        Ok(())
    }

    /// Sends writes, each of which must be answered within `limit`, until the majority's term has
    /// lasted. Returns early if the majority can store nothing more.
    fn expect_settled(&mut self, majority: &[u64], limit: Duration) -> Result<(), Violation> {
        let (mut terms, mut since) = (BTreeSet::new(), self.elapsed());
        loop {
            let (started, expected) = (self.elapsed(), self.expected_answer());
            let Some(answers) = self.write_to_all_agents(majority, limit)? else { return Ok(()) };
            let running = self.running.lock().clone();
            let nodes = majority.iter().filter_map(|id| running.get(id));
            if terms.insert(nodes.map(|it| it.master.node().status().term).max()) {
                since = self.elapsed();
            }
            if terms.len() > LEADERS_MAX {
                return Err(format!("the leadership does not settle: {terms:?}"));
            }
            let expected = expected.filter(|it| Some(*it) == self.expected_answer());
            match answers.iter().find(|it| expected.is_some_and(|expected| expected != **it)) {
                Some(wrong) if started >= since + REPORTS_SETTLE => {
                    let full = &self.degradations.full;
                    return Err(format!("a write was {wrong:?} with the full disks {full:?}"));
                }
                None if self.elapsed() >= since + SETTLED_AFTER => {
                    self.count_answer(expected);
                    return Ok(());
                }
                Some(_) | None => self.run_for(SETTLED_AFTER / 3)?,
            }
        }
    }

    /// Returns the answers, or `None` if the majority can store nothing more.
    fn write_to_all_agents(
        &mut self,
        majority: &[u64],
        limit: Duration,
    ) -> Result<Option<Vec<Answer>>, Violation> {
        let (ids, agents) = (majority.to_vec(), self.profile.size.agents);
        let answers = Arc::<Mutex<Vec<Answer>>>::default();
        let shared = answers.clone();
        let client = move || probe::confirm_on_all(ids.clone(), agents, shared.clone());
        let is_excused = |world: &Self| majority.iter().any(|id| world.can_store_nothing(*id));
        if self.run_probe_unless(limit, "beside lasting faults", client, is_excused)? {
            return Ok(Some(answers.lock().clone()));
        }
        self.count("majorities that could store nothing");
        Ok(None)
    }

    fn count(&mut self, what: &str) {
        self.trace.push(format!("covered {what}: 1"));
    }

    fn trace_resignations(&mut self) {
        for running in self.running.lock().values() {
            let counts = running.master.node().progress().resignations().into_iter();
            for (stage, count) in counts.filter(|(_, count)| *count > 0) {
                self.trace.push(format!("covered gave way for {}: {count}", stage.name()));
            }
        }
    }
}
