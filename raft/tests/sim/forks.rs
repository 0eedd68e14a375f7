//! Starts the nodes on copies of their disks that were taken at different times.

use std::time::Duration;

use crate::world::{SIZE, World};

/// Two nodes go back, elect a leader and write `writes` keys. Then the third returns, with twenty
/// committed keys that they lack.
fn newer_node_returns(seed: u64, writes: u64) {
    let mut world = World::new(seed);
    let (newer, _) = world.settle();
    let others = (1..=SIZE).filter(|id| *id != newer);
    let images: Vec<_> = others.map(|id| (id, world.disk(id).image())).collect();
    world.write(newer, 0..20);
    (1..=SIZE).for_each(|id| world.kill(id));
    for (id, image) in images {
        world.disk(id).restore_image(image);
        world.restart(id);
    }
    let (leader, term) = world.settle_without(newer);
    world.write(leader, 100..100 + writes);

    world.restart(newer);
    world.run(Duration::from_secs(5));
    let errors = world.fatal(newer);
    let expected = format!("master {leader} leads without entry");
    assert!(errors.first().is_some_and(|it| it.starts_with(&expected)), "seed {seed}: {errors:?}");
    assert_eq!(world.leader_without(Some(newer)), Some((leader, term)), "seed {seed}");

    // It must not count towards a majority, because it would not store the entry.
    world.kill((1..=SIZE).find(|id| ![newer, leader].contains(id)).unwrap());
    let write = world.try_write(leader, 200);
    world.run(Duration::from_secs(5));
    assert!(!matches!(*write.lock(), Some(Ok(_))), "seed {seed}");
    assert!(world.has_key(newer, 0), "seed {seed}");
}

#[test]
fn node_with_a_longer_log_than_a_reverted_majority_stops() {
    newer_node_returns(800, 0);
}

#[test]
fn node_with_a_shorter_log_than_a_reverted_majority_stops() {
    newer_node_returns(801, 25);
}
