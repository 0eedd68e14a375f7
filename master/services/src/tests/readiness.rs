//! Tests instances that lose their readiness, that are not confirmed, or whose sidecar fails.

use agent_protocol::heartbeat::{Disk, Heartbeat};

use super::*;
use crate::reason::Reason;

/// An update of all three instances, one after the other.
const IN_TURN: &str =
    "-0 restart/3, +0 restart, -1 restart/3, +1 restart, -2 restart/3, +2 restart";

fn version(command: &str) -> Value {
    json!({
        "instances": 3, "command": command, "ready": {"tcp": "main"},
        "placement": {"spread": "agent"},
    })
}

fn members() -> World {
    let mut world = World::new(&["rack:a", "rack:b", "rack:c"]);
    world.deploy(&version("v1"));
    world.events.clear();
    world
}

impl World {
    /// Fails the checks of these instances' present tasks, but not those of their successors.
    fn lose_readiness(&mut self, indexes: &[usize]) {
        let ids = self.each("task_id");
        self.unready_tasks =
            indexes.iter().map(|it| ids[*it].as_str().unwrap().to_owned()).collect();
        self.run_passes(2);
    }
}

#[test]
fn instances_that_have_all_lost_their_readiness_are_repaired_one_at_a_time() {
    for fails_over in [false, true] {
        let mut world = members();
        world.lose_readiness(&[0, 1, 2]);
        world.fails_over = fails_over;
        assert_eq!(world.status()["state"], "degraded");
        assert_eq!(world.events_of(&version("v2")), IN_TURN);
        assert_eq!(world.status()["state"], "ready");
        assert!(world.state.service("db").unwrap().unready.is_empty());
    }
}

#[test]
fn a_repair_goes_on_after_the_grace_period_while_no_instance_is_ready() {
    let mut world = members();
    world.unready = vec!["db-0", "db-1", "db-2"];
    world.run_passes(2);
    assert_eq!(world.events_of(&version("v2")), "-0 restart/3, +0 restart");
    assert_eq!(world.settled_events(), "-1 restart/3, +1 restart");
    assert_eq!(world.settled_events(), "-2 restart/3, +2 restart");
}

#[test]
fn an_election_does_not_free_queued_restarts_from_the_budget() {
    let mut world = members();
    (0..3).for_each(|index| world.restart(index));
    world.run_passes(1);
    world.unready = vec!["db-0", "db-1", "db-2"];
    assert_eq!(world.settled_events(), "-0 restart/3, +0 restart");
    world.fails_over = true;
    assert_eq!(world.settled_events(), "");
    world.unready.clear();
    assert_eq!(world.settled_events(), "-1 restart/3, +1 restart, -2 restart/3, +2 restart");
}

#[test]
fn an_unready_instance_goes_first_unless_another_is_unready_beside_a_ready_one() {
    let mut world = members();
    world.lose_readiness(&[1, 2]);
    assert_eq!(world.events_of(&version("v2")), "");
    assert!(world.replace("db-1", false).unwrap_err().contains("db-2 is not healthy"));
    world.lose_readiness(&[2]);
    let expected = "-2 restart/3, +2 restart, -0 restart/3, +0 restart, -1 restart/3, +1 restart";
    assert_eq!(world.settled_events(), expected);
}

#[test]
fn instances_that_were_never_ready_switch_together() {
    let mut world = World::new(&["rack:a", "rack:b", "rack:c"]);
    world.unready = vec!["db-0", "db-1", "db-2"];
    world.events_of(&version("v1"));
    assert_eq!(world.status()["state"], "deploying");
    assert!(world.events_of(&version("v2")).starts_with("-0 restart/3 -1 restart/3 -2 restart/3,"));
}

