//! Checks that a replica with a flipped bit is detected and rebuilt, even if the power fails during
//! the rebuild.

use std::time::Duration;

use crate::world::{SIZE, World};

fn until(world: &mut World, condition: impl Fn(&World) -> bool) {
    let deadline = world.elapsed() + Duration::from_secs(120);
    while !condition(world) {
        assert!(world.elapsed() < deadline, "timed out");
        world.run(Duration::from_millis(10));
    }
}

fn is_healthy(world: &World, id: u64) -> bool {
    world.status(id).is_some_and(|status| status.quarantine.is_none())
}

fn was_detected(world: &World, id: u64) -> bool {
    world.status(id).is_some_and(|status| status.comparisons.divergences > 0)
}

#[test]
fn flipped_bit_is_detected_and_repaired() {
    for seed in 700..706 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        // More entries than the log retains, so that snapshots are built.
        world.write(leader, 0..150);
        let targets_leader = seed % 2 == 0;
        let victim =
            if targets_leader { leader } else { (1..=SIZE).find(|id| *id != leader).unwrap() };
        world.flip_bit(victim, 7);
        until(&mut world, |world| was_detected(world, victim));
        until(&mut world, |world| is_healthy(world, victim));
        let (next, after) = world.settle();
        assert_eq!(targets_leader, (next, after) != (leader, term), "seed {seed}");
        world.write(next, 200..220);
        world.settle_and_check();
    }
}

/// With no other writes, the power fails at successive I/O operations of the repair: the quarantine
/// marker, the download and the snapshot installation.
#[test]
fn power_fails_while_a_state_is_rebuilt() {
    let mut crashes = 0;
    for step in (0..30).step_by(4) {
        let mut world = World::new(710 + step);
        let (leader, _) = world.settle();
        world.write(leader, 0..150);
        world.settle_and_check();
        world.run(Duration::from_secs(2));
        let victim = (1..=SIZE).find(|id| *id != leader).unwrap();
        world.flip_bit(victim, 7);
        world.disk(victim).fail_power_after(step);
        let is_repaired = |world: &World| was_detected(world, victim) && is_healthy(world, victim);
        until(&mut world, |world| world.disk(victim).is_off() || is_repaired(world));
        if world.disk(victim).is_off() {
            crashes += 1;
            world.crash(victim);
            world.restart(victim);
        }
        world.disk(victim).cancel_power_failure();
        world.run(Duration::from_secs(3));
        until(&mut world, |world| is_healthy(world, victim));
        world.settle_and_check();
    }
    assert!(crashes > 3, "{crashes} deaths");
}
