//! Tests the number of masters that the cluster can lose, as the leader reports it. That many
//! healthy masters are stopped, and the rest must still accept a write.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;

use super::faults::DELAY_MAX_MS;
use super::{REPORTS_SETTLE, SYNCS_MAX};
use crate::checks::Violation;
use crate::clients::probe;
use crate::nodes::master;
use crate::world::World;

/// A fault counts against a master once several rounds of probes have shown it.
const FITNESS_SETTLES: Duration = Duration::from_secs(15);

impl World {
    /// Checks that the leader reports no spare too many.
    pub(super) fn expect_true_spares(&mut self, majority: &[u64]) -> Result<(), Violation> {
        if self.reported_spares()? == 0 {
            self.count("reports of no spare");
            return Ok(());
        }
        self.run_for(FITNESS_SETTLES)?;
        let spares = self.reported_spares()?;
        let lost = Vec::from_iter(majority.sample(&mut self.random, spares).copied());
        if lost.is_empty() {
            return Ok(());
        }
        lost.iter().for_each(|id| self.stop_at_random(&master::name(*id), Duration::MAX));
        // Until the leader misses them, it would accept a write that only a full disk can store.
        self.run_for(REPORTS_SETTLE)?;
        let left = Vec::from_iter((1..=self.profile.size.masters).filter(|id| !lost.contains(id)));
        // A slow spare is still a spare.
        let limit = probe::DEADLINE + Duration::from_millis(DELAY_MAX_MS) * SYNCS_MAX;
        let condition = format!("without {lost:?}, although it had {spares} spare");
        // No report can know of damage that nothing has read yet.
        let is_excused = |world: &Self| {
            let is_down = |id: &u64| !world.is_up(&master::name(*id));
            left.iter().any(|id| world.has_bad_disk(*id) && is_down(id))
        };
        let ids = left.clone();
        self.run_probe_unless(limit, &condition, move || probe::write(ids.clone()), is_excused)?;
        self.count("spares that took part in a commit");
        Ok(())
    }

    /// Checks that the leader of a healthy cluster reports no spare too few.
    pub(super) fn expect_all_spares(&mut self) -> Result<(), Violation> {
        let (deadline, masters) = (self.elapsed() + FITNESS_SETTLES, self.profile.size.masters);
        loop {
            let spares = self.reported_spares()?;
            if spares as u64 == masters / 2 {
                return Ok(());
            }
            if self.elapsed() > deadline {
                return Err(format!("{masters} healthy masters report {spares} spare"));
            }
            self.run_for(Duration::from_millis(500))?;
            // Damage may still be found.
            if self.replace_damaged_master() {
                return self.settle();
            }
        }
    }

    /// Returns 0 if there is no leader, or if it gives no number.
    fn reported_spares(&mut self) -> Result<usize, Violation> {
        let Some(leader) = self.leader() else { return Ok(0) };
        let report = Arc::<Mutex<serde_json::Value>>::default();
        let shared = report.clone();
        let client = move || probe::fitness(leader, shared.clone());
        self.run_probe(probe::DEADLINE, "for its fitness", client)?;
        let report = report.lock().take();
        let spares = report["failures_tolerated"].as_u64().unwrap_or_default();
        let masters = report["masters"].as_array().into_iter().flatten();
        let faults = masters.flat_map(|it| it["faults"].as_array().into_iter().flatten());
        let causes = Vec::from_iter(faults.filter_map(|fault| fault["message"].as_str()));
        self.trace_event(&format!("m{leader} reports {spares} spare, and the faults {causes:?}"));
        Ok(usize::try_from(spares).unwrap())
    }
}
