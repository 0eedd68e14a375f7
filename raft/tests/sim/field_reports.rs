//! Regression tests in simulated time for the field reports F06, F13, L10 and L24 (see
//! `tests/field-reports.md`). Writes are not retried, so an unexpected leader change fails the
//! test.

use std::time::Duration;

use resources::types::id::Term;

use crate::world::{SIZE, World};

const SECOND: Duration = Duration::from_secs(1);

fn follower_of(leader: u64) -> u64 {
    (1..=SIZE).find(|id| *id != leader).unwrap()
}

/// Runs rounds of writes that the leader must acknowledge, and calls `between` after each.
fn load(world: &mut World, leader: u64, rounds: u64, mut between: impl FnMut(&mut World, u64)) {
    for round in 0..rounds {
        world.write(leader, round * 10..round * 10 + 10);
        world.run(SECOND);
        between(world, round);
    }
}

/// Asserts that the leader and term are unchanged and that all nodes have all writes.
fn assert_undisturbed(mut world: World, leader: (u64, Term), context: &str) {
    assert_eq!(world.settle(), leader, "{context}");
    world.settle_and_check();
}

/// F06: a leader without a quorum neither acknowledges nor exposes uncommitted writes.
#[test]
fn f06_leader_without_a_quorum_acknowledges_nothing() {
    for seed in 700..704 {
        let mut world = World::new(seed);
        let (leader, _) = world.settle();
        world.write(leader, 0..10);
        world.isolate(leader);
        let proposals: Vec<_> = (1000..1050).map(|key| world.try_write(leader, key)).collect();
        let (next, _) = world.settle_without(leader);
        world.write(next, 10..20);
        let shown = (1000..1050).filter(|key| world.has_key(leader, *key)).count();
        assert_eq!(shown, 0, "seed {seed}: shown before it is committed");
        world.heal(leader);
        world.settle_and_check();
        for (key, proposals) in (1000..1050).zip(proposals) {
            let is_acknowledged = proposals.lock().as_ref().is_some_and(Result::is_ok);
            let copies = (1..=SIZE).filter(|id| world.has_key(*id, key)).count() as u64;
            assert!(
                copies == 0 || copies == SIZE,
                "seed {seed}: key {key} is on {copies} of {SIZE}"
            );
            assert!(!is_acknowledged || copies == SIZE, "seed {seed}: key {key} is lost");
        }
    }
}

/// F13: a partitioned leader serves no linearizable read while the others accept writes.
#[test]
fn f13_leader_without_a_quorum_answers_no_reads() {
    for seed in 710..714 {
        let mut world = World::new(seed);
        let (leader, _) = world.settle();
        world.isolate(leader);
        let (next, _) = world.settle_without(leader);
        world.write(next, 0..10);
        let reads: Vec<_> = (0..20).map(|_| world.try_read(leader)).collect();
        world.run(10 * SECOND);
        for read in &reads {
            let result = read.lock();
            assert!(!result.as_ref().is_some_and(Result::is_ok), "seed {seed}: {result:?}");
        }
        world.heal(leader);
        world.settle_and_check();
    }
}

/// L10: leaders are killed in turn, alternately after a write and right after their election. Then
/// all nodes crash at once. No acknowledged write is lost.
#[test]
fn l10_leaders_killed_one_after_the_other_lose_nothing() {
    for seed in 720..723 {
        let mut world = World::new(seed);
        let (mut leader, _) = world.settle();
        for round in 0..40 {
            if round % 2 == 0 {
                world.write(leader, round..round + 1);
            }
            world.kill(leader);
            let (next, _) = world.settle_without(leader);
            world.restart(leader);
            leader = next;
        }
        world.write(leader, 1000..1010);
        for id in 1..=SIZE {
            world.crash(id);
        }
        for id in 1..=SIZE {
            world.restart(id);
        }
        world.settle_and_check();
    }
}

/// L24: a follower behind a one-way partition does not disturb the leader.
#[test]
fn l24_member_that_is_connected_one_way_changes_no_term() {
    for (seed, drops_inbound) in [(740, true), (741, false), (742, true), (743, false)] {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        let follower = follower_of(leader);
        if drops_inbound {
            world.drop_inbound(follower);
        } else {
            world.drop_outbound(follower);
        }
        load(&mut world, leader, 20, |world, _| {
            assert_eq!(world.status(leader).unwrap().term, term, "seed {seed}");
        });
        world.heal(follower);
        assert_undisturbed(world, (leader, term), &format!("seed {seed}, deaf: {drops_inbound}"));
    }
}

/// L24: a follower with a flapping link does not disturb the leader.
#[test]
fn l24_member_that_flaps_changes_no_term() {
    for seed in 750..752 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        let flapping = follower_of(leader);
        load(&mut world, leader, 24, |world, round| {
            if round % 2 == 0 {
                world.isolate(flapping);
            } else {
                world.heal(flapping);
            }
            assert_eq!(world.status(leader).unwrap().term, term, "seed {seed}");
        });
        world.heal(flapping);
        assert_undisturbed(world, (leader, term), &format!("seed {seed}"));
    }
}
