//! Typed reasons, the index of sites, and the choice of services for a pass.

use master_leader::state::services::InstanceId;
use master_leader::state::services::holdings::owner;

use super::*;
use crate::status::reasons;

impl World {
    fn first_reason(&self) -> String {
        self.read(reasons)
            .first()
            .map(|(_, it)| {
                format!("{it:?}").chars().take_while(char::is_ascii_alphabetic).collect()
            })
            .unwrap_or_default()
    }
}

fn running(changes: &Value) -> World {
    let mut world = World::new(&["rack:a", "rack:b"]);
    world.deploy(changes);
    world
}

fn apply(world: &mut World, changes: &Value) -> String {
    let definition = Box::new(crate::file::parse(&file(changes)).unwrap());
    let (name, authorized_role) = (definition.name.clone(), Some(definition.role.clone()));
    let action = ServiceAction::Apply { definition, allows_data_loss: false, based_on: None };
    let command = ServiceCommand { name, authorized_role, action, overrides_budget: false };
    world.index += 1;
    let now = Moment { index: LogIndex(world.index), clock: world.now, wall: world.now };
    match world.state.apply(now, &rig::command(CommandKind::Service(Box::new(command)))).0 {
        Response::Service(it) => it.differences.iter().map(ToString::to_string).collect(),
        other => panic!("{other}"),
    }
}

#[test]
fn only_changed_services_and_their_dependents_are_due() {
    let mut world = running(&json!({"instances": 1}));
    let due = |world: &mut World| Vec::from_iter(world.due()).join(" ");
    assert_eq!((due(&mut world).as_str(), world.memory.next_pass), ("", None));
    apply(&mut world, &json!({"name": "other"}));
    apply(&mut world, &json!({"name": "web", "after": ["db"]}));
    assert_eq!(due(&mut world), "other web");

    let own = world.state.agent(&agent(0)).unwrap().total.iter().find_map(owner).unwrap();
    let other = master_leader::state::services::holdings::Owner { service: "other", ..own };
    let reservation = other.reservation(&Role::parse("data").unwrap(), None);
    let resources = vec![plain("cpus:1").remove(0).push_reservation(reservation)];
    world.apply(rig::operate(
        agent(0),
        "1-0",
        Operation::Reserve { resources, source: Vec::new() },
    ));
    assert_eq!(due(&mut world), "other", "a neighbour on the same agent is not affected");

    world.apply(CommandKind::Deactivate { agent_id: agent(1) });
    assert_eq!(due(&mut world), "");
    world.disconnected.insert(agent(0));
    assert_eq!(due(&mut world), "db other web");
    apply(&mut world, &json!({"name": "web"}));
    assert_eq!(due(&mut world), "web");
    world.apply(CommandKind::Deactivate { agent_id: agent(0) });
    assert_eq!(due(&mut world), "db other");
}

#[test]
fn an_instance_on_a_deactivated_agent_is_known_not_to_restart() {
    for (changes, expected) in [(json!({}), "CannotRestart"), (json!({"volumes": []}), "")] {
        let mut world = running(&changes);
        world.apply(CommandKind::Deactivate { agent_id: agent(0) });
        world.settle();
        assert_eq!(
            (world.first_reason().as_str(), &world.status()["state"]),
            (expected, &json!("ready"))
        );
    }
}

#[test]
fn a_restart_is_reported_as_one_until_it_is_overdue() {
    let mut world = running(&json!({"instances": 1, "ready": {"command": "true"}}));
    world.request(ServiceAction::Restart { instance: Some("db-0".to_owned()) }).unwrap();
    world.unready.push("db-0");
    for step in 0..4 {
        let Plan { actions, accepts, .. } = world.plan();
        actions.into_iter().for_each(|action| world.request(action).unwrap());
        accepts.into_iter().for_each(|call| world.accept(call));
        assert_eq!(world.first_reason(), "Restarting", "{step}");
        world.obey();
        assert_eq!(world.first_reason(), "Restarting", "{step}");
    }
    world.settle();
    assert_eq!(world.first_reason(), "Unready");
}

#[test]
fn a_changed_volume_path_gives_a_warning_from_its_level_on() {
    for (level, warns) in [(level::COPY_STATES - 1, false), (level::COPY_STATES, true)] {
        let mut world = World::at_level(level, &["rack:a"]);
        world.deploy(&json!({}));
        let moved = json!({"volumes": [{"name": "data", "size": "64MiB", "path": "new"}]});
        assert_eq!(apply(&mut world, &moved).contains("warning: volume 'data'"), warns);
        assert_eq!(apply(&mut world, &moved), "");
    }
}

#[test]
fn an_instance_has_one_spelling() {
    assert_eq!(InstanceId::parse("db-1-20"), Some(InstanceId { service: "db-1", index: 20 }));
    for name in ["db", "db-", "db-01", "db-+1", "db-x", "db-4294967296"] {
        assert_eq!(InstanceId::parse(name), None, "{name}");
    }
}

#[test]
fn a_new_service_avoids_a_crowded_agent() {
    for (others, expected) in [(15, "c-S0"), (16, "c-S1")] {
        let mut world = World::new(&["rack:a", "rack:b"]);
        for name in (0..others).map(|it| format!("s{it}")) {
            apply(&mut world, &json!({"name": name}));
            let service = world.state.service(&name).unwrap();
            let (framework_id, role) =
                (service.framework_id.clone(), service.definition.role.clone());
            let (task_id, offered) = (name.parse().unwrap(), plain("cpus:0.1"));
            let task =
                TaskInfo { task_id, name, resources: offered.clone(), wire: RawMessage::default() };
            let tasks = vec![LaunchedTask { task, executor: None, refused: None }];
            let (agent_id, steps) = (agent(0), vec![Step::Launch { tasks }]);
            let accept = Box::new(Accept { framework_id, agent_id, role, offered, steps });
            world.apply(CommandKind::Accept { name: world.fresh_id(), accept });
        }
        world.define(&json!({"instances": 1}), false).unwrap();
        assert_eq!(world.plan().accepts[0].agent_id.as_str(), expected);
    }
}

#[test]
fn a_dropped_launch_shows_its_reason_and_leaves_one_event() {
    let mut world = World::new(&[""]);
    world.define(&json!({"instances": 1}), false).unwrap();
    for _ in 0..30 {
        world.now = world.now + Duration::from_secs(1);
        let Plan { actions, accepts, .. } = world.plan();
        actions.into_iter().for_each(|action| world.request(action).unwrap());
        for launch in accepts.into_iter().flat_map(|it| it.launches) {
            let (reason, text) = (StatusReason::InvalidOffers, "too large".to_owned());
            let status = master_status(launch.task_id, TaskState::Dropped, reason, text, world.now);
            world.memory.record_status(world.state.service("db").unwrap(), &status);
        }
        let is_delayed = world.each("state")[0] == "backoff";
        assert!(!is_delayed || world.reason(0).contains("too large"), "{}", world.reason(0));
    }
    let events = world.state.events_of(world.state.service("db").unwrap()).skip(1);
    let sentences = Vec::from_iter(events.map(|it| crate::events::sentence(&it.kind, &[])));
    assert_eq!(sentences, ["it cannot start: too large"]);
    world.settle();
    assert_eq!(world.each("reason"), json!([null]));
}
