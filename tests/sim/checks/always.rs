//! Invariants that must hold at all times, under any fault. They are checked after each simulation
//! step; those on the replicated state only when the applied index has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use master::state::cluster::elections::ELECTIONS_MAX;
use master::state::values::ElectionCause;
use master::state::{OperationRecord, OperationState, State};
use raft::{Leadership, Status};
use resources::types::id::{LogIndex, OperationId};
use resources::types::time::Timestamp;

use super::Violation;
use super::moves::machine_number;
use crate::nodes::agent::volume_name;
use crate::nodes::master::{Masters, RunningMaster};
use crate::observations::Observations;

/// Checks the invariants, and keeps the history that they compare against.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    terms: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, u64>,
    /// The masters that have announced a stop.
    pub(crate) stopped: BTreeSet<u64>,
    digests: BTreeMap<LogIndex, [u8; 32]>,
    last_checked: BTreeMap<u64, LogIndex>,
    terminal_states: BTreeMap<OperationId, OperationState>,
    clocks: BTreeMap<LogIndex, Timestamp>,
    /// Whether agents may start with old disk copies, which legitimately raises alarms.
    disks_are_restored: bool,
    /// Whether the masters were restored, after which each agent that differs raises an alarm.
    masters_are_restored: bool,
}

impl InvariantChecker {
    pub(crate) fn new(disks_are_restored: bool) -> Self {
        Self { disks_are_restored, ..Self::default() }
    }

    /// Returns a checker without history, because restored masters reuse terms and log positions.
    pub(crate) fn after_restore() -> Self {
        Self { masters_are_restored: true, ..Self::default() }
    }

    /// Checks all running masters at simulated time `elapsed`.
    pub(crate) fn check(
        &mut self,
        masters: &Masters,
        observations: &Observations,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        for (id, running) in masters {
            let leadership = *running.master.node().leadership().borrow();
            self.terms_never_decrease(*id, leadership)?;
            self.a_term_has_one_leader(*id, leadership)?;
            let applied = running.master.node().read_at(|index, _| index);
            if self.last_checked.insert(*id, applied) != Some(applied) {
                self.check_state(*id, running, observations, elapsed)?;
            }
        }
        Ok(())
    }

    fn check_state(
        &mut self,
        id: u64,
        running: &RunningMaster,
        observations: &Observations,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        let status = running.master.node().status();
        no_follower_loses_entries(&status)?;
        let (index, digest) = status.digest;
        self.histories_agree(id, index, digest)?;
        let leadership = *running.master.node().leadership().borrow();
        running.master.node().read_at(|index, replica| {
            let state = replica.state();
            self.cluster_time_agrees(id, index, state.clock())?;
            // An older state lacks the latest launches, and an old disk may repeat one.
            if matches!(leadership, Leadership::Leading { .. })
                && self.clocks.keys().next_back() == Some(&index)
                && !self.disks_are_restored
            {
                no_running_task_is_terminal(state, observations)?;
            }
            cluster_time_ignores_wall_clocks(state, elapsed)?;
            confirmed_orders_are_stored(state, observations)?;
            self.volumes_are_available(state, observations)?;
            totals_are_conserved(state)?;
            totals_match_orders(state)?;
            withheld_lookups_match_the_list(state)?;
            orders_have_no_gaps(state)?;
            self.no_alarm_is_raised(state)?;
            self.elections_are_explained(state)?;
            state.operations().try_for_each(|record| self.terminal_state_is_final(record))
        })
    }

    /// Checks that a master's term never decreases. A master that forgot its vote could vote twice
    /// and elect two leaders (Raft paper, section 5.2).
    fn terms_never_decrease(&mut self, id: u64, leadership: Leadership) -> Result<(), Violation> {
        let term = leadership.term().0;
        let highest = self.terms.entry(id).or_default();
        // A node that has just started reports term 0.
        if term < *highest && term != 0 {
            return Err(format!("term of master {id} went from {highest} to {term}"));
        }
        *highest = term.max(*highest);
        Ok(())
    }

    /// Checks election safety: two leaders of one term could write different entries at one index
    /// (Raft paper, section 5.2).
    fn a_term_has_one_leader(&mut self, id: u64, leadership: Leadership) -> Result<(), Violation> {
        let Leadership::Leading { term } = leadership else { return Ok(()) };
        let leader = *self.leaders.entry(term.0).or_insert(id);
        if leader != id {
            return Err(format!("masters {leader} and {id} both led term {term}"));
        }
        Ok(())
    }

