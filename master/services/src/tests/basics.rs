//! Tests placement, updates, replacements and deletions of a plain service.

use super::*;

#[test]
fn placement_follows_attributes_and_spread() {
    let agents = ["rack:a;disk:ssd", "rack:a;disk:ssd", "rack:b;disk:hdd", "rack:c;disk:ssd"];
    for (placement, expected) in [
        (json!({}), json!(["c-S0", "c-S1", "c-S2"])),
        (json!({"spread": "rack"}), json!(["c-S0", "c-S2", "c-S3"])),
        (json!({"attributes": {"rack": "a"}}), json!(["c-S0", "c-S1", "c-S0"])),
        (json!({"spread": "rack", "attributes": {"disk": "ssd"}}), json!(["c-S0", "c-S3", null])),
        (json!({"spread": "zone"}), json!([null, null, null])),
        (json!({"hosts": ["elsewhere"]}), json!([null, null, null])),
    ] {
        let mut world = World::new(&agents);
        world.deploy(&json!({"instances": 3, "placement": placement}));
        assert_eq!(world.each("agent_id"), expected, "{placement}");
    }
}

#[test]
fn offers_are_wanted_only_while_an_instance_is_pending() {
    let mut world = World::new(&["rack:a"]);
    world.deploy(&json!({"resources": {"cpus": 3}}));
    assert_eq!(world.reason(1), "agent c-S0 has too little free for cpus:3");
    assert_eq!(world.plan().flow, None, "an instance that fits nowhere takes no offers");
    world.add_agent("rack:b", plain(AGENT));
    (world.now, world.has_offers) = (world.now + Duration::from_secs(1), false);
    assert_eq!(world.plan().flow, Some(Flow::Revive));
    world.request(ServiceAction::Scale { instances: 1 }).unwrap();
    let framework_id = world.state.service("db").unwrap().framework_id.clone();
    world.apply(CommandKind::SetSuppressed { framework_id, suppressed: BTreeSet::new() });
    assert_eq!(world.plan().flow, Some(Flow::Suppress));
}

/// Returns the demands of the pass that follows a wait, each as its agent and amounts.
fn next_demands(world: &mut World) -> Vec<String> {
    world.now = world.now + Duration::from_secs(2);
    let Some(Flow::Demand(demands)) = world.plan().flow else { return Vec::new() };
    let lines = demands.iter().map(|(agent_id, _, all)| {
        let names: Vec<&str> = all.iter().map(|it| it.name.as_str()).collect();
        format!("{agent_id} {} with cpus:{}", names.join(" "), all.scalar("cpus").unwrap())
    });
    lines.collect()
}

#[test]
fn an_instance_without_an_offer_demands_its_resources_on_each_agent_in_turn() {
    let mut world = World::new(&["rack:a", "rack:b", "rack:c"]);
    world.deploy(&json!({"instances": 1, "resources": {"cpus": 3, "mem": 64}}));
    world.has_offers = false;
    world.request(ServiceAction::Scale { instances: 2 }).unwrap();
    let framework_id = world.state.service("db").unwrap().framework_id.clone();
    world.apply(CommandKind::SetSuppressed { framework_id, suppressed: BTreeSet::new() });
    assert_eq!(world.plan().flow, Some(Flow::Revive));
    assert!(next_demands(&mut world).is_empty(), "there is no other framework");
    world.memory.may_demand = true;
    for agent in ["c-S1", "c-S2", "c-S1"] {
        assert_eq!(next_demands(&mut world), [format!("{agent} cpus disk mem ports with cpus:3")]);
        assert_eq!(world.plan().flow, None);
    }
}

#[test]
fn a_new_leader_continues_at_any_point() {
    let mut world = World::new(&["rack:a", "rack:b"]);
    world.fails_over = true;
    world.deploy(&json!({}));
    let ports = world.each("ports");
    let volumes = json!([{"name": "data", "size": "96MiB"}, {"name": "log", "size": "32MiB"}]);
    world.deploy(&json!({"resources": {"cpus": 2}, "volumes": volumes, "ports": ["a", "main"]}));
    assert_eq!(world.status()["state"], "ready");
    assert_eq!(world.each("ports")[1]["main"], ports[1]["main"]);
    let expected = "data/cpus:2 data/db-1-data:96 data/db-1-log:32 data/ports:1 data/ports:1";
    assert_eq!(world.reserved(1), expected);
}

