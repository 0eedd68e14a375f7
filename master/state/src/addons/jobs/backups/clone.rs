//! Creates a service from the backups of another. A database keeps the addresses of its members and
//! the place of its archive in its data, where Holdfast cannot change them. So a clone that may
//! reach either is created stopped.
//!
//! A clone of an older backup gets the definition of that time only if the service's history still
//! has it. If the job of an instance fails, that instance waits for a restore that names a backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::transfer::JobId;

use super::start::Draft;
use super::target::Filling;
use super::{JobKind, Purpose};
use crate::addons::services::borrowed::Loan;
use crate::addons::services::cycle::CloneHazard;
use crate::addons::services::definition::Definition;
use crate::addons::services::holdings::{Holdings, Site};
use crate::addons::services::{Lifecycle, Service};
use crate::command::backup::{JobError, JobRequest};
use crate::command::level;
use crate::command::service::{ServiceAction, ServiceCommand};

/// Returns the way in which a clone could harm its original.
fn hazard(clone: &Definition, original: &str) -> Option<CloneHazard> {
    let tasks = Definition { backup: None, ..clone.clone() };
    let text = serde_json::to_string(&tasks).expect("all keys of its maps are strings");
    let shares_target = clone.backup.as_ref().is_some_and(|policy| {
        let secrets = tasks.secret_patterns();
        text.contains(&policy.to) || policy.secrets().any(|it| secrets.contains(it))
    });
    let has_members =
        clone.instances > 1 || clone.replicated || text.contains(&format!("{original}.holdfast"));
    has_members.then_some(CloneHazard::Members).or(shares_target.then_some(CloneHazard::Archive))
}

impl Draft<'_> {
    /// Applies the definition of a clone. Its instances wait until they have volumes.
    fn create_unfilled(&mut self, definition: &Definition) -> Result<Arc<Service>, JobError> {
        let (before, name) = (self.before, &definition.name);
        if definition.role != self.request.role {
            return Err(JobError::OtherRole(self.request.role.clone()));
        }
        let (old, holdings) = (before.service(name), Holdings::of(before, name));
        let is_taken = |site: &Site| {
            before.agent(&site.agent_id).is_some()
                && old.map_or(site.volumes(before).count(), |it| it.volumes(before, site).len()) > 0
        };
        if old.is_some_and(|it| it.lifecycle != Lifecycle::Deleted)
            || holdings.all_sites().any(is_taken)
        {
            return Err(JobError::NameTaken(name.clone()));
        }
        let definition = Box::new(definition.clone());
        let command = ServiceCommand {
            name: name.clone(),
            authorized_role: old.map(|it| it.definition.role.clone()),
            action: ServiceAction::Apply { definition, allows_data_loss: false, based_on: None },
            overrides_budget: false,
        };
        self.effects.extend(self.state.change_service(self.now, self.principal, &command)?.1);
        let service = self.state.addons.services.get_mut(name).expect("applied above");
        let all: BTreeSet<u32> = (0..service.desired()).collect();
        Arc::make_mut(service).unfilled = all;
        // The data comes from the backup, even if a volume with an instance's id exists.
        Arc::make_mut(service).borrowed.values_mut().for_each(|it| *it = Loan::Ended);
        // Under its own name, the service takes the place of an original that is gone.
        let original = &self.request.service;
        if let Some(hazard) = hazard(&service.definition, original)
            && before.level >= level::BACKUP_PROOFS
            && name != original
        {
            Arc::make_mut(service).cycle.stop_clone(hazard);
        }
        Ok(Arc::clone(service))
    }

    pub(super) fn clone_service(
        &mut self,
        new: &Definition,
        id: Option<JobId>,
    ) -> Result<JobId, JobError> {
        let JobRequest { role, service: original, .. } = self.request;
        let (before, named) = (self.before, self.backup_of_service(id)?);
        let (service, mut first) = (&self.create_unfilled(new)?, None);
        for index in 0..new.instances {
            let catalog = before.catalog(role, original, index);
            let backup = match before.requested_backup(catalog, named, self.instance(index)) {
                Err(error @ JobError::SeveralLines(..)) => return Err(error),
                Err(_) if named.is_none() => catalog.and_then(|it| it.choose(Purpose::Latest)),
                found => found.ok(),
            };
            match backup {
                // After the loss of the original, one missing backup must not block the others.
                None if new.name == *original => continue,
                None => return Err(JobError::NoBackup(self.instance(index))),
                Some(_) => self.check_idle(service, index)?,
            }
            let kind = JobKind::Clone;
            let filling = Filling { kind, service, index, backup, only: None, home: None };
            let job = self.prepare(&filling, None)?;
            first = first.or(Some(self.store(job)));
        }
        first.ok_or_else(|| JobError::NoBackup(original.clone()))
    }
}
