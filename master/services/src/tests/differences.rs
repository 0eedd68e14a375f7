//! Compares passes and budgets that leave out settled instances with those of a whole service.

use master_leader::state::services::definition::PEERS_MAX;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const NAMES: [&str; 6] = ["db-0", "db-1", "db-2", "db-3", "db-4", "db-5"];

fn keys(kind: u32) -> Value {
    let mut keys = match kind {
        0 => json!({}),
        1 => json!({"ready": {"tcp": "main"}, "min_ready": "3s", "max_unavailable": 2}),
        2 => json!({"ready": {"tcp": "main"}, "primary": {"command": "leads"}}),
        3 => json!({"ready": {"tcp": "main"}, "members": {"join": "join", "leave": "leave"}}),
        4 => json!({"resources": {"cpus": 1.5}, "order": "serial"}),
        _ => json!({"ports": ["main", "peer"], "wait_for_peers": true}),
    };
    keys["instances"] = NAMES.len().into();
    keys
}

/// Causes a request or a fault. A refused request changes nothing.
fn disturb(world: &mut World, kind: u8, index: u32) {
    let (name, agent_id) = (NAMES[index as usize], agent(index % 4));
    let (instance, is_forced) = (Some(name.to_owned()), index.is_multiple_of(2));
    let deadline = world.now + Duration::from_secs(75);
    match kind {
        0 => _ = world.define(&keys(index), true),
        1 => _ = world.request(ServiceAction::Restart { instance: None }),
        2 => _ = world.request(ServiceAction::Restart { instance }),
        3 => _ = world.request(ServiceAction::CancelRestart { instance }),
        4 => _ = world.request(ServiceAction::Scale { instances: index + 2 }),
        5 => _ = world.request(ServiceAction::Suspend { instance, is_forced }),
        6 => _ = world.request(ServiceAction::Resume { instance: None, is_forced }),
        7 => _ = world.replace(name, false),
        8 => world.unready.push(name),
        9 => world.database.primaries = vec![name],
        10 => _ = world.disconnected.insert(agent_id),
        11 => _ = world.confirmations.insert(agent_id, Confirmation::Awaited),
        12 => _ = world.try_apply(CommandKind::Deactivate { agent_id }),
        13 => world
            .apply(CommandKind::MarkAway { agents: vec![(agent_id, deadline)], since: Vec::new() }),
        14 => {
            let service = world.state.service("db").unwrap();
            let Some(task) = world.state.live_task(service, index).cloned() else { return };
            let (latest, reason) = (TaskState::Failed, StatusReason::Reconciliation);
            let status =
                master_status(task.task_id.clone(), latest, reason, "exit".into(), world.now);
            let (framework_id, agent_id) = (task.framework_id.clone(), task.agent_id.clone());
            let updates = vec![StatusUpdate { framework_id, status, latest }];
            world.apply(CommandKind::UpdateTasks { agent_id, updates, exited: Vec::new() });
        }
        _ => (world.unready, world.disconnected, world.confirmations) = Default::default(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn passes_budgets_and_names_equal_those_of_the_whole_service(
        first in 0..6_u32,
        steps in vec((0..18_u8, 0..6_u32, 0..6_usize), 1..16),
    ) {
        let mut world = World::new(&[""; 4]);
        world.deploy(&keys(first));
        for (kind, index, passes) in steps {
            disturb(&mut world, kind, index);
            world.run_passes(passes);
        }
        world.run_passes(8);
    }
}

#[test]
fn an_update_looks_at_as_many_instances_in_a_large_service_as_in_a_small_one() {
    let sample_sizes = |instances: u32| {
        let mut world = World::new(&[""; 2]);
        let volumes = json!([{"name": "data", "size": "16MiB"}]);
        let keys = json!({"instances": instances, "resources": {"cpus": 0.05}, "volumes": volumes});
        world.deploy(&keys);
        world.request(ServiceAction::Restart { instance: None }).unwrap();
        let sizes = Vec::from_iter((0..12).map(|_| {
            world.run_passes(1);
            // This adds the changed instances, but takes the wake-up from the next pass.
            if world.is_due() {
                world.wakeups.agenda.wake_at("db", world.now);
            }
            world.state.sample(world.state.service("db").unwrap(), &world.memory.unsettled).len()
        }));
        assert_eq!(world.each("up_to_date")[1], true);
        sizes
    };
    assert_eq!(sample_sizes(PEERS_MAX + 1), sample_sizes(8));
}