    /// Checks that the recorded elections took place, and that no fault counts as planned.
    fn elections_are_explained(&self, state: &State) -> Result<(), Violation> {
        let log = state.elections();
        for (new, old) in log.recent().zip(log.recent().skip(1)) {
            let mut removed = state.member_operations().filter_map(|it| it.change.removed_member());
            let is_explained = match new.cause {
                Some(ElectionCause::Unplanned) => true,
                // The final check compares the terms.
                Some(ElectionCause::Drill) => state.drill_log().recent().next().is_some(),
                Some(ElectionCause::Stop) => self.stopped.contains(&old.leader.0),
                Some(ElectionCause::Membership) => removed.any(|id| id == old.leader),
                _ => false,
            };
            let has_led = self.leaders.get(&new.term.0).is_none_or(|id| *id == new.leader.0);
            if !is_explained || !has_led || new.term <= old.term {
                return Err(format!("{new:?} cannot follow {old:?}"));
            }
        }
        let listed = log.recent().filter(|it| it.cause == Some(ElectionCause::Unplanned)).count();
        let is_complete = !self.masters_are_restored && log.recent().count() < ELECTIONS_MAX;
        if is_complete && log.unplanned() != listed as u64 {
            return Err(format!("{} unplanned elections, but {listed} listed", log.unplanned()));
        }
        Ok(())
    }

    /// Checks that the digest chain at an index is the same on every master, also after a restart.
    /// This shows that `apply` is deterministic and that no applied entry is rolled back.
    fn histories_agree(
        &mut self,
        id: u64,
        index: LogIndex,
        digest: [u8; 32],
    ) -> Result<(), Violation> {
        if *self.digests.entry(index).or_insert(digest) != digest {
            return Err(format!("master {id} has a different digest at index {index}"));
        }
        Ok(())
    }

    /// Checks that cluster time at an index is the same on every master and never decreases.
    /// Otherwise a deadline could expire on some masters and not on others.
    fn cluster_time_agrees(
        &mut self,
        id: u64,
        index: LogIndex,
        clock: Timestamp,
    ) -> Result<(), Violation> {
        let known = *self.clocks.entry(index).or_insert(clock);
        let before = self.clocks.range(..index).next_back().map(|(_, clock)| *clock);
        if known != clock || before.is_some_and(|before| before > clock) {
            return Err(format!("cluster time on master {id} is {clock:?} at {index}"));
        }
        Ok(())
    }

    /// Checks that an operation's terminal state never changes. A client that saw a failure may
    /// already have retried.
    fn terminal_state_is_final(&mut self, record: &OperationRecord) -> Result<(), Violation> {
        if !record.is_settled() {
            // A lagging master may not have applied the outcome yet.
            return Ok(());
        }
        let terminal =
            *self.terminal_states.entry(record.operation_id.clone()).or_insert(record.state);
        if terminal != record.state {
            return Err(format!("{record} was already terminal with state {terminal}"));
        }
        Ok(())
    }

    /// Checks that the state machine has raised no alarm, except those that restores cause.
    fn no_alarm_is_raised(&self, state: &State) -> Result<(), Violation> {
        let old_disk_alarms = ["had confirmed", ": foreign "];
        let is_expected = |text: &str| {
            self.masters_are_restored
                || self.disks_are_restored && old_disk_alarms.iter().any(|part| text.contains(part))
        };
        match state.alarms().find(|alarm| !is_expected(&alarm.text.to_string())) {
            Some(alarm) => Err(format!("alarm at {}: {}", alarm.index, alarm.text)),
            None => Ok(()),
        }
    }

    /// Checks that no volume is unavailable, unless the simulation has caused that.
    fn volumes_are_available(&self, state: &State, seen: &Observations) -> Result<(), Violation> {
        for agent in state.agents().filter(|_| !self.disks_are_restored) {
            for volume in &agent.unavailable {
                let directory = (machine_number(&agent.info.hostname), volume_name(volume));
                if !seen.routine.as_ref().is_some_and(|it| it.may_be_unavailable(&directory)) {
                    return Err(format!("{volume} is unavailable"));
                }
            }
        }
        Ok(())
    }

    /// Returns the leader of each term.
    pub(crate) const fn leaders(&self) -> &BTreeMap<u64, u64> {
        &self.leaders
    }
}

/// Checks that no follower has lost an entry that it acknowledged. One more failure could then lose
/// a committed entry.
fn no_follower_loses_entries(status: &Status) -> Result<(), Violation> {
    match status.follower_losses {
        0 => Ok(()),
        _ => Err(format!("a follower of master {} lost acknowledged entries", status.id)),
    }
}

