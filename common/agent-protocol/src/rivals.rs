//! The exchange between an agent and the masters of another incarnation of its cluster. Both values
//! travel in the metadata of a session call, which an earlier release ignores.

use std::fmt;

use resources::types::id::{CheckpointId, ClusterId, Incarnation};
use serde::{Deserialize, Serialize};

/// The longest host name, with a port.
const ADDRESS_BYTES_MAX: usize = 261;

/// The masters of one incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// Their incarnation.
    pub incarnation: Incarnation,
    /// The public address of one of them, usually the leader.
    pub address: String,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (incarnation {})", self.address, self.incarnation)
    }
}

/// An agent's report that it has met a leader of another incarnation. It goes to both sides. If the
/// other one is newer, the agent has just confirmed that its own masters lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// The reporting agent.
    pub checkpoint_id: CheckpointId,
    /// The masters that it follows.
    pub own: Side,
    /// The masters that it does not follow.
    pub other: Side,
}

impl Sighting {
    /// Returns whether the sides differ, and their addresses are fit to be stored and shown.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_address = |it: &Side| {
            (1..=ADDRESS_BYTES_MAX).contains(&it.address.len())
                && it
                    .address
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b".:-_[]%".contains(&it))
        };
        self.own.incarnation != self.other.incarnation
            && is_address(&self.own)
            && is_address(&self.other)
    }
}

/// The agents that a set of masters admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admits {
    /// All agents.
    All,
    /// Only those that follow them already, because the former masters still lead.
    Followers,
    /// None, because the agents have moved on to newer masters.
    Nobody,
}

/// A master's description of its cluster, written as `CLUSTER/INCARNATION/ADMITS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// The master's incarnation.
    pub incarnation: Incarnation,
    /// The agents that it admits.
    pub admits: Admits,
}

impl Label {
    /// Reads the text form. Later releases may append fields.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('/');
        let cluster_id = ClusterId::parse(fields.next()?).ok()?;
        let incarnation = Incarnation(fields.next()?.parse().ok()?);
        let admits = match fields.next()? {
            "all" => Admits::All,
            "followers" => Admits::Followers,
            _ => Admits::Nobody,
        };
        Some(Self { cluster_id, incarnation, admits })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let admits = match self.admits {
            Admits::All => "all",
            Admits::Followers => "followers",
            Admits::Nobody => "nobody",
        };
        write!(f, "{}/{}/{admits}", self.cluster_id, self.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_survives_its_text_form() {
        for text in ["c/7/all", "c/7/followers", "c/7/nobody"] {
            assert_eq!(Label::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Label::parse("c/7/all/more"), Label::parse("c/7/all"));
        assert!(["", "c", "c/x/all", "c/7"].iter().all(|it| Label::parse(it).is_none()));
    }

    #[test]
    fn sighting_needs_two_incarnations_with_addresses() {
        let is_valid = |number, address: &str| {
            let own = Side { incarnation: Incarnation(1), address: "[::1]:5050".to_owned() };
            let other = Side { incarnation: Incarnation(number), address: address.to_owned() };
            Sighting { checkpoint_id: CheckpointId::parse("a").unwrap(), own, other }.is_valid()
        };
        assert!(is_valid(2, "m-1.example:5050"));
        assert!(!is_valid(1, "m:5050"));
        assert!(["", "m; reboot", "m\n", &"m".repeat(262)].iter().all(|it| !is_valid(2, it)));
    }
}