#[test]
fn a_confirmed_loss_goes_to_the_trash_once() {
    let mut world = World::new(&["rack:a"]);
    world.deploy(&json!({"instances": 1}));
    let moved = json!({"instances": 1, "role": "new"});
    assert!(world.define(&moved, false).unwrap_err().contains("--allow-data-loss"));
    world.safeguard(0, SafeguardAction::Protect);
    assert!(world.define(&moved, true).unwrap_err().contains("protected volume db-0-data"));
    world.safeguard(0, SafeguardAction::Unprotect);
    world.deploy(&moved);
    assert_eq!(world.reserved(0), "data/db-0-data:64! new/cpus:1 new/db-0-data:64 new/ports:1");
    world.deploy(&json!({"instances": 1, "role": "new", "volumes": []}));
    assert_eq!(world.reserved(0), "data/db-0-data:64! new/cpus:1 new/db-0-data:64! new/ports:1");
    world.safeguard(0, SafeguardAction::Restore);
    world.settle();
    assert_eq!(world.reserved(0), "data/db-0-data:64 new/cpus:1 new/db-0-data:64 new/ports:1");
}

#[test]
fn an_instance_does_not_restart_without_the_volumes_of_a_gone_agent() {
    let mut world = World::new(&["rack:a", "rack:b"]);
    world.deploy(&json!({"instances": 1}));
    world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    world.settle();
    assert!(world.reason(0).starts_with("its agent c-S0 is gone"), "{}", world.reason(0));
    assert_eq!(world.reserved(1), "");
    world.replace("db-0", false).unwrap();
    world.settle();
    assert_eq!((world.each("agent_id"), world.each("healthy")), (json!(["c-S1"]), json!([true])));
}

#[test]
fn a_replacement_starts_only_once_the_old_task_is_accounted_for() {
    let mut world = World::new(&["rack:a", "rack:b"]);
    world.deploy(&json!({"instances": 1}));
    world.replace("db-0", false).unwrap();
    world.disconnected.insert(agent(0));
    world.settle();
    assert_eq!(world.reason(0), "a task may still use its resources on c-S0");
    world.replace("db-0", true).unwrap();
    world.settle();
    assert_eq!(world.status()["state"], "ready");
    world.disconnected.clear();
    world.settle();
    assert_eq!(world.reserved(0), "data/db-0-data:64!");
    assert_eq!(world.reserved(1), "data/cpus:1 data/db-0-data:64 data/ports:1");
    assert!(world.state.service("db").unwrap().abandoned.is_empty());

    // With a copy on two agents and nothing to tell them apart, it starts on neither.
    world.deploy(&json!({"instances": 0}));
    world.safeguard(0, SafeguardAction::Restore);
    world.deploy(&json!({"instances": 1}));
    assert!(world.reason(0).starts_with("it has volumes on both"), "{}", world.reason(0));
}

#[test]
fn an_update_takes_down_nothing_while_another_instance_is_away() {
    let mut world = World::new(&["rack:a", "rack:b"]);
    world.deploy(&json!({}));
    let tasks = world.each("task_id");
    world.disconnected.insert(agent(1));
    world.deploy(&json!({"command": "serve faster"}));
    assert_eq!(world.each("task_id"), tasks);
    world.disconnected.clear();
    world.settle();
    assert_eq!(world.each("up_to_date"), json!([true, true]));
}

#[test]
fn the_last_principal_to_apply_takes_over() {
    let mut world = World::at_level(level::GROWTH_BY_ANY_MANAGER - 1, &["rack:a"]);
    world.principal = Some(Principal::new("ann"));
    world.deploy(&json!({"instances": 1}));
    world.principal = Some(Principal::new("bob"));
    let grown = json!({"instances": 1, "volumes": [{"name": "data", "size": "96MiB"}]});
    assert!(world.define(&grown, false).unwrap_err().contains("'bob' cannot grow"));
    world.apply(CommandKind::RaiseLevel { level: master_leader::state::LEVEL });
    world.deploy(&json!({"instances": 1, "resources": {"cpus": 1.5}}));
    assert_eq!(world.state.frameworks().next().unwrap().info.principal, world.principal);
    assert_eq!(world.status()["state"], "ready");
    assert_eq!(world.reserved(0), "data/cpus:0.5 data/cpus:1 data/db-0-data:64 data/ports:1");
}

