//! Fills any set of disks. Calls that add data must get 507 exactly if the voters with space are no
//! majority. Reads, releases and restarts must go on, and everything must resume with the space.

use std::time::Duration;

use raft_test_support::disk::Filler;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::checks::Violation;
use crate::clients::probe::Answer;
use crate::nodes::master;
use crate::world::World;

impl World {
    /// Fills the disk of `id`, and each other one with a probability of one half.
    pub(super) fn fill_disks(&mut self, id: u64) {
        for other in 1..=self.profile.size.masters {
            if other == id || self.random.random() {
                // Each of these is below the limit at which a master counts its disk as full.
                let left = *[0, 0, 8 << 10, 200 << 10].choose(&mut self.random).unwrap();
                let filler = *[Filler::Idle, Filler::Growing].choose(&mut self.random).unwrap();
                self.masters[&other].disk.fill(left, filler);
                self.degradations.full.insert(other);
                self.trace_event(&format!("{filler:?} file leaves m{other} {left} bytes"));
            }
        }
    }

    pub(super) fn free_disks(&mut self, ids: &[u64]) {
        for id in ids {
            if self.degradations.full.remove(id) {
                self.masters[id].disk.free_space();
                self.trace_event(&format!("m{id} has space again"));
                if self.masters[id].disk.refused_writes() > 0 {
                    self.count("disks that refused writes");
                }
            }
        }
    }

    /// Checks the service of a majority with full disks, and then frees them.
    pub(super) fn expect_service_on_full_disks(
        &mut self,
        majority: &[u64],
        limit: Duration,
    ) -> Result<(), Violation> {
        if self.random.random_ratio(1, 4) {
            let id = *majority.choose(&mut self.random).unwrap();
            self.fill_disks(id);
        }
        let is_full = |id: &u64| self.degradations.full.contains(id);
        let full = Vec::from_iter(majority.iter().copied().filter(is_full));
        if full.is_empty() {
            return Ok(());
        }
        self.expect_settled(majority, limit)?;
        if self.random.random() {
            for name in full.iter().map(|id| master::name(*id)) {
                self.stop_at_random(&name, Duration::MAX);
                self.count("starts on a full disk");
            }
            self.run_for(Duration::from_millis(100))?;
            full.iter().for_each(|id| self.start_if_down(*id));
            self.expect_settled(majority, limit)?;
        }
        self.free_disks(majority);
        Ok(())
    }

    /// Returns `None` if the answer depends on whether impaired masters reach the leader.
    pub(super) fn expected_answer(&self) -> Option<Answer> {
        let (masters, faults) = (self.profile.size.masters, &self.degradations);
        let is_usable = |id: &u64| !faults.full.contains(id) && self.is_up(&master::name(*id));
        let usable = (1..=masters).filter(is_usable);
        let healthy = usable.clone().filter(|id| !faults.impaired.contains(id));
        if faults.full.is_empty() || healthy.count() as u64 > masters / 2 {
            Some(Answer::Accepted)
        } else {
            (usable.count() as u64 <= masters / 2).then_some(Answer::RefusedForSpace)
        }
    }

    pub(super) fn count_answer(&mut self, answer: Option<Answer>) {
        let full = self.degradations.full.len() as u64;
        let leader_is_full = self.leader().is_some_and(|id| self.degradations.full.contains(&id));
        match answer {
            Some(Answer::Accepted) if full > 0 => self.count("writes beside a full disk"),
            Some(Answer::RefusedForSpace) if leader_is_full => self.count("507 of a full leader"),
            Some(Answer::RefusedForSpace) => self.count("507 of a leader with space"),
            Some(Answer::Accepted) | None => {}
        }
    }

    /// Returns whether a full disk keeps a master from storing even a release: it has used up a
    /// reserve that the seed made tiny, or it has no room for the snapshot that it needs.
    pub(super) fn can_store_nothing(&self, id: u64) -> bool {
        let machine = &self.masters[&id];
        if !self.degradations.full.contains(&id) || machine.disk.refused_writes() == 0 {
            return false;
        }
        let running = self.running.lock();
        let Some(own) = running.get(&id).map(|it| it.master.node().status()) else { return false };
        let has_tiny_reserve = machine.limits.journal_bytes == master::TINY_JOURNAL_BYTES;
        has_tiny_reserve && own.disk_stalled.is_some()
            || running.values().any(|it| it.master.node().status().purged > own.last_log)
    }
}
