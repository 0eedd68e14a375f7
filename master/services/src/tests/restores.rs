//! Restores an older state, and lets the agents of the newer one register with it.

use agent_protocol::copy::{Contents, CopyReport, CopyStamp, Fill, Generation, Parent};
use agent_protocol::message::{Fence, Registration};
use agent_protocol::transfer::Scheme;
use master_leader::state::Agent;
use master_leader::state::agents::reconcile::Choice;
use master_leader::state::command::moves::MoveCommand;
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::reservations::copies::CopyState;
use master_leader::state::reservations::ownership::purges::Scope;
use master_leader::state::services::holdings::owner;
use resources::task::TaskReport;
use resources::types::id::{Incarnation, Term};

use super::*;

/// A cluster of two agents, with `db-0` on the first.
fn deployed() -> World {
    let mut world = World::new(&["", ""]);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(0)]);
    world
}

/// Returns the stamp of a copy, supposing that each switch was followed by a start.
fn report(lost: &State, holder: &Agent, volume: &Resource) -> CopyReport {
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
    pub(super) fn runs_on(&mut self) -> Vec<AgentId> {
        self.settle();
        self.state.agents().filter(|it| !it.used.is_empty()).map(|it| it.id.clone()).collect()
    }

    pub(super) fn begin_move(&mut self, to: u32) {
        let (subject, source) = self.state.locate_instance("db-0").unwrap();
        let request = json!({
            "subject": subject, "source": source, "target": agent(to), "secret": "",
            "grace": Duration::from_secs(1), "scheme": Scheme::Http,
        });
        self.apply(CommandKind::Move(MoveCommand::Start(serde_json::from_value(request).unwrap())));
        self.settle();
    }

    pub(super) fn complete_move(&mut self) {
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

    pub(super) fn relocate(&mut self, to: u32) {
        self.begin_move(to);
        self.complete_move();
    }

    /// Replaces the state with a backup, and returns the lost one.
    pub(super) fn restore(&mut self, backup: State) -> State {
        let lost = std::mem::replace(&mut self.state, backup);
        self.state.mark_restored();
        self.fails_over = true;
        self.disconnected = lost.agents().map(|it| it.id.clone()).collect();
        self.apply(CommandKind::NewIncarnation { incarnation: Incarnation(2) });
        lost
    }

    /// Registers an agent with what it has in the lost state, with or without its tasks.
    pub(super) fn register(&mut self, lost: &State, number: u32, has_tasks: bool) {
        self.register_with(lost, number, has_tasks, |_| {});
    }

    pub(super) fn register_with(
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

    pub(super) fn reconcile(&mut self, number: u32) {
        let agent_id = agent(number);
        self.disconnected.remove(&agent_id);
        if let Some(it) = self.state.agent(&agent_id).unwrap().status.difference() {
            let adopted = it.foreign.into_iter().map(Choice::Adopt);
            let choices = adopted.chain(it.missing.into_iter().map(Choice::Forget)).collect();
            self.apply(CommandKind::Reconcile { agent_id, held: it.disk_state, choices });
        }
    }

    pub(super) fn rejoin(&mut self, lost: &State, number: u32) {
        self.register(lost, number, false);
        self.reconcile(number);
    }

    /// Without stamps, only an operator can choose among copies.
    pub(super) fn rejoin_unstamped(&mut self, lost: &State, number: u32) {
        self.register_with(lost, number, false, |it| it.copies.clear());
        self.reconcile(number);
    }

    /// Proposes every deletion that is due, and returns the number of volumes left.
    pub(super) fn reclaim(&mut self) -> usize {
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

    pub(super) fn keep(&mut self, number: u32) -> Result<(), String> {
        let volume = (Role::parse("data").unwrap(), "db-0-data".parse().unwrap());
        self.try_apply(CommandKind::Restore(RestoreCommand::Keep {
            agent_id: agent(number),
            volume,
        }))
    }

    pub(super) fn finish(&mut self, is_forced: bool) -> Result<(), String> {
        self.try_apply(CommandKind::Restore(RestoreCommand::Finish { is_forced }))
    }
}

#[test]
fn moved_instance_waits_for_the_choice_of_its_copy_in_any_order() {
    type Steps = fn(&mut World);
    // The steps before and after the backup, and the agent with the newest copy.
    let histories: [(Steps, Steps, u32); 4] = [
        (|_| {}, |it| it.relocate(1), 1),
        (|it| it.relocate(1), |it| it.relocate(0), 0),
        (|it| it.begin_move(1), World::complete_move, 1),
        (|_| {}, |it| it.begin_move(1), 0),
    ];
    for (before, after, newest) in histories {
        for order in [[0, 1], [1, 0]] {
            let mut world = deployed();
            before(&mut world);
            let backup = world.state.clone();
            after(&mut world);
            let lost = world.restore(backup);
            for number in order {
                world.rejoin_unstamped(&lost, number);
                assert!(!world.runs_on().contains(&agent(number)));
                world.reclaim();
            }
            assert_eq!((world.runs_on(), world.reclaim()), (vec![], 2));
            assert_eq!(world.state.running_moves().count(), 0);
            assert!(world.reason(0).contains("restore keep"));
            assert!(world.finish(true).unwrap_err().contains("data/db-0-data"));
            world.keep(newest).unwrap();
            assert_eq!(world.runs_on(), [agent(newest)]);
            assert!(world.keep(1 - newest).is_err());
            world.finish(false).unwrap();
            assert_eq!(world.reclaim(), 2);
            assert_eq!(world.reserved(1 - newest), "data/db-0-data:64!");
        }
    }
}

#[test]
fn wrong_choice_can_be_corrected_once_the_instance_has_stopped() {
    let mut world = deployed();
    let backup = world.state.clone();
    world.relocate(1);
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.keep(0).unwrap();
    world.deploy(&json!({"instances": 0}));
    world.keep(1).unwrap();
    world.finish(false).unwrap();
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.runs_on(), [agent(1)]);
    assert_eq!(world.reserved(0), "data/db-0-data:64!");
}

#[test]
fn both_copies_on_the_agent_of_an_instance_are_marked() {
    let mut world = World::new(&[""]);
    world.deploy(&json!({"instances": 1}));
    let backup = world.state.clone();
    world.replace("db-0", false).unwrap();
    world.settle();
    let lost = world.restore(backup);
    world.rejoin_unstamped(&lost, 0);
    let copies = world.state.restore_conflicts().remove(0).copies;
    let marks: BTreeSet<_> =
        copies.iter().map(|it| (it.name.1.as_str(), it.has_instance)).collect();
    assert_eq!(marks, BTreeSet::from([("db-0-data", true), ("db-0-data.2", true)]));
}

#[test]
fn lost_service_and_second_copy_are_diagnosed() {
    let diagnose = |world: &World| crate::strays::stray_reservations(&world.state, |_| true);
    let mut world = World::new(&["", ""]);
    let backup = world.state.clone();
    world.deploy(&json!({"instances": 1}));
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.finish(false).unwrap();
    assert_eq!(diagnose(&world), (vec!["db".to_owned()], vec![]));
    world.deploy(&json!({"instances": 1}));
    world.apply(CommandKind::Deactivate { agent_id: agent(0) });
    world.replace("db-0", false).unwrap();
    assert_eq!(world.runs_on(), [agent(1)]);
    assert_eq!(diagnose(&world), (vec![], vec![]));
    world.safeguard(0, SafeguardAction::Restore);
    assert_eq!(diagnose(&world), (vec![], vec!["db-0".to_owned()]));
}

#[test]
fn leftover_of_a_move_that_became_the_only_copy_needs_a_decision() {
    type Steps = fn(&mut World);
    let histories: [(Steps, Steps, u32); 2] = [
        (|it| it.begin_move(1), World::complete_move, 1),
        (|it| it.relocate(1), |it| it.relocate(0), 0),
    ];
    let two_days = Duration::from_secs(48 * 3_600);
    for (before, after, newest) in histories {
        let mut world = deployed();
        before(&mut world);
        let backup = world.state.clone();
        after(&mut world);
        world.deploy(&json!({"instances": 0}));
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 1);
        world.settle();
        let lost = world.restore(backup);
        (0..2).for_each(|number| world.rejoin(&lost, number));
        assert!(world.finish(false).unwrap_err().contains("data/db-0-data"));
        assert!(world.state.try_restore(&RestoreCommand::Finish { is_forced: true }).is_ok());
        world.keep(newest).unwrap();
        world.finish(false).unwrap();
        assert_eq!(world.runs_on(), [agent(newest)]);
        assert_eq!(world.reclaim(), 1);
    }
}

#[test]
fn unfilled_target_is_not_taken_for_the_copy_that_had_its_id() {
    for order in [[0, 1], [1, 0]] {
        let mut world = deployed();
        let backup = world.state.clone();
        world.relocate(1);
        world.begin_move(0);
        let target = world.state.agent(&agent(0)).unwrap();
        let ids = Vec::from_iter(target.total.volumes().map(|it| it.volume_id().unwrap().as_str()));
        assert_eq!(ids, ["db-0-data"]);
        let lost = world.restore(backup);
        order.into_iter().for_each(|number| world.rejoin(&lost, number));
        assert_eq!(world.state.restore_conflicts(), []);
        assert!(world.keep(0).is_err());
        world.finish(false).unwrap();
        assert_eq!(world.runs_on(), [agent(1)]);
    }
}

#[test]
fn move_continues_if_its_agents_have_not_acted() {
    let mut world = deployed();
    world.begin_move(1);
    let lost = world.restore(world.state.clone());
    (0..2).for_each(|number| world.rejoin(&lost, number));
    world.complete_move();
    assert_eq!(world.runs_on(), [agent(1)]);
}

#[test]
fn instance_waits_for_an_agent_that_the_backup_does_not_know() {
    for is_in_backup in [false, true] {
        let mut world = if is_in_backup { deployed() } else { World::new(&["", ""]) };
        let backup = world.state.clone();
        world.deploy(&json!({"instances": 1}));
        world.add_agent("", plain(AGENT));
        world.relocate(2);
        if !is_in_backup {
            assert_eq!(world.reclaim(), 1);
            world.settle();
        }
        let lost = world.restore(backup);
        (0..2).for_each(|number| world.rejoin(&lost, number));
        world.deploy(&json!({"instances": 1}));
        assert_eq!(world.runs_on(), []);
        assert!(world.reason(0).contains("restore finish"));
        world.register(&lost, 2, false);
        assert!(world.finish(true).unwrap_err().contains("c-S2"));
        world.reconcile(2);
        assert_eq!(world.keep(2).is_ok(), is_in_backup);
        assert_eq!(world.runs_on(), [agent(2)]);
    }
}

#[test]
fn scheduled_deletions_wait_until_the_restore_is_finished() {
    let schedules: [fn(&mut World); 4] = [
        |it| it.safeguard(0, SafeguardAction::Trash { grace: Duration::ZERO }),
        |it| it.apply(CommandKind::Purge { scope: Scope::Role(Role::parse("data").unwrap()) }),
        |it| it.request(ServiceAction::Delete { deletes_volumes: true }).unwrap(),
        |it| {
            let volumes = it.state.agent(&agent(0)).unwrap().total.volumes().cloned().collect();
            it.apply(rig::operate(agent(0), "pending", Operation::Destroy { volumes }));
        },
    ];
    let two_days = Duration::from_secs(48 * 3_600);
    for schedule in schedules {
        let mut world = deployed();
        world.deploy(&json!({"instances": 0}));
        schedule(&mut world);
        let lost = world.restore(world.state.clone());
        world.register(&lost, 0, false);
        assert_eq!(world.state.outstanding(&agent(0)).count(), 0);
        world.reconcile(0);
        world.rejoin(&lost, 1);
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 1);
        assert_eq!(world.state.agent(&agent(0)).unwrap().held_deletions().len(), 1);
        world.finish(false).unwrap();
        world.now = world.now + two_days;
        assert_eq!(world.reclaim(), 0);
    }
}

