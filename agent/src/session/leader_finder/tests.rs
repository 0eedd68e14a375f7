//! Tests the choice of master and delay after each kind of outcome.

use super::*;

fn address(text: &str) -> Address {
    text.parse().unwrap()
}

fn finder(masters: &[&str]) -> LeaderFinder {
    LeaderFinder::new(masters.iter().map(|text| address(text)).collect(), 1)
}

fn lost() -> AttemptOutcome {
    AttemptOutcome::Lost("no leader elected".to_owned())
}

#[test]
fn only_a_lasting_outage_logs_a_warning() {
    let (mut seeker, master, lost_at) = (finder(&["a:1"]), address("a:1"), Instant::now());
    seeker.registered(&master, "S0", Term(1));
    let told = [Duration::ZERO, FAST_FOR / 2, FAST_FOR].map(|after| {
        seeker.next(&master, lost(), lost_at + after).unwrap();
        seeker.is_outage_logged
    });
    assert_eq!(told, [false, false, true]);
}

/// The lowest remaining id campaigns first, so trying it first saves a redirect.
#[test]
fn the_likely_successor_is_asked_first_and_the_lost_one_last() {
    let mut seeker = finder(&["a:1", "b:1", "c:1"]);
    let asked = ["a:1", "b:1", "c:1"].map(|lost| {
        seeker.registered(&address(lost), "S0", Term(1));
        [(); 4].map(|()| seeker.target().to_string()).join(" ")
    });
    assert_eq!(asked, ["b:1 c:1 a:1 b:1", "a:1 c:1 b:1 a:1", "a:1 b:1 c:1 a:1"]);
}

#[test]
fn all_masters_at_once_then_fast_then_slow() {
    let mut seeker = finder(&["a:1", "b:1", "c:1"]);
    let begin = Instant::now();
    let mut asked = Vec::new();
    for _ in 0..3 {
        let target = seeker.target();
        let pause = seeker.next(&target, lost(), begin).unwrap();
        asked.push(target.to_string());
        assert_eq!(pause.is_zero(), asked.len() < 3);
    }
    asked.sort();
    assert_eq!(asked, ["a:1", "b:1", "c:1"]);
    let mut pause_at = |after: Duration| {
        let target = seeker.target();
        seeker.next(&target, lost(), begin + after).unwrap()
    };
    for _ in 0..50 {
        let pause = pause_at(Duration::from_millis(1_999));
        assert!((PAUSE_FAST_MIN..=PAUSE_FAST_MAX).contains(&pause), "{pause:?}");
    }
    let slow: Vec<Duration> = (0..50).map(|_| pause_at(FAST_FOR)).collect();
    assert!((PAUSE_SLOW_MIN / 2..=PAUSE_SLOW_MIN).contains(&slow[0]), "{slow:?}");
    let settled = PAUSE_SLOW_MAX / 2..=PAUSE_SLOW_MAX;
    assert!(slow[10..].iter().all(|pause| settled.contains(pause)), "{slow:?}");
    seeker.registered(&address("a:1"), "S0", Term(1));
    assert_eq!(seeker.target(), address("b:1"), "the lost one comes last");
    assert!(seeker.next(&address("b:1"), lost(), begin).unwrap().is_zero(), "anew");
}

#[test]
fn hints_are_followed_at_once() {
    let mut seeker = finder(&["a:1", "b:1", "c:1"]);
    let now = Instant::now();
    let (first, leader) = (address("a:1"), address("elsewhere:9"));
    assert!(
        seeker.next(&first, AttemptOutcome::NotLeading(leader.clone()), now).unwrap().is_zero()
    );
    assert_eq!(seeker.target(), leader);

    // Redirects to the dead leader are ignored until the hold-down expires.
    seeker.next(&leader, AttemptOutcome::Unreachable("refused".to_owned()), now).unwrap();
    for _ in 0..5 {
        seeker.next(&first, AttemptOutcome::NotLeading(leader.clone()), now).unwrap();
        assert_ne!(seeker.target(), leader);
    }
    seeker.next(&first, AttemptOutcome::NotLeading(leader.clone()), now + HOLD_DOWN).unwrap();
    assert_eq!(seeker.target(), leader);
}

/// One dead master of three adds no pause. If all are dead, there is one pause per round.
#[test]
fn unreachable_masters_cost_no_pause() {
    let mut seeker = finder(&["a:1", "b:1", "c:1"]);
    let now = Instant::now();
    let refused = || AttemptOutcome::Unreachable("refused".to_owned());
    let mut pauses = 0;
    for _ in 0..30 {
        let target = seeker.target();
        pauses += u32::from(!seeker.next(&target, refused(), now).unwrap().is_zero());
    }
    assert_eq!(pauses, 10, "one a round");
    for _ in 0..30 {
        let target = seeker.target();
        let is_dead = target == address("b:1");
        let end = if is_dead { refused() } else { lost() };
        let pause = seeker.next(&target, end, now).unwrap();
        assert_eq!(pause.is_zero(), is_dead, "{target}");
    }
}

#[test]
fn masters_that_point_at_each_other_are_not_followed_without_pause() {
    let mut seeker = finder(&["a:1", "b:1"]);
    let now = Instant::now();
    let (a, b) = (address("a:1"), address("b:1"));
    let mut hops = 0;
    while seeker.next(&a, AttemptOutcome::NotLeading(b.clone()), now).unwrap().is_zero() {
        hops += 1;
    }
    assert!(hops <= HINTS_MAX + 2, "{hops}");
    assert!(seeker.next(&a, AttemptOutcome::NotLeading(b.clone()), now).unwrap().is_zero(), "anew");
    assert!(
        seeker.next(&a, AttemptOutcome::NotLeading(a.clone()), now).is_ok_and(|p| !p.is_zero())
    );
}

