//! The maintenance schedule and machines that are down. A scheduled machine that is still up is
//! draining: its offers carry the unavailability. When it goes down, its tasks are killed, but its
//! reservations and volumes stay recorded. See docs/mesos/operator-api.md.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::message::{AgentInfo, Instruction};
use resources::cluster::machine::{
    MachineId, Unavailability, Window, check_machines, check_schedule,
};
use resources::task::{StatusReason, TaskState};
use resources::types::id::AgentId;
use serde::{Deserialize, Serialize};

use crate::agents::Agent;
use crate::agents::presence::Presence;
use crate::command::rejection::{MaintenanceRefusal, Rejection};
use crate::command::{Change, Code, Effect};
use crate::frameworks::tasks::dedup_capacity_changes;
pub use crate::values::MaintenanceUpdate;
use crate::{Moment, State};

/// The maintenance state of all machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Maintenance {
    /// The schedule.
    #[serde(default)]
    pub windows: Vec<Window>,
    /// Scheduled machines that are down.
    #[serde(default)]
    pub down: BTreeSet<MachineId>,
    /// The schedule position and unavailability of each draining machine, built by `reindex`.
    #[serde(skip)]
    index: BTreeMap<MachineId, (usize, Unavailability)>,
}

impl Maintenance {
    /// Rebuilds the index. Must be called after every change and after deserialization.
    pub(crate) fn reindex(&mut self) {
        let draining = self.draining().enumerate();
        self.index = draining
            .map(|(position, (machine, time))| (machine.clone(), (position, *time)))
            .collect();
    }
    /// Returns whether nothing is scheduled.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.windows.is_empty() && self.down.is_empty()
    }
    /// Returns the scheduled machines with their unavailability.
    pub fn machines(&self) -> impl Iterator<Item = (&MachineId, &Unavailability)> {
        let windows = self.windows.iter();
        windows.flat_map(|w| w.machines.iter().map(move |machine| (machine, &w.unavailability)))
    }
    /// Returns the scheduled machines that are not down.
    pub fn draining(&self) -> impl Iterator<Item = (&MachineId, &Unavailability)> {
        self.machines().filter(|(machine, _)| !self.down.contains(machine))
    }
}

impl MaintenanceUpdate {
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        let checked = match self {
            Self::Schedule(windows) => check_schedule(windows),
            Self::Start(machines) | Self::Stop(machines) => check_machines(machines),
        };
        checked.map_err(|error| {
            refuse(MaintenanceRefusal::Invalid { reason: Code::InvalidSchedule(error).into() })
        })
    }
}

/// Returns the machine ids that match an agent.
fn machine_ids(agent: &AgentInfo) -> impl Iterator<Item = MachineId> + use<> {
    MachineId::of_agent(&agent.hostname, &agent.host)
}

fn refuse(refusal: MaintenanceRefusal) -> Rejection {
    Rejection::Maintenance { refusal }
}

/// Queries.
impl State {
    /// Returns the maintenance state.
    #[must_use]
    pub fn maintenance(&self) -> &Maintenance {
        &self.cluster.maintenance
    }
    /// Returns the scheduled unavailability of an agent's machine, unless it is already down.
    #[must_use]
    pub fn unavailability(&self, agent: &AgentInfo) -> Option<Unavailability> {
        let index = &self.cluster.maintenance.index;
        if index.is_empty() {
            return None;
        }
        let found = machine_ids(agent).filter_map(|machine| index.get(&machine));
        found.min_by_key(|(position, _)| *position).map(|(_, unavailability)| *unavailability)
    }
    /// Returns an agent's machine if it is down.
    #[must_use]
    pub fn machine_down(&self, agent: &AgentInfo) -> Option<&MachineId> {
        machine_ids(agent).find_map(|machine| self.cluster.maintenance.down.get(&machine))
    }
    fn agents_matching(&self, predicate: impl Fn(&AgentInfo) -> bool) -> Vec<AgentId> {
        let matching = self.agents().filter(|agent| predicate(&agent.info));
        matching.map(|agent| agent.id.clone()).collect()
    }
}

/// Updates.
impl State {
    pub(super) fn check_maintenance(&self, update: &MaintenanceUpdate) -> Result<(), Rejection> {
        update.check_form()?;
        let Maintenance { down, .. } = self.maintenance();
        match update {
            MaintenanceUpdate::Schedule(windows) => {
                let scheduled: BTreeSet<&MachineId> =
                    windows.iter().flat_map(|window| &window.machines).collect();
                match down.iter().find(|machine| !scheduled.contains(machine)) {
                    Some(machine) => {
                        let machine = machine.clone();
                        Err(refuse(MaintenanceRefusal::Dropped { machine }))
                    }
                    None => Ok(()),
                }
            }
            MaintenanceUpdate::Start(machines) => {
                let draining: BTreeSet<&MachineId> =
                    self.cluster.maintenance.draining().map(|(machine, _)| machine).collect();
                match machines.iter().find(|machine| !draining.contains(machine)) {
                    Some(machine) => {
                        let machine = machine.clone();
                        Err(refuse(MaintenanceRefusal::NotDraining { machine }))
                    }
                    None => Ok(()),
                }
            }
            MaintenanceUpdate::Stop(machines) => {
                match machines.iter().find(|machine| !down.contains(machine)) {
                    Some(machine) => {
                        let machine = machine.clone();
                        Err(refuse(MaintenanceRefusal::NotDown { machine }))
                    }
                    None => Ok(()),
                }
            }
        }
    }

