//! The id and form of an instance's new volumes, and what its service knows about existing ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::resource::{Disk, Persistence, Resource, VolumeMode, VolumeMount};
use resources::types::id::{AgentId, VolumeId};

use super::definition::{Definition, Volume};
use super::holdings::{Holdings, last_serial, owner};
use super::{Discarded, Service};
use crate::command::backup::BackupCommand;
use crate::command::service::ServiceAction;
use crate::command::{CommandKind, Effect};
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::reservations::volumes::{CopyState, Loss};
use crate::{Agent, State};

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

impl State {
    pub(crate) fn is_discarded(&self, agent: &Agent, volume: &Resource) -> bool {
        let service = owner(volume).and_then(|it| self.service(it.service));
        service.zip(volume_name(volume)).is_some_and(|(it, (role, volume_id))| {
            let checkpoint_id = agent.checkpoint_id.clone();
            it.discarded.contains(&Discarded { checkpoint_id, role, volume_id })
        })
    }

    pub(crate) fn discarded_volumes(&self, kind: &CommandKind) -> BTreeSet<(AgentId, VolumeName)> {
        let named = if let CommandKind::Service(it) = kind { self.service(&it.name) } else { None };
        let reaches_all = matches!(
            kind,
            CommandKind::Heal(_)
                | CommandKind::Restore(_)
                | CommandKind::Backup(BackupCommand::Start(_))
        );
        let services = named.into_iter().chain(self.services().take_while(|_| reaches_all));
        let all = services.flat_map(|it| &it.discarded).filter_map(|it| {
            let agent_id = self.agent_by_checkpoint(&it.checkpoint_id)?.id.clone();
            Some((agent_id, (it.role.clone(), it.volume_id.clone())))
        });
        all.collect()
    }

    /// The copies of an instance's volume may have different ids.
    pub(crate) fn volumes_labelled_like(
        &self,
        volume: &Resource,
    ) -> Option<Vec<(&Agent, &Resource)>> {
        let own = owner(volume).filter(|it| self.service(it.service).is_some())?;
        let mut all = self.volumes_of_instance(own.service, own.index);
        all.retain(|(_, it)| {
            it.reservation_role() == volume.reservation_role()
                && owner(it).is_some_and(|other| other.part == own.part)
        });
        Some(all)
    }

    /// Returns whether the instance that owns a volume has left it, or has a second usable copy.
    pub(crate) fn has_other_home(&self, agent: &Agent, volume: &Resource) -> bool {
        let (Some(own), role) = (owner(volume), volume.reservation_role()) else { return false };
        let service = self.service(own.service).filter(|it| Some(&it.definition.role) == role);
        let is_second = |(holder, copy): (&Agent, &Resource)| {
            holder.id != agent.id
                && copy.reservation_role() == role
                && owner(copy).is_some_and(|it| it.part == own.part)
                && self.copy_state(holder, copy) == CopyState::Current
        };
        service.is_some_and(|it| {
            let has_left = |holder: &Agent| {
                it.instance(own.index).abandonment(&holder.checkpoint_id).is_some()
            };
            let copies = self.volumes_of_instance(own.service, own.index).into_iter();
            has_left(agent) || copies.filter(|(holder, _)| !has_left(holder)).any(is_second)
        })
    }

    /// Confirms the losses that a request gives up on. It runs before the new record is stored.
    pub(super) fn confirm_service_losses(
        &mut self,
        name: &str,
        action: &ServiceAction,
    ) -> Vec<Effect> {
        let Some(old) = self.service(name) else {
            // These belong to an earlier service of this name, which was deleted.
            return self
                .confirm_losses(|it| owner(&it.volume).is_some_and(|it| it.service == name));
        };
        let only = if let ServiceAction::Replace { instance, .. } = action {
            old.index_of(instance)
        } else if *action == (ServiceAction::Delete { deletes_volumes: true }) {
            None
        } else {
            return Vec::new();
        };
        let is_given_up = |loss: &&Loss| {
            // A deletion keeps borrowed volumes, and so their losses.
            let user =
                if only.is_some() { self.user_of(&loss.volume) } else { owner(&loss.volume) };
            old.roles.contains(&loss.name.0)
                && user.is_some_and(|it| it.service == name && only.is_none_or(|at| at == it.index))
        };
        let uids = Vec::from_iter(self.losses().filter(is_given_up).map(|it| it.uid));
        self.confirm_losses(|it| uids.contains(&it.uid))
    }

    /// Returns the unconfirmed losses of the volumes that an instance would get new and empty.
    #[must_use]
    pub fn losses_of_instance(
        &self,
        service: &Service,
        holdings: &Holdings,
        index: u32,
    ) -> Vec<&Loss> {
        if self.losses().next().is_none() {
            return Vec::new();
        }
        let (_, definition) = service.target(index);
        let lacking = self.lacking_volumes(service, holdings, index).into_iter();
        let names = lacking.filter_map(|volume| {
            let id = service.id_of(&(index, definition.role.clone(), volume.name.clone()))?;
            Some((definition.role.clone(), id))
        });
        let is_own = |loss: &&Loss| {
            let user = self.user_of(&loss.volume);
            user.is_some_and(|it| it.service == service.name() && it.index == index)
        };
        names.flat_map(|name| self.losses_of(&name)).filter(is_own).collect()
    }
}
