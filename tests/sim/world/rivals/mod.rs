//! Two incarnations of the cluster run at once, under partitions, crashes and elections. With even
//! seeds, a copy is restored beside the live masters. With odd seeds, the former masters return
//! after a recovery or a restore. In the end, an operator's steps must bring all agents together.
//!
//! - `checks.rs`: the invariants
//! - `actions.rs`: faults, requests and the offline commands

mod actions;
mod checks;

use std::time::Duration;

use ::master::state::RivalStatus;
use rand::RngExt as _;

use self::checks::Rivalry;
use super::World;
use crate::checks::Violation;
use crate::nodes::{agent, master};

/// The outcomes that the default seeds must reach.
pub(crate) const REQUIRED: [&str; 2] = ["copies that yield", "masters left behind"];
/// The spare machine, on which a backup is restored.
const SPARE: u64 = 4;
/// Longer than an agent's inquiry, so that one can end in the middle of faults or an outage.
const PHASE: Duration = Duration::from_secs(10);
/// The time in which each step must take effect once no fault is left.
const PATIENCE: Duration = Duration::from_secs(20);
/// The time in which agents must return after a real restore, including an election.
const RETURN_TIME_MAX: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn run_rivals(&mut self, is_rehearsal: bool) -> Result<(), Violation> {
        let is_recovery = !is_rehearsal && self.random.random_bool(0.7);
        let mut it = if is_recovery {
            Rivalry::new(vec![2, 3], 1)
        } else {
            Rivalry::new(vec![1, 2, 3], SPARE)
        };
        self.wait(&mut it, "the agents register", |world, it| world.has_all_agents(&it.all()))?;
        if is_rehearsal { self.rehearse(&mut it) } else { self.replace_masters(&mut it) }?;
        self.trace.extend(it.covered.iter().map(|name| format!("covered {name}: 1")));
        Ok(())
    }

    fn rehearse(&mut self, it: &mut Rivalry) -> Result<(), Violation> {
        let backup = self.save_backup(it)?;
        // The copy may call at the worst moment: during an election, or a restart of an agent.
        for _ in 0..self.random.random_range(0..4) {
            self.disturb(it);
        }
        if self.random.random_bool(0.4) {
            self.split_agents(it);
        }
        self.restore_on_spare(&backup);
        self.storm(it)?;
        self.wait(it, "the copy yields or has most agents", |world, it| {
            it.admitted.is_some() || world.has_majority_moved()
        })?;
        if it.admitted.is_some() {
            // The copy now has the best chance that it will ever get.
            let end = self.elapsed() + PHASE;
            it.former.iter().for_each(|id| self.power_off(&master::name(*id), end));
            self.power_off(&master::name(SPARE), self.elapsed());
            self.wait(it, "the outage ends", |world, _| world.elapsed() >= end)?;
            it.covered.insert(REQUIRED[0]);
        }
        self.retire(&master::name(SPARE));
        // A registration that is on its way may still move an agent.
        let end = self.elapsed() + Duration::from_secs(1);
        self.wait(it, "the copy is off", |world, _| world.elapsed() >= end)?;
        let (former, strays) = (it.former.clone(), self.moved_agents().len());
        if strays > 0 {
            self.wait(it, "the masters learn of their lost agents", |world, it| {
                world.reported_agents(&it.former) == strays
            })?;
            it.is_settled = true;
            self.claim(it, &former)?;
            it.covered.insert("agents brought back");
        }
        self.wait(it, "all agents return", |world, _| world.has_all_agents(&former))?;
        self.write(it, &former)
    }

    fn replace_masters(&mut self, it: &mut Rivalry) -> Result<(), Violation> {
        let backup = self.save_backup(it)?;
        // An agent that has lost its power with the masters returns to them.
        let straggler = self.random.random_ratio(1, 4).then(|| agent::name(1));
        let lost = it.former.iter().map(|id| master::name(*id)).chain(straggler.clone());
        let lost = Vec::from_iter(lost);
        lost.iter().for_each(|machine| self.power_off(machine, Duration::MAX));
        if it.newer == SPARE {
            self.restore_on_spare(&backup)
        } else {
            self.recover_survivor()
        }
        let start = self.elapsed();
        let expected = self.agents.len() - usize::from(straggler.is_some());
        self.wait(it, "the agents return", |world, _| world.moved_agents().len() == expected)?;
        if self.elapsed() > start + RETURN_TIME_MAX {
            return Err(format!("the agents have returned after {:?}", self.elapsed() - start));
        }
        for machine in lost {
            let at = self.elapsed() + self.random_duration(0..3_000);
            self.down.insert(machine, at);
        }
        self.start_writer(it);
        self.storm(it)?;
        let (former, newer) = (it.former.clone(), [it.newer]);
        if self.has_enough_witnesses(it) {
            self.wait(it, "the former masters stop", |_, it| it.left_behind_at.is_some())?;
            former.iter().for_each(|id| self.power_off(&master::name(*id), self.elapsed()));
            // The agents must not be needed to tell them again.
            let end = self.elapsed() + Duration::from_secs(3);
            self.cut_agents_off(&former, end);
            self.wait(it, "they lead again", |world, _| {
                world.elapsed() >= end && world.leader_of(&former).is_some()
            })?;
            it.covered.insert(REQUIRED[1]);
        }
        self.write(it, &newer)?;
        former.iter().for_each(|id| self.retire(&master::name(*id)));
        // A report of the former masters may still be on its way.
        let yields =
            |world: &Self| matches!(world.rival_status_of(&newer), Some(RivalStatus::Yielding(_)));
        self.wait(it, "all agents return or a claim is needed", |world, _| {
            world.has_all_agents(&newer) || yields(world)
        })?;
        if yields(self) {
            it.is_settled = true;
            self.claim(it, &newer)?;
            it.covered.insert("claims after a split");
        }
        self.wait(it, "all agents return", |world, _| world.has_all_agents(&newer))
    }

    /// Injects faults for one phase, and heals them.
    fn storm(&mut self, it: &mut Rivalry) -> Result<(), Violation> {
        let end = self.elapsed() + PHASE;
        while self.elapsed() < end {
            let next =
                self.elapsed() + self.random_duration(self.profile.fault_interval_ms.clone());
            self.wait(it, "time passes", |world, _| world.elapsed() >= next.min(end))?;
            self.disturb(it);
        }
        self.heal_all();
        it.cut_until.clear();
        Ok(())
    }

    /// Steps the simulation and checks the invariants until a condition holds.
    fn wait(
        &mut self,
        it: &mut Rivalry,
        goal: &str,
        is_done: impl Fn(&Self, &Rivalry) -> bool,
    ) -> Result<(), Violation> {
        let deadline = self.elapsed() + PATIENCE;
        while !is_done(self, it) {
            // The usual checks assume one cluster.
            self.step_hosts()?;
            self.check_rivals(it)?;
            self.recover(self.elapsed());
            if self.elapsed() > deadline {
                return Err(format!("waited {PATIENCE:?} until {goal}"));
            }
        }
        Ok(())
    }
}
