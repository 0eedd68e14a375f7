//! A cluster of the real state machine and scheduler, with offers of everything that is free and
//! agents that obey at once. The tests of `master_advice` share it.
//!
//! - `checks.rs`: the comparisons that every pass of the scheduler must stand
//! - `statuses.rs`: the statuses that tasks report, and the record of starts and stops
//! - `backups.rs`: secrets, backups and the jobs that read them
//! - `copies.rs`: moves, and restores of the masters
#![allow(dead_code, reason = "each user of this module needs only part of it")]

pub(crate) mod backups;
pub(crate) mod checks;
pub(crate) mod copies;
#[path = "../../../../state/tests/scripts/rig.rs"]
pub(crate) mod rig;
mod statuses;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_leader::leader::types::confirmation::Confirmation;
use master_leader::leader::types::scheduler::Offer;
use master_leader::state::command::accept::{Accept, LaunchedTask, Step};
use master_leader::state::command::backup::Unusable;
use master_leader::state::command::service::{ServiceAction, ServiceCommand};
use master_leader::state::command::{Command, CommandKind, Response};
use master_leader::state::frameworks::tasks::master_status;
use master_leader::state::placement::disks::Disks;
use master_leader::state::reservations::safeguards::SafeguardAction;
use master_leader::state::services::holdings::Holdings;
use master_leader::state::{Agent, Moment, State, codec};
use master_services::instance::Context;
use master_services::memory::Memory;
use master_services::offers::Acceptance;
use master_services::plan::{Plan, plan};
use master_services::status::status;
use resources::cluster::capability::Features;
use resources::format::parse::{attributes, resources_text};
use resources::operation::Operation;
use resources::resource::{Disk, Resource};
use resources::task::sidecars::SidecarFault;
use resources::task::{StatusReason, StatusUpdate, TaskInfo, TaskState, TaskStatus};
use resources::types::id::{AgentId, LogIndex, OfferId, OperationId, Principal};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde_json::{Value, json};

pub(crate) const AGENT: &str = "cpus:4;mem:1024;disk:1024;ports:[100-199]";

pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) index: u64,
    pub(crate) now: Timestamp,
    /// The leader's wall time, if it differs from `now`.
    pub(crate) wall: Option<Timestamp>,
    pub(crate) principal: Option<Principal>,
    pub(crate) memory: Memory,
    pub(crate) wakeups: checks::Wakeups,
    pub(crate) disconnected: BTreeSet<AgentId>,
    pub(crate) outdated: BTreeSet<AgentId>,
    /// Whether the agents probe the targets of backups.
    pub(crate) has_probes: bool,
    /// Whether every pass is the first of a new leader, which starts from a snapshot.
    pub(crate) fails_over: bool,
    pub(crate) has_offers: bool,
    /// The connected agents that are not offered.
    pub(crate) unoffered: BTreeSet<AgentId>,
    /// The instances whose readiness check fails.
    pub(crate) unready: Vec<&'static str>,
    /// The starts and stops of each pass that had any.
    pub(crate) events: Vec<String>,
    pub(crate) fails_resizes: bool,
    /// The agents on which every CREATE and every launch fails, as on a full disk.
    pub(crate) fails_creates: BTreeSet<AgentId>,
    /// The leader's reports on the disks of agents.
    pub(crate) disks: BTreeMap<AgentId, Disks>,
    /// Whether the disconnected agents have never had a session with the leader.
    pub(crate) is_new_leader: bool,
    /// The disconnected agents that do not count as lost.
    pub(crate) awaited: Vec<AgentId>,
    pub(crate) confirmations: BTreeMap<AgentId, Confirmation>,
    /// The tasks whose readiness check fails, and the revision whose sidecar does.
    pub(crate) unready_tasks: BTreeSet<String>,
    pub(crate) failing_sidecar: Option<(u64, SidecarFault)>,
    pub(crate) database: statuses::Database,
}

pub(crate) fn agent(number: u32) -> AgentId {
    AgentId::parse(format!("c-S{number}")).unwrap()
}

pub(crate) fn plain(text: &str) -> Vec<Resource> {
    resources_text(text, &Role::star()).unwrap().iter().cloned().collect()
}