#[test]
fn old_permission_does_not_shrink_a_volume_that_has_grown() {
    let sized = |size: u32| json!({"instances": 1, "volumes": [{"name": "data", "size": size}]});
    let mut world = deployed();
    world.deploy(&sized(32));
    let backup = world.state.clone();
    world.deploy(&sized(128));
    let lost = world.restore(backup);
    (0..2).for_each(|number| world.rejoin(&lost, number));
    assert_eq!(world.runs_on(), [agent(0)]);
    assert!(world.reserved(0).contains("db-0-data:128"));
}

#[test]
fn newer_task_runs_until_its_agent_is_reconciled() {
    let mut world = deployed();
    let backup = world.state.clone();
    world.deploy(&json!({"instances": 1, "command": "newer"}));
    let lost = world.restore(backup);
    for _ in 0..2 {
        world.register(&lost, 0, true);
        assert_eq!(world.state.agent(&agent(0)).unwrap().spared_processes().count(), 1);
        assert_eq!(world.state.instructions(&agent(0)).count(), 0);
    }
    let name = lost.agent(&agent(0)).unwrap().tasks.keys().next().unwrap().clone();
    let (latest, reason) = (TaskState::Running, StatusReason::Reconciliation);
    let status = master_status(name.task_id, latest, reason, String::new(), world.now);
    let update = StatusUpdate { framework_id: name.framework_id, status, latest };
    assert_eq!(world.state.answer_unknown_task(&agent(0), &update).count(), 0);
    world.reconcile(0);
    assert_eq!(world.state.instructions(&agent(0)).count(), 1);
}

