//! The life cycle of an instance on a volume that its service did not make.

use agent_protocol::transfer::Scheme;
use master_leader::state::command::moves::{MoveCommand, MoveSubject};
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::services::borrowed::Loan;
use master_leader::state::services::cycle::StartReason;

use super::world::backups::{RESTORE, cluster, policy};
use super::world::copies::declare;
use super::*;

const DECLARED: &str = "data/db-0-data:50 data/mem:8";
const RUNNING: &str = "data/cpus:1 data/db-0-data:50 data/mem:8 data/ports:1";

fn borrowing(keys: &Value) -> World {
    let mut world = cluster();
    declare(&mut world, 0, "db-0-data");
    world.define(keys, false).unwrap();
    assert_eq!(world.state.service("db").unwrap().start_reason(0), StartReason::Restart);
    world.settle();
    assert_eq!([used(&world), world.reserved(0)], ["c-S0/db-0-data", RUNNING]);
    world
}

fn one() -> Value {
    json!({"instances": 1})
}

/// Lists the volumes that tasks use.
fn used(world: &World) -> String {
    let all = world.state.agents().flat_map(|agent| {
        agent
            .used
            .iter()
            .filter_map(Resource::volume_id)
            .map(move |id| format!("{}/{id}", agent.id))
    });
    Vec::from_iter(all).join(" ")
}

fn run(world: &mut World, action: ServiceAction) {
    world.request(action).unwrap();
    world.settle();
}

#[test]
fn no_change_of_the_service_resizes_or_trashes_the_volume() {
    let mut world = borrowing(&one());
    world.fails_over = true;
    for size in ["96MiB", "16MiB"] {
        world.deploy(&json!({"instances": 1, "volumes": [{"name": "data", "size": size}]}));
        assert_eq!([used(&world), world.reserved(0)], ["c-S0/db-0-data", RUNNING]);
    }
    world.fails_over = false;
    world.deploy(&json!({"instances": 1, "volumes": []}));
    assert_eq!([used(&world), world.reserved(0)], ["", RUNNING]);
    for action in
        [ServiceAction::Scale { instances: 0 }, ServiceAction::Delete { deletes_volumes: true }]
    {
        world.deploy(&one());
        assert_eq!(used(&world), "c-S0/db-0-data");
        run(&mut world, action);
        assert_eq!(world.reserved(0), DECLARED);
    }
    assert!(world.state.service("db").is_none());
}

#[test]
fn an_instance_that_gets_other_data_leaves_the_volume_and_does_not_return() {
    let steps: [fn(&mut World); 3] = [
        |it| it.replace("db-0", false).unwrap(),
        |it| it.start_job(RESTORE).unwrap(),
        World::recover_and_return,
    ];
    for step in steps {
        let keys = policy(&json!({}));
        let mut world = borrowing(&keys);
        world.safeguard(0, SafeguardAction::Protect);
        world.back_up();
        step(&mut world);
        world.complete_jobs();
        world.deploy(&keys);
        assert!(used(&world).ends_with("/db-0-data.2"), "{}", used(&world));
        assert!(world.reserved(0).contains(DECLARED), "{}", world.reserved(0));
        assert!(world.state.agents().all(|it| it.superseded().next().is_none()));
    }
}

#[test]
fn a_service_that_is_created_again_leaves_the_id_of_the_volume_that_it_had_borrowed() {
    let keys = policy(&json!({}));
    let mut world = borrowing(&keys);
    world.back_up();
    world.start_job(RESTORE).unwrap();
    world.complete_jobs();
    run(&mut world, ServiceAction::Delete { deletes_volumes: false });
    let disk = world.state.clone();
    world.apply(CommandKind::MarkGone { agent_id: agent(0) });
    world.settle();
    assert!(world.state.service("db").is_none());
    world.apply(CommandKind::AdoptGone { agent_id: agent(0) });
    world.register(&disk, 0, false);
    world.deploy(&keys);
    assert_eq!(used(&world), "c-S0/db-0-data.2");

    world.back_up();
    world.recover_and_return();
    assert_eq!(used(&world), "c-S1/db-0-data.2");
}

/// Returns restored masters that do not know of the instance's recovery, and the lost state.
fn recovered_after_the_backup() -> (World, State) {
    let mut world = borrowing(&policy(&json!({})));
    world.back_up();
    world.safeguard(0, SafeguardAction::Protect);
    let backup = world.state.clone();
    world.recover_and_return();
    assert_eq!(used(&world), "c-S1/db-0-data.2");
    let lost = world.restore(backup);
    (world, lost)
}

fn keep(world: &mut World, number: u32, id: &str) {
    let volume = ("data".parse().unwrap(), id.parse().unwrap());
    world.apply(CommandKind::Restore(RestoreCommand::Keep { agent_id: agent(number), volume }));
}

#[test]
fn restored_masters_start_nothing_on_a_volume_that_the_instance_has_left() {
    let (mut world, lost) = recovered_after_the_backup();
    for number in 0..lost.agents().count().try_into().unwrap() {
        world.register_with(&lost, number, false, |it| it.copies.clear());
    }
    for number in 0..2 {
        world.reconcile(number);
        assert_eq!(world.runs_on(), []);
    }
    assert!(world.reason(0).contains("restore keep"), "{}", world.reason(0));
    assert!(world.finish(true).is_err());
    keep(&mut world, 1, "db-0-data.2");
    world.finish(false).unwrap();
    world.settle();
    assert_eq!([used(&world), world.reserved(0)], ["c-S1/db-0-data.2", DECLARED]);
    assert!(world.state.service("db").unwrap().borrowed.values().eq([&Loan::Ended]));
}

