//! One state of the search, and the work that a leader does without a request: the scheduler, the
//! coordinators of jobs, and the trash.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use master_leader::leader::types::scheduler::Offer;
use master_leader::state::command::accept::{Accept, LaunchedTask, Step};
use master_leader::state::command::moves::MoveCommand;
use master_leader::state::command::service::{ServiceAction, ServiceCommand};
use master_leader::state::command::{CommandKind, Response, VolumeCommand, level};
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::Scope;
use master_leader::state::{Agent, Moment, State};
use master_services::plan::{Plan, plan};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::TaskInfo;
use resources::types::id::{AgentId, FrameworkId, LogIndex, OfferId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use crate::agents::{Machine, directory};
use crate::cache::Cache;
use crate::data::{Data, Directory, Place, Volume};
use crate::doctor::Advice;
use crate::invariants::{Invariant, Violation};
use crate::world::backups::cluster_at;
use crate::world::{World, agent, rig};

/// Maximum number of rounds of background work after one step.
const ROUNDS_MAX: usize = 60;
/// Longer than the scheduler waits after the failure of a task.
const BACKOFF: Duration = Duration::from_secs(60);

/// Who has made the reservation and its volumes, and uses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    File,
    Framework,
    Service,
    /// A service on the volumes of a file.
    Borrower,
}

impl Owner {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Framework => "framework",
            Self::Service => "service",
            Self::Borrower => "borrower",
        }
    }

    pub(crate) fn parse(name: &str) -> Self {
        let all = [Self::File, Self::Framework, Self::Service, Self::Borrower];
        all.into_iter().find(|it| it.name() == name).expect("the owner is unknown")
    }

    pub(crate) const fn is_service(self) -> bool {
        matches!(self, Self::Service | Self::Borrower)
    }
}

pub(crate) struct Cluster {
    pub(crate) owner: Owner,
    /// Commands go through [`Self::try_apply`], because the world drops their effects.
    pub(crate) world: World,
    pub(crate) machines: [Machine; 3],
    pub(crate) data: Data,
    pub(crate) cache: Cache,
    /// The volumes that `doctor` has had taken out of the file.
    pub(crate) undeclared: BTreeSet<Volume>,
    /// The report of `doctor`, until the next command.
    pub(crate) advice: OnceCell<Rc<Advice>>,
    /// The first violation of the current step.
    pub(crate) violation: Option<Violation>,
}

impl Clone for Cluster {
    fn clone(&self) -> Self {
        let World { state, index, now, memory, disconnected, .. } = &self.world;
        let (state, memory, disconnected) = (state.clone(), memory.clone(), disconnected.clone());
        Self {
            owner: self.owner,
            world: World {
                state,
                index: *index,
                now: *now,
                memory,
                disconnected,
                ..World::new(&[])
            },
            machines: self.machines.clone(),
            data: self.data.clone(),
            cache: self.cache.clone(),
            undeclared: self.undeclared.clone(),
            advice: self.advice.clone(),
            violation: self.violation.clone(),
        }
    }
}

pub(crate) fn role() -> Role {
    Role::parse("data").unwrap()
}

/// Returns what the allocator would offer.
pub(crate) fn free(agent: &Agent) -> Resources {
    let mut free = agent.total.clone();
    free.subtract_all(&agent.used);
    free.subtract_all(&agent.withheld_unused());
    free
}

impl Cluster {
    /// Returns a cluster whose volumes are on one agent, and have been written to.
    pub(crate) fn start(owner: Owner, level: u32) -> Self {
        let world = cluster_at(level);
        let machines = Vec::from_iter(world.state.agents().map(Machine::new)).try_into().unwrap();
        let data = Data { may_be_empty: Volume::BOTH.into(), ..Data::default() };
        let (cache, undeclared, advice, violation) = Default::default();
        let mut cluster =
            Self { owner, world, machines, data, cache, undeclared, advice, violation };
        cluster.deploy();
        assert!(cluster.violation.is_none(), "{:?}", cluster.violation);
        assert!(cluster.is_in_service() && cluster.advice().findings.is_empty());
        cluster
    }