#[test]
fn a_mount_disk_is_taken_whole() {
    let mut world = World::new(&[]);
    let mut declared = plain("cpus:4;disk:32;ports:[1-9]");
    for (root, size) in [("/large", "disk:500"), ("/small", "disk:100")] {
        let (kind, root, metadata) = (DiskSourceKind::Mount, Some(root.into()), Labels::default());
        let source = DiskSource { kind, root, id: None, metadata, profile: None, vendor: None };
        let disk = Some(Disk { source: Some(source.into()), ..Disk::default() }.into());
        declared.push(Resource { disk, ..plain(size).remove(0) });
    }
    world.add_agent("rack:a", declared);
    world.deploy(&json!({"instances": 1}));
    assert_eq!(world.reserved(0), "data/cpus:1 data/db-0-data:100 data/ports:1");
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn a_deleted_service_without_volumes_leaves_nothing() {
    let mut world = World::new(&["rack:a"]);
    world.deploy(&json!({"volumes": []}));
    world.request(ServiceAction::Delete { deletes_volumes: false }).unwrap();
    world.settle();
    assert_eq!((world.state.services().count(), world.state.frameworks().count()), (0, 0));
    assert_eq!(world.reserved(0), "");
}

#[test]
fn an_instance_that_was_replaced_during_a_deletion_returns_to_its_volume() {
    let mut world = World::at_level(master_leader::state::LEVEL, &["rack:a", "rack:b"]);
    world.deploy(&json!({"instances": 1}));
    let before = [world.reserved(0), world.reserved(1)];
    world.request(ServiceAction::Delete { deletes_volumes: false }).unwrap();
    world.replace("db-0", false).unwrap();
    world.deploy(&json!({"instances": 1}));
    assert_eq!([world.reserved(0), world.reserved(1)], before);
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn images_and_task_extras_need_an_upgraded_agent() {
    needs_an_upgraded_agent(&json!({"image": "redis:7"}));
    needs_an_upgraded_agent(&json!({"stop": {"signal": "SIGINT"}}));
}

fn needs_an_upgraded_agent(keys: &Value) {
    let mut world = World::new(&["rack:a"]);
    world.outdated.insert(agent(0));
    world.deploy(&json!({"instances": 1}));
    let task_id = world.each("task_id")[0].clone();
    world.deploy(keys);
    assert_eq!(world.each("task_id"), json!([task_id, null]));
    for index in 0..2 {
        assert!(world.reason(index).contains("c-S0 must be upgraded"), "{}", world.reason(index));
    }
    world.outdated.clear();
    world.settle();
    assert_eq!(world.status()["state"], "ready");
}

#[test]
fn failures_of_an_earlier_revision_do_not_halt_an_update() {
    let mut world = World::new(&["rack:a"]);
    world.deploy(&json!({}));
    for index in 0..2 {
        world.memory.instances.get_mut(&index).unwrap().failures = 3;
    }
    assert_eq!(world.each("failures"), json!([3, 3]));
    world.define(&json!({"command": "serve better"}), false).unwrap();
    // No pass runs here, so the memory still describes the first revision.
    world.request(ServiceAction::Advance { revision: 2, indexes: vec![0] }).unwrap();
    assert_eq!(world.status()["state"], "updating");
    assert_eq!(world.each("failures"), json!([0, 0]));
}

#[test]
fn the_preview_names_resources_and_the_agents_with_room() {
    let preview = |world: &mut World, changes: Value| {
        world.define(&changes, false).unwrap();
        world.read(|context, _| crate::preview::preview(context))
    };
    let mut world = World::new(&["rack:a", "rack:b", "rack:a"]);
    world.disconnected.insert(agent(2));
    let lines = preview(&mut world, json!({"placement": {"attributes": {"rack": "a"}}}));
    assert_eq!(lines[1], "each instance reserves: cpus 1, port main, volume data 64 MiB");
    assert!(lines[2].ends_with("(S0)"), "{lines:?}");
    world.settle();
    world.request(ServiceAction::Delete { deletes_volumes: false }).unwrap();
    world.settle();
    let lines = preview(&mut world, json!({"instances": 3, "resources": {"cpus": 5}}));
    assert!(lines[2].ends_with("kept volumes: db-0 on c-S0, db-1 on c-S0"), "{lines:?}");
    assert!(lines[3].starts_with("warning: no active agent"), "{lines:?}");
}