#[test]
fn absent_agent_can_be_skipped_and_reopens_the_restore() {
    let mut world = deployed();
    let lost = world.restore(world.state.clone());
    world.rejoin(&lost, 0);
    assert_eq!(world.runs_on(), []);
    assert!(world.reason(0).contains("c-S1"));
    assert!(world.finish(false).unwrap_err().contains("c-S1"));
    world.finish(true).unwrap();
    assert_eq!(world.runs_on(), [agent(0)]);
    assert!(world.state.agent(&agent(1)).unwrap().holds_deletions());
    world.rejoin(&lost, 1);
    assert!(world.state.is_restore_open());
}

#[test]
fn volume_with_the_id_of_an_instance_is_used_or_named() {
    let (old, new) = (level::BORROWED_VOLUMES - 1, level::BORROWED_VOLUMES);
    for (has_labels, level) in [(false, old), (false, new), (true, new)] {
        let model = deployed().state;
        let mut volume = model.agent(&agent(0)).unwrap().total.volumes().next().unwrap().clone();
        if !has_labels {
            let mut top = volume.reservations.last().unwrap().clone();
            top.labels = Labels::default();
            volume.reservations = vec![top].into();
        }
        let mut world = World::at_level(level, &["", ""]);
        let (resources, source) = (vec![volume.to_plain_disk()], Vec::new());
        world.apply(rig::operate(agent(1), "reserve", Operation::Reserve { resources, source }));
        world.apply(rig::operate(agent(1), "create", Operation::Create { volumes: vec![volume] }));
        world.deploy(&json!({"instances": 1}));
        if level == new {
            assert_eq!((world.runs_on(), world.reclaim()), (vec![agent(1)], 1));
        } else {
            assert_eq!((world.runs_on(), world.reclaim()), (vec![], 1));
            assert!(world.reason(0).contains("db-0-data on c-S1 lacks the labels"));
        }
    }
}
