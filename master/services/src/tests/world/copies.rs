//! Moves volumes, restores an older state, and lets the agents of the newer one register with it.

use agent_protocol::copy::{Contents, CopyReport, CopyStamp, Fill, Generation, Parent};
use agent_protocol::message::{Fence, Registration};
use agent_protocol::transfer::Scheme;
use master_leader::state::Agent;
use master_leader::state::agents::reconcile::Choice;
use master_leader::state::command::level;
use master_leader::state::command::moves::{MoveCommand, MoveSubject};
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::holdings::owner;
use resources::resource::{
    Label, Persistence, Reservation, ReservationKind, VolumeMode, VolumeMount,
};
use resources::task::TaskReport;
use resources::types::id::{Incarnation, Term};

use super::*;

/// Returns the stamp of a copy, supposing that each switch was followed by a start.
pub(crate) fn report(lost: &State, holder: &Agent, volume: &Resource) -> CopyReport {
    let state = lost.copy_state(holder, volume);
    let all = lost.agents().flat_map(|agent| agent.total.volumes().map(move |it| (agent, it)));
    let others = all.filter(|(_, it)| state == CopyState::Current && owner(it) == owner(volume));
    let parents = others.filter_map(|(agent, it)| {
        let state = lost.copy_state(agent, it);
        matches!(state, CopyState::Trashed | CopyState::Superseded).then(|| Parent {
            checkpoint_id: agent.checkpoint_id.clone(),
            volume_id: it.volume_id().unwrap().clone(),
            given_up_at: (state == CopyState::Trashed).then_some(agent.confirmed_seq),
        })
    });
    let index = LogIndex(u64::from(state == CopyState::Current));
    let mut stamp = CopyStamp {
        parents: parents.collect(),
        used_seq: holder.confirmed_seq,
        uid: lost.record_of(holder, volume).uid,
        is_moved_away: lost.level() >= level::MOVED_AWAY
            && lost.copy_of(holder, volume).is_left_by_move(),
        ..CopyStamp::default()
    };
    if state != CopyState::Filling {
        stamp.generation = Some(Generation { incarnation: Incarnation(1), index });
    } else if holder.job_of(volume).and_then(|id| lost.find_move(id)).is_some() {
        stamp.contents = Contents::Filling(Fill::Transfer);
    } else {
        stamp.contents = Contents::Abandoned;
    }
    let (role, volume_id) = (volume.reservation_role().unwrap(), volume.volume_id().unwrap());
    CopyReport { role: role.clone(), volume_id: volume_id.clone(), stamp, is_in_use: false }
}

impl World {
    pub(crate) fn runs_on(&mut self) -> Vec<AgentId> {
        self.settle();
        self.state.agents().filter(|it| !it.used.is_empty()).map(|it| it.id.clone()).collect()
    }

    pub(crate) fn begin_move(&mut self, to: u32) {
        let (subject, source) = self.state.locate_instance("db-0").unwrap();
        self.begin_move_of(&subject, &source, to);
    }

    pub(crate) fn begin_move_of(&mut self, subject: &MoveSubject, source: &AgentId, to: u32) {
        let request = json!({
            "subject": subject, "source": source, "target": agent(to), "secret": "",
            "grace": Duration::from_secs(1), "scheme": Scheme::Http,
        });
        self.apply(CommandKind::Move(MoveCommand::Start(serde_json::from_value(request).unwrap())));
        self.settle();
    }

    pub(crate) fn complete_move(&mut self) {
        let move_id = self.state.running_moves().next().unwrap().id;
        for pass in 1..=2 {
            self.apply(CommandKind::Move(MoveCommand::Copied {
                move_id,
                pass,
                boot_counter: 1,
                bytes: 0,
            }));
            self.settle();
        }
        assert_eq!(self.state.find_move(move_id).unwrap().phase.name(), "FINISHED");
    }

    pub(crate) fn relocate(&mut self, to: u32) {
        self.begin_move(to);
        self.complete_move();
    }

    /// Replaces the state with a backup, and returns the lost one.
    pub(crate) fn restore(&mut self, backup: State) -> State {
        let lost = std::mem::replace(&mut self.state, backup);
        self.state.mark_restored();
        self.fails_over = true;
        self.disconnected = lost.agents().map(|it| it.id.clone()).collect();
        self.apply(CommandKind::NewIncarnation { incarnation: Incarnation(2) });
        lost
    }

    /// Registers an agent with what it has in the lost state, with or without its tasks.
    pub(crate) fn register(&mut self, lost: &State, number: u32, has_tasks: bool) {
        self.register_with(lost, number, has_tasks, |_| {});
    }