/// Returns the service `db`, with some keys replaced.
pub(crate) fn file(changes: &Value) -> String {
    let mut file = json!({
        "name": "db", "role": "data", "instances": 2, "command": "serve", "ports": ["main"],
        "resources": {"cpus": 1}, "volumes": [{"name": "data", "size": "64MiB"}],
    });
    file.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    file.to_string()
}

impl World {
    /// Starts a cluster with one agent for each list of attributes.
    pub(crate) fn new(agents: &[&str]) -> Self {
        Self::at_level(master_leader::state::LEVEL, agents)
    }

    /// Only tests of earlier logs and of upgrades need another feature level.
    pub(crate) fn at_level(level: u32, agents: &[&str]) -> Self {
        let (state, now, memory, wakeups, disconnected, outdated) = Default::default();
        let (index, principal, fails_over) = (0, None, false);
        let mut world = Self {
            state,
            index,
            now,
            principal,
            memory,
            wakeups,
            disconnected,
            outdated,
            has_probes: false,
            fails_over,
            wall: None,
            has_offers: true,
            unoffered: BTreeSet::new(),
            unready: Vec::new(),
            events: Vec::new(),
            fails_resizes: false,
            fails_creates: BTreeSet::new(),
            disks: BTreeMap::new(),
            is_new_leader: false,
            awaited: Vec::new(),
            confirmations: BTreeMap::new(),
            unready_tasks: BTreeSet::new(),
            failing_sidecar: None,
            database: statuses::Database::default(),
        };
        world.apply(CommandKind::FormCluster { cluster_id: "c".parse().unwrap() });
        world.apply(CommandKind::RaiseLevel { level });
        agents.iter().for_each(|text| world.add_agent(text, plain(AGENT)));
        world
    }

    pub(crate) fn add_agent(&mut self, text: &str, declared: Vec<Resource>) {
        let mut registration = rig::registration(&format!("w{}", self.index), declared);
        registration.info.port += u16::try_from(self.state.agents().count()).unwrap();
        registration.info.attributes = attributes(text).unwrap();
        self.apply(CommandKind::RegisterAgent(Box::new(registration)));
    }

    pub(crate) fn try_apply(&mut self, kind: CommandKind) -> Result<(), String> {
        self.index += 1;
        let wall = self.wall.unwrap_or(self.now);
        let now = Moment { index: LogIndex(self.index), clock: self.now, wall };
        let command = Command { principal: self.principal.clone(), ..rig::command(kind) };
        match self.state.apply(now, &command).0 {
            Response::Rejected(rejection) => Err(rejection.to_string()),
            _ => Ok(()),
        }
    }

    pub(crate) fn apply(&mut self, kind: CommandKind) {
        self.try_apply(kind).unwrap();
    }

    pub(crate) fn request(&mut self, action: ServiceAction) -> Result<(), String> {
        let authorized_role = self.state.service("db").map(|it| it.definition.role.clone());
        let command = ServiceCommand {
            name: "db".to_owned(),
            authorized_role,
            action,
            overrides_budget: false,
        };
        self.try_apply(CommandKind::Service(Box::new(command)))
    }

    pub(crate) fn define(&mut self, changes: &Value, allows_data_loss: bool) -> Result<(), String> {
        let definition = Box::new(master_services::file::parse(&file(changes)).unwrap());
        self.request(ServiceAction::Apply { definition, allows_data_loss, based_on: None })
    }

    pub(crate) fn deploy(&mut self, changes: &Value) {
        self.define(changes, true).unwrap();
        self.settle();
    }

    pub(crate) fn replace(&mut self, instance: &str, is_forced: bool) -> Result<(), String> {
        self.request(ServiceAction::Replace { instance: instance.to_owned(), is_forced })
    }

