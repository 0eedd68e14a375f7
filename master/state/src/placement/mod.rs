//! Decides where a new reservation or volume goes. Declared volumes, services and jobs all ask
//! here, so a constraint means the same for each. This file has failure domains and the choice of
//! disks.
//!
//! - `choice.rs`: chooses an agent under placement constraints
//! - `disks.rs`: ranks disks by their real condition
//! - `room.rs`: picks free resources on that agent

pub mod choice;
pub mod disks;
pub mod room;

use std::path::Path;

use resources::cluster::attribute::AttributeValue;
use resources::resource::{DiskSourceKind, Resource};

use crate::agents::Agent;
use crate::command::service::definition::{DiskChoice, Placement, Spread, Volume};

/// Returns the value of an attribute as `placement` and templates see it.
#[must_use]
pub fn attribute_text(value: &AttributeValue) -> String {
    match value {
        AttributeValue::Scalar(number) => number.to_string(),
        AttributeValue::Ranges(ranges) => ranges.to_string(),
        AttributeValue::Text(text) => text.clone(),
    }
}

fn attribute<'a>(agent: &'a Agent, name: &str) -> Option<&'a AttributeValue> {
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
