//! The id and form of an instance's new volumes.

use std::sync::Arc;

use resources::resource::{Disk, Persistence, Resource, VolumeMode, VolumeMount};
use resources::types::id::VolumeId;

use super::Service;
use super::definition::{Definition, Volume};
use super::holdings::last_serial;
use crate::Agent;

impl Volume {
    /// Returns the name under which it appears in the sandbox. A longer path is mounted from it.
    #[must_use]
    pub fn sandbox_name(&self) -> String {
        if self.path.contains('/') { format!(".volume-{}", self.name) } else { self.path.clone() }
    }

    /// Returns a resource as a task uses it for this volume.
    #[must_use]
    pub fn mounted(&self, resource: &Resource) -> Resource {
        let volume =
            Some(VolumeMount { container_path: self.sandbox_name(), mode: VolumeMode::Rw });
        let disk = Disk { volume, ..resource.disk.as_deref().cloned().unwrap_or_default() };
        Resource { disk: Some(Arc::new(disk)), ..resource.clone() }
    }

    /// Returns the volume that a CREATE makes from reserved disk.
    #[must_use]
    pub fn created_from(&self, disk: &Resource, id: VolumeId, service: &Service) -> Resource {
        let persistence = Some(Persistence { id, principal: service.principal.clone() });
        let info = Disk { persistence, ..disk.disk.as_deref().cloned().unwrap_or_default() };
        self.mounted(&Resource { disk: Some(Arc::new(info)), ..disk.clone() })
    }
}

impl Definition {
    /// Returns the id for a new volume. If an earlier volume, such as one in the trash, has the
    /// usual id on this agent, a serial number is appended. A borrowed volume counts on all agents.
    #[must_use]
    pub fn new_volume_id(
        &self,
        service: &Service,
        index: u32,
        agent: &Agent,
        volume: &Volume,
    ) -> Option<VolumeId> {
        let usual = format!("{}-{}", self.instance_name(index), volume.name);
        let usual = VolumeId::parse(usual).ok()?;
        let last =
            last_serial(agent.total.volumes_starting_with(&self.role, &usual), usual.as_str());
        let slot = (index, self.role.clone(), volume.name.clone());
        match last.or_else(|| service.borrowed.contains_key(&slot).then_some(1)) {
            None => Some(usual),
            Some(last) => VolumeId::parse(format!("{usual}.{}", last.saturating_add(1))).ok(),
        }
    }
}
