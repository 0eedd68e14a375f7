//! Tests of frameworks that repeat a refused operation or hold their offers.

use master_leader::leader::types::event::Proposal;
use master_leader::leader::types::stalls::Stall;
use master_leader::state::command::{CommandKind, level};

use super::Runner;

fn run(runner: &mut Runner, script: &str) -> String {
    script.lines().flat_map(|line| runner.line(line.trim())).collect::<Vec<_>>().join("\n")
}

/// Returns a leader whose framework `c-0000` holds an offer of each agent.
fn offered(setup: &str) -> Runner {
    let mut runner = Runner::new();
    let script = format!(
        "lead 2\ncommit\nstate raise {}
         open s1\nregister s1 w1 declares=cpus:4;disk:100;ports:[1-9]\ncommit\n{setup}
         subscribe a1 x1 web roles=ads timeout=60\ncommit\ntick 1",
        level::REFUSALS
    );
    run(&mut runner, &script);
    runner
}

const PROTECTED: &str = "state reserve c-S0 1-1 disk:60@ads\nstate create c-S0 1-2 disk:60@ads#v1
    report s1 2\ncommit\nstate safeguard c-S0 protect disk:60@ads#v1";

fn accept(runner: &mut Runner, steps: &str) -> String {
    let id = runner.core.outstanding_offers()[0].offer_id.to_string();
    run(runner, &format!("accept a2 c-0000 x1 {} refuse=0 | {steps}\ncommit", &id[3..]))
}

fn stalls(runner: &Runner) -> Vec<Stall> {
    runner.core.stalls(runner.now).into_iter().map(|(_, stall)| stall).collect()
}

#[test]
fn a_day_of_refusals_is_counted_in_few_entries() {
    const CALLS: u32 = 24 * 60;
    for (steps, status) in [
        ("destroy disk:60@ads#v1", "answer a2 done"),
        ("destroy disk:60@ads#v1 id=dN", "OPERATION_ERROR (persistent volumes protected"),
        ("unreserve cpus:1@ads^id=N id=uN", "OPERATION_ERROR (insufficient"),
        ("refuse not_allowed id=rN", "OPERATION_ERROR (not allowed)"),
        ("launch tN cpus:9", "TASK_ERROR"),
    ] {
        let mut runner = offered(PROTECTED);
        let (start, mut lines, mut audited) = (runner.index, 0, 1);
        for minute in 0..CALLS + 61 {
            if minute < CALLS {
                let output = accept(&mut runner, &steps.replace('N', &minute.to_string()));
                assert!(output.contains(status), "{output}");
            } else if minute == CALLS {
                assert!(matches!(stalls(&runner)[..], [Stall::Refused { times: 1_400.., .. }]));
            }
            lines += run(&mut runner, "tick 60\npong s1").matches("warn ").count();
            for (_, proposal) in &runner.proposed {
                if let Proposal::Command { kind, .. } = proposal
                    && let CommandKind::RecordRequests { requests, .. } = &**kind
                {
                    audited += requests.iter().map(|it| it.times).sum::<u32>();
                }
            }
            runner.line("commit");
        }
        assert_eq!(audited, CALLS, "{steps}");
        let entries = runner.index - start;
        assert!(entries <= 50 && (24..=50).contains(&lines), "{steps}: {entries}, {lines}");
        assert!(matches!(stalls(&runner)[..], [Stall::Holding { count: 1, .. }]), "{steps}");
    }
}

#[test]
fn an_operation_runs_as_soon_as_its_obstacle_ends() {
    let mut runner = offered(PROTECTED);
    let release = "destroy disk:60@ads#v1 | unreserve disk:60@ads";
    for _ in 0..3 {
        assert_eq!(stalls(&runner), []);
        accept(&mut runner, release);
        runner.line("tick 1");
    }
    let found = stalls(&runner);
    assert!(matches!(&found[..], [Stall::Refused { attempt, .. }] if attempt.kind == "DESTROY"));
    runner.line("state safeguard c-S0 unprotect disk:60@ads#v1");
    assert!(accept(&mut runner, release).contains("Orders #3 DESTROY"));
    assert_eq!(stalls(&runner), []);
}

#[test]
fn a_demand_rescinds_offers_only_if_that_meets_it() {
    for (quota, role, wanted, rescinded) in [
        ("ads limit=cpus:8", "db", "cpus:1;ports:[2-2]", 1),
        ("ads limit=cpus:8", "db", "cpus:5", 0),
        ("ads limit=cpus:8", "db", "cpus:1;ports:[10-10]", 0),
        ("db limit=cpus:1", "db", "cpus:2", 0),
        ("ads guarantee=cpus:7", "db", "cpus:2", 0),
        ("ads limit=cpus:8", "ads", "cpus:1", 1),
    ] {
        let mut runner = offered(&format!(
            "open s2\nregister s2 w2 declares=cpus:4\ncommit\nrule c1 quota {quota}\ncommit"
        ));
        run(&mut runner, &format!("subscribe a2 x2 db roles={role}\ncommit"));
        let output = run(&mut runner, &format!("demand a3 c-0001 x2 c-S0 {role} {wanted}"));
        assert_eq!(output.matches("x1 RESCIND").count(), rescinded, "{wanted}: {output}");
        let offer = format!("of c-S0 as {role}: {}]", wanted.replace(';', "; "));
        assert_eq!(output.contains(&offer), rescinded > 0, "{wanted}: {output}");
    }
}

#[test]
fn a_demand_rescinds_the_offer_of_another_agent_that_uses_up_its_quota() {
    let mut runner = offered("rule c1 quota ads limit=cpus:4\ncommit");
    let output = run(
        &mut runner,
        "open s2\nregister s2 w2 declares=cpus:4\nsubscribe a2 x2 db roles=ads\ncommit
         demand a3 c-0001 x2 c-S1 ads cpus:3\ntick 1",
    );
    assert!(output.contains("x1 RESCIND c-O2-1"), "{output}");
    let offers = runner.core.outstanding_offers();
    let cpus = offers.iter().map(|it| it.resources.scalar("cpus").unwrap().to_string());
    assert_eq!(cpus.collect::<Vec<_>>(), ["3", "1"]);
}

#[test]
fn a_demand_over_quota_does_not_block_later_ones() {
    let mut runner = offered("rule c1 quota db limit=cpus:1\ncommit");
    run(&mut runner, "subscribe a2 x2 db roles=db\ncommit");
    let output = run(&mut runner, "demand a3 c-0001 x2 c-S0 db cpus:2 cpus:2 cpus:1");
    assert!(output.contains("x1 RESCIND") && output.contains("as db: cpus:1]"), "{output}");
}
