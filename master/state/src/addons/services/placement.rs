//! The failure domains that the instances of a service have.

use std::collections::BTreeSet;

use super::Service;
use super::holdings::{Holdings, Part, Site};
use crate::State;
use crate::command::level;

impl Site {
    /// Returns whether the instance can run here, as opposed to having only kept volumes.
    #[must_use]
    pub fn is_occupied(&self) -> bool {
        self.parts.iter().any(|(part, _)| *part == Part::Amounts)
    }
}

impl State {
    pub(crate) const fn has_stable_addresses(&self) -> bool {
        self.level >= level::STABLE_ADDRESSES
    }

    /// Returns whether an instance may be restored on its site. Where it has only kept volumes,
    /// another instance may have taken the failure domain.
    pub(crate) fn may_stay(&self, service: &Service, site: &Site) -> bool {
        if site.is_occupied() || self.level < level::SPREAD_OF_RESTORES {
            return true;
        }
        let holdings = Holdings::of(self, service.name());
        let taken = self.taken_domains(service, &holdings, |other, _| other != site.index);
        let own = self.agent(&site.agent_id).and_then(|it| service.definition.placement.domain(it));
        own.is_none_or(|domain| !taken.contains(&domain))
    }

    /// Returns the failure domains that the selected instances have or are moving to. `is_selected`
    /// gets an index, and whether that instance occupies the domain and has not only volumes there.
    #[must_use]
    pub fn taken_domains(
        &self,
        service: &Service,
        holdings: &Holdings,
        is_selected: impl Fn(u32, bool) -> bool,
    ) -> BTreeSet<String> {
        let placement = &service.definition.placement;
        if placement.spread.is_none() {
            return BTreeSet::new();
        }
        let indexes: BTreeSet<u32> =
            service.all_sites(holdings).iter().map(|it| it.index).collect();
        let homes = indexes.into_iter().filter_map(|it| service.home(self, holdings, it).site());
        // An instance that a scale-down has not released yet restarts in place if that is undone.
        let homes = homes.filter(|site| {
            site.index < service.definition.instances || self.has_budget() && site.is_occupied()
        });
        let homes = homes.filter(|site| is_selected(site.index, site.is_occupied()));
        let targets = self.running_moves().filter_map(|job| {
            let index = service.index_of(job.instance()?)?;
            self.agent_by_checkpoint(&job.target).filter(|_| is_selected(index, true))
        });
        let restores = self.running_jobs().filter(|job| {
            job.kind.switches() && job.service == service.name() && is_selected(job.index, true)
        });
        let targets =
            targets.chain(restores.filter_map(|job| self.agent_by_checkpoint(&job.agent)));
        let agents = homes.filter_map(|site| self.agent(&site.agent_id)).chain(targets);
        agents.filter_map(|agent| placement.domain(agent)).collect()
    }
}
