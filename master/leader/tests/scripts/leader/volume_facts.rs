//! Tests what the leader tells agents about the volumes of an order, and the uids that it takes
//! from their stamps.

use agent_protocol::copy::{CopyReport, CopyStamp};
use agent_protocol::message::{AgentMessage, MasterMessage};
use master_leader::leader::types::event::{Action, Event, Proposal, SessionId};
use master_leader::state::reservations::safeguards::VolumeName;
use resources::types::id::{Seq, VolumeUid};

use super::{Line, Runner, registration};

const AGENT: &str = "id=c-S0 applied=2 declares=disk:100 holds=disk:20@ads#v1;disk:80";

fn run(runner: &mut Runner, script: &str) {
    script.lines().for_each(|line| drop(runner.line(line)));
}

/// Returns a leader whose agent has yet to confirm the CREATE of `v1`, which is order 2.
fn with_volume(level: u32) -> Runner {
    let mut runner = Runner::new();
    let script = format!(
        "lead 2\ncommit\nstate raise {level}\nopen s1\nregister s1 w1 declares=disk:100\ncommit\n\
         state transact 1-1 c-S0 reserve disk:20@ads | c-S0 create disk:20@ads#v1"
    );
    run(&mut runner, &script);
    runner
}

fn name() -> VolumeName {
    ("ads".parse().unwrap(), "v1".parse().unwrap())
}

fn uid(runner: &Runner) -> Option<VolumeUid> {
    runner.state.agents().next().unwrap().uid(&name())
}

/// Returns the uid and `keeps_files` of each volume that an order has facts about.
fn facts(runner: &mut Runner, session: u64, seq: u64) -> Vec<(Option<VolumeUid>, bool)> {
    let message = AgentMessage::Resend { from: Seq(seq) };
    let event = Event::AgentMessage { session_id: SessionId(session), message };
    let actions = runner.core.step(&runner.state, event, runner.now);
    let [Action::Send(_, message)] = &actions[..] else { panic!("{actions:?}") };
    let MasterMessage::Orders(orders) = &**message else { panic!("{message:?}") };
    orders[0].facts.iter().map(|it| (it.uid, it.keeps_files)).collect()
}

#[test]
fn create_carries_the_uid_once_the_upgrade_is_finished() {
    assert_eq!(facts(&mut with_volume(17), 1, 2), []);
    let mut runner = with_volume(18);
    assert_eq!(facts(&mut runner, 1, 2), [(Some(uid(&runner).unwrap()), false)]);
}

#[test]
fn destroy_of_an_unavailable_volume_keeps_its_files() {
    let (lost, back) = ("unavailable=disk:20@ads#v1", "");
    // The level, the registrations before and after the DESTROY, and whether the files stay.
    let cases = [
        (17, back, back, false),
        (17, lost, lost, true),
        (18, back, back, false),
        (18, lost, lost, true),
        (18, lost, back, true),
    ];
    for (level, before, after, stay) in cases {
        let mut runner = with_volume(level);
        let script = format!(
            "state confirm c-S0 2\nclose s1\nopen s2\nregister s2 w1 boot=2 {AGENT} {before}\n\
             commit\nstate destroy c-S0 1-3 disk:20@ads#v1\nclose s2\nopen s3\n\
             register s3 w1 boot=3 {AGENT} {after}\ncommit"
        );
        run(&mut runner, &script);
        let expected = Vec::from_iter(stay.then_some((None, true)));
        assert_eq!(facts(&mut runner, 3, 3), expected, "{level} {before} {after}");
    }
}

#[test]
fn restored_masters_take_the_uid_of_a_stamp_only_at_its_level() {
    for (level, expected) in [(17, None), (18, Some(VolumeUid(7)))] {
        let mut runner = with_volume(level);
        run(&mut runner, "state confirm c-S0 2\nlost\nrestored\nstate incarnation 9");
        run(&mut runner, "lead 3\ncommit\nopen s2");
        let text = format!("register s2 w1 boot=2 fence=c/1/2 {AGENT}");
        let mut registration = Box::new(registration("w1", &Line::new(&text)));
        let (role, volume_id) = name();
        let stamp =
            CopyStamp { uid: Some(VolumeUid(7)), is_moved_away: true, ..CopyStamp::default() };
        registration.copies.push(CopyReport { role, volume_id, stamp, is_in_use: false });
        let message = AgentMessage::Register(registration);
        let event = Event::AgentMessage { session_id: SessionId(2), message };
        let mut actions = runner.core.step(&runner.state, event, runner.now);
        let Some(Action::Propose(origin, proposal)) = actions.pop() else { panic!("{actions:?}") };
        let Proposal::Register { registration, .. } = &proposal else { panic!("{proposal:?}") };
        assert_eq!(registration.copies[0].stamp.uid, expected);
        assert_eq!(registration.copies[0].stamp.is_moved_away, expected.is_some());
        runner.proposed.push((origin, proposal));
        runner.line("commit");
        assert_eq!(uid(&runner), expected);
    }
}
