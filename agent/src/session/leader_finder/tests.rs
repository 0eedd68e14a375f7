//! Tests the choice of master and delay after each kind of outcome.

use super::*;

fn address(text: &str) -> Address {
    text.parse().unwrap()
}

fn new_finder(masters: &[&str]) -> LeaderFinder {
    LeaderFinder::new(masters.iter().map(|text| address(text)).collect(), 1)
}

fn lost() -> AttemptOutcome {
    AttemptOutcome::Lost("no leader elected".to_owned())
}

#[test]
fn only_a_lasting_outage_logs_a_warning() {
    let (mut finder, master, lost_at) = (new_finder(&["a:1"]), address("a:1"), Instant::now());
    finder.registered(&master, "S0", Term(1));
    let told = [Duration::ZERO, FAST_RETRY_PERIOD / 2, FAST_RETRY_PERIOD].map(|after| {
        finder.next(&master, lost(), lost_at + after).unwrap();
        finder.is_outage_logged
    });
    assert_eq!(told, [false, false, true]);
}

/// The lowest remaining id campaigns first, so trying it first saves a redirect.
#[test]
fn likely_successor_is_tried_first_and_lost_leader_last() {
    let mut finder = new_finder(&["a:1", "b:1", "c:1"]);
    let targets = ["a:1", "b:1", "c:1"].map(|lost| {
        finder.registered(&address(lost), "S0", Term(1));
        [(); 4].map(|()| finder.target().to_string()).join(" ")
    });
    assert_eq!(targets, ["b:1 c:1 a:1 b:1", "a:1 c:1 b:1 a:1", "a:1 b:1 c:1 a:1"]);
}

#[test]
fn all_masters_at_once_then_fast_then_slow() {
    let mut finder = new_finder(&["a:1", "b:1", "c:1"]);
    let begin = Instant::now();
    let mut targets = Vec::new();
    for _ in 0..3 {
        let target = finder.target();
        let pause = finder.next(&target, lost(), begin).unwrap();
        targets.push(target.to_string());
        assert_eq!(pause.is_zero(), targets.len() < 3);
    }
    targets.sort();
    assert_eq!(targets, ["a:1", "b:1", "c:1"]);
    let mut pause_at = |after: Duration| {
        let target = finder.target();
        finder.next(&target, lost(), begin + after).unwrap()
    };
    for _ in 0..50 {
        let pause = pause_at(Duration::from_millis(1_999));
        assert!((PAUSE_FAST_MIN..=PAUSE_FAST_MAX).contains(&pause), "{pause:?}");
    }
    let slow: Vec<Duration> = (0..50).map(|_| pause_at(FAST_RETRY_PERIOD)).collect();
    assert!((PAUSE_SLOW_MIN / 2..=PAUSE_SLOW_MIN).contains(&slow[0]), "{slow:?}");
    let expected = PAUSE_SLOW_MAX / 2..=PAUSE_SLOW_MAX;
    assert!(slow[10..].iter().all(|pause| expected.contains(pause)), "{slow:?}");
    finder.registered(&address("a:1"), "S0", Term(1));
    assert_eq!(finder.target(), address("b:1"), "the lost one comes last");
    assert!(finder.next(&address("b:1"), lost(), begin).unwrap().is_zero(), "anew");
}

#[test]
fn hints_are_followed_at_once() {
    let mut finder = new_finder(&["a:1", "b:1", "c:1"]);
    let now = Instant::now();
    let (first, leader) = (address("a:1"), address("elsewhere:9"));
    assert!(finder.next(&first, AttemptOutcome::NotLeader(leader.clone()), now).unwrap().is_zero());
    assert_eq!(finder.target(), leader);

    // Redirects to the dead leader are ignored until the hold-down expires.
    finder.next(&leader, AttemptOutcome::Unreachable("refused".to_owned()), now).unwrap();
    for _ in 0..5 {
        finder.next(&first, AttemptOutcome::NotLeader(leader.clone()), now).unwrap();
        assert_ne!(finder.target(), leader);
    }
    finder.next(&first, AttemptOutcome::NotLeader(leader.clone()), now + HOLD_DOWN).unwrap();
    assert_eq!(finder.target(), leader);
}

/// One dead master of three adds no pause. If all are dead, there is one pause per round.
#[test]
fn unreachable_masters_cost_no_pause() {
    let mut finder = new_finder(&["a:1", "b:1", "c:1"]);
    let now = Instant::now();
    let refused = || AttemptOutcome::Unreachable("refused".to_owned());
    let mut pauses = 0;
    for _ in 0..30 {
        let target = finder.target();
        pauses += u32::from(!finder.next(&target, refused(), now).unwrap().is_zero());
    }
    assert_eq!(pauses, 10, "one a round");
    for _ in 0..30 {
        let target = finder.target();
        let is_dead = target == address("b:1");
        let outcome = if is_dead { refused() } else { lost() };
        let pause = finder.next(&target, outcome, now).unwrap();
        assert_eq!(pause.is_zero(), is_dead, "{target}");
    }
}

