//! Decides whether an agent satisfies the placement constraints of a service.

use std::collections::BTreeSet;

use resources::cluster::message::AttributeValue;

use super::Service;
use super::definition::{Placement, Spread};
use super::holdings::Holdings;
use crate::state::State;
use crate::state::agents::Agent;

fn attribute(agent: &Agent, name: &str) -> Option<String> {
    let found = agent.info.attributes.iter().find(|attribute| attribute.name == name)?;
    Some(match &found.value {
        AttributeValue::Scalar(number) => number.to_string(),
        AttributeValue::Ranges(ranges) => ranges.to_string(),
        AttributeValue::Text(text) => text.clone(),
    })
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
    pub fn check(&self, agent: &Agent, taken: &BTreeSet<String>) -> Result<(), String> {
        for (name, value) in &self.attributes {
            if attribute(agent, name).as_ref() != Some(value) {
                return Err(format!("lacks the attribute {name}={value}"));
            }
        }
        let is_taken = self.domain(agent).map(|domain| taken.contains(&domain));
        match (&self.spread, is_taken) {
            (None, _) | (Some(_), Some(false)) => Ok(()),
            (Some(Spread::Agent), _) => Err("has another instance (spread: agent)".to_owned()),
            (Some(Spread::Attribute(name)), None) => Err(format!("lacks the attribute {name}")),
            (Some(Spread::Attribute(name)), Some(true)) => {
                Err(format!("shares its {name} with another instance (spread: {name})"))
            }
        }
    }
}

impl State {
    /// Checks that an instance could be placed on an agent. Scans the cluster's resources.
    ///
    /// # Errors
    /// States the constraint that the agent fails, as a predicate of the agent.
    pub fn admits_instance(
        &self,
        service: &Service,
        index: u32,
        agent: &Agent,
    ) -> Result<(), String> {
        let holdings = Holdings::of(self, service.name());
        let placement = &service.definition.placement;
        let others = (0..service.definition.instances).filter(|other| *other != index);
        let homes = others.filter_map(|other| service.home(self, &holdings, other).site());
        let agents = homes.filter_map(|site| self.agent(&site.agent_id));
        placement.check(agent, &agents.filter_map(|it| placement.domain(it)).collect())
    }
}