/// Checks that cluster time never exceeds elapsed time. It must count only the time that leaders
/// measured, and must not follow wall clocks, which jump.
fn cluster_time_ignores_wall_clocks(state: &State, elapsed: Duration) -> Result<(), Violation> {
    let clock = state.clock().since(Timestamp::default());
    // The clocks of two machines may differ by one step.
    if clock > elapsed + Duration::from_millis(5) {
        return Err(format!("cluster time is {clock:?} after {elapsed:?}"));
    }
    Ok(())
}

/// Checks that every order that the log marks as confirmed is on the agent's disk. A client that
/// sees a confirmed volume will use it.
fn confirmed_orders_are_stored(
    state: &State,
    observations: &Observations,
) -> Result<(), Violation> {
    for agent in state.agents() {
        let machine = agent.info.hostname.trim_start_matches('a').parse().unwrap_or_default();
        let stored = observations.last_completed(machine);
        // A reconciliation fails the orders that the agent has not executed, and skips them.
        let confirmed = agent.adopted.as_ref().map_or(agent.confirmed_seq, |it| it.applied_seq);
        if confirmed > stored {
            return Err(format!(
                "order {confirmed} of a{machine} is confirmed, but only {stored} is stored"
            ));
        }
    }
    Ok(())
}

/// Checks that operations neither create nor lose resources: each agent's total quantity equals
/// what it declared.
fn totals_are_conserved(state: &State) -> Result<(), Violation> {
    for agent in state.agents() {
        for name in ["cpus", "mem", "disk"] {
            let sum = |resources: &resources::set::Resources| -> i64 {
                let matching = resources.iter().filter(|resource| resource.name.as_str() == name);
                matching.map(|resource| resource.value.quantity().milli()).sum()
            };
            let (base, total) = (sum(&agent.base), sum(&agent.total));
            if base != total {
                return Err(format!("{} declared {name}:{base}, and has {total}", agent.id));
            }
        }
    }
    Ok(())
}

/// Checks that an agent's total equals its confirmed resources with the pending orders applied in
/// sequence.
fn totals_match_orders(state: &State) -> Result<(), Violation> {
    for agent in state.agents() {
        let mut expected = agent.confirmed();
        for record in agent.pending.values().filter(|record| !record.is_settled()) {
            if let Err(error) = expected.apply(&record.operation) {
                return Err(format!("{record} cannot be applied on agent {}: {error}", agent.id));
            }
        }
        if expected != agent.total {
            return Err(format!(
                "{} has {}, but its orders yield {expected}",
                agent.id, agent.total
            ));
        }
    }
    Ok(())
}

/// Checks that an agent's pending orders follow the confirmed one without a gap. The agent would
/// wait for a missing order forever.
fn orders_have_no_gaps(state: &State) -> Result<(), Violation> {
    for agent in state.agents() {
        let mut next = agent.confirmed_seq.next();
        for seq in agent.pending.keys() {
            if *seq != next {
                return Err(format!("{} lacks its order {next}", agent.id));
            }
            next = next.next();
        }
        if next != agent.next_seq {
            return Err(format!("{} gets order {} after {next}", agent.id, agent.next_seq));
        }
    }
    Ok(())
}

/// Checks that an ACCEPT finds exactly those resources withheld that the allocator does not offer.
fn withheld_lookups_match_the_list(state: &State) -> Result<(), Violation> {
    for agent in state.agents() {
        let all: Vec<_> = agent.total.iter().cloned().collect();
        let (found, listed) = (agent.withheld_among(&all), agent.withheld().subset(&all));
        if found != listed {
            return Err(format!("{} withholds {listed}, but a lookup finds {found}", agent.id));
        }
    }
    Ok(())
}

/// Checks that reconciliation reports no terminal state for a task that runs. Its framework would
/// start a second copy. An operator vouches for the tasks of a gone agent.
fn no_running_task_is_terminal(
    state: &State,
    observations: &Observations,
) -> Result<(), Violation> {
    let tables = observations.services.machines.iter().filter_map(Weak::upgrade);
    for (machine, name) in tables.flat_map(|it| it.live_tasks()) {
        let agent = state.agents().find(|it| machine_number(&it.info.hostname) == machine);
        let Some(agent) = agent.filter(|_| state.defers_release()) else { continue };
        let reported = match state.task(&name.framework_id, &name.task_id) {
            Some(task) if task.agent_id == agent.id => task.state,
            Some(_) | None => state.unrecorded_task_state(&name, Some(&agent.id)).0,
        };
        if reported.is_terminal() {
            return Err(format!("{name} is {reported} while it runs on a{machine}"));
        }
    }
    Ok(())
}
