//! The failure domains and disks that the placement of a service refers to.

use std::collections::BTreeSet;
use std::path::Path;

use resources::cluster::attribute::AttributeValue;
use resources::resource::{DiskSourceKind, Resource};

use super::Service;
use super::definition::{DiskChoice, Placement, Spread, Volume};
use super::holdings::{Holdings, Part, Site};
use crate::State;
use crate::agents::Agent;
use crate::command::level;

/// Returns the value of an attribute as `placement` and templates see it.
#[must_use]
pub fn attribute_text(value: &AttributeValue) -> String {
    match value {
        AttributeValue::Scalar(number) => number.to_string(),
        AttributeValue::Ranges(ranges) => ranges.to_string(),
        AttributeValue::Text(text) => text.clone(),
    }
}

pub(super) fn attribute<'a>(agent: &'a Agent, name: &str) -> Option<&'a AttributeValue> {
    agent.info.attributes.iter().find(|it| it.name == name).map(|it| &it.value)
}

impl Placement {
    /// Returns the agent's failure domain, if instances are spread and the agent has one.
    #[must_use]
    pub fn domain(&self, agent: &Agent) -> Option<String> {
        match self.spread.as_ref()? {
            Spread::Agent => Some(agent.id.to_string()),
            Spread::Attribute(name) => attribute(agent, name).map(attribute_text),
        }
    }
}

impl Volume {
    /// Returns whether the volume may be placed on a disk.
    #[must_use]
    pub fn allows(&self, disk: &Resource) -> bool {
        let source = disk.disk_source();
        self.disk.as_ref().is_none_or(|choice| match choice {
            DiskChoice::Root => source.is_none(),
            DiskChoice::Path => source.is_some_and(|it| it.kind == DiskSourceKind::Path),
            DiskChoice::Mount => source.is_some_and(|it| it.kind == DiskSourceKind::Mount),
            DiskChoice::At(root) => {
                source.and_then(|it| it.root.as_ref()).map(Path::new) == Some(Path::new(root))
            }
        })
    }

    /// Returns a key by which volumes with a narrower choice of disks are placed first.
    #[must_use]
    pub const fn placement_rank(&self) -> u8 {
        match self.disk {
            Some(DiskChoice::Root | DiskChoice::At(_)) => 0,
            Some(DiskChoice::Path | DiskChoice::Mount) => 1,
            None => 2,
        }
    }
}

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
