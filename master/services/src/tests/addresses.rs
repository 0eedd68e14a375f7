//! Tests where names point, which port numbers instances get, and which disks volumes get.

use agent_protocol::transfer::Scheme;
use master_leader::jobs::targets::{Planner, try_move};
use master_leader::state::command::moves::MoveRequest;

use super::*;

/// Starts a cluster with one agent for each list of ports.
fn cluster(ports: &[&str]) -> World {
    let mut world = World::new(&[]);
    for ports in ports {
        world.add_agent("", plain(&format!("cpus:4;mem:1024;disk:1024;ports:[{ports}]")));
    }
    world
}

pub(super) fn move_to(world: &World, target: u32) -> MoveRequest {
    let (subject, source) = world.state.locate_instance("db-0").unwrap();
    let request = json!({
        "subject": subject, "source": source, "target": agent(target), "secret": "",
        "grace": Duration::from_secs(1), "scheme": Scheme::Http,
    });
    serde_json::from_value(request).unwrap()
}

/// Lists the agent of each name, with `?` unless it is ready.
fn names(world: &World) -> Vec<String> {
    let all = world.names().endpoints;
    all.values()
        .map(|it| format!("{}{}", it.agent_id, if it.is_ready { "" } else { "?" }))
        .collect()
}

#[test]
fn a_name_follows_its_instance_from_placement_until_its_task_ends() {
    let mut world = cluster(&["1-9"; 3]);
    world.define(&json!({}), false).unwrap();
    assert!(names(&world).is_empty());
    world.plan().accepts.into_iter().for_each(|call| world.accept(call));
    assert_eq!(names(&world), ["c-S0?", "c-S1?"]);
    world.settle();
    world.begin_move(2);
    assert_eq!(names(&world), ["c-S0", "c-S1"]);
    world.complete_move();
    assert_eq!(names(&world), ["c-S2", "c-S1"]);
    world.replace("db-1", false).unwrap();
    assert_eq!(names(&world), ["c-S2", "c-S1?"]);
    world.settle();
    assert_eq!(names(&world), ["c-S2", "c-S0"]);
    world.disconnected.insert(agent(2));
    assert_eq!(names(&world), ["c-S2?", "c-S0"]);
    world.request(ServiceAction::Scale { instances: 1 }).unwrap();
    assert_eq!(names(&world), ["c-S2", "c-S0?"], "the last ready instance stays");
    world.settle();
    assert_eq!(names(&world), ["c-S2"]);
}

#[test]
fn a_pending_instance_names_the_missing_port() {
    let mut world = cluster(&["1-9", "3306-3306,5432-5432,9864-9871"]);
    world.deploy(&json!({"ports": {"admin": "any", "sql": 5432}}));
    assert_eq!(world.each("ports"), json!([{"admin": 9871, "sql": 5432}, {}]));
    let expected = "agent c-S0 does not offer port 5432 for 'sql' (see its --resources); \
                    agent c-S1 has port 5432 for 'sql' already taken";
    assert_eq!(world.reason(1), expected);
    let refusal = try_move(&world.state, move_to(&world, 0)).unwrap_err().to_string();
    assert!(refusal.contains("needs port 5432"), "{refusal}");
}

#[test]
fn an_update_changes_renames_and_swaps_fixed_ports() {
    let mut world = cluster(&["1-3"]);
    let steps = [
        json!({"a": 1, "b": 2}),
        json!({"a": 3, "b": 2}),
        json!({"a": 2, "b": 3}),
        json!({"c": 2}),
    ];
    for ports in steps {
        world.deploy(&json!({"instances": 1, "ports": ports}));
        assert_eq!((&world.status()["state"], &world.each("ports")[0]), (&json!("ready"), &ports));
    }
    assert_eq!(world.reserved(0), "data/cpus:1 data/db-0-data:64 data/ports:1");
    let tasks = world.each("task_id");
    world.deploy(&json!({"instances": 1, "ports": {"c": 4}}));
    assert!(world.reason(0).contains("does not offer port 4"), "{}", world.reason(0));
    assert_eq!(world.each("task_id"), tasks);
}

#[test]
fn an_instance_returns_to_its_former_numbers() {
    let mut world = cluster(&["500-500"]);
    world.deploy(&json!({"instances": 1}));
    world.add_agent("", plain("cpus:4;disk:1024;ports:[1-2000]"));
    world.fails_over = true;
    for action in [
        ServiceAction::Replace { instance: "db-0".to_owned(), is_forced: false },
        ServiceAction::Scale { instances: 0 },
        ServiceAction::Delete { deletes_volumes: false },
    ] {
        world.request(action).unwrap();
        world.settle();
        world.deploy(&json!({"instances": 1}));
        assert_eq!(world.each("agent_id"), json!(["c-S1"]));
        assert_eq!(world.each("ports"), json!([{"main": 500}]));
    }
}