#[test]
fn timeouts_grow_with_each_round() {
    let mut seeker = finder(&["a:1", "b:1"]);
    let now = Instant::now();
    assert_eq!(seeker.timeouts(), Timeouts { connect: CONNECT_MIN, answer: ANSWER_MIN });
    for _ in 0..20 {
        let target = seeker.target();
        seeker.next(&target, lost(), now).unwrap();
    }
    assert_eq!(seeker.timeouts(), Timeouts { connect: CONNECT_MAX, answer: ANSWER_MAX });
}

/// A new leader responds slowly while all agents connect. Early retries would overload it.
#[test]
fn new_leader_is_waited_for_and_the_lost_one_is_not() {
    let mut seeker = finder(&["a:1", "b:1"]);
    let (a, b, now) = (address("a:1"), address("b:1"), Instant::now());
    seeker.registered(&a, "S0", Term(1));
    assert_eq!(seeker.target(), b);
    seeker.next(&b, AttemptOutcome::NotLeading(a.clone()), now).unwrap();
    assert_eq!(seeker.target(), a);
    assert_eq!(seeker.timeouts().answer, ANSWER_MIN, "it was lost a moment ago");
    let other = address("elsewhere:9");
    seeker.next(&a, AttemptOutcome::NotLeading(other.clone()), now).unwrap();
    assert_eq!(seeker.target(), other);
    assert_eq!(seeker.timeouts().answer, ANSWER_REDIRECTED_MIN);
}

#[test]
fn retry_after_is_honoured() {
    let mut seeker = finder(&["a:1", "b:1"]);
    let (told, now) = (Duration::from_secs(3), Instant::now());
    for _ in 0..20 {
        let end = AttemptOutcome::RetryLater("many register".to_owned(), told);
        let pause = seeker.next(&address("a:1"), end, now).unwrap();
        assert!((told..=told.mul_f64(1.5)).contains(&pause), "{pause:?}");
        assert_eq!(seeker.target(), address("a:1"));
    }
}

#[test]
fn refusals_back_off_to_a_minute() {
    let mut seeker = finder(&["a:1"]);
    let refused = || AttemptOutcome::Refused("not authorized".to_owned());
    let now = Instant::now();
    let mut pause = || seeker.next(&address("a:1"), refused(), now).unwrap();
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
    let pauses = [0, 1]
        .map(|at| finder.next(&masters[at], AttemptOutcome::Lost(String::new()), Instant::now()));
    assert_eq!(pauses, [Ok(delay), Ok(Duration::ZERO)]);
}

/// Returns a finder that has lost its session and waited for its reconnect delay.
fn after_reconnect_delay(delay: Duration, lost_at: Instant) -> LeaderFinder {
    let (mut seeker, master) = (finder(&["a:1"]), address("a:1"));
    seeker.set_reconnect_delay(delay);
    seeker.registered(&master, "S0", Term(1));
    seeker.next(&master, lost(), lost_at).unwrap();
    seeker
}

#[test]
fn large_cluster_backs_off_from_an_unresponsive_leader() {
    let (master, now) = (address("a:1"), Instant::now());
    let mut finder = after_reconnect_delay(Duration::from_secs(3), now);
    for most in [6, 12, 24, 30, 30].map(Duration::from_secs) {
        let pause = finder.next(&master, AttemptOutcome::Unanswered, now).unwrap();
        assert!((most / 2..=most).contains(&pause), "{pause:?}");
    }
    finder.registered(&master, "S0", Term(1));
    finder.next(&master, lost(), now).unwrap();
    assert!(
        finder.next(&master, AttemptOutcome::Unanswered, now).unwrap() <= Duration::from_secs(6),
        "anew"
    );
}

#[test]
fn small_cluster_retries_quickly() {
    let now = Instant::now();
    let mut finder = after_reconnect_delay(Duration::ZERO, now);
    for _ in 0..20 {
        let pause =
            finder.next(&address("a:1"), AttemptOutcome::Unanswered, now + FAST_FOR).unwrap();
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
    let mut seeker = finder(&["a:1", "b:1"]);
    seeker.registered(&address("c:1"), "S0", Term(1));
    seeker.update_masters(&["b:1".to_owned(), "x:1".to_owned()]);
    seeker.update_masters(&["c:1".to_owned(), "d:1".to_owned(), "no address".to_owned()]);
    assert_eq!([(); 4].map(|()| seeker.target().to_string()), ["d:1", "a:1", "b:1", "c:1"]);
}

/// Searches for a simulated minute. Returns why the agent exits, if it does.
fn search_among(answer: impl Fn(&str) -> AttemptOutcome) -> Option<Stop> {
    let (mut seeker, start) = (finder(&["a:1", "b:1", "c:1"]), Instant::now());
    let mut now = start;
    while now - start < Duration::from_secs(60) {
        let target = seeker.target();
        match seeker.next(&target, answer(&target.host), now) {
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
        if host == "a" { foreign() } else { AttemptOutcome::NotLeading(address("a:1")) }
    };
    assert_eq!(search_among(rebuilt), Some(Stop::Refused("other cluster".to_owned())));
}
