//! Tests snapshot transfers whose sender or receiver dies. No state may be replaced before the
//! whole snapshot is received and verified.

use std::time::Duration;

use resources::types::id::LogIndex;

use crate::world::{SIZE, World};

/// Builds a cluster with a follower that needs entries which the leader has purged.
fn lagging_follower(seed: u64) -> (World, u64, u64) {
    let mut world = World::new(seed);
    let (leader, _) = world.settle();
    let follower = (1..=SIZE).find(|id| *id != leader).unwrap();
    world.write(leader, 0..10);
    world.isolate(follower);
    world.write(leader, 10..200);
    let last_log = world.status(follower).unwrap().last_log;
    // The leader purges only after it has noticed that the follower is unreachable.
    while world.status(leader).unwrap().purged <= last_log {
        world.run(Duration::from_millis(10));
    }
    (world, leader, follower)
}

/// Fails the receiver's power at successive I/O operations of the installation.
///
/// This also covers purging the log under a stalled replication stream, which without a check would
/// send the remaining entries as if there were no gap.
#[test]
fn receiver_dies_at_any_step() {
    let mut crashes = 0;
    for step in (0..14).step_by(2) {
        let (mut world, _, follower) = lagging_follower(600 + step);
        world.disk(follower).fail_power_after(step);
        world.heal(follower);
        world.run(Duration::from_secs(2));
        if world.disk(follower).is_off() {
            crashes += 1;
            world.crash(follower);
            world.restart(follower);
        }
        world.disk(follower).cancel_power_failure();
        world.settle_and_check();
        let installed = world.status(follower).unwrap().snapshot;
        assert!(installed > Some(LogIndex(50)), "step {step}: {installed:?}");
    }
    assert!(crashes > 5, "{crashes} deaths");
}

/// The sender dies during the transfer, or just after it.
#[test]
fn sender_dies_during_the_transfer() {
    for pause in 0..4 {
        let (mut world, leader, follower) = lagging_follower(620 + pause);
        world.heal(follower);
        world.run(Duration::from_millis(100 + 50 * pause));
        world.kill(leader);
        world.settle_without(leader);
        world.restart(leader);
        world.settle_and_check();
    }
}
