//! Tests the rules for secrets and the updates that they start. The "ciphertext" here is the value.

use master_leader::state::services::secrets::SecretCommand;
use resources::types::id::{FrameworkId, TaskId};

use super::world::backups::{encrypted, id};
use super::*;

fn uses(name: &str) -> Value {
    json!({"instances": 3, "placement": {"spread": "agent"}, "env": {"PW": {"secret": name}}})
}

fn deployed() -> World {
    let mut world = World::new(&["rack:a", "rack:b", "rack:c"]);
    world.set_secret("data", "pw", "one").unwrap();
    world.deploy(&uses("pw"));
    world
}

impl World {
    fn secret_holder(&self, index: u32) -> (AgentId, FrameworkId, TaskId) {
        let service = self.state.service("db").unwrap();
        let task = self.state.live_tasks(service)[&index];
        (task.agent_id.clone(), service.framework_id.clone(), task.task_id.clone())
    }

    fn delivered(&self) -> [&str; 3] {
        [0, 1, 2].map(|index| {
            let (agent_id, framework_id, task_id) = self.secret_holder(index);
            let secrets = self.state.secrets_of_task(&agent_id, &framework_id, &task_id).unwrap();
            assert_eq!(secrets.len(), 1);
            str::from_utf8(secrets[0].value.bytes.as_bytes()).unwrap()
        })
    }
}

#[test]
fn a_new_value_waits_for_the_budget_and_a_crash_meanwhile_keeps_the_old_one() {
    let mut world = deployed();
    world.fails_over = true;
    let tasks = world.each("task_id");
    world.disconnected.insert(world.secret_holder(0).0);
    world.set_secret("data", "pw", "two").unwrap();
    world.settle();
    assert_eq!(world.each("task_id"), tasks);

    let (_, framework_id, task_id) = world.secret_holder(2);
    world.apply(CommandKind::Kill { framework_id, task_id, grace: None });
    world.settle();
    let (agent_id, framework_id, task_id) = world.secret_holder(2);
    assert_ne!(tasks[2], task_id.as_str());
    let secrets = world.state.secrets_of_task(&agent_id, &framework_id, &task_id).unwrap();
    assert_eq!(secrets[0].value, encrypted("k1", "one"));

    world.disconnected.clear();
    world.settle();
    assert_eq!(world.delivered(), ["two"; 3]);
    assert_eq!(world.state.secrets().versions().count(), 1);
}

#[test]
fn changes_that_leave_the_tasks_their_values_restart_nothing() {
    let mut world = deployed();
    let (tasks, mut file) = (world.each("task_id"), uses("pw"));
    world.set_secret("data", "repository", "one").unwrap();
    file["backup"] = json!({"to": "/backups", "password": {"secret": "repository"}});
    world.deploy(&file);
    world.set_secret("data", "repository", "two").unwrap();
    world.set_secret("other", "pw", "two").unwrap();
    world.set_secret("data", "pw", "one").unwrap();
    assert_eq!(world.status()["revision"], 1);

    // The rotation read "one" before the change, and must not bring it back.
    world.set_secret("data", "pw", "two").unwrap();
    let rekeyed = (id("data", "pw"), encrypted("k1", "one").fingerprint, encrypted("k2", "one"));
    world.change_secret(SecretCommand::Rekey(vec![rekeyed])).unwrap();
    let stored = world.state.secrets().versions().take(2).map(|it| it.value.clone());
    assert_eq!(stored.collect::<Vec<_>>(), [encrypted("k2", "one"), encrypted("k1", "two")]);

    world.set_secret("data", "pw", "one").unwrap();
    world.settle();
    assert_eq!((world.each("task_id"), world.delivered()), (tasks, ["one"; 3]));
}

#[test]
fn cancelling_a_restart_does_not_hide_a_new_value() {
    let mut world = deployed();
    let tasks = world.each("task_id");
    world.set_secret("data", "pw", "two").unwrap();
    world.request(ServiceAction::CancelRestart { instance: None }).unwrap();
    world.settle();
    assert!((0..3).all(|index| world.each("task_id")[index] != tasks[index]));
}