    pub(crate) fn plan(&mut self) -> Plan {
        checks::check_index(&self.state);
        let is_due = self.is_due();
        let Some(service) = self.state.service("db") else { return Plan::default() };
        let is_connected = |id: &AgentId| !self.disconnected.contains(id);
        let mut offers = Vec::new();
        let is_offered = |id| self.has_offers && is_connected(id) && !self.unoffered.contains(id);
        for agent in self.state.agents().filter(|agent| is_offered(&agent.id)) {
            let mut free = agent.total.clone();
            free.subtract_all(&agent.used);
            free.subtract_all(&agent.withheld_unused());
            let role = &service.definition.role;
            offers.push(Offer {
                offer_id: OfferId::parse(agent.id.as_str()).unwrap(),
                framework_id: service.framework_id.clone(),
                role: role.clone(),
                agent_id: agent.id.clone(),
                agent: agent.info.clone(),
                resources: free.filter(|it| it.is_allocatable_to(role)),
                executor_ids: Vec::new(),
                unavailability: None,
            });
        }
        let (plan, after) =
            self.read(|context, memory| checks::checked_plan(context, memory, &offers, self.index));
        let before = std::mem::replace(&mut self.memory, after);
        self.wakeups.check(is_due, &plan, [&before, &self.memory]);
        let answered =
            plan.declines.len() + plan.accepts.iter().map(|it| it.offer_ids.len()).sum::<usize>();
        assert_eq!(answered, offers.len(), "every offer is answered");
        plan
    }

    pub(crate) fn accept(&mut self, call: Acceptance) {
        let Acceptance { agent_id, role, operations, launches, .. } = call;
        let agent = self.state.agent(&agent_id).unwrap();
        let mut offered = agent.total.clone();
        offered.subtract_all(&agent.used);
        offered.subtract_all(&agent.withheld_unused());
        let offered = offered.iter().cloned().collect();
        let operate =
            |it| Step::Operate { framework_operation_id: None, operation: Ok(it), rejected: None };
        let mut steps: Vec<Step> = operations.into_iter().map(operate).collect();
        let tasks = launches.into_iter().map(|it| {
            let (name, wire) = (it.definition.instance_name(it.index), RawMessage::default());
            let task = TaskInfo { task_id: it.task_id, name, resources: it.resources, wire };
            LaunchedTask { task, executor: None, refused: None }
        });
        steps.push(Step::Launch { tasks: tasks.collect() });
        let framework_id = self.state.service("db").unwrap().framework_id.clone();
        let accept = Box::new(Accept { framework_id, agent_id, role, offered, steps });
        self.apply(CommandKind::Accept { name: self.fresh_id(), accept });
    }

    pub(crate) fn fresh_id(&self) -> OperationId {
        OperationId::parse(format!("1-{}", self.index)).unwrap()
    }

    /// Makes the connected agents confirm their orders, and start and stop their tasks.
    pub(crate) fn obey(&mut self) {
        let state = self.state.snapshot();
        for agent in state.agents() {
            if self.disconnected.contains(&agent.id) {
                continue;
            }
            let failed = agent.pending.values().filter(|it| {
                let is_resize =
                    matches!(it.operation, Operation::Grow { .. } | Operation::Shrink { .. });
                let is_new =
                    matches!(it.operation, Operation::Create { .. } | Operation::Launch(_));
                self.fails_resizes && is_resize || is_new && self.fails_creates.contains(&agent.id)
            });
            let reason = |is_launch| if is_launch { "no such volume" } else { "no space left" };
            let exceptions = failed.map(|it| (it.seq, reason(it.is_launch()).to_owned())).collect();
            let (agent_id, upto) = (agent.id.clone(), agent.last_issued());
            self.apply(CommandKind::Confirm { agent_id, upto, exceptions });
            for name in agent.tasks.keys() {
                let task = state.task(&name.framework_id, &name.task_id).unwrap();
                let latest =
                    if task.kill.is_some() { TaskState::Killed } else { TaskState::Running };
                let (task_id, reason) = (task.task_id.clone(), StatusReason::Reconciliation);
                let status = master_status(task_id, latest, reason, String::new(), self.now);
                let status = self.with_readiness(task, status);
                // A repeated status would wake the service and hide a missed wake-up.
                if task.state == latest
                    && task.owned_status().is_some_and(|it| {
                        status == TaskStatus { at: self.now, agent_id: None, ..it }
                    })
                {
                    continue;
                }
                let updates =
                    vec![StatusUpdate { framework_id: name.framework_id.clone(), status, latest }];
                let (agent_id, exited) = (agent.id.clone(), Vec::new());
                self.apply(CommandKind::UpdateTasks { agent_id, updates, exited });
            }
        }
    }

    /// Runs enough passes for any change, and checks that no instance has two tasks.
    pub(crate) fn settle(&mut self) {
        self.run_passes(60);
    }

