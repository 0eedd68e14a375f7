//! Tests the targets that drains choose, and what they leave behind.

use agent_protocol::transfer::Scheme;
use master_leader::jobs::targets::Planner;
use master_leader::state::command::moves::{CopyOptions, DrainAction, DrainRequest, MoveCommand};
use master_leader::state::jobs::drains::{DrainPhase, DrainStep};

use super::desired::Rig;
use super::*;

/// Declares the reservations `r0`, `r1`, …, each with a volume of its name, on agents 0, 1, ….
fn replicas(agents: &[&str], count: u32, keys: &str) -> World {
    let items = (0..count).map(|at| item(at, &format!("agent: S{at}, {keys}")));
    declare(agents, items)
}

fn item(at: u32, keys: &str) -> String {
    format!(
        "{{name: r{at}, role: data, resources: {{cpus: 1}}, \
         volumes: [{{id: r{at}, size: 8MiB}}], \
         {keys}}}"
    )
}

fn declare(agents: &[&str], items: impl Iterator<Item = String>) -> World {
    let mut rig = Rig::new();
    rig.world = World::new(agents);
    rig.check(&format!("reservations: [{}]\n", Vec::from_iter(items).join(", ")), "Created");
    rig.world.obey();
    rig.world
}

fn with_moves(target: Option<u32>) -> DrainRequest {
    let grace = Duration::from_secs(3_600);
    let copy = Some(CopyOptions { bytes_per_second: None, grace, moves_reservations: true });
    DrainRequest { copy, target: target.map(agent), ..DrainRequest::default() }
}

fn act(world: &mut World, source: u32, action: DrainAction) {
    world.apply(CommandKind::Move(MoveCommand::Drain(agent(source), action)));
}

