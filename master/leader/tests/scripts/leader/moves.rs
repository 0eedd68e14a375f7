//! Tests when the leader assigns the transfers of a move.

use master_leader::jobs::{Connection, Mover, Output};

use super::Runner;

/// Applies state commands, and returns the number of transfers that a new leader then assigns.
fn transfers_after(runner: &mut Runner, commands: &[&str]) -> usize {
    for command in commands {
        runner.line(&format!("state {command}"));
    }
    let outputs = Mover::default().tick(&runner.state, |_| Connection::Ready, runner.now);
    outputs.iter().filter(|output| matches!(output, Output::Send(..))).count()
}

#[test]
fn copy_waits_until_the_source_has_confirmed_the_volume() {
    let cases: [&[&str]; 3] = [
        &[],
        &["confirm c-S0 2", "shrink c-S0 1-3 disk:20@ads~ops#v1 by=1"],
        &[
            "confirm c-S0 2",
            "destroy c-S0 1-3 disk:20@ads~ops#v1",
            "create c-S0 1-4 disk:20@ads~ops#v1",
        ],
    ];
    for (pending, last_order) in cases.into_iter().zip(2..) {
        let mut runner = Runner::new();
        let setup = [
            "form c",
            "raise 12",
            "register w1 declares=disk:100",
            "register w2 declares=disk:100",
            "reserve c-S0 1-1 disk:20@ads~ops",
            "create c-S0 1-2 disk:20@ads~ops#v1",
        ];
        let start = ["move ads/v1 c-S0 c-S1", "confirm c-S1 2", "advance-move 1"];
        assert_eq!(transfers_after(&mut runner, &[&setup, pending, &start].concat()), 0);
        assert_eq!(transfers_after(&mut runner, &[&format!("confirm c-S0 {last_order}")]), 2);
        runner.state.mark_restored();
        assert_eq!(transfers_after(&mut runner, &[]), 0, "the source has yet to return");
    }
}
