//! The agents. They execute their orders at once, and report missing directories only when they
//! register.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::copy::CopyReport;
use agent_protocol::message::Registration;
use master_leader::state::command::CommandKind;
use master_leader::state::frameworks::tasks::master_status;
use master_leader::state::{Agent, AgentStatus};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::{StatusReason, StatusUpdate, TaskState};
use resources::types::id::{AgentId, Seq};

use crate::cluster::Cluster;
use crate::data::{Directory, Place, Volume};
use crate::invariants::Invariant;
use crate::world::{agent, rig};

/// The contents of an agent's disks.
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    applied_seq: Seq,
    total: Resources,
    /// The volumes whose directory is on a disk that is lost, and may return.
    pub(crate) missing: BTreeSet<String>,
}

impl Machine {
    pub(crate) fn new(agent: &Agent) -> Self {
        let (applied_seq, total) = (agent.confirmed_seq, agent.confirmed());
        Self { applied_seq, total, missing: BTreeSet::new() }
    }

    pub(crate) fn volume_ids(&self) -> BTreeSet<String> {
        self.total.volumes().map(id_of).collect()
    }
}

pub(crate) fn id_of(volume: &Resource) -> String {
    volume.volume_id().unwrap().to_string()
}

pub(crate) fn number(id: &AgentId) -> u32 {
    id.as_str().rsplit_once('S').unwrap().1.parse().unwrap()
}

pub(crate) fn directory(agent: &Agent, volume: &Resource) -> Directory {
    (number(&agent.id), id_of(volume))
}

impl Cluster {
    pub(crate) const fn machine(&self, number: u32) -> &Machine {
        &self.machines[number as usize]
    }

    pub(crate) fn is_readable(&self, (number, id): &Directory) -> bool {
        self.is_connected(&agent(*number)) && !self.machine(*number).missing.contains(id)
    }

    /// Checks that the cluster can do without a directory. A copy on a lost disk or machine cannot
    /// take the place of one that can be read, but may itself be the last one.
    pub(crate) fn check_spare(&mut self, directory: &Directory, verb: &str) {
        let is_known = |it: &Directory| self.state().agent(&agent(it.0)).is_some();
        if self.data.is_last(directory, |it| self.is_readable(it))
            || self.data.is_last(directory, is_known)
        {
            let (number, id) = directory;
            let detail = format!("{id} on S{number} is {verb}, and has the last copy of a write");
            self.violate(Invariant::LastCopyStays, detail);
        }
    }

    /// Makes the connected agents execute their orders, and start and stop their tasks.
    pub(crate) fn obey(&mut self) {
        let state = self.state().snapshot();
        for agent in state.agents() {
            if !self.is_connected(&agent.id) {
                continue;
            }
            if !agent.pending.is_empty() {
                let (number, upto) = (number(&agent.id), agent.last_issued());
                agent.pending.values().for_each(|it| self.execute(number, &it.operation));
                let machine = &mut self.machines[number as usize];
                (machine.applied_seq, machine.total) = (upto, agent.total.clone());
                let (agent_id, exceptions) = (agent.id.clone(), BTreeMap::new());
                self.apply(CommandKind::Confirm { agent_id, upto, exceptions });
            }
            for name in agent.tasks.keys() {
                let task = state.task(&name.framework_id, &name.task_id).unwrap();
                let latest =
                    if task.kill.is_some() { TaskState::Killed } else { TaskState::Running };
                if task.state == latest || task.is_ended() {
                    continue;
                }
                let (task_id, reason) = (task.task_id.clone(), StatusReason::Reconciliation);
                let status = master_status(task_id, latest, reason, String::new(), self.world.now);
                let status = self.world.with_readiness(task, status);
                let updates =
                    vec![StatusUpdate { framework_id: name.framework_id.clone(), status, latest }];
                let (agent_id, exited) = (agent.id.clone(), Vec::new());
                self.apply(CommandKind::UpdateTasks { agent_id, updates, exited });
            }
        }
    }

    fn execute(&mut self, number: u32, operation: &Operation) {
        let Operation::Destroy { volumes } = operation else { return };
        for id in volumes.iter().map(id_of) {
            let directory = (number, id.clone());
            self.check_spare(&directory, "destroyed");
            self.machines[number as usize].missing.remove(&id);
            self.data.given_up.remove(&directory);
            self.data.remove(Volume::of(&id), &Place::Disk(directory));
        }
    }

    /// Restarts an agent's machine, which ends its tasks. `copies` are the stamps that it reports.
    pub(crate) fn register(&mut self, number: u32, copies: Vec<CopyReport>) {
        let (id, machine) = (agent(number), self.machine(number));
        let known = self.state().agent(&id).unwrap();
        let missing = machine.total.volumes().filter(|it| machine.missing.contains(&id_of(it)));
        let mut unavailable = Vec::from_iter(missing.cloned());
        unavailable.sort_by_key(id_of);
        let registration = Registration {
            agent_id: Some(id.clone()),
            boot_counter: known.boot_counter + 1,
            info: (*known.info).clone(),
            applied_seq: machine.applied_seq,
            resources_digest: machine.total.digest(),
            unavailable,
            copies,
            ..rig::registration(known.checkpoint_id.as_str(), Vec::new())
        };
        self.world.disconnected.remove(&id);
        // A copy that returns has the writes of its older copies, so its warning covers them again.
        for directory in self.data.given_up.clone() {
            if directory.0 == number && self.is_readable(&directory) {
                self.data.give_up_writes(&directory);
            }
        }
        self.apply(CommandKind::RegisterAgent(Box::new(registration)));
        assert_eq!(self.state().agent(&id).unwrap().status, AgentStatus::Registered);
    }
}
