//! Tests the rules for principals, and the transfer of their services.

use agent_protocol::account::Rights;
use master_leader::state::Rule;
use master_leader::state::cluster::principals::{PrincipalAction, PrincipalUpdate};

use super::*;

fn change(world: &mut World, name: &str, action: PrincipalAction) -> Result<(), String> {
    let update = PrincipalUpdate::new(Principal::new(name), action);
    world.try_apply(CommandKind::SetRule(Box::new(Rule::Principal(update.into()))))
}

fn delete(new_owner: Option<&str>) -> PrincipalAction {
    let new_owner = new_owner.map(Principal::new);
    PrincipalAction::Delete { new_owner, caller: None, has_file_admin: false }
}

/// Returns a cluster in which `ann` owns the service. Each digest is its principal's name.
fn deployed() -> World {
    let mut world = World::new(&["rack:a"]);
    let team = |role| Rights::Team(Role::parse(role).unwrap());
    for (name, rights) in [
        ("ann", team("data")),
        ("bob", team("data")),
        ("eve", team("shop")),
        ("ops", Rights::Admin),
    ] {
        change(&mut world, name, PrincipalAction::Create(rights, name.to_owned())).unwrap();
    }
    world.principal = Some(Principal::new("ann"));
    world.deploy(&json!({}));
    world
}

#[test]
fn a_deletion_leaves_an_administrator_and_an_owner() {
    let mut world = deployed();
    world.fails_over = true;
    for (name, action, reason) in [
        ("ops", delete(None), "last administrator"),
        ("ann", delete(None), "need a new owner: db"),
        ("ann", delete(Some("ann")), "may not run"),
        ("ann", delete(Some("eve")), "may not run"),
        ("ann", PrincipalAction::Create(Rights::Admin, "new".into()), "already exists"),
        ("ann", PrincipalAction::Rotate("bob".into()), "used before"),
        ("joe", PrincipalAction::Rotate("new".into()), "does not exist"),
    ] {
        let refusal = change(&mut world, name, action).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
    let tasks = world.each("task_id");
    change(&mut world, "ann", delete(Some("bob"))).unwrap();
    world.settle();
    assert_eq!(world.each("task_id"), tasks);
    assert_eq!(world.state.services_of(&Principal::new("bob")).count(), 1);
    assert_eq!(world.state.accounts().revoked, ["ann"]);
    assert!(change(&mut world, "bob", delete(Some("ann"))).is_err());
}

#[test]
fn restored_secrets_are_suspended_and_agents_can_revoke_only_those() {
    let mut world = deployed();
    let revoke = || PrincipalAction::Revoke("ann".into());
    assert!(change(&mut world, "ann", revoke()).is_err());
    world.state.mark_restored();
    change(&mut world, "ann", revoke()).unwrap();
    change(&mut world, "bob", PrincipalAction::Rotate("new".into())).unwrap();
    let accounts = world.state.accounts();
    let usable =
        accounts.current().filter(|(_, it)| it.digest.is_some() && !accounts.is_suspended(it));
    assert_eq!(usable.map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["bob", "ops"]);
}