    pub(crate) const fn state(&self) -> &State {
        &self.world.state
    }

    pub(crate) fn violate(&mut self, invariant: Invariant, detail: String) {
        self.violation.get_or_insert(invariant.violated(detail));
    }

    /// Only an accepted command counts in the index, which thus shows whether anything happened.
    pub(crate) fn try_apply(&mut self, kind: CommandKind) -> Result<(), String> {
        let world = &mut self.world;
        let now = Moment { index: LogIndex(world.index + 1), clock: world.now, wall: world.now };
        let (response, effects) = world.state.apply(now, &rig::command(kind));
        self.cache.update(&world.state, &effects);
        if let Response::Rejected(rejection) = response {
            return Err(rejection.to_string());
        }
        self.world.index += 1;
        self.advice.take();
        Ok(())
    }

    #[track_caller]
    pub(crate) fn apply(&mut self, kind: CommandKind) {
        self.try_apply(kind).unwrap();
    }

    pub(crate) fn operate(&mut self, id: &AgentId, operation: Operation) -> Result<(), String> {
        self.try_apply(rig::operate(id.clone(), self.world.fresh_id().as_str(), operation))
    }

    pub(crate) fn request(&mut self, action: ServiceAction) -> Result<(), String> {
        let (name, authorized_role) = ("db".to_owned(), self.state().service("db").map(|_| role()));
        let command = ServiceCommand { name, authorized_role, action, overrides_budget: false };
        self.try_apply(CommandKind::Service(Box::new(command)))
    }

    pub(crate) fn accept(
        &mut self,
        (framework_id, agent_id): (FrameworkId, AgentId),
        operations: Vec<Operation>,
        tasks: Vec<LaunchedTask>,
    ) {
        let offered = free(self.state().agent(&agent_id).unwrap()).iter().cloned().collect();
        let operate =
            |it| Step::Operate { framework_operation_id: None, operation: Ok(it), rejected: None };
        let steps = operations.into_iter().map(operate).chain([Step::Launch { tasks }]).collect();
        let accept = Box::new(Accept { framework_id, agent_id, role: role(), offered, steps });
        self.apply(CommandKind::Accept { name: self.world.fresh_id(), accept });
    }

    pub(crate) fn is_connected(&self, id: &AgentId) -> bool {
        !self.world.disconnected.contains(id)
    }

    pub(crate) fn connected(&self) -> impl Iterator<Item = &Agent> {
        self.state().agents().filter(|it| self.is_connected(&it.id))
    }