#[test]
fn a_service_needs_usable_secrets_of_its_role_and_keeps_them_from_deletion() {
    let mut world = deployed();
    world.set_secret("other", "foreign", "x").unwrap();
    world.set_secret("data", "binary", "\0").unwrap();
    for (name, part) in [("none", "no secret 'none'"), ("foreign", "no secret"), ("binary", "NUL")]
    {
        assert!(world.define(&uses(name), false).unwrap_err().contains(part), "{name}");
    }
    assert!(world.set_secret("data", "pw", "\0").unwrap_err().contains("service 'db'"));

    let delete = |world: &mut World| world.change_secret(SecretCommand::Delete(id("data", "pw")));
    world.define(&json!({"files": [{"path": "key", "secret": "binary"}]}), false).unwrap();
    assert!(delete(&mut world).unwrap_err().contains("used by service 'db'"));
    world.settle();
    delete(&mut world).unwrap();
    assert!(delete(&mut world).unwrap_err().contains("does not exist"));
}

#[test]
fn only_the_agent_of_a_live_task_gets_its_secrets() {
    let mut world = deployed();
    let ((own, framework_id, task_id), other) = (world.secret_holder(0), world.secret_holder(1).0);
    assert!(world.state.secrets_of_task(&own, &framework_id, &task_id).is_some());
    assert_eq!(world.state.secrets_of_task(&other, &framework_id, &task_id), None);
    world.request(ServiceAction::Restart { instance: Some("db-0".to_owned()) }).unwrap();
    world.settle();
    assert_eq!(world.state.secrets_of_task(&own, &framework_id, &task_id), None);
}

#[test]
fn a_leader_that_cannot_decrypt_stops_nothing() {
    let mut world = deployed();
    let tasks = world.each("task_id");
    world.memory.key_errors = [1, 2].map(|revision| (revision, "no key".to_owned())).into();
    world.set_secret("data", "pw", "two").unwrap();
    world.request(ServiceAction::Restart { instance: Some("db-1".to_owned()) }).unwrap();
    let agent_id = world.secret_holder(2).0;
    world.apply(CommandKind::Drain { agent_id, max_grace: None, mark_gone: false });
    world.settle();
    assert_eq!(world.each("task_id"), tasks);
    for (index, cause) in ["update", "restart", "drain"].into_iter().enumerate() {
        assert_eq!(world.reason(index), format!("its {cause} waits for its secrets: no key"));
    }
}

#[test]
fn a_new_value_replaces_one_whose_key_is_lost() {
    let mut world = deployed();
    world.memory.key_errors = [(1, "wrong key".to_owned())].into();
    world.set_secret("data", "pw", "two").unwrap();
    world.settle();
    assert_eq!(world.delivered(), ["two"; 3]);
}

#[test]
fn the_password_of_a_deleted_services_backups_is_deleted_only_by_force() {
    let mut world = world::backups::backed_up(&world::backups::policy(&json!({})));
    let forced = SecretCommand::ForceDelete(id("data", "key"));
    assert!(world.change_secret(forced.clone()).unwrap_err().contains("used by service 'db'"));
    world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
    world.settle();
    let error = world.change_secret(SecretCommand::Delete(id("data", "key"))).unwrap_err();
    assert!(error.contains("the backups of service 'db'"), "{error}");
    world.change_secret(forced).unwrap();
}

#[test]
fn each_instance_gets_only_its_own_secret_and_restarts_for_that_alone() {
    let mut world = World::new(&[""; 4]);
    for name in ["key-0", "key-1"] {
        world.set_secret("data", name, "one").unwrap();
    }
    assert!(world.define(&uses("key-{index}"), false).unwrap_err().contains("key-2"));
    world.set_secret("data", "key-2", "one").unwrap();
    world.events_of(&uses("key-{index}"));
    let (agent_id, framework_id, task_id) = world.secret_holder(1);
    let own = world.state.secrets_of_task(&agent_id, &framework_id, &task_id).unwrap();
    assert_eq!(Vec::from_iter(own.iter().map(|it| it.id.name.as_str())), ["key-1"]);
    world.set_secret("data", "key-1", "two").unwrap();
    assert_eq!(world.settled_events(), "-1 restart/3, +1 restart");
    assert!(world.request(ServiceAction::Scale { instances: 4 }).unwrap_err().contains("key-3"));
    assert!(world.change_secret(SecretCommand::Delete(id("data", "key-2"))).is_err());
}
