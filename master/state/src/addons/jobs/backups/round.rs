//! The backups of one `backup create` or scheduled run are a round. Clients and the schedule ask
//! for one instance at a time, so the state groups them: a backup joins the service's last round
//! if that is recent and lacks its instance.
//!
//! A service that has grown since a round must be scaled back before it goes back to that round.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::backup::Round;
use resources::types::time::Timestamp;

use super::{Backup, Catalog, Purpose};
use crate::addons::services::Service;
use crate::command::level;
use crate::{Moment, State};

/// The time for which a round stays open after each start. It covers an election.
const GAP_MS: u64 = 60_000;

impl Backup {
    /// Returns its round, unless a release before 0.5.0 stored it.
    #[must_use]
    pub fn round(&self) -> Option<Round> {
        self.origin()?.round
    }
}

impl Catalog {
    /// Returns the number of instances that the service had at a backup, if that is known.
    #[must_use]
    pub fn instances_at(&self, backup: &Backup) -> Option<u32> {
        let latest = self.choose(Purpose::Latest).filter(|it| it.id == backup.id);
        backup.round().map(|it| it.instances).or(latest.map(|_| self.definition.instances))
    }
}

impl State {
    /// Returns the round of a backup that starts now, and has been wanted since a cluster time.
    /// Without that time, it begins a new round.
    pub(super) fn next_round(
        &self,
        now: Moment,
        service: &Service,
        index: u32,
        wanted_at: Option<Timestamp>,
    ) -> Option<Round> {
        let entry = |index| self.schedule_of(service, index)?.round;
        let (id, instances) = (self.addons.jobs.next_id().0, service.desired());
        let open = (0..instances).filter_map(entry).max().filter(|(round, at)| {
            wanted_at.is_some_and(|it| it.since(*at) <= Duration::from_millis(GAP_MS))
                && round.instances == instances
                && entry(index).is_none_or(|own| own.0 != *round)
        });
        let started_at_ms = now.wall.as_nanos() / 1_000_000;
        let round = open.map_or(Round { id, started_at_ms, instances }, |it| it.0);
        (self.level >= level::ONE_VIEW).then_some(round)
    }

    pub(super) fn enter_round(
        &mut self,
        now: Moment,
        service: &Service,
        index: u32,
        round: Option<Round>,
    ) {
        let schedule = &mut self.open_schedule(now, service, index).schedule;
        schedule.iter_mut().for_each(|it| it.round = round.zip(Some(now.clock)));
    }

    /// Makes the backups of all instances due. Retries, single backups and scale-ups would
    /// otherwise leave their schedules apart for good.
    pub(super) fn align_schedules(&mut self, now: Moment, service: &Service) {
        let every_ms = service.definition.backup.as_ref().and_then(|it| it.every_ms).unwrap_or(0);
        let since = now.clock.as_nanos().saturating_sub(every_ms.saturating_mul(1_000_000));
        for index in 0..service.desired() {
            if self.schedule_of(service, index).is_some()
                && let Some(it) = &mut self.open_catalog(&service.definition, index).schedule
            {
                it.succeeded_at = it.succeeded_at.min(Timestamp::from_nanos(since));
            }
        }
    }

    /// Returns the capture time before which a backup can replace one that a round lacks.
    /// From then on, it is too late or closer to the next round.
    pub(super) fn end_of_round(&self, named: &Backup) -> u64 {
        let catalog = self.catalog(&named.role, &named.service, named.index);
        let dates = catalog.into_iter().flat_map(Catalog::backups).map(|it| it.date());
        let (at, next) = (named.date().0, dates.filter(|it| *it > named.date()).min());
        at.saturating_add(next.map_or(GAP_MS, |it| GAP_MS.min((it.0 - at) / 2)))
    }

    /// Returns an instance's backup in the last round whose backups all serve a purpose.
    #[must_use]
    pub fn last_whole_round<'a>(
        &self,
        catalog: &'a Catalog,
        purpose: Purpose<'_>,
    ) -> Option<&'a Backup> {
        let (role, name, _) = catalog.key();
        let size = catalog.backups().filter_map(|it| Some(it.round()?.instances)).max()?;
        let mut counts = BTreeMap::<Round, u32>::new();
        for peer in (0..size).filter_map(|index| self.catalog(&role, &name, index)) {
            let good = peer.backups().filter(|it| peer.admits(purpose, it));
            good.filter_map(|it| it.round()).for_each(|it| *counts.entry(it).or_default() += 1);
        }
        let is_whole = |round: Round| counts.get(&round) >= Some(&round.instances);
        let whole = catalog.backups().filter(|it| it.round().is_some_and(is_whole));
        whole.max_by_key(|it| it.recency()).map(|it| &**it)
    }
}
