//! Tests the evaluation of results, without processes.

use super::*;
use crate::exec::protocol::HealthPlan;

const SECOND: Duration = Duration::from_secs(1);

fn plan() -> CheckPlan {
    CheckPlan {
        probe: Probe::Tcp(1),
        delay: SECOND,
        interval: SECOND,
        timeout: SECOND,
        health: None,
        purpose: Purpose::Condition,
        tolerated_failures: 0,
    }
}

fn port(is_open: bool) -> Finding {
    Finding { result: ProbeResult::Tcp(is_open), text: "refused".to_owned() }
}

#[test]
fn a_probe_fails_at_its_timeout_and_its_late_result_is_ignored() {
    let (mut probes, now) = (Probes::new(&[plan()], &BTreeMap::new(), true), Instant::now());
    probes.checks[0].is_running = true;
    let finding = probes.checks[0].abandon(&SecretValues::default());
    assert_eq!(probes.evaluate(0, finding, now), Some(ProbeOutcome::Changed));
    assert_eq!(probes.failure().unwrap(), "readiness check failed: Probe timed out after 1s");
    assert_eq!([probes.is_late(0, now), probes.is_late(0, now)], [true, false]);
    assert_eq!(probes.due(), Some(now + SECOND));
}

#[test]
fn health_kills_an_instance_only_after_it_has_been_ready() {
    let (health, now) =
        (Some(HealthPlan { failures_max: 1, grace: Duration::ZERO }), Instant::now());
    let mut probes = Probes::new(&[CheckPlan { health, ..plan() }, plan()], &BTreeMap::new(), true);
    probes.start(now);
    let mut kills = |check, is_open| {
        probes.evaluate(check, port(is_open), now) == Some(ProbeOutcome::FailedTooOften)
    };
    let (health, ready) = (0, 1);
    for is_healthy in [false, true, false, false] {
        assert!(!kills(health, is_healthy) && !kills(ready, false));
    }
    assert!(!kills(ready, true) && !kills(ready, false));
    assert!(kills(health, false));
    assert!(!kills(health, true));
    assert_eq!(probes.failure().unwrap(), "readiness check failed: refused");
}

#[test]
fn only_consecutive_failures_end_readiness() {
    let plans = [CheckPlan { tolerated_failures: 2, ..plan() }];
    let mut probes = Probes::new(&plans, &BTreeMap::new(), true);
    let passes = "-+--+---+".chars().map(|result| {
        probes.evaluate(0, port(result == '+'), Instant::now());
        if probes.all_pass() { '+' } else { '-' }
    });
    assert_eq!(passes.collect::<String>(), "-++++++-+");
}

#[test]
fn a_standby_is_ready_and_reports_no_failure() {
    let plans = [plan(), CheckPlan { purpose: Purpose::Primary, ..plan() }];
    let (mut probes, now) = (Probes::new(&plans, &BTreeMap::new(), true), Instant::now());
    probes.evaluate(0, port(true), now);
    for (is_open, is_reported) in [(false, false), (true, true), (true, false), (false, true)] {
        assert_eq!(probes.evaluate(1, port(is_open), now).is_some(), is_reported);
        assert_eq!(
            (probes.is_primary(), probes.all_pass(), probes.failure()),
            (is_open, true, None)
        );
    }
}

#[test]
fn a_member_command_runs_once_for_each_number() {
    let (mut probes, now) = (Probes::new(&[], &BTreeMap::new(), true), Instant::now());
    let command = |number| {
        let (script, environment) = ("./leave".to_owned(), BTreeMap::new());
        MemberCommand { number, script, environment, timeout: SECOND }
    };
    for (number, code, error) in [(7, 1, Some("failed".to_owned())), (8, 0, None)] {
        probes.run_once(command(number), now);
        assert_eq!(probes.due(), Some(now));
        let finding = Finding { result: ProbeResult::Command(Some(code)), text: "failed".into() };
        probes.evaluate(0, finding, now);
        probes.run_once(command(number), now);
        assert_eq!(probes.due(), None);
        assert_eq!(probes.member_result, Some(CommandResult { number, error }));
    }
}