    /// Returns the copies that the masters know.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (&Agent, &Resource)> {
        self.state().agents().flat_map(|agent| agent.total.volumes().map(move |it| (agent, it)))
    }

    /// Returns the copies that nobody has given up.
    pub(crate) fn kept_copies(&self) -> impl Iterator<Item = (&Agent, &Resource)> {
        self.copies().filter(|(agent, it)| !self.state().copy_state(agent, it).is_given_up())
    }

    /// Returns the directories that the instance runs on, or that any other task can start on.
    pub(crate) fn in_use(&self) -> Vec<Directory> {
        let used = self.copies().filter(|(agent, it)| {
            let is_usable = if self.owner.is_service() {
                agent.used.contains_one(it)
            } else {
                self.state().copy_state(agent, it) == CopyState::Current
                    && free(agent).contains_one(it)
            };
            is_usable && self.is_readable(&directory(agent, it))
        });
        used.map(|(agent, it)| directory(agent, it)).collect()
    }

    pub(crate) fn is_in_service(&self) -> bool {
        BTreeSet::from_iter(self.in_use().iter().map(|it| Volume::of(&it.1))).len() == 2
    }

    /// Runs the background work until there is none.
    pub(crate) fn settle(&mut self) {
        let mut has_waited = !self.owner.is_service();
        for _ in 0..ROUNDS_MAX {
            let before = self.world.index;
            self.obey();
            self.schedule();
            self.advance_moves();
            self.advance_backups();
            if self.world.index == before {
                if !has_waited && !self.is_in_service() {
                    (has_waited, self.world.now) = (true, self.world.now + BACKOFF);
                    continue;
                }
                self.run_tasks();
                self.empty_trash();
                if self.world.index == before {
                    return self.check_cache();
                }
            }
            self.world.now = self.world.now + Duration::from_secs(1);
        }
        self.violate(Invariant::DoctorRepairs, "the cluster does not become idle".to_owned());
    }

    fn run_tasks(&mut self) {
        for directory in self.in_use() {
            let is_empty =
                !self.data.has(Volume::of(&directory.1), &Place::Disk(directory.clone()));
            // Only a service's tasks are launched. The masters learn of other data as of an import.
            if is_empty && !self.owner.is_service() && self.state().level() >= level::VOLUME_RECORDS
            {
                let (agent_id, volume) =
                    (agent(directory.0), (role(), directory.1.parse().unwrap()));
                self.apply(CommandKind::Volume(VolumeCommand::NoteImport { agent_id, volume }));
            }
            if !self.data.run_task(&directory) {
                let detail = format!("a task finds {} on S{} empty", directory.1, directory.0);
                self.violate(Invariant::NoEmptyStart, detail);
            }
        }
    }

    /// Proposes what the leader's reclaimer would.
    fn empty_trash(&mut self) {
        let state = self.state().snapshot();
        for agent in state.agents().filter(|it| it.is_counted() && !it.holds_deletions()) {
            for (name, until) in agent.trash() {
                if until <= self.world.now
                    && self.is_connected(&agent.id)
                    && state.may_empty_trash(agent, name, |id| self.is_connected(id))
                {
                    let (agent_id, volume) = (agent.id.clone(), name.clone());
                    let operation_id = self.world.fresh_id();
                    self.apply(CommandKind::EmptyTrash { agent_id, operation_id, volume, until });
                }
            }
            if agent.has_leftovers() {
                self.apply(CommandKind::Move(MoveCommand::Release(agent.id.clone())));
            }
        }
    }

    /// Runs one pass of the service's scheduler, with offers of everything that is free.
    fn schedule(&mut self) {
        let Some(service) = self.state().service("db") else { return };
        let (framework_id, role) = (service.framework_id.clone(), role());
        let offers = Vec::from_iter(self.connected().map(|agent| Offer {
            offer_id: OfferId::parse(agent.id.as_str()).unwrap(),
            framework_id: framework_id.clone(),
            role: role.clone(),
            agent_id: agent.id.clone(),
            agent: agent.info.clone(),
            resources: free(agent).filter(|it| it.is_allocatable_to(&role)),
            executor_ids: Vec::new(),
            unavailability: None,
        }));
        let mut memory = std::mem::take(&mut self.world.memory);
        memory.unsettled = Scope::All;
        let Plan { actions, kills, releases, accepts, .. } =
            self.world.read(|context, _| plan(context, &mut memory, &offers, self.world.index));
        self.world.memory = memory;
        for call in accepts {
            let tasks = call.launches.into_iter().map(|it| {
                let (name, wire) = (it.definition.instance_name(it.index), RawMessage::default());
                let task = TaskInfo { task_id: it.task_id, name, resources: it.resources, wire };
                LaunchedTask { task, executor: None, refused: None }
            });
            self.accept((framework_id.clone(), call.agent_id), call.operations, tasks.collect());
        }
        for task_id in kills {
            let framework_id = framework_id.clone();
            self.apply(CommandKind::Kill { framework_id, task_id, grace: None });
        }
        for (agent_id, resources) in releases {
            self.operate(&agent_id, Operation::Unreserve { resources }).unwrap();
        }
        actions.into_iter().for_each(|action| self.request(action).unwrap());
    }
}
