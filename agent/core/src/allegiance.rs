//! Decides which incarnation of its cluster the agent follows. The fence only orders incarnations,
//! and a copy that was restored beside the live masters has the higher one. So the agent registers
//! with a newer incarnation only after an [`Inquiry`] has found that its own masters do not lead.
//!
//! All times are durations since one fixed instant.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::message::Fence;
use agent_protocol::rivals::{Admits, Label, Side};
use resources::types::id::Incarnation;

/// How long the own masters must have no leader. It outlasts an election, also one that replaces a
/// stalled leader. It starts with the inquiry, so a restart of the agent cannot shorten it.
pub const INQUIRY_TIME: Duration = Duration::from_secs(7);
/// The number of answers or timeouts needed of each master. Time also passes for a paused process.
const LOOKUPS_MIN: u32 = 2;
/// How long the result of an inquiry counts. Busy masters may defer a registration for 45 seconds.
const PERMIT_TIME: Duration = Duration::from_secs(60);

/// The way to treat a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Register with it.
    Register,
    /// It would refuse the agent.
    Avoid,
    /// It is newer, so ask the own masters first.
    Inquire,
    /// It is older, so tell it that the agent has moved on.
    Report,
}

/// The newer incarnation that the agent may follow, if any.
#[derive(Debug, Default)]
pub struct Allegiance {
    /// The incarnation, and the time until which it is permitted.
    permit: Option<(Incarnation, Duration)>,
}

impl Allegiance {
    /// Judges a leader by its label. `own` is the stored fence.
    pub fn judge(&mut self, own: Option<&Fence>, label: &Label, now: Duration) -> Verdict {
        // A new agent and one that is joining have no masters. The fence refuses other clusters.
        let own = own.filter(|it| it.cluster_id == label.cluster_id && it.incarnation.0 > 0);
        let Some(own) = own else { return Verdict::Register };
        match (label.incarnation.cmp(&own.incarnation), label.admits) {
            (Ordering::Less, _) => Verdict::Report,
            (Ordering::Equal, Admits::Nobody)
            | (Ordering::Greater, Admits::Nobody | Admits::Followers) => Verdict::Avoid,
            (Ordering::Equal, Admits::All | Admits::Followers) => {
                self.permit = None;
                Verdict::Register
            }
            (Ordering::Greater, Admits::All) => match self.permit {
                Some((it, until)) if it == label.incarnation && now < until => Verdict::Register,
                Some(_) | None => Verdict::Inquire,
            },
        }
    }

    /// Returns the outcome of an inquiry once it has one, and applies it.
    pub fn conclude(&mut self, inquiry: &Inquiry, now: Duration) -> Option<Outcome> {
        if let Some(leader) = &inquiry.own_leader {
            return Some(Outcome::Stay(leader.clone()));
        }
        let is_over = now >= inquiry.deadline;
        inquiry.open.values().all(|count| is_over && *count >= LOOKUPS_MIN).then(|| {
            self.permit = Some((inquiry.newer.incarnation, now + PERMIT_TIME));
            Outcome::Follow
        })
    }
}

/// The result of an inquiry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The own masters have a leader at this address.
    Stay(String),
    /// They have none, so the agent follows the newer masters.
    Follow,
}

/// A master's answer to a lookup. The default is silence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answer {
    /// Its label, unless its release has none.
    pub label: Option<Label>,
    /// The address of its leader, which may be itself.
    pub leader: Option<String>,
}

/// Asks whether the agent's own masters lead, after it has met a newer leader.
#[derive(Debug)]
pub struct Inquiry {
    own: Fence,
    newer: Side,
    deadline: Duration,
    /// The addresses that may still have one of the own masters, each with its number of lookups.
    open: BTreeMap<String, u32>,
    own_leader: Option<String>,
}

impl Inquiry {
    /// Starts an inquiry at the known `masters`.
    pub fn new(own: Fence, newer: Side, masters: Vec<String>, now: Duration) -> Self {
        let others = masters.into_iter().filter(|it| *it != newer.address);
        let open = others.map(|it| (it, 0)).collect();
        Self { own, newer, deadline: now + INQUIRY_TIME, open, own_leader: None }
    }

    /// Returns the masters that are still to be asked.
    pub fn open(&self) -> impl Iterator<Item = &String> {
        self.open.keys()
    }

    /// Records the result of a lookup, and returns whether to ask that master again.
    pub fn record(&mut self, master: &str, answer: Answer) -> bool {
        let is_other = answer.label.as_ref().is_some_and(|it| {
            (&it.cluster_id, it.incarnation) != (&self.own.cluster_id, self.own.incarnation)
                || it.admits == Admits::Nobody
        });
        if is_other {
            self.open.remove(master);
            return false;
        }
        // A follower of the newer leader may be a few entries behind, or have no state yet.
        let is_credible =
            |it: &String| *it != self.newer.address && (answer.label.is_some() || it == master);
        if let Some(leader) = answer.leader.clone().filter(is_credible) {
            self.own_leader = Some(leader);
        }
        self.open.get_mut(master).map(|count| *count += 1).is_some()
    }
}

#[cfg(test)]
mod tests {
    use resources::types::id::{ClusterId, Term};

    use super::*;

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
            let verdict =
                Allegiance::default().judge(own, &Label::parse("c/9/all").unwrap(), START);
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
            assert_eq!(
                Allegiance::default().conclude(&inquiry, START),
                outcome,
                "{label} {leader}"
            );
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
}
