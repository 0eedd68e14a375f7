//! Tests failover after real and falsely detected leader deaths. Simulated time makes the timing
//! assertions exact.

use std::time::Duration;

use raft::NodeConfig;
use resources::types::id::Term;

use crate::fault_profile::FaultProfile;
use crate::world::World;

/// A new leader is elected long before the dead one's lease expires.
#[test]
fn dead_leader_is_replaced_at_once() {
    for seed in 300..310 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        let died = world.elapsed();
        world.kill(leader);
        let (next, next_term) = world.settle_without(leader);
        let gap = world.elapsed() - died;
        assert_eq!(next_term, Term(term.0 + 1), "seed {seed}");
        assert!(gap < NodeConfig::ELECTION_TIMEOUT / 2, "seed {seed}: {gap:?}");
        let counts = world.failover(next);
        assert_eq!((counts.found_dead, counts.fast_elections), (1, 1), "seed {seed}: {counts:?}");
        world.restart(leader);
        assert_eq!(world.settle(), (next, next_term), "seed {seed}");
    }
}

/// An unreachable host is not proof of death, since its connections just hang.
#[test]
fn silent_leader_is_left_to_the_election_timeout() {
    let mut world = World::new(310);
    let (leader, term) = world.settle();
    world.isolate(leader);
    let (next, next_term) = world.settle_without(leader);
    assert!(next_term > term);
    world.run(Duration::from_secs(5));
    let counts = world.failover(next);
    assert_eq!((counts.found_dead, counts.fast_elections), (0, 0), "{counts:?}");
}

/// A leader whose messages have been punctual is replaced in one term, before its lease expires.
#[test]
fn punctual_leader_is_replaced_before_its_lease_expires() {
    for (seed, size) in (340..348).zip([3, 5].into_iter().cycle()) {
        let mut world = World::of_size(seed, size);
        world.set_round_trip(Duration::from_millis(2));
        let (leader, term) = world.settle();
        world.run(Duration::from_secs(2));
        world.write(leader, 0..5);
        world.isolate(leader);
        let cut = world.elapsed();
        let (_, next_term) = world.settle_without(leader);
        let gap = world.elapsed() - cut;
        assert_eq!(next_term, Term(term.0 + 1), "seed {seed}");
        assert!((300..450).contains(&gap.as_millis()), "seed {seed}: {gap:?}");
    }
}

/// The leader is under a second old, and its predecessor has only just returned.
#[test]
fn young_leader_is_replaced_as_fast_as_an_old_one() {
    for seed in 350..354 {
        let mut world = World::new(seed);
        world.set_round_trip(Duration::from_millis(2));
        let (old, _) = world.settle();
        world.kill(old);
        let (leader, term) = world.settle_without(old);
        world.restart(old);
        world.run(Duration::from_millis(700));
        world.isolate(leader);
        let cut = world.elapsed();
        let (next, next_term) = world.settle_without(leader);
        world.write(next, 0..1);
        let gap = world.elapsed() - cut;
        assert_eq!(next_term, Term(term.0 + 1), "seed {seed}");
        assert!(gap.as_millis() < 450, "seed {seed}: {gap:?}");
    }
}

/// One late heartbeat is enough to extend the timeout.
#[test]
fn young_leader_with_late_heartbeats_gets_no_early_election() {
    let mut world = World::new(354);
    let (old, _) = world.settle();
    // A node that has just started ignores late heartbeats.
    world.run(Duration::from_secs(2));
    world.kill(old);
    let (leader, term) = world.settle_without(old);
    world.restart(old);
    for millis in [2, 300, 2] {
        world.set_round_trip(Duration::from_millis(millis));
        world.run(Duration::from_millis(300));
    }
    world.isolate(leader);
    world.run(Duration::from_millis(450));
    assert_eq!([1, 2, 3].map(|id| world.status(id).unwrap().term), [term; 3]);
}

