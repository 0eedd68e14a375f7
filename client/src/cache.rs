//! A local copy of a list. An event marks its agent as outdated, and that agent's entries are read
//! again, so the cache needs no knowledge of what an event does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schema::{
    Agent, ErrorReason, Reservation, Volume, WithAbsence, WithAttributes, WithUid, routes,
};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::leader::Client;
use crate::reads::Filters;
use crate::watch::Watch;

/// The events within this time share their reads.
const BATCH: Duration = Duration::from_millis(50);
/// Usage, countdowns and permissions change without an event, so the list is read this often.
const RESYNC: Duration = Duration::from_secs(60);
/// With more outdated agents, the whole list is read.
const OUTDATED_MAX: usize = 64;

/// A list that follows the cluster through failovers and restores of the masters. It advances only
/// in [`Self::changed`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Cache<T> {
    client: Client,
    source: Source,
    agent_of: fn(&T) -> &str,
    by_agent: BTreeMap<String, Vec<T>>,
    watch: Option<Watch>,
    outdated: BTreeSet<String>,
    resync_at: Instant,
    /// Survives a failed or cancelled call, so that the next one reports the change.
    has_changed: bool,
}

/// The routes that a cache reads.
#[derive(Debug)]
pub(crate) enum Source {
    Agents,
    /// The path and query of a list that takes the filter `agent_id`.
    List(String),
    /// The same with that filter set, and its value.
    ListOfAgent(String, String),
}

impl Source {
    pub(crate) fn list(path: &str, filters: Filters<'_>) -> Result<Self, Error> {
        let find = |name: &str| filters.iter().find(|it| it.0 == name);
        if let Some((name, _)) = ["limit", "after", "consistency"].into_iter().find_map(find) {
            return Err(Error::Invalid(format!("a cache takes only filters; remove '{name}'")));
        }
        let path = routes::query(path, filters.iter().copied());
        Ok(match find("agent_id") {
            Some((_, agent)) => Self::ListOfAgent(path, (*agent).to_owned()),
            None => Self::List(path),
        })
    }
}

impl Client {
    /// Lists agents, and keeps the list current.
    pub async fn cache_agents(&self) -> Result<Cache<WithAttributes<WithAbsence<Agent>>>, Error> {
        Cache::<WithAttributes<WithAbsence<Agent>>>::open(self, Source::Agents, |it| it.id.as_str())
            .await
    }

    /// Lists reservations, and keeps the list current.
    pub async fn cache_reservations(
        &self,
        filters: Filters<'_>,
    ) -> Result<Cache<Reservation>, Error> {
        let source = Source::list(&routes::list_reservations().path, filters)?;
        Cache::<Reservation>::open(self, source, |it| it.agent_id.as_str()).await
    }

    /// Lists volumes, and keeps the list current.
    pub async fn cache_volumes(
        &self,
        filters: Filters<'_>,
    ) -> Result<Cache<WithAbsence<Volume>>, Error> {
        let source = Source::list(&routes::list_volumes().path, filters)?;
        Cache::<WithAbsence<Volume>>::open(self, source, |it| it.agent_id.as_str()).await
    }

    /// Like [`Self::cache_volumes`], and adds each volume's uid.
    pub async fn cache_volumes_with_uid(
        &self,
        filters: Filters<'_>,
    ) -> Result<Cache<WithUid<WithAbsence<Volume>>>, Error> {
        let source = Source::list(&routes::list_volumes().path, filters)?;
        Cache::<WithUid<WithAbsence<Volume>>>::open(self, source, |it| it.agent_id.as_str()).await
    }
}

impl<T: DeserializeOwned + PartialEq> Cache<T> {
    pub(crate) async fn open(
        client: &Client,
        source: Source,
        agent_of: fn(&T) -> &str,
    ) -> Result<Self, Error> {
        let mut client = client.clone();
        // A follower's list could be older than the event that asked for it.
        client.allows_stale = false;
        let mut this = Self {
            client,
            source,
            agent_of,
            by_agent: BTreeMap::new(),
            watch: None,
            outdated: BTreeSet::new(),
            resync_at: Instant::now(),
            has_changed: false,
        };
        Box::pin(this.refresh()).await?;
        this.has_changed = false;
        Ok(this)
    }

    /// Returns the entries, ordered by agent.
    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.by_agent.values().flatten()
    }

    /// Waits until the entries have changed. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the caller is refused, or if no leader answers within the client's deadline. The
    /// entries may then be outdated, and another call catches up.
    pub async fn changed(&mut self) -> Result<(), Error> {
        loop {
            Box::pin(self.refresh()).await?;
            if std::mem::take(&mut self.has_changed) {
                return Ok(());
            }
            match self.collect_events().await {
                Err(error) if error.reason() == ErrorReason::CursorExpired => self.watch = None,
                result => result?,
            }
        }
    }

    /// Reads events until a batch is complete, or the whole list is due.
    async fn collect_events(&mut self) -> Result<(), Error> {
        let Some(watch) = &mut self.watch else { return Ok(()) };
        let mut until = self.resync_at;
        while Instant::now() < until {
            let Ok(event) = timeout_at(until, watch.next()).await else { break };
            let event = event?;
            let (Some(agent), None) = (event.agent_id, event.task_id) else { continue };
            // The filter may be a suffix of the id.
            if matches!(&self.source, Source::ListOfAgent(_, one) if !agent.ends_with(one.as_str()))
            {
                continue;
            }
            self.outdated.insert(agent);
            until = until.min(Instant::now() + BATCH);
        }
        Ok(())
    }

    /// Reads whatever is outdated. A mark is cleared only after its read has succeeded.
    async fn refresh(&mut self) -> Result<(), Error> {
        if self.watch.is_none() {
            // Subscribing first leaves no gap between the list and the events.
            self.watch = Some(self.client.watch(None).await?);
            self.resync_at = Instant::now();
        }
        if Instant::now() >= self.resync_at || self.outdated.len() > OUTDATED_MAX {
            return self.read_all().await;
        }
        while let Some(agent) = self.outdated.first().cloned() {
            let entries: Vec<T> = match &self.source {
                Source::Agents => {
                    let path = routes::get_agent(&agent).path;
                    self.client.find::<T>(&path).await?.into_iter().collect()
                }
                Source::List(path) => {
                    self.client.list(path, &[("agent_id", agent.as_str())]).await?
                }
                Source::ListOfAgent(..) => return self.read_all().await,
            };
            self.outdated.remove(&agent);
            self.has_changed |= self.by_agent.remove(&agent).unwrap_or_default() != entries;
            if !entries.is_empty() {
                self.by_agent.insert(agent, entries);
            }
        }
        Ok(())
    }

    async fn read_all(&mut self) -> Result<(), Error> {
        let path = match &self.source {
            Source::Agents => routes::list_agents().path,
            Source::List(path) | Source::ListOfAgent(path, _) => path.clone(),
        };
        let mut by_agent: BTreeMap<String, Vec<T>> = BTreeMap::new();
        for entry in self.client.list::<T>(&path, &[]).await? {
            by_agent.entry((self.agent_of)(&entry).to_owned()).or_default().push(entry);
        }
        self.has_changed |= by_agent != self.by_agent;
        self.by_agent = by_agent;
        self.outdated.clear();
        self.resync_at = Instant::now() + RESYNC;
        Ok(())
    }
}
