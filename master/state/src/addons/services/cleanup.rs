//! The steps that follow a replacement, a deletion or the removal of a volume once the instances
//! have stopped: trashing volumes, removing the framework and dropping the record.
//!
//! A volume is trashed and struck from the record in one command, so one that an operator restores
//! is not trashed again.

use std::sync::Arc;
use std::time::Duration;

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::borrowed::{Loan, is_borrowed};
use super::holdings::{Holdings, Site};
use super::record::{Abandoned, Discarded, Lifecycle, Service};
use crate::command::{Code, Effect, level};
use crate::reservations::safeguards::SafeguardAction;
use crate::{Moment, State};

/// How long a discarded volume can be restored.
pub(crate) const TRASH_GRACE: Duration = Duration::from_secs(24 * 3_600);

const TRASH: SafeguardAction = SafeguardAction::Trash { grace: TRASH_GRACE };

/// The cleanup steps that are possible now.
struct Cleanup {
    trash: Vec<(AgentId, Resource)>,
    /// The record afterwards; `None` if it is dropped.
    record: Option<Service>,
}

impl Service {
    /// Marks the selected volumes of these sites for the trash, apart from borrowed ones.
    pub(super) fn discard(
        &mut self,
        state: &State,
        sites: &[&Site],
        is_lost: impl Fn(&str) -> bool,
    ) {
        for site in sites.iter().filter(|site| state.agent(&site.agent_id).is_some()) {
            let volumes =
                site.volumes(state).filter(|(name, it)| is_lost(name) && !is_borrowed(it));
            self.discarded.extend(volumes.filter_map(|(_, volume)| Discarded::of(site, volume)));
        }
    }

    /// Gives up a site. An earlier `is_forced` stays.
    pub(crate) fn abandon(&mut self, site: &Site, is_forced: bool) {
        let is_forced = is_forced || self.abandonment(site).is_some_and(|it| it.is_forced);
        let (index, checkpoint_id) = (site.index, site.checkpoint_id.clone());
        self.abandoned.retain(|it| it.index != index || it.checkpoint_id != checkpoint_id);
        self.abandoned.push(Abandoned { index, checkpoint_id, is_forced });
    }

    /// Returns whether a site delays the end of a deletion.
    #[must_use]
    pub fn delays_deletion(&self, state: &State, site: &Site) -> bool {
        let Some(agent) = state.agent(&site.agent_id) else { return false };
        if agent.accepts_operations().is_ok() {
            return site.plain().next().is_some();
        }
        site.is_used(state) && self.abandonment(site).is_none_or(|it| !it.is_forced)
    }
}

impl State {
    /// Returns whether a `CleanUp` command would change anything.
    #[must_use]
    pub fn is_cleanup_due(&self, service: &Service, holdings: &Holdings) -> bool {
        let is_idle = service.abandoned.is_empty() && service.discarded.is_empty();
        if is_idle && service.lifecycle == Lifecycle::Active {
            return false;
        }
        let Cleanup { trash, record } = self.plan_cleanup(service, holdings);
        !trash.is_empty() || record.as_ref() != Some(service)
    }

    fn plan_cleanup(&self, service: &Service, holdings: &Holdings) -> Cleanup {
        let mut next = service.clone();
        let sites = service.all_sites(holdings);
        if service.lifecycle == (Lifecycle::Deleting { deletes_volumes: true }) {
            // An ACCEPT that was in flight at the deletion may have created more volumes.
            next.discard(self, &sites, |_| true);
        }
        let mut trash = Vec::new();
        next.discarded.retain(|Discarded { checkpoint_id, role, volume_id }| {
            let Some(agent) = self.agent_by_checkpoint(checkpoint_id) else { return false };
            let volume = agent.total.find_volume(role, volume_id);
            let Some(volume) = volume.filter(|it| agent.safeguard(it).is_none()) else {
                return false;
            };
            // The entry is the only record that the volume is outdated, so it stays until the trash
            // takes the volume.
            let is_due = if self.level >= level::COPY_STATES {
                self.check_safeguard(&agent.id, std::slice::from_ref(volume), TRASH).is_ok()
            } else {
                agent.accepts_operations().is_ok() && !agent.used.contains_one(volume)
            };
            if is_due {
                trash.push((agent.id.clone(), volume.clone()));
            }
            !is_due
        });
        let is_occupied = |site: &Site| {
            let is_discarded = |(_, volume): (&str, &Resource)| {
                Discarded::of(site, volume).is_some_and(|it| next.discarded.contains(&it))
            };
            self.agent(&site.agent_id).is_none()
                || site.plain().next().is_some()
                || site.volumes(self).any(is_discarded)
        };
        next.abandoned.retain(|it| {
            let mut sites = service.sites(holdings, it.index).into_iter();
            sites.any(|site| site.checkpoint_id == it.checkpoint_id && is_occupied(site))
        });
        if matches!(service.lifecycle, Lifecycle::Deleting { .. })
            && !sites.iter().any(|site| service.delays_deletion(self, site))
        {
            next.lifecycle = Lifecycle::Deleted;
            next.borrowed.retain(|_, loan| *loan == Loan::Ended);
        }
        let mut own = sites.iter().filter(|site| site.parts.iter().any(|it| !is_borrowed(&it.1)));
        let has_sites = own.any(|site| self.agent(&site.agent_id).is_some());
        let record = Some(next).filter(|it| has_sites || it.lifecycle != Lifecycle::Deleted);
        Cleanup { trash, record }
    }

    /// Runs the cleanup steps that are possible now.
    pub(super) fn clean_up_service(&mut self, now: Moment, name: &str) -> Vec<Effect> {
        let Some(service) = self.addons.services.get(name).cloned() else { return Vec::new() };
        let Cleanup { trash, record } = self.plan_cleanup(&service, &Holdings::of(self, name));
        let mut effects = Vec::new();
        for (agent_id, volume) in trash {
            match self.safeguard(now, service.principal.as_ref(), &agent_id, &[volume], TRASH) {
                Ok((_, trashed)) => effects.extend(trashed),
                Err(rejection) => {
                    let text = Code::NotTrashed(name.to_owned(), Box::new(rejection));
                    effects.extend(self.raise_alarm(now.index, text));
                }
            }
        }
        if record.as_ref().is_none_or(|record| record.lifecycle == Lifecycle::Deleted) {
            effects.extend(self.remove_framework(now, &service.framework_id, None).1);
            self.addons.events.remove_mut(name);
        }
        match record {
            Some(record) => self.addons.services.insert_mut(name.to_owned(), Arc::new(record)),
            None => _ = self.addons.services.remove_mut(name),
        }
        effects
    }
}
