//! Tests what the leader makes of the agents' reports of their disks.

use std::sync::Arc;

use agent_protocol::usage::{DiskCondition, HostCondition, Measurements};
use master_advice::{Facts, report};
use master_leader::leader::types::view::View;
use master_leader::state::command::backup::JobAction;
use master_leader::state::command::{CommandKind, level};
use serde_json::json;

use crate::world::backups::RECOVER;
use crate::world::{World, agent};

/// Returns a cluster with one instance on its first agent, and a view with read-only disks.
fn read_only(level: u32) -> (World, View) {
    let mut world = World::at_level(level, &["", ""]);
    world.deploy(&json!({"instances": 1}));
    let disk =
        DiskCondition { path: "/work".to_owned(), is_read_only: true, ..DiskCondition::default() };
    let host = Some(HostCondition { disks: vec![disk], ..HostCondition::default() });
    let (mut view, report) =
        (world.view(), Arc::new(Measurements { host, ..Measurements::default() }));
    for number in 0..2 {
        view.usage.insert(agent(number), Arc::clone(&report));
    }
    (world, view)
}

#[test]
fn a_read_only_disk_is_listed_only_under_a_volume() {
    let (world, view) = read_only(level::REAL_DISKS);
    let found = world.with_facts(|it| {
        let (memories, refusals, returned) = Default::default();
        let (authorizer, viewer) = (it.authorizer, it.viewer);
        report::of_cluster(
            &Facts { view: &view, authorizer, viewer, memories, returned, refusals },
            &[],
        )
    });
    let listed = found.read_only_disks.iter().map(|it| format!("{} {}", it.subject, it.detail));
    assert_eq!(Vec::from_iter(listed), ["c-S0 /work is read-only under volume db-0-data"]);
}

#[test]
fn a_deactivated_agent_is_listed_unless_it_is_absent() {
    let mut world = World::new(&["", "", ""]);
    world.deploy(&json!({}));
    for number in 1..3 {
        world.apply(CommandKind::Deactivate { agent_id: agent(number) });
    }
    world.disconnected.insert(agent(2));
    let listed = world.report().deactivated_agents.into_iter().map(|it| it.subject);
    assert_eq!(Vec::from_iter(listed), ["c-S1"]);
}

#[test]
fn only_a_job_that_places_volumes_carries_reports_and_only_after_the_upgrade() {
    for (level, action, count) in [
        (level::REAL_DISKS, RECOVER, 2),
        (level::REAL_DISKS, JobAction::Backup(0), 0),
        (level::REAL_DISKS - 1, RECOVER, 0),
    ] {
        let request =
            read_only(level).1.job_request("db".to_owned(), "data".parse().unwrap(), action);
        assert_eq!(request.disks.len(), count);
    }
}
