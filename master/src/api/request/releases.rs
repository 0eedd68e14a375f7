//! Remembers the release of each agent that has a session with this master. The replicated state
//! has only the Mesos version, which is the same for all releases.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge::version::Release;
use parking_lot::Mutex;
use resources::types::id::CheckpointId;
use schema::{OutdatedAgent, build};

use crate::state::State;

/// Stands for the releases that do not name themselves.
const UNNAMED: &str = "0.6.0 or earlier";

/// It has one entry for each open session. A work directory has two while one replaces the other.
#[derive(Debug, Default)]
pub(crate) struct Releases(Mutex<BTreeMap<CheckpointId, Vec<Option<Release>>>>);

/// Keeps a session's entry until it is dropped.
#[derive(Debug)]
pub(crate) struct Entry(Arc<Releases>, CheckpointId, Option<Release>);

impl Releases {
    pub(crate) fn record(self: &Arc<Self>, id: &CheckpointId, release: Option<Release>) -> Entry {
        self.0.lock().entry(id.clone()).or_default().push(release);
        Entry(Arc::clone(self), id.clone(), release)
    }

    /// Returns the release of an agent's newest session.
    pub(crate) fn of(&self, id: &CheckpointId) -> Option<String> {
        self.0.lock().get(id)?.last().copied().map(name)
    }

    /// Returns the connected agents that run an earlier release than this master.
    pub(crate) fn outdated(&self, state: &State) -> Vec<OutdatedAgent> {
        let (sessions, own) = (self.0.lock(), Some(Release::own()));
        let older = sessions.iter().filter_map(|(id, releases)| {
            let release = releases.last().filter(|it| **it < own)?;
            let agent = state.agent_by_checkpoint(id)?;
            let (agent_id, hostname) = (agent.id.to_string(), agent.info.hostname.clone());
            Some(build!(OutdatedAgent { agent_id, hostname, release: name(*release) }))
        });
        let mut older = Vec::from_iter(older);
        older.sort_by(|one, other| one.hostname.cmp(&other.hostname));
        older
    }
}

fn name(release: Option<Release>) -> String {
    release.map_or_else(|| UNNAMED.to_owned(), |it| it.to_string())
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Self(all, id, release) = self;
        let mut sessions = all.0.lock();
        let releases = sessions.get_mut(id).expect("an entry lasts as long as its session");
        releases.remove(releases.iter().position(|it| it == release).expect("the same holds"));
        if releases.is_empty() {
            sessions.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_open_session_counts() {
        let (all, id) = (Arc::new(Releases::default()), CheckpointId::parse("c").unwrap());
        let old = all.record(&id, None);
        let refused = all.record(&id, Release::of("0.8.0"));
        drop(refused);
        assert_eq!(all.of(&id).unwrap(), UNNAMED);
        let new = all.record(&id, Release::of("0.7.0"));
        assert_eq!(all.of(&id).unwrap(), "0.7.0");
        drop(old);
        assert_eq!(all.of(&id).unwrap(), "0.7.0");
        drop(new);
        assert!(all.0.lock().is_empty());
    }
}