    pub(crate) fn run_passes(&mut self, count: usize) {
        let (second, mut is_idle) = (Duration::from_secs(1), false);
        for pass in 0..count {
            // Of a series of idle passes, the last one still runs and would find a missed wake-up.
            let is_timer_near = self.memory.next_pass.is_some_and(|at| at <= self.now + second);
            if is_idle && !is_timer_near && !self.fails_over && pass + 1 < count {
                self.now = self.now + second;
                continue;
            }
            let before = self.state.snapshot();
            // An instance without a check needs two passes of one leader to count as healthy.
            if self.fails_over && pass % 2 == 0 {
                let decoded = codec::from_chunks(codec::chunks(&self.state.snapshot())).unwrap();
                assert_eq!(decoded, self.state);
                (self.state, self.memory) = (decoded, Memory::default());
            }
            let Plan { actions, kills, releases, accepts, .. } = self.plan();
            accepts.iter().cloned().for_each(|call| self.accept(call));
            for task_id in kills {
                let framework_id = self.state.service("db").unwrap().framework_id.clone();
                self.apply(CommandKind::Kill { framework_id, task_id, grace: None });
            }
            for (agent_id, resources) in releases {
                let id = self.fresh_id();
                self.apply(rig::operate(agent_id, id.as_str(), Operation::Unreserve { resources }));
            }
            actions.into_iter().for_each(|action| self.request(action).unwrap());
            self.record_events(&accepts);
            self.obey();
            is_idle = !self.wakeups.was_due
                && self.state.services_changed_since(Some(&before)).0.is_empty();
            self.now = self.now + second;
            let tasks = self.state.frameworks().flat_map(|framework| framework.tasks.values());
            let mut names = BTreeSet::new();
            for task in tasks.filter(|task| !self.disconnected.contains(&task.agent_id)) {
                assert!(names.insert(task.name.clone()), "{} runs twice", task.name);
            }
        }
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::to_value(self.read(|context, memory| status(context, memory, &[]).0)).unwrap()
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Context<'_>, &Memory) -> T) -> T {
        let (state, holdings) = (&self.state, &Holdings::of(&self.state, "db"));
        let (service, now) = (state.service("db").unwrap(), self.now);
        let is_connected = |id: &AgentId| !self.disconnected.contains(id);
        let is_outdated = |id: &AgentId| self.outdated.contains(id);
        let features =
            |id: &AgentId| Some(if is_outdated(id) { Features::NONE } else { Features::BUILT_IN });
        let context = Context {
            state,
            holdings,
            service,
            is_connected: &is_connected,
            has_registered: &|_| !self.is_new_leader,
            lapse: &|task| self.confirmations.get(&task.agent_id)?.lapse(task),
            is_outdated: &is_outdated,
            features: &features,
            disks: &|agent| self.disks_of(agent),
            now,
        };
        read(&context, &self.memory)
    }

    pub(crate) fn disks_of(&self, agent: &Agent) -> Disks {
        self.disks.get(&agent.id).cloned().unwrap_or_default()
    }

    /// Returns one key of all instances.
    pub(crate) fn each(&self, key: &str) -> Value {
        self.status()["instances"].as_array().unwrap().iter().map(|it| it[key].clone()).collect()
    }

    pub(crate) fn reason(&self, index: usize) -> String {
        self.each("reason")[index].as_str().unwrap().to_owned()
    }

    /// Lists an agent's reservations as `role/name:amount`, with `!` after a volume in the trash.
    pub(crate) fn reserved(&self, number: u32) -> String {
        let agent = self.state.agent(&agent(number)).unwrap();
        let describe = |it: &Resource| {
            let name = it.volume_id().map_or(it.name.as_str(), |id| id.as_str());
            let mark = if agent.trashed().any(|trashed| trashed == it) { "!" } else { "" };
            Some(format!("{}/{name}:{}{mark}", it.reservation_role()?, it.value.quantity()))
        };
        let mut all: Vec<String> = agent.total.iter().filter_map(describe).collect();
        all.sort();
        all.join(" ")
    }

    pub(crate) fn safeguard(&mut self, number: u32, action: SafeguardAction) {
        let agent_id = agent(number);
        let volumes = self.state.agent(&agent_id).unwrap().total.volumes().cloned().collect();
        self.apply(CommandKind::Safeguard { agent_id, volumes, action });
    }
}
