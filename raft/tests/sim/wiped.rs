//! Tests hosts that lose their disk at the worst moment.

use std::time::Duration;

use crate::world::{SIZE, World};

/// The leader dies while a follower returns with an empty disk. That follower's vote could elect a
/// node that lacks acknowledged entries.
#[test]
fn wiped_disk_elects_nobody() {
    for seed in 500..505 {
        let mut world = World::new(seed);
        let (leader, _) = world.settle();
        let wiped = (1..=SIZE).find(|id| *id != leader).unwrap();
        world.wipe(wiped);
        world.kill(leader);
        world.restart(wiped);
        world.run(Duration::from_secs(10));
        assert_eq!(world.leader(), None, "seed {seed}");
        assert!(!world.has_history(wiped), "seed {seed}");
        let errors = world.fatal(wiped);
        assert!(errors.iter().any(|line| line.contains("another data directory")), "{errors:?}");

        world.kill(wiped);
        world.restart(leader);
        let (next, term) = world.settle_without(wiped);
        world.run(Duration::from_secs(2));
        assert_eq!(world.leader(), Some((next, term)), "seed {seed}");
    }
}

/// Two of three nodes are wiped while the third is down. They wait, and detect the wipe when it
/// returns.
#[test]
fn wiped_majority_forms_no_cluster() {
    let mut world = World::new(510);
    let (leader, _) = world.settle();
    let wiped: Vec<u64> = (1..=SIZE).filter(|id| *id != leader).collect();
    world.kill(leader);
    for id in &wiped {
        world.wipe(*id);
        world.restart(*id);
    }
    world.run(Duration::from_secs(20));
    assert!(wiped.iter().all(|id| !world.has_history(*id)));
    world.restart(leader);
    world.run(Duration::from_secs(5));
    for id in &wiped {
        assert!(!world.has_history(*id) && world.fatal(*id).len() == 1);
    }
}
