//! The observations that a master shares with its peers, as JSON in its response to a greeting.

use std::time::{Duration, SystemTime};

use schema::FitnessFault;
use serde::{Deserialize, Serialize};

/// The maximum length of an error in characters. It keeps a report within 16 KiB.
const ERROR_CHARS_MAX: usize = 200;
/// A longer time between two rounds means that this process was paused or overloaded.
pub(super) const ROUND_GAP_MAX: Duration = Duration::from_millis(4500);

/// A connection between the reporting master and a peer or an agent, by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Link {
    /// A new connection to the peer port.
    ToPeer(u64),
    /// The leader's open connection. It is listed only while it works.
    Replication(u64),
    /// A new connection to the agent's port.
    ToAgent(String),
    /// A new connection from the agent to the public port.
    FromAgent(String),
    /// The agent's session with the leader. It is listed only while it exists, and, if a probe of
    /// the agent has failed, only while it carries pings.
    Session(String),
    /// A new connection to the leader's public port, from a follower that forwards requests.
    ToLeader(u64),
}

/// A link, and its error unless it works.
pub(super) type Outcome = (Link, Option<String>);

/// The recent outcomes of one link.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Path {
    pub(super) link: Link,
    pub(super) error: Option<String>,
    /// The time for which every probe has failed, or every probe has succeeded.
    pub(super) unchanged_for: Duration,
}

/// The result of one round of probes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The end of the round, by the reporting master's clock.
    pub(super) at: Option<SystemTime>,
    /// The faults of its key, disk and certificates.
    pub(super) local: Vec<FitnessFault>,
    /// The peers whose clocks differ from its own.
    pub(super) skewed_peers: Vec<u64>,
    pub(super) paths: Vec<Path>,
    /// The path to the leader. Release 0.4.0 cannot read a report that has it in `paths`.
    pub(super) forwarding: Option<Path>,
    /// Whether it gave up leadership recently because it was unfit.
    pub(super) has_handed_over: bool,
}

impl Report {
    pub(super) fn all_paths(&self) -> impl Iterator<Item = &Path> {
        self.paths.iter().chain(&self.forwarding)
    }

    pub(super) fn path(&self, link: &Link) -> Option<&Path> {
        self.all_paths().find(|path| path.link == *link)
    }

    pub(super) fn works(&self, link: &Link) -> bool {
        self.path(link).is_some_and(|path| path.error.is_none())
    }

    /// Returns whether a connection to or from an agent has failed.
    pub(super) fn has_lost(&self, agent: &str) -> bool {
        let mut failed = self.paths.iter().filter(|path| path.error.is_some());
        failed.any(|it| matches!(&it.link, Link::ToAgent(id) | Link::FromAgent(id) if id == agent))
    }

    /// Returns why requests cannot be forwarded to `leader`, once two probes in a row have failed.
    pub(super) fn forwarding_error(&self, leader: u64) -> Option<String> {
        self.path(&Link::ToLeader(leader)).filter(|it| !it.unchanged_for.is_zero())?.error.clone()
    }

    /// Replaces the paths with the outcomes of a round that ended `gap` after the previous one.
    pub(super) fn record(&mut self, outcomes: Vec<Outcome>, gap: Duration) {
        let paths = outcomes.into_iter().map(|(link, error)| {
            let same = self.path(&link).filter(|it| it.error.is_some() == error.is_some());
            let continued = same.filter(|_| gap <= ROUND_GAP_MAX);
            let unchanged_for = continued.map_or(Duration::ZERO, |it| it.unchanged_for + gap);
            let error = error.map(|text| text.chars().take(ERROR_CHARS_MAX).collect());
            Path { link, error, unchanged_for }
        });
        let (mut forwarding, paths): (Vec<_>, _) =
            paths.partition(|it| matches!(it.link, Link::ToLeader(_)));
        (self.paths, self.forwarding) = (paths, forwarding.pop());
    }
}
