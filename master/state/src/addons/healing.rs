//! The record of `holdfast heal`, which gives one absence one power cycle and each of its instances
//! one rescue, however many timers run. Idempotency keys would expire during a long absence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::message::Registration;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::agents::Agent;
use crate::command::healing::{HealCommand, Verdict, VerdictKind};
use crate::command::{Code, Rejection, level};
use crate::{Moment, State};

/// Maximum number of losses that are kept. The audit log has all.
const LOSSES_MAX: usize = 20;
/// Maximum number of power cycles that are kept, of all agents together.
pub const CYCLES_MAX: usize = 256;
/// The time for which a power cycle counts against its machine.
pub const CYCLE_WINDOW: Duration = Duration::from_hours(7 * 24);

/// The replicated state of healing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    /// Wall time at which the pause ends. `apply` never compares it.
    pub paused_until: Timestamp,
    /// The latest power cycle.
    pub cycle: Option<Cycle>,
    /// The verdict of the latest run.
    pub verdict: Option<Verdict>,
    /// The recoveries that have given up writes, newest first.
    pub losses: Vec<String>,
    /// The agent and the wall time of each power cycle that was no test, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cycled: Vec<(AgentId, Timestamp)>,
}

/// One power cycle, and the steps after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cycle {
    /// The agent whose machine is cycled.
    pub agent_id: AgentId,
    /// The number of that agent's absence, or `None` in a test.
    pub absence: Option<u64>,
    /// The run that has claimed it.
    pub run: u32,
    /// Its result so far.
    pub phase: CyclePhase,
    /// Whether the agent has restarted since the claim.
    pub has_restarted: bool,
    /// The first other agent that has, as it would after a cycle by the wrong controller.
    pub other_restart: Option<AgentId>,
    /// The instances that were replaced or recovered.
    pub rescued: BTreeSet<String>,
}

/// The progress of a power cycle, in cluster time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CyclePhase {
    /// The result is due by this time.
    Running(Timestamp),
    /// The program had seen the machine off by this time.
    Succeeded(Timestamp),
    /// The program has failed.
    Failed(String),
}

impl Healing {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Cycle {
    /// Returns whether it belongs to the current absence of an agent.
    #[must_use]
    pub fn covers(&self, agent: &Agent) -> bool {
        self.agent_id == agent.id && self.absence == Some(agent.absences.count) && is_silent(agent)
    }

    /// Returns whether its program may still report.
    #[must_use]
    pub fn is_running(&self, now: Timestamp) -> bool {
        matches!(self.phase, CyclePhase::Running(due) if now < due)
    }

    const fn has_fenced(&self) -> bool {
        matches!(self.phase, CyclePhase::Succeeded(_)) && self.other_restart.is_none()
    }
}

const fn is_silent(agent: &Agent) -> bool {
    agent.presence.away().is_some() || agent.presence.unreachable_since().is_some()
}

impl State {
    /// Returns the record of healing.
    #[must_use]
    pub fn healing(&self) -> &Healing {
        &self.addons.healing
    }

    /// Returns the text of the last verdict, if it is of this kind and its agent is still away.
    #[must_use]
    pub fn healing_verdict(&self, kind: VerdictKind) -> Option<&str> {
        let verdict = self.healing().verdict.as_ref().filter(|it| it.kind == kind)?;
        let holds =
            verdict.agent_id.as_ref().is_none_or(|id| self.agent(id).is_some_and(is_silent));
        holds.then_some(verdict.text.as_str())
    }