#[test]
fn an_operator_can_keep_the_borrowed_volume_after_a_restore() {
    let (mut world, lost) = recovered_after_the_backup();
    for number in 0..lost.agents().count().try_into().unwrap() {
        world.rejoin_unstamped(&lost, number);
    }
    keep(&mut world, 0, "db-0-data");
    world.finish(false).unwrap();
    world.settle();
    assert_eq!([used(&world), world.reserved(0)], ["c-S0/db-0-data", RUNNING]);
    assert!(world.reserved(1).ends_with('!'), "{}", world.reserved(1));

    // The copy in the trash does not become the instance's home when its agent is removed.
    world.apply(CommandKind::MarkGone { agent_id: agent(1) });
    world.settle();
    assert_eq!(world.state.locate_instance("db-0").unwrap().1, agent(0));
    assert_eq!([used(&world), world.reserved(0)], ["c-S0/db-0-data", RUNNING]);

    // Nor does it while the borrowed volume is missing, for which the instance waits.
    world.safeguard(0, SafeguardAction::Unprotect);
    run(&mut world, ServiceAction::Suspend { instance: None, is_forced: false });
    world.safeguard(0, SafeguardAction::Trash { grace: Duration::from_secs(3_600) });
    run(&mut world, ServiceAction::Resume { instance: None, is_forced: false });
    assert_eq!(world.state.locate_instance("db-0").unwrap().1, agent(0));
    assert!(world.reason(0).contains("is missing or in the trash"), "{}", world.reason(0));
    assert_eq!(used(&world), "");
}

#[test]
fn a_restore_gets_as_much_disk_as_the_borrowed_volume_has() {
    let mut keys = policy(&json!({}));
    keys["volumes"] = json!([{"name": "data", "size": "8MiB"}]);
    let mut world = borrowing(&keys);
    world.back_up();
    world.start_job(RESTORE).unwrap();
    world.complete_jobs();
    assert!(world.reserved(0).contains("db-0-data.2:50"), "{}", world.reserved(0));
}

#[test]
fn an_instance_waits_for_a_missing_volume_and_follows_it() {
    let mut world = borrowing(&one());
    run(&mut world, ServiceAction::Suspend { instance: None, is_forced: false });
    world.safeguard(0, SafeguardAction::Trash { grace: Duration::from_secs(3_600) });
    run(&mut world, ServiceAction::Resume { instance: None, is_forced: false });
    assert!(world.reason(0).contains("is missing or in the trash"), "{}", world.reason(0));
    assert_eq!(used(&world), "");
    declare(&mut world, 2, "db-0-data");
    world.settle();
    assert_eq!(used(&world), "c-S2/db-0-data");
}

#[test]
fn the_instance_and_the_reservation_move_only_together() {
    let mut world = borrowing(&one());
    world.relocate(1);
    assert_eq!([used(&world), world.reserved(1)], ["c-S1/db-0-data", RUNNING]);
    run(&mut world, ServiceAction::Scale { instances: 0 });
    let drained = world.state.subjects_on(world.state.agent(&agent(1)).unwrap());
    assert_eq!(drained, [world.state.locate_instance("db-0").unwrap().0]);

    let subject = MoveSubject::Volume(Role::parse("data").unwrap(), "db-0-data".parse().unwrap());
    let request = json!({
        "subject": subject, "source": agent(1), "target": agent(2), "secret": "",
        "grace": Duration::from_secs(1), "scheme": Scheme::Http,
    });
    let start = MoveCommand::Start(serde_json::from_value(request).unwrap());
    assert!(world.try_apply(CommandKind::Move(start)).unwrap_err().contains("service move db-0"));
    declare(&mut world, 1, "another");
    assert!(world.request_move(2).unwrap_err().contains("also holds volume another"));
}

#[test]
fn a_volume_that_cannot_be_borrowed_is_named() {
    let two = json!([{"name": "data", "size": "8MiB"}, {"name": "log", "size": "8MiB"}]);
    for (second, keys, expected) in [
        ("db-0-data", one(), "c-S1 has a volume of this id too"),
        ("db-0-log", json!({"instances": 1, "volumes": two}), "other volumes are on c-S0"),
        ("v", json!({"instances": 1, "placement": {"attributes": {"ssd": "yes"}}}), "ssd"),
    ] {
        let mut world = cluster();
        declare(&mut world, 0, "db-0-data");
        declare(&mut world, 1, second);
        world.deploy(&keys);
        let reason = world.reason(0);
        assert!(reason.contains("existing volume") && reason.contains(expected), "{reason}");
        assert_eq!(used(&world), "");
    }
}

#[test]
fn only_the_first_of_two_services_gets_a_volume() {
    let mut world = cluster();
    declare(&mut world, 0, "db-0-a-0-data");
    let definition = Box::new(crate::file::parse(&file(&json!({"name": "db-0-a"}))).unwrap());
    world.apply(CommandKind::Service(Box::new(ServiceCommand {
        name: "db-0-a".to_owned(),
        authorized_role: None,
        action: ServiceAction::Apply { definition, allows_data_loss: false, based_on: None },
        overrides_budget: false,
    })));
    world.deploy(&json!({"instances": 1, "volumes": [{"name": "a-0-data", "size": "8MiB"}]}));
    assert!(world.reason(0).contains("instance db-0-a-0 uses it"), "{}", world.reason(0));
}