#[test]
fn a_move_renumbers_only_what_it_must() {
    let mut world = cluster(&["1-2", "2-2,5432-5432,6000-6000", "1-9"]);
    world.deploy(&json!({"instances": 1, "ports": {"a": "any", "b": 2}}));
    let (state, request) = (&world.state, move_to(&world, 1));
    assert_eq!(state.renumbered_ports(&request, &agent(1)), [(1, "a".to_owned())].into());
    let planner = Planner {
        state,
        scheme: &|_| Some(Scheme::Http),
        features: &|_| None,
        disks: &|it| world.disks_of(it),
    };
    assert_eq!(planner.choose_target(&request, None, &[]).unwrap(), agent(2));
    world.relocate(2);
    assert_eq!(world.each("ports"), json!([{"a": 1, "b": 2}]));
    world.relocate(1);
    assert_eq!(world.each("ports"), json!([{"a": 6000, "b": 2}]));
}

fn add_agent_with_disks(world: &mut World) {
    use DiskSourceKind::{Mount, Path};
    let mut declared = plain("cpus:4;disk:100;ports:[1-9]");
    for (kind, root, size) in [(Path, "/p", 100), (Mount, "/small", 100), (Mount, "/large/", 200)] {
        let (root, metadata) = (Some(root.into()), Labels::default());
        let source = DiskSource { kind, root, id: None, metadata, profile: None, vendor: None };
        let disk = Some(Disk { source: Some(source.into()), ..Disk::default() }.into());
        declared.push(Resource { disk, ..plain(&format!("disk:{size}")).remove(0) });
    }
    world.add_agent("", declared);
}

fn on_disks([a, b]: [Option<&str>; 2]) -> Value {
    let volume = |name, disk| json!({"name": name, "size": "64MiB", "disk": disk});
    json!({"instances": 1, "volumes": [volume("a", a), volume("b", b)]})
}

fn disks(world: &World, number: u32) -> [&str; 2] {
    ["db-0-a", "db-0-b"].map(|id| {
        let mut volumes = world.state.agent(&agent(number)).unwrap().total.volumes();
        let volume = volumes.find(|it| it.volume_id().unwrap().as_str() == id).unwrap();
        volume.disk_source().map_or("root", |it| it.root.as_deref().unwrap())
    })
}

#[test]
fn placement_and_moves_obey_the_choice_of_disk() {
    for (choices, expected) in [
        ([None, Some("root")], ["/p", "root"]),
        ([Some("mount"), Some("/small")], ["/large/", "/small"]),
        ([Some("path"), Some("/large")], ["/p", "/large/"]),
    ] {
        let mut world = cluster(&[]);
        (0..2).for_each(|_| add_agent_with_disks(&mut world));
        world.deploy(&on_disks(choices));
        assert_eq!(disks(&world, 0), expected);
        world.relocate(1);
        assert_eq!(disks(&world, 1), expected);
    }
}

#[test]
fn a_new_choice_of_disk_takes_effect_in_the_next_move() {
    let (mut world, chosen) = (cluster(&["1-9"; 2]), on_disks([Some("mount"), None]));
    world.deploy(&chosen);
    assert!(world.reason(0).ends_with("volume 'a' with `disk: mount`"), "{}", world.reason(0));
    world.deploy(&on_disks([None, None]));
    world.deploy(&chosen);
    assert_eq!(disks(&world, 0), ["root", "root"]);
    let refusal = try_move(&world.state, move_to(&world, 1)).unwrap_err().to_string();
    assert!(refusal.contains("volume 'a' has `disk: mount`"), "{refusal}");
    add_agent_with_disks(&mut world);
    world.relocate(2);
    assert_eq!((disks(&world, 2), &world.status()["state"]), (["/small", "root"], &json!("ready")));
}

#[test]
fn any_port_stays_in_the_default_range_while_that_has_one() {
    let mut world = cluster(&["4369-4369,25672-25672,31000-31001"]);
    world.deploy(&json!({"instances": 3}));
    let ports = world.each("ports");
    let is_default = [0, 1, 2].map(|it| ports[it]["main"].as_u64().unwrap() >= 31_000);
    assert_eq!(is_default, [true, true, false]);
}