#[test]
fn masters_that_point_at_each_other_are_not_followed_without_pause() {
    let mut finder = new_finder(&["a:1", "b:1"]);
    let now = Instant::now();
    let (a, b) = (address("a:1"), address("b:1"));
    let mut hops = 0;
    while finder.next(&a, AttemptOutcome::NotLeader(b.clone()), now).unwrap().is_zero() {
        hops += 1;
    }
    assert!(hops <= HINTS_MAX + 2, "{hops}");
    assert!(finder.next(&a, AttemptOutcome::NotLeader(b.clone()), now).unwrap().is_zero(), "anew");
    assert!(finder.next(&a, AttemptOutcome::NotLeader(a.clone()), now).is_ok_and(|p| !p.is_zero()));
}

#[test]
fn timeouts_grow_with_each_round() {
    let mut finder = new_finder(&["a:1", "b:1"]);
    let now = Instant::now();
    assert_eq!(finder.timeouts(), Timeouts { connect: CONNECT_MIN, response: RESPONSE_MIN });
    for _ in 0..20 {
        let target = finder.target();
        finder.next(&target, lost(), now).unwrap();
    }
    assert_eq!(finder.timeouts(), Timeouts { connect: CONNECT_MAX, response: RESPONSE_MAX });
}

/// A new leader responds slowly while all agents connect. Early retries would overload it.
#[test]
fn new_leader_is_waited_for_and_the_lost_one_is_not() {
    let mut finder = new_finder(&["a:1", "b:1"]);
    let (a, b, now) = (address("a:1"), address("b:1"), Instant::now());
    finder.registered(&a, "S0", Term(1));
    assert_eq!(finder.target(), b);
    finder.next(&b, AttemptOutcome::NotLeader(a.clone()), now).unwrap();
    assert_eq!(finder.target(), a);
    assert_eq!(finder.timeouts().response, RESPONSE_MIN, "it was lost a moment ago");
    let other = address("elsewhere:9");
    finder.next(&a, AttemptOutcome::NotLeader(other.clone()), now).unwrap();
    assert_eq!(finder.target(), other);
    assert_eq!(finder.timeouts().response, RESPONSE_REDIRECTED_MIN);
}

#[test]
fn retry_after_is_honoured() {
    let mut finder = new_finder(&["a:1", "b:1"]);
    let (told, now) = (Duration::from_secs(3), Instant::now());
    for _ in 0..20 {
        let outcome = AttemptOutcome::RetryLater("many register".to_owned(), told);
        let pause = finder.next(&address("a:1"), outcome, now).unwrap();
        assert!((told..=told.mul_f64(1.5)).contains(&pause), "{pause:?}");
        assert_eq!(finder.target(), address("a:1"));
    }
}

#[test]
fn refusals_back_off_to_a_minute() {
    let mut finder = new_finder(&["a:1"]);
    let refused = || AttemptOutcome::Refused("not authorized".to_owned());
    let now = Instant::now();
    let mut pause = || finder.next(&address("a:1"), refused(), now).unwrap();
    assert!(pause() <= PAUSE_REFUSED_MIN);
    let last = (0..20).map(|_| pause()).max().unwrap();
    assert!((PAUSE_REFUSED_MAX / 2..=PAUSE_REFUSED_MAX).contains(&last), "{last:?}");
}

#[test]
fn reconnect_delay_applies_once() {
    let masters: Vec<Address> = ["a:1", "b:1", "c:1"].map(|it| it.parse().unwrap()).into();
    let (mut finder, delay) = (LeaderFinder::new(masters.clone(), 1), Duration::from_secs(7));
    finder.set_reconnect_delay(delay);
    finder.registered(&masters[0], "c-S0", Term(1));
    let pauses = [0, 1].map(|index| {
        finder.next(&masters[index], AttemptOutcome::Lost(String::new()), Instant::now())
    });
    assert_eq!(pauses, [Ok(delay), Ok(Duration::ZERO)]);
}

#[test]
fn registration_waits_longer_behind_many_agents() {
    let mut finder = new_finder(&["a:1"]);
    assert_eq!(finder.welcome_timeout(), Duration::from_secs(5));
    finder.set_reconnect_delay(Duration::from_secs(12));
    assert_eq!(finder.welcome_timeout(), Duration::from_secs(17));
}

/// Returns a finder that has lost its session and waited for its reconnect delay.
fn after_reconnect_delay(delay: Duration, lost_at: Instant) -> LeaderFinder {
    let (mut finder, master) = (new_finder(&["a:1"]), address("a:1"));
    finder.set_reconnect_delay(delay);
    finder.registered(&master, "S0", Term(1));
    finder.next(&master, lost(), lost_at).unwrap();
    finder
}

