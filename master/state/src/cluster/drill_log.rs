//! The results of recent live drills, and the interval at which a pass is expected. A drill is
//! listed from its start, so one whose runner dies leaves a failure. All times are wall time,
//! because cluster time loses an idle period at each failover. `apply` never compares them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use resources::types::id::Principal;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::State;
use crate::values::{DrillLogCommand, DrillOutcome, DrillRefusal};

/// The number of drills that are kept.
const DRILLS_MAX: usize = 50;

/// One drill, or one that was skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    /// The number that the drill has chosen for itself.
    pub id: u32,
    /// The principal that ran it.
    pub principal: Option<Principal>,
    /// Wall time of the last change of its outcome.
    pub at: Timestamp,
    /// The outcome so far.
    pub outcome: DrillOutcome,
    /// The longest pause of writes that its runner measured.
    pub failover: Option<Duration>,
    /// The number of elections that it caused.
    pub elections: u32,
}

impl DrillRecord {
    fn new(id: u32, principal: Option<&Principal>, at: Timestamp) -> Self {
        let (principal, outcome) = (principal.cloned(), DrillOutcome::Running);
        Self { id, principal, at, outcome, failover: None, elections: 0 }
    }

    const fn is_running(&self) -> bool {
        matches!(self.outcome, DrillOutcome::Running)
    }

    const fn has_passed(&self) -> bool {
        matches!(self.outcome, DrillOutcome::Passed)
    }

    const fn is_conclusive(&self) -> bool {
        self.has_passed() || matches!(self.outcome, DrillOutcome::Failed(_) | DrillOutcome::Expired)
    }
}

/// The replicated history of drills.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillLog {
    recent: VecDeque<DrillRecord>,
    /// The expected interval, and the time since which there has been one.
    schedule: Option<(Duration, Timestamp)>,
}

impl DrillLog {
    /// Returns the recent drills, the last to start first.
    pub fn recent(&self) -> impl Iterator<Item = &DrillRecord> {
        self.recent.iter()
    }

    /// Returns the last drill that passed.
    #[must_use]
    pub fn last_passed(&self) -> Option<&DrillRecord> {
        self.recent().find(|it| it.has_passed())
    }

    /// Returns the last drill that failed, unless a later one has passed.
    #[must_use]
    pub fn failing(&self) -> Option<&DrillRecord> {
        self.recent().find(|it| it.is_conclusive()).filter(|it| !it.has_passed())
    }

    /// Returns the interval at which a drill should pass.
    #[must_use]
    pub fn interval(&self) -> Option<Duration> {
        self.schedule.map(|(interval, _)| interval)
    }

    /// Returns the wall time from which a pass is overdue. A quarter of the interval allows for a
    /// timer's random delay and for the drill itself.
    #[must_use]
    pub fn overdue_at(&self) -> Option<Timestamp> {
        let (interval, since) = self.schedule?;
        Some(self.last_passed().map_or(since, |it| it.at.max(since)) + interval + interval / 4)
    }

    /// Checks a command before it is proposed. `apply` repeats the check.
    ///
    /// # Errors
    /// Refuses a second result, and a pass that the masters cannot confirm.
    pub fn check(&self, command: &DrillLogCommand) -> Result<(), DrillRefusal> {
        let DrillLogCommand::Report { id, outcome, failover } = command else { return Ok(()) };
        let record = self.recent().find(|it| it.id == *id);
        let is_admitted = record.is_none_or(|it| match it.outcome {
            DrillOutcome::Running | DrillOutcome::Unreported => true,
            // A runner that has lost its lease may still say why.
            DrillOutcome::Expired => matches!(outcome, DrillOutcome::Failed(_)),
            DrillOutcome::Passed | DrillOutcome::Failed(_) | DrillOutcome::Skipped(_) => {
                it.outcome == *outcome && it.failover == *failover
            }
        });
        if !is_admitted {
            return Err(DrillRefusal::OtherResult(*id));
        }
        if *outcome == DrillOutcome::Passed && record.is_none_or(|it| it.elections == 0) {
            return Err(DrillRefusal::NoElection(*id));
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn start(&mut self, id: u32, principal: Option<&Principal>, at: Timestamp) {
        self.push(DrillRecord::new(id, principal, at));
    }

    pub(super) fn count_election(&mut self) {
        if let Some(record) = self.running_mut() {
            record.elections = record.elections.saturating_add(1);
        }
    }

    /// Sets the outcome of the running drill, unless its runner has reported one.
    pub(super) fn end(&mut self, outcome: DrillOutcome, at: Timestamp) {
        if let Some(record) = self.running_mut() {
            (record.outcome, record.at) = (outcome, at);
        }
    }

    /// A drill that ran during the backup may have passed since, so it must not expire as failed.
    pub(crate) fn mark_restored(&mut self) {
        if let Some(record) = self.running_mut() {
            record.outcome = DrillOutcome::Unreported;
        }
    }

    fn running_mut(&mut self) -> Option<&mut DrillRecord> {
        self.recent.iter_mut().find(|it| it.is_running())
    }

    /// Adds a record. No number of skips displaces the last pass, a failure since then, or the
    /// running drill.
    fn push(&mut self, record: DrillRecord) {
        self.recent.push_front(record);
        let kept = [
            self.recent().position(DrillRecord::has_passed),
            self.recent().position(DrillRecord::is_conclusive),
            self.recent().position(DrillRecord::is_running),
        ];
        if self.recent.len() > DRILLS_MAX
            && let Some(oldest) = (0..self.recent.len()).rfind(|it| !kept.contains(&Some(*it)))
        {
            self.recent.remove(oldest);
        }
    }
}

impl State {
    /// Returns the history of drills.
    #[must_use]
    pub fn drill_log(&self) -> &DrillLog {
        &self.cluster.drill_log
    }

    pub(crate) fn change_drill_log(
        &mut self,
        at: Timestamp,
        principal: Option<&Principal>,
        command: &DrillLogCommand,
    ) -> Result<(), DrillRefusal> {
        self.cluster.drill_log.check(command)?;
        let log = Arc::make_mut(&mut self.cluster.drill_log);
        match command.clone() {
            DrillLogCommand::Schedule(interval) => {
                // Each scheduled run states its interval, which must not postpone the deadline.
                let since = log.schedule.map_or(at, |(_, since)| since);
                log.schedule = interval.map(|interval| (interval, since));
            }
            DrillLogCommand::Report { id, outcome, failover } => {
                match log.recent.iter_mut().find(|it| it.id == id) {
                    Some(it) if it.outcome == outcome => {}
                    Some(it) => (it.outcome, it.failover, it.at) = (outcome, failover, at),
                    None => {
                        let new = DrillRecord::new(id, principal, at);
                        log.push(DrillRecord { outcome, failover, ..new });
                    }
                }
            }
        }
        Ok(())
    }
}
