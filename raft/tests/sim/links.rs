//! Tests slow links and disks, delayed responses and partial partitions.

use std::time::Duration;

use crate::machine::address;
use crate::world::{SIZE, World};

const SECOND: Duration = Duration::from_secs(1);

/// Both followers acknowledge an entry, and the answers arrive after a successor has written. The
/// first one commits the entry, so the old leader has a new request for the other follower that
/// ends at the same entry. The second answer must not count as one to that request.
#[test]
fn late_acknowledgements_confirm_no_read() {
    for seed in 800..808 {
        let mut world = World::new(seed);
        let (old, _) = world.settle();
        let followers: Vec<u64> = (1..=SIZE).filter(|id| *id != old).collect();
        world.write(old, 0..1);
        world.settle();
        let last = |world: &World, id: u64| world.status(id).unwrap().last_log;
        let before = last(&world, old);
        let late = world.try_write(old, 1);
        world.until(SECOND, |world| followers.iter().find(|id| last(world, **id) > before));
        world.faults(old).pause();
        let (next, _) = world.settle_without(old);
        world.write(next, 2..3);

        let read = world.try_read(old);
        for follower in &followers {
            world.run(Duration::from_millis(20));
            world.faults(old).deliver_responses_from(address(*follower));
        }
        let result = world.until(5 * SECOND, |_| read.lock().clone());
        assert!(result.is_err(), "seed {seed}: a stale read passed");
        assert!(matches!(*late.lock(), Some(Ok(_))), "seed {seed}: no late answer came");
    }
}

/// The heartbeats of the old leader would renew the lease of the one node that it still reaches,
/// and without the vote of that node the connected three are no majority.
#[test]
fn majority_elects_while_the_old_leader_reaches_one_of_it() {
    for seed in 810..814 {
        let mut world = World::of_size(seed, 5);
        let (old, _) = world.settle();
        let others: Vec<u64> = (1..=5).filter(|id| *id != old).collect();
        let (one, two, bridge) = (others[0], others[1], others[2]);
        world.keep_only(&[(one, two), (one, bridge), (two, bridge), (bridge, old)]);
        // Only the old leader and the bridge get this entry, so only the bridge can win.
        if seed % 2 == 0 {
            drop(world.try_write(old, 1000));
        }
        let (next, term) = world.until(5 * SECOND, |world| world.leader_without(Some(old)));
        world.write(next, 0..10);
        world.run(5 * SECOND);
        world.write(next, 10..20);
        assert_eq!(world.leader(), Some((next, term)), "seed {seed}");
    }
}

#[test]
fn reads_do_not_wait_for_the_disks_of_followers() {
    let mut world = World::new(840);
    let (leader, term) = world.settle();
    world.write(leader, 0..1);
    let set_delay = |world: &World, delay| {
        (1..=SIZE).filter(|id| *id != leader).for_each(|id| world.disk(id).set_commit_delay(delay));
    };
    set_delay(&world, Duration::from_millis(800));
    for key in 1..6 {
        let write = world.try_write(leader, key);
        world.run(Duration::from_millis(130 * key));
        let read = world.try_read(leader);
        world.until(5 * SECOND, |_| read.lock().clone()).unwrap();
        assert!(write.lock().is_none(), "only the write waits for a follower's disk");
        world.until(5 * SECOND, |_| write.lock().clone()).unwrap();
    }
    assert_eq!(world.leader(), Some((leader, term)));

    // Followers whose disks hang count as down.
    set_delay(&world, 60 * SECOND);
    drop(world.try_write(leader, 6));
    world.run(7 * SECOND);
    let read = world.try_read(leader);
    assert!(world.until(10 * SECOND, |_| read.lock().clone()).is_err());
}

/// Asserts that the leader stays, and that writes and reads after idle periods succeed at the first
/// attempt.
fn assert_serves(world: &mut World, context: &str) {
    let (leader, term) = world.leader().expect(context);
    for key in 0..10 {
        // Vary the phase relative to the heartbeats.
        world.run(Duration::from_millis(1_000 + 37 * key));
        let write = world.try_write(leader, key);
        world.until(2 * SECOND, |_| write.lock().clone()).expect(context);
        world.run(Duration::from_millis(500 + 23 * key));
        let read = world.try_read(leader);
        world.until(2 * SECOND, |_| read.lock().clone()).expect(context);
    }
    assert_eq!(world.leader(), Some((leader, term)), "{context}");
}

#[test]
fn links_that_become_slow_keep_their_leader() {
    for (seed, millis) in [(820, 120), (821, 190), (822, 250)] {
        let mut world = World::new(seed);
        let before = world.settle();
        world.set_round_trip(Duration::from_millis(millis));
        world.run(5 * SECOND);
        assert_serves(&mut world, &format!("{millis} ms"));
        assert_eq!(world.leader(), Some(before), "{millis} ms");
        for peer in (1..=SIZE).filter(|id| *id != before.0) {
            let measured = world.round_trip(before.0, peer).unwrap().as_millis();
            assert!(measured.abs_diff(millis.into()) < 10, "{measured} ms instead of {millis}");
        }
    }
}

#[test]
#[ignore = "system: a long run that loads the machine"]
fn leaders_are_elected_over_slow_links() {
    for seed in 830..834 {
        let mut world = World::new(seed);
        world.set_round_trip(Duration::from_millis(250));
        world.run(10 * SECOND);
        assert_serves(&mut world, &format!("seed {seed}"));
        let (old, _) = world.settle();
        world.kill(old);
        world.run(10 * SECOND);
        assert_serves(&mut world, &format!("seed {seed}, after a failover"));
    }
}

/// A round trip is longer than the random part of the election timeout, so candidates overlap.
#[test]
fn slow_links_do_not_split_the_vote() {
    let mut splits = Vec::new();
    for seed in 850..866 {
        let mut world = World::of_size(seed, if seed % 4 < 2 { 3 } else { 5 });
        let (old, term) = world.settle();
        world.set_round_trip(Duration::from_millis(250));
        world.run(SECOND);
        if seed % 2 == 0 {
            world.isolate(old);
        } else {
            world.kill(old);
        }
        let (_, next) = world.until(60 * SECOND, |world| world.leader_without(Some(old)));
        splits.push(next.0 - term.0 - 1);
    }
    assert_eq!(splits, [0; 16]);
}

/// Only the highest id reaches a majority, and the others' pre-votes keep overlapping its own.
#[test]
fn candidates_without_a_majority_do_not_block_an_election() {
    for seed in 870..874 {
        let mut world = World::of_size(seed, 5);
        let (old, _) = world.settle();
        world.set_round_trip(Duration::from_millis(250));
        world.run(SECOND);
        let others: Vec<u64> = (1..=5).filter(|id| *id != old).collect();
        let hub = others[3];
        world.keep_only(&[(hub, others[0]), (hub, others[1]), (hub, others[2])]);
        let (next, _) = world.until(5 * SECOND, |world| world.leader_without(Some(old)));
        assert_eq!(next, hub, "seed {seed}");
    }
}

#[test]
fn link_too_slow_for_an_election_is_measured() {
    let mut world = World::new(840);
    let (old, _) = world.settle();
    world.set_round_trip(Duration::from_millis(450));
    world.kill(old);
    world.run(10 * SECOND);
    let survivors: Vec<u64> = (1..=SIZE).filter(|id| *id != old).collect();
    let measured = world.round_trip(survivors[0], survivors[1]).unwrap();
    assert!(measured.as_millis().abs_diff(450) < 10, "{measured:?}");
}