#[test]
fn large_cluster_backs_off_from_an_unresponsive_leader() {
    let (master, now) = (address("a:1"), Instant::now());
    let mut finder = after_reconnect_delay(Duration::from_secs(3), now);
    for limit in [6, 12, 24, 30, 30].map(Duration::from_secs) {
        let pause = finder.next(&master, AttemptOutcome::Unanswered, now).unwrap();
        assert!((limit / 2..=limit).contains(&pause), "{pause:?}");
    }
    finder.registered(&master, "S0", Term(1));
    finder.next(&master, lost(), now).unwrap();
    assert!(
        finder.next(&master, AttemptOutcome::Unanswered, now).unwrap() <= Duration::from_secs(6),
        "anew"
    );
}

#[test]
fn large_cluster_waits_longer_for_a_busy_master() {
    let finder = after_reconnect_delay(Duration::from_secs(3), Instant::now());
    let response = Duration::from_secs(8);
    assert_eq!(finder.timeouts(), Timeouts { connect: CONNECT_MAX, response });
}

#[test]
fn small_cluster_retries_quickly() {
    let now = Instant::now();
    let mut finder = after_reconnect_delay(Duration::ZERO, now);
    for _ in 0..20 {
        let pause = finder
            .next(&address("a:1"), AttemptOutcome::Unanswered, now + FAST_RETRY_PERIOD)
            .unwrap();
        assert!(pause <= PAUSE_SLOW_MAX, "{pause:?}");
    }
}

#[test]
fn pauses_grow_to_the_reconnect_delay_without_a_leader() {
    let (delay, now) = (Duration::from_secs(8), Instant::now());
    let mut finder = after_reconnect_delay(delay, now);
    let mut pauses = (0..20).map(|_| finder.next(&address("a:1"), lost(), now + delay).unwrap());
    assert!(pauses.next().unwrap() <= PAUSE_SLOW_MIN);
    assert!(pauses.skip(10).all(|pause| (delay / 2..=delay).contains(&pause)));
}

#[test]
fn listed_masters_replace_earlier_ones_and_come_before_the_configured_ones() {
    let mut finder = new_finder(&["a:1", "b:1"]);
    finder.registered(&address("c:1"), "S0", Term(1));
    finder.update_masters(&["b:1".to_owned(), "x:1".to_owned()]);
    finder.update_masters(&["c:1".to_owned(), "d:1".to_owned(), "no address".to_owned()]);
    assert_eq!([(); 4].map(|()| finder.target().to_string()), ["d:1", "a:1", "b:1", "c:1"]);
}

/// Searches for a simulated minute. Returns why the agent exits, if it does.
fn search_among(outcome_of: impl Fn(&str) -> AttemptOutcome) -> Option<Stop> {
    let (mut finder, start) = (new_finder(&["a:1", "b:1", "c:1"]), Instant::now());
    let mut now = start;
    while now - start < Duration::from_secs(60) {
        let target = finder.target();
        match finder.next(&target, outcome_of(&target.host), now) {
            Ok(pause) => now += pause + Duration::from_millis(1),
            Err(stop) => return Some(stop),
        }
    }
    None
}

#[test]
fn agent_exits_only_when_every_master_leads_to_another_cluster() {
    let foreign = || AttemptOutcome::Foreign("other cluster".to_owned());
    let wiped_one = |host: &str| if host == "a" { foreign() } else { lost() };
    assert_eq!(search_among(wiped_one), None);
    let rebuilt = |host: &str| {
        if host == "a" { foreign() } else { AttemptOutcome::NotLeader(address("a:1")) }
    };
    assert_eq!(search_among(rebuilt), Some(Stop::Refused("other cluster".to_owned())));
}

#[test]
fn first_registrations_spread_out_only_after_repeated_timeouts() {
    let (masters, now) = (["a:1", "b:1", "c:1"].map(address), Instant::now());
    let mut agents_by_second = [0; 16];
    for seed in 0..1_600 {
        let mut finder = LeaderFinder::new(masters.to_vec(), seed);
        let time_out = |finder: &mut LeaderFinder| {
            finder.next(&masters[0], AttemptOutcome::Congested(String::new()), now).unwrap()
        };
        let pauses = [(); 7].map(|()| time_out(&mut finder));
        assert!(pauses[0].is_zero(), "one silent master is skipped at once");
        agents_by_second[usize::try_from(pauses[6].as_secs()).unwrap()] += 1;
        assert!(finder.timeouts().response.min(finder.welcome_timeout()) > STAGGER_MAX);
        let redirect = AttemptOutcome::NotLeader(masters[2].clone());
        assert_eq!(finder.next(&masters[1], redirect, now), Ok(Duration::ZERO));
        finder.registered(&masters[0], "S0", Term(1));
        assert!((0..7).all(|_| time_out(&mut finder) <= PAUSE_FAST_MAX));
    }
    assert!(agents_by_second.iter().all(|it| (50..150).contains(it)), "{agents_by_second:?}");
}

#[test]
fn large_cluster_spreads_its_retries_after_connect_timeouts() {
    let (master, now) = (address("a:1"), Instant::now());
    let mut finder = after_reconnect_delay(STAGGERED_DELAY_MIN, now);
    let pause = |_| finder.next(&master, AttemptOutcome::Congested(String::new()), now).unwrap();
    assert!((0..30).map(pause).max().unwrap() > STAGGER_MAX / 2);
}