/// A follower that alone has lost the leader gets no early pre-vote.
#[test]
fn silence_at_one_follower_causes_no_election() {
    let mut world = World::new(348);
    let (leader, term) = world.settle();
    world.run(Duration::from_secs(2));
    let (near, far) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    world.keep_only(&[(leader, near), (near, far)]);
    world.run(Duration::from_secs(3));
    assert_eq!([leader, near, far].map(|id| world.status(id).unwrap().term), [term; 3]);
}

/// Slow links keep the longest election timeout.
#[test]
fn slow_links_get_no_early_election() {
    let mut world = World::new(349);
    world.set_round_trip(Duration::from_millis(80));
    let (leader, term) = world.settle();
    world.run(Duration::from_secs(2));
    world.isolate(leader);
    world.run(Duration::from_millis(450));
    assert_eq!([1, 2, 3].map(|id| world.status(id).unwrap().term), [term; 3]);
    assert!(world.settle_without(leader).1 > term);
}

/// For a leader that is still new, the first election starts after the longest election timeout,
/// and within a third more.
#[test]
fn silent_leader_is_challenged_soon_after_the_election_timeout() {
    for seed in 312..318 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        world.write(leader, 0..5);
        world.isolate(leader);
        let cut = world.elapsed();
        let is_later = |world: &World, id| world.status(id).unwrap().term > term;
        world.until(Duration::from_secs(5), |world| (1..=3).find(|id| is_later(world, *id)));
        let gap = world.elapsed() - cut;
        assert!((550..850).contains(&gap.as_millis()), "seed {seed}: {gap:?}");
    }
}

/// The leader's connections close but probes get no response, as when its host goes down right
/// after it or it is behind a proxy.
#[test]
fn death_that_no_probe_proves_is_left_to_the_election_timeout() {
    let mut world = World::new(311);
    let (leader, _) = world.settle();
    (1..=3).for_each(|id| world.faults(id).ignore_probes());
    world.kill(leader);
    world.run(NodeConfig::ELECTION_TIMEOUT * 5);
    let (next, _) = world.leader_without(Some(leader)).expect("another leader");
    assert_eq!(world.failover(next).found_dead, 0);
}

/// Only one follower's probes report the leader as dead.
#[test]
fn fooled_follower_changes_nothing() {
    for seed in 320..324 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        let fooled = (1..=3).find(|id| *id != leader).unwrap();
        world.faults(fooled).refuse_probes();
        for _ in 0..20 {
            world.faults(fooled).close_connections();
            world.run(Duration::from_millis(400));
            assert_eq!(world.settle(), (leader, term), "seed {seed}");
        }
        let counts = world.failover(fooled);
        assert!(counts.fast_elections >= 10, "seed {seed}: {counts:?}");
    }
}

macro_rules! seeds {
    ($($name:ident: $seed:expr;)*) => { $(
        #[test]
        fn $name() {
            World::new($seed).run_with_faults(&false_probes()).unwrap();
        }
    )* };
}

// Connections are cut constantly and most probes return false or late results. Leaders change
// often, but all invariants must hold.
seeds! {
    lying_storm_seed_1: 401;
    lying_storm_seed_3: 403;
    lying_storm_seed_4: 408;
    lying_storm_seed_5: 405;
    lying_storm_seed_6: 409;
}

/// Returns a fault profile with false probe results.
pub(crate) fn false_probes() -> FaultProfile {
    let (duration, interval) = (Duration::from_secs(12), Duration::from_millis(500));
    FaultProfile { duration, interval, falsifies_probes: true, ..FaultProfile::default() }
}

/// Validates the profile: false probe results must depose live leaders. Each real fault explains at
/// most one leader after the first, so any further ones are due to the probes. Without false
/// results there are more faults than leaders.
#[test]
fn lying_storm_seed_2() {
    let trace = World::new(402).run_with_faults(&false_probes()).unwrap();
    let leaders = trace.iter().find(|line| line.starts_with("leaders ")).unwrap();
    let terms = leaders.matches(':').count();
    let is_real = |line: &&String| line.contains(" crash ") || line.contains(" isolate ");
    let reasons = trace.iter().filter(is_real).count();
    assert!(terms > reasons + 1, "{terms} leaders, {reasons} reasons");
}
