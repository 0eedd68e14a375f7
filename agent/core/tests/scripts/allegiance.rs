//! Tests the choice between the agent's own masters and those of another incarnation.

use std::time::Duration;

use agent_core::allegiance::{
    Allegiance, Answer, INQUIRY_TIME, Inquiry, LOOKUPS_MIN, Outcome, PERMIT_TIME, Verdict,
};
use agent_protocol::message::Fence;
use agent_protocol::rivals::{Label, Side};
use resources::types::id::{ClusterId, Incarnation, Term};

const START: Duration = Duration::from_secs(100);

fn fence(incarnation: u64) -> Fence {
    let cluster_id = ClusterId::parse("c").unwrap();
    Fence { cluster_id, incarnation: Incarnation(incarnation), term: Term(3) }
}

fn judge(allegiance: &mut Allegiance, label: &str, now: Duration) -> Verdict {
    allegiance.judge(Some(&fence(5)), &Label::parse(label).unwrap(), now)
}

fn inquiry(masters: &[&str]) -> Inquiry {
    let newer = Side { incarnation: Incarnation(9), address: "new".to_owned() };
    Inquiry::new(fence(5), newer, masters.iter().map(ToString::to_string).collect(), START)
}

fn answer(label: &str, leader: &str) -> Answer {
    let leader = Some(leader.to_owned()).filter(|it| !it.is_empty());
    Answer { label: Label::parse(label), leader }
}

#[test]
fn leaders_are_judged_by_their_label() {
    let rows = [
        ("c/5/all", Verdict::Register),
        ("c/5/followers", Verdict::Register),
        ("c/5/nobody", Verdict::Avoid),
        ("c/9/all", Verdict::Inquire),
        ("c/9/followers", Verdict::Avoid),
        ("c/9/nobody", Verdict::Avoid),
        ("c/1/all", Verdict::Report),
        ("c/1/nobody", Verdict::Report),
        ("d/9/all", Verdict::Register),
    ];
    for (label, verdict) in rows {
        assert_eq!(judge(&mut Allegiance::default(), label, START), verdict, "{label}");
    }
    for own in [None, Some(&fence(0))] {
        let verdict = Allegiance::default().judge(own, &Label::parse("c/9/all").unwrap(), START);
        assert_eq!(verdict, Verdict::Register);
    }
}

#[test]
fn only_a_leader_of_the_own_masters_keeps_the_agent() {
    let stay = |at: &str| Some(Outcome::Stay(at.to_owned()));
    let rows = [
        ("c/5/all", "m1", stay("m1")),
        ("c/5/all", "m2", stay("m2")),
        ("", "m1", stay("m1")),
        ("c/5/all", "", None),
        ("", "", None),
        ("", "m2", None),
        ("c/5/all", "new", None),
        ("c/5/nobody", "m1", Some(Outcome::Follow)),
        ("c/9/all", "new", Some(Outcome::Follow)),
        ("d/5/all", "m1", Some(Outcome::Follow)),
    ];
    for (label, leader, outcome) in rows {
        let mut inquiry = inquiry(&["m1", "new"]);
        inquiry.record("m1", answer(label, leader));
        assert_eq!(Allegiance::default().conclude(&inquiry, START), outcome, "{label} {leader}");
    }
}

#[test]
fn election_during_an_inquiry_keeps_the_agent() {
    let (mut allegiance, mut inquiry) = (Allegiance::default(), inquiry(&["m1"]));
    (0..10).for_each(|_| assert!(inquiry.record("m1", answer("c/5/all", ""))));
    let late = START + INQUIRY_TIME - Duration::from_millis(1);
    assert_eq!(allegiance.conclude(&inquiry, late), None);
    inquiry.record("m1", answer("c/5/all", "m1"));
    let end = START + INQUIRY_TIME;
    assert_eq!(allegiance.conclude(&inquiry, end), Some(Outcome::Stay("m1".to_owned())));
    assert_eq!(judge(&mut allegiance, "c/9/all", end), Verdict::Inquire);
}

#[test]
fn silence_permits_one_incarnation_until_the_own_masters_return() {
    let (mut allegiance, mut inquiry) = (Allegiance::default(), inquiry(&["m1"]));
    let end = START + INQUIRY_TIME;
    for _ in 0..LOOKUPS_MIN {
        assert_eq!(allegiance.conclude(&inquiry, end), None, "the master was hardly asked");
        inquiry.record("m1", Answer::default());
    }
    assert_eq!(allegiance.conclude(&inquiry, end), Some(Outcome::Follow));
    assert_eq!(judge(&mut allegiance, "c/9/all", end), Verdict::Register);
    assert_eq!(judge(&mut allegiance, "c/8/all", end), Verdict::Inquire);
    assert_eq!(judge(&mut allegiance, "c/9/all", end + PERMIT_TIME), Verdict::Inquire);
    judge(&mut allegiance, "c/5/all", end);
    assert_eq!(judge(&mut allegiance, "c/9/all", end), Verdict::Inquire);
}
