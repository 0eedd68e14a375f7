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
pub const LOOKUPS_MIN: u32 = 2;
/// How long the result of an inquiry counts. Busy masters may defer a registration for 45 seconds.
pub const PERMIT_TIME: Duration = Duration::from_secs(60);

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