    pub(super) fn set_maintenance(
        &mut self,
        now: Moment,
        update: &MaintenanceUpdate,
    ) -> Vec<Effect> {
        match update {
            MaintenanceUpdate::Schedule(windows) => {
                let before = Arc::clone(&self.cluster.maintenance);
                let maintenance = Arc::make_mut(&mut self.cluster.maintenance);
                maintenance.windows.clone_from(windows);
                maintenance.reindex();
                let old_and_new = before.machines().chain(self.cluster.maintenance.machines());
                let old_and_new: BTreeSet<&MachineId> =
                    old_and_new.map(|(machine, _)| machine).collect();
                let affected = self
                    .agents_matching(|info| machine_ids(info).any(|id| old_and_new.contains(&id)));
                vec![Effect::Change(Change::MaintenanceScheduled(affected))]
            }
            MaintenanceUpdate::Start(machines) => {
                let maintenance = Arc::make_mut(&mut self.cluster.maintenance);
                maintenance.down.extend(machines.iter().cloned());
                maintenance.reindex();
                let started: BTreeSet<&MachineId> = machines.iter().collect();
                let gone =
                    self.agents_matching(|info| machine_ids(info).any(|id| started.contains(&id)));
                self.shut_down_agents(now, &gone)
            }
            MaintenanceUpdate::Stop(machines) => {
                let maintenance = Arc::make_mut(&mut self.cluster.maintenance);
                let stopped: BTreeSet<&MachineId> = machines.iter().collect();
                maintenance.down.retain(|machine| !stopped.contains(machine));
                for window in &mut maintenance.windows {
                    window.machines.retain(|machine| !stopped.contains(machine));
                }
                maintenance.windows.retain(|window| !window.machines.is_empty());
                maintenance.reindex();
                let awaited =
                    self.agents_matching(|info| machine_ids(info).any(|id| stopped.contains(&id)));
                awaited.iter().for_each(|agent_id| self.end_planned_absence(agent_id));
                vec![Effect::Change(Change::MachinesUp(machines.clone()))]
            }
        }
    }

    /// Shuts down agents whose machines go down. Their tasks are killed if the agent is still
    /// connected. It confirms their end in the registrations that are then refused.
    fn shut_down_agents(&mut self, now: Moment, agents: &[AgentId]) -> Vec<Effect> {
        let mut effects = Vec::new();
        for agent_id in agents {
            let Some(agent) = self.agent(agent_id).cloned() else { continue };
            effects.extend(stop_instructions(&agent));
            let processes = self.processes_on(agent_id, |_| true);
            let state = self.unconfirmed_end(TaskState::Lost);
            let cause = (StatusReason::AgentRemoved, Code::MachineInMaintenance);
            effects.extend(self.end_all_tasks(now, agent_id, |_| state, cause));
            // Records them as stopping. The returned instructions duplicate `stop_instructions`.
            self.stop_processes(agent_id, processes);
            if let Some(agent) = self.agent_mut(agent_id).filter(|agent| agent.is_counted()) {
                agent.presence = Presence::Unregistered { at: now.wall };
                effects.push(Effect::Change(Change::AgentUnregistered(agent_id.clone())));
                self.begin_silence(now, agent_id, now.clock);
            }
            effects.push(Effect::CapacityChanged(agent_id.clone()));
            effects.extend(self.notify_agent_lost(agent_id));
            effects.push(Effect::Change(Change::AgentShutDown(agent_id.clone())));
        }
        dedup_capacity_changes(effects)
    }
}

/// Returns the instructions that stop all tasks and executors of an agent.
fn stop_instructions(agent: &Agent) -> impl Iterator<Item = Effect> + '_ {
    let tasks = agent.tasks.keys().map(|name| Instruction::Kill {
        framework_id: name.framework_id.clone(),
        task_id: name.task_id.clone(),
        grace: None,
        stop: None,
    });
    let executors = agent.executors.keys().cloned().map(Instruction::ShutDownExecutor);
    let instruction = tasks.chain(executors);
    instruction.map(|instruction| Effect::Instruct(agent.id.clone(), Box::new(instruction)))
}