    /// Returns the number of power cycles within [`CYCLE_WINDOW`], for each agent that has had one.
    #[must_use]
    pub fn recent_power_cycles(&self, wall: Timestamp) -> BTreeMap<&AgentId, u32> {
        let mut counts = BTreeMap::new();
        for (agent_id, at) in &self.healing().cycled {
            if wall.since(*at) < CYCLE_WINDOW && self.agent(agent_id).is_some() {
                *counts.entry(agent_id).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the record after a command. The leader has decided on an earlier state, so a step
    /// is refused if another run, an operator or the agent has acted since.
    pub(crate) fn healing_after(
        &self,
        now: Moment,
        command: &HealCommand,
    ) -> Result<Healing, Rejection> {
        let mut next = self.healing().clone();
        let outdated = |agent_id: &AgentId| Rejection::Invalid {
            agent_id: agent_id.clone(),
            operation: "HEAL".to_owned(),
            reason: Code::HealingOutdated.into(),
        };
        let is_planned =
            |it: &Agent| it.activation.drain().is_some() || self.machine_down(&it.info).is_some();
        match command {
            HealCommand::Claim { agent_id, run, timeout, is_test } => {
                let agent = self.known_agent(agent_id)?;
                let is_taken = |it: &Cycle| it.covers(agent) || it.is_running(now.clock);
                // A real cycle needs a machine that fell silent unexpectedly. A test needs the
                // opposite: one that answers, and that an operator has taken out of service.
                if next.cycle.as_ref().is_some_and(is_taken)
                    || is_planned(agent) != *is_test
                    || is_silent(agent) == *is_test
                {
                    return Err(outdated(agent_id));
                }
                if !is_test && self.level >= level::CYCLE_COUNTS {
                    next.cycled.insert(0, (agent_id.clone(), now.wall));
                    next.cycled.truncate(CYCLES_MAX);
                }
                next.verdict = None;
                next.cycle = Some(Cycle {
                    agent_id: agent_id.clone(),
                    absence: (!is_test).then_some(agent.absences.count),
                    run: *run,
                    phase: CyclePhase::Running(now.clock + *timeout),
                    has_restarted: false,
                    other_restart: None,
                    rescued: BTreeSet::new(),
                });
            }
            HealCommand::Finish { run, error } => {
                if let Some(cycle) = next.cycle.as_mut().filter(|it| it.run == *run)
                    && matches!(cycle.phase, CyclePhase::Running(_))
                {
                    let success = CyclePhase::Succeeded(now.clock);
                    cycle.phase = error.clone().map_or(success, CyclePhase::Failed);
                }
            }
            HealCommand::Rescue { agent_id, instance, loss, .. } => {
                let agent = self.known_agent(agent_id)?;
                let cycle = next.cycle.as_mut().filter(|it| it.covers(agent) && it.has_fenced());
                if is_planned(agent) || !cycle.is_some_and(|it| it.rescued.insert(instance.clone()))
                {
                    return Err(outdated(agent_id));
                }
                next.losses = loss.iter().chain(&next.losses).take(LOSSES_MAX).cloned().collect();
            }
            HealCommand::Note(verdict) => next.verdict.clone_from(verdict),
            HealCommand::Pause(time) => next.paused_until = now.wall + *time,
            HealCommand::Resume => {
                let cycle = next.cycle.filter(|it| it.has_fenced() || it.is_running(now.clock));
                next = Healing { cycle, ..Healing::default() };
            }
        }
        Ok(next)
    }

    /// Returns the known agent that registers from a new process, if a cycle may be the cause.
    pub(crate) fn restarted_agent(&self, registration: &Registration) -> Option<AgentId> {
        self.healing().cycle.as_ref()?;
        let agent = self.agent_by_checkpoint(&registration.checkpoint_id)?;
        (registration.boot_counter != agent.boot_counter).then(|| agent.id.clone())
    }

    pub(crate) fn note_restart(&mut self, restarted: Option<AgentId>) {
        let Some(agent_id) = restarted else { return };
        let Some(cycle) = &mut Arc::make_mut(&mut self.addons.healing).cycle else { return };
        if cycle.agent_id == agent_id {
            cycle.has_restarted = true;
        } else {
            cycle.other_restart.get_or_insert(agent_id);
        }
    }
}
