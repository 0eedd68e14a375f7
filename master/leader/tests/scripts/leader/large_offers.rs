//! Tests of an ACCEPT beside many reservations of its role.

use master_leader::leader::types::event::Proposal;
use resources::set::Resources;

use super::{Runner, list};

/// Returns a leader whose offer `2-1` has this many labelled reservations.
fn offered(reservations: usize) -> Runner {
    let all: Vec<String> = (0..reservations).map(|it| format!("mem:1@ads^id={it}")).collect();
    let mut runner = Runner::new();
    for line in [
        "lead 2",
        "commit",
        "state raise 15",
        "open s1",
        "register s1 w1 declares=cpus:4;mem:100000;disk:100;ports:[1-9]",
        "commit",
        &format!("state reserve c-S0 1-1 {}", all.join(";")),
        "report s1 1",
        "subscribe a1 x1 web roles=ads timeout=60",
        "commit",
        "tick 1",
    ] {
        runner.line(line);
    }
    assert_eq!(runner.core.outstanding_offers()[0].resources.len(), reservations + 4);
    runner
}

fn logged(runner: &Runner) -> Resources {
    let [(_, Proposal::Accept { accept, .. })] = &runner.proposed[..] else { panic!() };
    accept.offered.iter().collect()
}

#[test]
fn only_the_used_part_is_logged_and_the_rest_is_filtered() {
    let mut runner = offered(8_000);
    runner.line(
        "accept a2 c-0000 x1 2-1 | reserve disk:5@ads | create disk:5@ads#v1 \
         | launch t1 cpus:1;mem:1@ads^id=7;ports:[2-2];disk:5@ads#v1",
    );
    assert_eq!(
        logged(&runner),
        list("cpus:4;mem:1@ads^id=7;ports:[2-2];disk:100").iter().collect()
    );
    let output = runner.line("commit").join("\n");
    assert!(output.contains("LAUNCH c-0000/t1"), "{output}");
    runner.line("tick 1");
    assert!(runner.core.outstanding_offers().is_empty());
    runner.line("tick 5");
    assert_eq!(runner.core.outstanding_offers()[0].resources.len(), 8_003);
}

#[test]
fn a_task_that_does_not_fit_learns_what_was_offered() {
    let mut runner = offered(100);
    runner.line("accept a2 c-0000 x1 2-1 | launch t1 cpus:1@ads");
    assert_eq!(logged(&runner).len(), 17);
    let output = runner.line("commit").join("\n");
    assert!(output.contains("than available (cpus:4; disk:100; "), "{output}");
}