    pub(crate) fn register_with(
        &mut self,
        lost: &State,
        number: u32,
        has_tasks: bool,
        edit: impl FnOnce(&mut Registration),
    ) {
        let real = lost.agent(&agent(number)).unwrap();
        let (cluster_id, applied_seq) = ("c".parse().unwrap(), real.confirmed_seq);
        let tasks = real.tasks.keys().filter(|_| has_tasks).cloned().map(|it| TaskReport {
            framework_id: it.framework_id,
            task_id: it.task_id,
            state: TaskState::Running,
            acknowledged: None,
        });
        let mut registration = Registration {
            agent_id: Some(agent(number)),
            fence: Some(Fence { cluster_id, incarnation: Incarnation(1), term: Term(1) }),
            applied_seq,
            resources_digest: real.confirmed().digest(),
            tasks: tasks.collect(),
            copies: real.confirmed().volumes().map(|it| report(lost, real, it)).collect(),
            ..rig::registration(real.checkpoint_id.as_str(), plain(AGENT))
        };
        edit(&mut registration);
        self.apply(CommandKind::RegisterAgent(Box::new(registration)));
        let total: Vec<Resource> = real.confirmed().iter().cloned().collect();
        if let Some(it) = self.state.divergence(&real.id, applied_seq, &total) {
            let (foreign, missing, held) = (it.foreign, it.missing, Some(it.disk_state));
            self.apply(CommandKind::RecordDivergence {
                agent_id: agent(number),
                foreign,
                missing,
                held,
            });
        }
    }

    pub(crate) fn reconcile(&mut self, number: u32) {
        let agent_id = agent(number);
        self.disconnected.remove(&agent_id);
        if let Some(it) = self.state.agent(&agent_id).unwrap().status.difference() {
            let adopted = it.foreign.into_iter().map(Choice::Adopt);
            let choices = adopted.chain(it.missing.into_iter().map(Choice::Forget)).collect();
            self.apply(CommandKind::Reconcile { agent_id, held: it.disk_state, choices });
        }
    }

    pub(crate) fn rejoin(&mut self, lost: &State, number: u32) {
        self.register(lost, number, false);
        self.reconcile(number);
    }

    /// Without stamps, only an operator can choose among copies.
    pub(crate) fn rejoin_unstamped(&mut self, lost: &State, number: u32) {
        self.register_with(lost, number, false, |it| it.copies.clear());
        self.reconcile(number);
    }

    /// Proposes every deletion that is due, and returns the number of volumes left.
    pub(crate) fn reclaim(&mut self) -> usize {
        let (state, now) = (self.state.snapshot(), self.now);
        for it in state.agents() {
            for (name, until) in it.trash().filter(|(_, until)| *until <= now) {
                let (agent_id, operation_id, volume) =
                    (it.id.clone(), self.fresh_id(), name.clone());
                self.apply(CommandKind::EmptyTrash { agent_id, operation_id, volume, until });
            }
            self.apply(CommandKind::Reclaim { agent_id: it.id.clone(), name: self.fresh_id() });
            self.apply(CommandKind::Move(MoveCommand::Release(it.id.clone())));
        }
        self.state.agents().map(|it| it.total.volumes().count()).sum()
    }

    pub(crate) fn keep(&mut self, number: u32) -> Result<(), String> {
        let volume = (Role::parse("data").unwrap(), "db-0-data".parse().unwrap());
        self.try_apply(CommandKind::Restore(RestoreCommand::Keep {
            agent_id: agent(number),
            volume,
        }))
    }

    pub(crate) fn finish(&mut self, is_forced: bool) -> Result<(), String> {
        self.try_apply(CommandKind::Restore(RestoreCommand::Finish { is_forced }))
    }

    /// Restarts an agent's machine.
    pub(crate) fn reboot(&mut self, number: u32, loses_disk: bool) {
        let known = self.state.agent(&agent(number)).unwrap();
        self.apply(CommandKind::RegisterAgent(Box::new(Registration {
            agent_id: Some(agent(number)),
            boot_counter: known.boot_counter + 1,
            applied_seq: known.confirmed_seq,
            resources_digest: known.confirmed().digest(),
            unavailable: known.total.volumes().filter(|_| loses_disk).cloned().collect(),
            ..rig::registration(known.checkpoint_id.as_str(), plain(AGENT))
        })));
    }
}

/// Adds memory and a volume to a labelled reservation.
pub(crate) fn declare(world: &mut World, number: u32, id: &str) {
    let reservation = Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("data").unwrap(),
        principal: world.principal.clone(),
        labels: vec![Label { key: "holdfast.name".into(), value: Some("r".into()) }].into(),
    };
    let reserved = |text: &str| plain(text).remove(0).push_reservation(reservation.clone());
    let disk = Disk {
        persistence: Some(Persistence {
            id: id.parse().unwrap(),
            principal: world.principal.clone(),
        }),
        volume: Some(VolumeMount { container_path: "other".to_owned(), mode: VolumeMode::Rw }),
        ..Disk::default()
    };
    let volumes = vec![Resource { disk: Some(disk.into()), ..reserved("disk:50") }];
    let resources = vec![reserved("disk:50"), reserved("mem:8")];
    for it in [Operation::Reserve { resources, source: Vec::new() }, Operation::Create { volumes }]
    {
        let id = world.fresh_id();
        world.apply(rig::operate(agent(number), id.as_str(), it));
    }
    world.obey();
}