#[test]
fn an_instance_that_is_not_confirmed_is_unavailable_but_not_free_to_stop() {
    let disk = |root: Option<&str>| Disk { root: root.map(str::to_owned), path: "/w".to_owned() };
    let hung = |root| Heartbeat { hung_disks: [disk(root)].into(), ..Heartbeat::default() }.into();
    let stalled = Heartbeat { is_stalled: true, ..Heartbeat::default() }.into();
    for (confirmation, state, reason) in [
        (Confirmation::Current(hung(None)), "degraded", "the disk of /w"),
        (Confirmation::Lapsed(hung(None)), "degraded", "the disk of /w"),
        (Confirmation::Current(stalled), "degraded", "is blocked"),
        (Confirmation::Lapsed(Default::default()), "degraded", "sends no heartbeats"),
        (Confirmation::Awaited, "deploying", schema::InstanceStatus::RECONNECTING),
    ] {
        let mut world = members();
        let id: AgentId = world.each("agent_id")[0].as_str().unwrap().parse().unwrap();
        world.confirmations.insert(id.clone(), confirmation);
        assert_eq!(world.each("healthy"), json!([false, true, true]));
        assert_eq!(world.status()["state"], state);
        assert!(world.reason(0).contains(reason), "{}", world.reason(0));
        world.restart(1);
        assert_eq!(world.settled_events(), "");

        // The instance has no volume on this disk.
        world.confirmations.insert(id, Confirmation::Current(hung(Some("/other"))));
        assert_eq!(world.settled_events(), "-1 restart/3, +1 restart");
    }
}

#[test]
fn an_update_waits_for_a_sidecar_and_halts_if_it_keeps_failing() {
    let mut world = members();
    let mut update = version("v2");
    update["sidecars"] = json!([{"command": "export"}]);
    world.failing_sidecar = Some((2, SidecarFault::Restarting));
    assert_eq!(world.events_of(&update), "-0 restart/3, +0 restart");
    assert_eq!(world.status()["state"], "updating");
    world.failing_sidecar = Some((2, SidecarFault::Failing));
    assert_eq!(
        (world.settled_events(), &world.status()["state"]),
        (String::new(), &json!("halted"))
    );
    world.failing_sidecar = None;
    assert_eq!(world.settled_events(), "-1 restart/3, +1 restart, -2 restart/3, +2 restart");
}

/// Without a check, an instance is not ready for its first second. A sidecar can fail sooner.
#[test]
fn an_instance_that_halts_an_update_is_not_reported_as_restarting() {
    let mut world = World::new(&["rack:a"]);
    world.deploy(&json!({}));
    world.failing_sidecar = Some((2, SidecarFault::Failing));
    world.define(&json!({"sidecars": [{"command": "export"}]}), false).unwrap();
    let has_halted = (0..20).any(|_| {
        world.run_passes(1);
        world.status()["state"] == "halted"
    });
    assert!(has_halted && world.each("healthy")[0] == false, "{}", world.status());
    let reasons = world.read(crate::status::reasons);
    assert!(!reasons.iter().any(|(_, it)| matches!(it, Reason::Restarting)), "{reasons:?}");
}

#[test]
fn unready_instances_restart_one_at_a_time_beside_a_ready_one() {
    let mut world = members();
    world.lose_readiness(&[1, 2]);
    (1..3).for_each(|index| world.restart(index));
    assert_eq!(world.settled_events(), "-1 restart/3, +1 restart, -2 restart/3, +2 restart");
}

#[test]
fn a_sidecar_that_failed_before_halts_an_update_only_if_it_changed_or_with_min_ready() {
    for (key, value, state) in [
        ("command", json!("v3"), "ready"),
        ("sidecars", json!([{"command": "export more"}]), "halted"),
        ("min_ready", json!("1s"), "halted"),
    ] {
        let (mut world, mut keys) = (World::new(&[""; 3]), version("v1"));
        keys["sidecars"] = json!([{"command": "export"}]);
        world.failing_sidecar = Some((1, SidecarFault::Failing));
        world.deploy(&keys);
        keys["command"] = json!("v2");
        keys[key] = value;
        world.failing_sidecar = Some((2, SidecarFault::Failing));
        world.deploy(&keys);
        assert_eq!(world.status()["state"], state, "{key}");
    }
}