/// Returns the leader's next step in a drain, or the reason that it is blocked.
fn next(world: &World, source: u32) -> Result<DrainAction, String> {
    let state = &world.state;
    let source = state.agent(&agent(source)).unwrap();
    let job = state.drain_of(source).unwrap();
    let planner = Planner {
        state,
        scheme: &|_| Some(Scheme::Http),
        features: &|_| None,
        disks: &|it| world.disks_of(it),
    };
    match state.drain_step(source, job) {
        DrainStep::Move(due) => Ok(DrainAction::Move(planner.next_move(source, job, due)?.into())),
        DrainStep::Enter(DrainPhase::Stopping) => Ok(DrainAction::Advance),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_agent_with_a_volume_that_restored_masters_lack_is_not_empty() {
    let mut world = World::new(&["", ""]);
    let backup = world.state.clone();
    super::world::copies::declare(&mut world, 0, "late");
    let lost = world.restore(backup);
    let find = |world: &World| {
        let found = world.state.agent(&agent(0)).unwrap();
        (found.has_complete_record(), world.state.only_copies(found).len())
    };
    assert_eq!(find(&world), (false, 0));
    world.register(&lost, 0, false);
    assert_eq!(find(&world), (false, 1));
    let start = DrainAction::Start(DrainRequest { mark_gone: true, ..with_moves(None) });
    assert!(world.try_apply(CommandKind::Move(MoveCommand::Drain(agent(0), start))).is_err());
    world.reconcile(0);
    assert_eq!(find(&world), (true, 1));
}

/// Runs a drain until its moves are done.
fn drain(world: &mut World, source: u32, request: DrainRequest) -> Result<(), String> {
    act(world, source, DrainAction::Start(request));
    while let action @ DrainAction::Move(_) = next(world, source)? {
        act(world, source, action);
        let move_id = world.state.running_moves().next().unwrap().id;
        for _ in 0..4 {
            world.obey();
            let pass = world.state.find_move(move_id).unwrap().pass;
            let copied = MoveCommand::Copied { move_id, pass, boot_counter: 1, bytes: 0 };
            world.apply(CommandKind::Move(copied));
        }
        assert_eq!(world.state.find_move(move_id).unwrap().phase.name(), "FINISHED");
    }
    act(world, source, DrainAction::Advance);
    Ok(())
}

/// Lists the agent of each current volume, in the order of their ids.
fn homes(world: &World) -> Vec<&str> {
    let mut homes = BTreeSet::new();
    for agent in world.state.agents() {
        let current = agent.total.volumes().filter(|it| !agent.is_inactive_copy(it));
        homes.extend(current.map(|it| (it.volume_id(), agent.id.as_str())));
    }
    homes.into_iter().map(|it| it.1).collect()
}

const BY_RACK: &str = "spread: {group: g, by: rack}";

#[test]
fn replicas_in_three_racks_are_apart_after_each_agent_was_retired() {
    let racks = ["rack:a", "rack:b", "rack:c", "rack:c", "rack:c", "rack:b", "rack:a"];
    let mut world = replicas(&racks, 3, BY_RACK);
    let refusal = drain(&mut world, 0, with_moves(Some(3))).unwrap_err();
    assert!(refusal.contains("c-S3, which does not meet `spread`: its rack is"), "{refusal}");
    for source in 0..3 {
        drain(&mut world, source, with_moves(None)).unwrap();
    }
    assert_eq!(homes(&world), ["c-S6", "c-S5", "c-S3"]);
}

#[test]
fn two_drains_do_not_take_the_same_rack() {
    let mut world = replicas(&["rack:a", "rack:b", "rack:c"], 2, BY_RACK);
    (0..2).for_each(|source| act(&mut world, source, DrainAction::Start(with_moves(None))));
    let steps = [0, 1].map(|source| (source, next(&world, source).unwrap()));
    for (source, action) in steps {
        act(&mut world, source, action);
    }
    assert_eq!(world.state.running_moves().count(), 1);
    assert!(next(&world, 1).unwrap_err().contains("`spread`"));
}

#[test]
fn a_drain_keeps_attributes_or_names_the_closest_agent() {
    let agents = ["os:22.10;ssd:y", "", "os:22.10;ssd:n", "os:22.10;ssd:y"];
    let mut world = replicas(&agents, 1, "attributes: {os: 22.10, ssd: y}");
    drain(&mut world, 0, with_moves(None)).unwrap();
    assert_eq!(homes(&world), ["c-S3"]);
    let refusal = drain(&mut world, 3, with_moves(None)).unwrap_err();
    let expected = "the closest, c-S2, does not meet `attributes: {ssd: y}`: it has ssd:n";
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn a_number_matches_as_it_was_typed_from_its_feature_level_on() {
    let mut world = World::at_level(level::AGENT_CHOICE - 1, &["os:22.04", "os:22.10"]);
    world.deploy(&json!({"instances": 1, "placement": {"attributes": {"os": "22.10"}}}));
    assert!(homes(&world).is_empty());
    world.apply(CommandKind::RaiseLevel { level: level::AGENT_CHOICE });
    world.settle();
    assert_eq!(homes(&world), ["c-S1"]);
}

/// Launches one task of a framework for each list of volumes on agent 0, on their reservations.
fn launch(world: &mut World, tasks: &[&[&str]]) {
    let info = json!({
        "name": "f", "user": "u", "roles": ["data"], "capabilities": [], "checkpoint": true,
        "failover_timeout": Duration::from_secs(60),
    });
    let subscription = serde_json::from_value(json!({"info": info})).unwrap();
    world.apply(CommandKind::Subscribe { framework_id: None, subscription });
    let framework_id = world.state.frameworks().next().unwrap().id.clone();
    let total = world.state.agent(&agent(0)).unwrap().total.clone();
    let role = Role::parse("data").unwrap();
    let task = |ids: &&[&str]| {
        let volumes = ids.iter().map(|id| total.find_volume(&role, &id.parse().unwrap()).unwrap());
        let stacks = Vec::from_iter(volumes.map(|it| it.reservations.clone()));
        let resources = total.iter().filter(|it| stacks.contains(&it.reservations));
        let task = TaskInfo {
            task_id: ids[0].parse().unwrap(),
            name: ids[0].to_owned(),
            resources: resources.cloned().collect(),
            wire: RawMessage::default(),
        };
        LaunchedTask { task, executor: None, refused: None }
    };
    let steps = vec![Step::Launch { tasks: tasks.iter().map(task).collect() }];
    let offered = total.iter().cloned().collect();
    let accept = Box::new(Accept { framework_id, agent_id: agent(0), role, offered, steps });
    world.apply(CommandKind::Accept { name: world.fresh_id(), accept });
    world.obey();
    assert_eq!(world.state.agent(&agent(0)).unwrap().tasks.keys().count(), tasks.len());
}

#[test]
fn reservations_part_only_if_different_tasks_use_them() {
    let check = |tasks: &[&[&str]], target: Option<u32>, expected: [&str; 3]| {
        let items = [(0, "agent: S0"), (1, "agent: S0"), (2, "agent: S1")];
        let mut world = declare(&[""; 4], items.into_iter().map(|(at, keys)| item(at, keys)));
        launch(&mut world, tasks);
        drain(&mut world, 0, with_moves(target)).unwrap();
        assert_eq!(homes(&world), expected, "{tasks:?}");
    };
    check(&[], None, ["c-S2", "c-S2", "c-S1"]);
    check(&[&["r0", "r1"]], None, ["c-S2", "c-S2", "c-S1"]);
    check(&[&["r0"], &["r1"]], None, ["c-S2", "c-S3", "c-S1"]);
    check(&[&["r0"], &["r1"]], Some(1), ["c-S1"; 3]);
}

#[test]
fn an_unavailable_volume_stays_and_keeps_its_agent_from_being_removed() {
    let mut world = declare(&[""; 2], (0..2).map(|at| item(at, "agent: S0")));
    let state = world.state.clone();
    let volumes = state.agent(&agent(0)).unwrap().total.volumes();
    let lost = volumes.filter(|it| it.volume_id().unwrap().as_str() == "r0");
    world.register_with(&state, 0, true, |it| it.unavailable.extend(lost.cloned()));
    let request = DrainRequest { mark_gone: true, ..with_moves(None) };
    let refusal = drain(&mut world, 0, request).unwrap_err();
    assert!(refusal.contains("volume r0 is unavailable"), "{refusal}");
    assert_eq!(homes(&world), ["c-S0", "c-S1"]);
    drain(&mut world, 0, with_moves(None)).unwrap();
    assert_eq!(world.state.drains().next().unwrap().1.phase, DrainPhase::Stopping);
}
