//! Decides whether an agent satisfies the placement constraints of a service.

use std::collections::BTreeSet;
use std::path::Path;

use resources::cluster::attribute::AttributeValue;
use resources::resource::{DiskSourceKind, Resource};

use super::Service;
use super::definition::{DiskChoice, Placement, Spread, Volume};
use super::holdings::{Holdings, Part, Site};
use crate::agents::Agent;
use crate::command::level;
use crate::{Code, Message, State};

/// Returns the value of an attribute as `placement` and templates see it.
#[must_use]
pub fn attribute_text(value: &AttributeValue) -> String {
    match value {
        AttributeValue::Scalar(number) => number.to_string(),
        AttributeValue::Ranges(ranges) => ranges.to_string(),
        AttributeValue::Text(text) => text.clone(),
    }
}

fn attribute(agent: &Agent, name: &str) -> Option<String> {
    let found = agent.info.attributes.iter().find(|attribute| attribute.name == name)?;
    Some(attribute_text(&found.value))
}

impl Placement {
    /// Returns the agent's failure domain, if instances are spread and the agent has one.
    #[must_use]
    pub fn domain(&self, agent: &Agent) -> Option<String> {
        match self.spread.as_ref()? {
            Spread::Agent => Some(agent.id.to_string()),
            Spread::Attribute(name) => attribute(agent, name),
        }
    }

    /// Checks an agent, given the failure domains that other instances have.
    ///
    /// # Errors
    /// States the constraint that the agent fails, as a predicate of the agent.
    pub fn check(&self, agent: &Agent, taken: &BTreeSet<String>) -> Result<(), Message> {
        let is_own = |host: &String| {
            [&agent.info.hostname, &agent.info.host].iter().any(|it| it.eq_ignore_ascii_case(host))
        };
        if !self.hosts.is_empty() && !self.hosts.iter().any(is_own) {
            return Err(Code::HostNotListed.into());
        }
        for (name, value) in &self.attributes {
            if attribute(agent, name).as_ref() != Some(value) {
                return Err(Code::LacksAttribute(name.clone(), Some(value.clone())).into());
            }
        }
        let is_taken = self.domain(agent).map(|domain| taken.contains(&domain));
        match (&self.spread, is_taken) {
            (None, _) | (Some(_), Some(false)) => Ok(()),
            (Some(Spread::Agent), _) => Err(Code::AgentTaken.into()),
            (Some(Spread::Attribute(name)), None) => {
                Err(Code::LacksAttribute(name.clone(), None).into())
            }
            (Some(Spread::Attribute(name)), Some(true)) => {
                Err(Code::DomainTaken(name.clone()).into())
            }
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
