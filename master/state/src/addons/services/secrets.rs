//! Encrypted secrets, and the rules for who uses and receives them (see docs/services/secrets.md).
//!
//! A new value starts a new revision of each service whose tasks use it. The earlier revisions are
//! pinned to the version that they had, so an instance that crashes before its turn, or while the
//! update has halted, restarts with the value that worked.
//!
//! An unchanged value restarts nothing, and neither does a secret that only `backup` uses. A name
//! with `{index}` stands for one secret per instance. All of those must exist before an apply or a
//! scale-up, and a new value restarts only its own instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::containers::persistent::PersistentMap;
use resources::types::id::{AgentId, FrameworkId, TaskId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::definition::{BackupPolicy, Content, Definition, INDEX_PLACEHOLDER, secret_of_instance};
use super::teams::SharedLimit;
use super::{Lifecycle, Service};
pub use crate::command::service::secret::*;
use crate::command::service::{ServiceChange, ServiceOutcome, ServiceRefusal};
use crate::command::{Code, Message, Rejection, Response};
use crate::{Moment, State};

/// Maximum number of secrets in the cluster.
const SECRETS_MAX: usize = 10_000;
/// Maximum number of secrets of one instance, so that their values fit one message.
const PER_SERVICE_MAX: usize = 32;

/// One version of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The role and name.
    pub id: SecretId,
    /// Starts at 1, and increases with each new value.
    pub version: u64,
    pub value: Encrypted,
    /// Whether the value is UTF-8 without NUL.
    pub is_text: bool,
    /// Wall time at which the value was set.
    pub updated_at: Timestamp,
}

/// The stored versions of all secrets.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Secrets {
    current: PersistentMap<SecretId, Secret>,
    /// The versions that updates in progress have pinned.
    earlier: PersistentMap<(SecretId, u64), Secret>,
}

impl Secrets {
    pub(crate) fn version(&self, role: &Role, name: &str) -> Option<u64> {
        Some(self.current.get(&SecretId::new(role, name))?.version)
    }

    /// Returns the current version of each secret, by role and name.
    pub fn current(&self) -> impl Iterator<Item = &Secret> {
        self.current.values()
    }

    /// Returns all stored versions, those of each secret in ascending order.
    pub fn versions(&self) -> impl Iterator<Item = &Secret> {
        self.earlier.values().chain(self.current.values())
    }

    /// Makes a version the current one.
    pub(crate) fn push(&mut self, secret: Secret) {
        if let Some(old) = self.current.get(&secret.id) {
            self.earlier.insert_mut((old.id.clone(), old.version), old.clone());
        }
        self.current.insert_mut(secret.id.clone(), secret);
    }

    fn rekey(&mut self, (id, fingerprint, value): &(SecretId, RawMessage, Encrypted)) {
        let matches = |it: &&Secret| it.id == *id && it.value.fingerprint == *fingerprint;
        let rekeyed = |it: &Secret| Secret { value: value.clone(), ..it.clone() };
        for secret in self.earlier.clone().values().filter(matches) {
            self.earlier.insert_mut((id.clone(), secret.version), rekeyed(secret));
        }
        if let Some(secret) = self.current.get(id).filter(matches).map(rekeyed) {
            self.current.insert_mut(id.clone(), secret);
        }
    }
}

impl Definition {
    fn gives_tasks(&self, id: &SecretId) -> bool {
        self.role == id.role && self.task_secrets(None).contains(&id.name)
    }

    /// Returns whether a secret is used in a variable or by `backup`.
    fn needs_text(&self, name: &str) -> bool {
        let variables = self.processes().flat_map(|it| it.env.values()).chain(self.env.values());
        let is_meant = |pattern: &str| {
            pattern == name
                || pattern.contains(INDEX_PLACEHOLDER)
                    && (0..self.instances).any(|index| secret_of_instance(pattern, index) == name)
        };
        variables.filter_map(Content::secret).any(is_meant)
            || self.backup.iter().flat_map(BackupPolicy::secrets).any(|it| it == name)
    }
}

impl Service {
    /// Returns the revisions on which instances may start, with their definitions.
    pub fn active_revisions(&self) -> impl Iterator<Item = (u64, &Definition)> {
        let earlier = self.rollout.iter().flat_map(|rollout| &rollout.definitions);
        let all = earlier.chain([(&self.revision, &self.definition)]);
        all.filter(|_| self.lifecycle == Lifecycle::Active).map(|(number, it)| (*number, &**it))
    }

    /// Returns the versions of a revision's secrets that have changed since, if any has.
    pub(super) fn pinned_secrets(&self, revision: u64) -> Option<&BTreeMap<String, u64>> {
        self.rollout.as_ref()?.secrets.get(&revision).filter(|it| !it.is_empty())
    }

    /// Follows the change of a secret. `equal` are the earlier versions that have the new value.
    fn follow_secret(
        &mut self,
        state: &State,
        old: &Secret,
        equal: &BTreeSet<u64>,
    ) -> Result<(), ServiceRefusal> {
        let restarts = self.definition.gives_tasks(&old.id);
        if restarts {
            self.start_rollout(state)?;
        }
        let Some(rollout) = &mut self.rollout else { return Ok(()) };
        for (revision, _) in rollout.definitions.iter().filter(|it| it.1.gives_tasks(&old.id)) {
            let pins = rollout.secrets.entry(*revision).or_default();
            if equal.contains(pins.entry(old.id.name.clone()).or_insert(old.version)) {
                pins.remove(&old.id.name);
            }
        }
        if restarts {
            // Setting the old value again cancels the update, as applying the old file does.
            self.keep_unchanged(state, |_| true);
        }
        Ok(())
    }
}

fn response(change: ServiceChange, version: u64, differences: Vec<Message>) -> Response {
    Response::Service(Box::new(ServiceOutcome { change, revision: version, differences }))
}

impl State {
    /// Returns the secrets.
    #[must_use]
    pub const fn secrets(&self) -> &Secrets {
        &self.addons.secrets
    }

    /// Returns the names of the services that use each secret, themselves or in a running job.
    #[must_use]
    pub fn secret_users(&self) -> BTreeMap<SecretId, BTreeSet<&str>> {
        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for (_, definition) in self.services().flat_map(Service::active_revisions) {
            for name in definition.secrets() {
                let id = SecretId::new(&definition.role, &name);
                users.entry(id).or_default().insert(definition.name.as_str());
            }
        }
        for job in self.running_jobs() {
            for name in job.work.iter().flat_map(|work| work.secrets()) {
                users
                    .entry(SecretId::new(&job.role, name))
                    .or_default()
                    .insert(job.service.as_str());
            }
        }
        users
    }

    /// Returns the versions that one instance, or all, get on one of a service's active revisions.
    #[must_use]
    pub fn secrets_of_revision(
        &self,
        service: &Service,
        (revision, definition): (u64, &Definition),
        only: Option<u32>,
    ) -> Vec<&Secret> {
        let find = |name: &String| {
            let id = SecretId::new(&definition.role, name);
            match service.pinned_secrets(revision).and_then(|pins| pins.get(name)) {
                Some(version) => self.addons.secrets.earlier.get(&(id, *version)),
                None => self.addons.secrets.current.get(&id),
            }
        };
        definition.task_secrets(only).iter().filter_map(find).collect()
    }

    /// Returns the secrets of a task, if it is an instance that should run on this agent. They
    /// follow from the service's definition, and never from what a framework has put in a task.
    #[must_use]
    pub fn secrets_of_task(
        &self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<Vec<&Secret>> {
        self.task(framework_id, task_id).filter(|it| it.agent_id == *agent_id && !it.is_ended())?;
        let service = self.service_of(framework_id)?;
        let (index, revision) = service.parse_task_id(task_id)?;
        let revision = service.active_revisions().find(|(number, _)| *number == revision)?;
        Some(self.secrets_of_revision(service, revision, Some(index)))
    }

    /// Returns the secrets of a job, if this agent should be working on it now.
    #[must_use]
    pub fn secrets_of_job(&self, agent_id: &AgentId, id: JobId) -> Option<Vec<&Secret>> {
        let agent = self.agent(agent_id)?;
        if let Some(work) = self.find_probe(agent, id.0) {
            let find =
                |name: &String| self.addons.secrets.current.get(&SecretId::new(&work.role, name));
            return Some(work.secrets().filter_map(find).collect());
        }
        let job = self.find_job(id).filter(|job| job.agent == agent.checkpoint_id)?;
        let find = |name: &String| self.addons.secrets.current.get(&SecretId::new(&job.role, name));
        let mut secrets: Vec<_> = job.current_work()?.secrets().filter_map(find).collect();
        if let Some(service) = self.service(&job.service).filter(|_| job.runs_restore_command()) {
            let files = service.target(job.index).1.files.iter();
            let names =
                files.filter_map(|it| Some(secret_of_instance(it.content.secret()?, job.index)));
            secrets.extend(names.filter_map(|name| find(&name)));
        }
        Some(secrets)
    }

    /// Checks that a role has a secret, and that it is text if that is needed.
    ///
    /// # Errors
    /// Names the secret, without revealing whether another role has one of this name.
    pub fn check_secret(
        &self,
        role: &Role,
        name: &str,
        needs_text: bool,
    ) -> Result<(), ServiceRefusal> {
        let code = match self.addons.secrets.current.get(&SecretId::new(role, name)) {
            None => Code::UnknownSecret(role.clone(), name.to_owned()),
            Some(secret) if needs_text && !secret.is_text => Code::BinarySecret(name.to_owned()),
            Some(_) => return Ok(()),
        };
        Err(ServiceRefusal::Invalid(code.into()))
    }

    pub(super) fn check_secrets(&self, definition: &Definition) -> Result<(), ServiceRefusal> {
        let mut written = definition.secret_patterns();
        written.extend(definition.backup.iter().flat_map(BackupPolicy::secrets));
        if written.len() > PER_SERVICE_MAX {
            let code = Code::TooManySecrets(written.len(), PER_SERVICE_MAX);
            return Err(ServiceRefusal::Invalid(code.into()));
        }
        let check =
            |name: &String| self.check_secret(&definition.role, name, definition.needs_text(name));
        definition.secrets().iter().try_for_each(check)
    }

    pub(crate) fn change_secret(
        &mut self,
        now: Moment,
        command: &SecretCommand,
    ) -> Result<Response, Rejection> {
        match command {
            SecretCommand::Set { id, value, fingerprints, is_text } => {
                let version = self.addons.secrets.current.get(id).map_or(1, |old| old.version + 1);
                let (id, value, is_text) = (id.clone(), value.clone(), *is_text);
                let secret = Secret { id, version, value, is_text, updated_at: now.wall };
                self.set_secret(secret, fingerprints)
            }
            SecretCommand::Delete(id) | SecretCommand::ForceDelete(id) => {
                let refuse = |refusal| Rejection::Secret { id: id.clone(), refusal };
                let found = self.addons.secrets.current.get(id);
                let version = found.ok_or_else(|| refuse(SecretRefusal::Unknown))?.version;
                if let Some(user) = self.secret_users().get(id).and_then(BTreeSet::first) {
                    return Err(refuse(SecretRefusal::InUse((*user).to_owned())));
                }
                if matches!(command, SecretCommand::Delete(_))
                    && let Some(backup) = self.backup_with_password(&id.role, &id.name)
                {
                    return Err(refuse(SecretRefusal::OpensBackups(backup.service.clone())));
                }
                self.drop_unpinned_secrets();
                self.addons.secrets.current.remove_mut(id);
                Ok(response(ServiceChange::Deleted, version, Vec::new()))
            }
            SecretCommand::Rekey(values) => {
                for value in values {
                    self.addons.secrets.rekey(value);
                    self.rekey_jobs(value);
                    self.rekey_driver_secret(value);
                }
                Ok(Response::Done)
            }
        }
    }

    fn set_secret(
        &mut self,
        new: Secret,
        fingerprints: &[RawMessage],
    ) -> Result<Response, Rejection> {
        let (id, version) = (new.id.clone(), new.version);
        let refuse = |refusal| Rejection::Secret { id: id.clone(), refusal };
        let Some(old) = self.addons.secrets.current.get(&id) else {
            if self.addons.secrets.current.size() >= SECRETS_MAX {
                return Err(refuse(SecretRefusal::TooMany(SECRETS_MAX)));
            }
            let count =
                || self.addons.secrets.current.keys().filter(|it| it.role == id.role).count() + 1;
            self.check_share(&id.role, (SharedLimit::Secrets, SECRETS_MAX), count)?;
            self.addons.secrets.push(new);
            return Ok(response(ServiceChange::Created, version, Vec::new()));
        };
        let is_equal = |it: &&Secret| it.id == id && fingerprints.contains(&it.value.fingerprint);
        if is_equal(&old) {
            return Ok(response(ServiceChange::Unchanged, old.version, Vec::new()));
        }
        let equal =
            self.addons.secrets.earlier.values().filter(is_equal).map(|it| it.version).collect();
        // Changes go to a copy, because a later service may refuse.
        let (mut services, mut lines) = (self.addons.services.clone(), Vec::new());
        for service in self.services().filter(|it| it.lifecycle == Lifecycle::Active) {
            let (name, definition) = (service.name().to_owned(), &service.definition);
            if !new.is_text && definition.role == id.role && definition.needs_text(&id.name) {
                return Err(refuse(SecretRefusal::NotText(name)));
            }
            if !service.active_revisions().any(|(_, it)| it.gives_tasks(&id)) {
                continue;
            }
            let mut changed = service.clone();
            if let Err(refusal) = changed.follow_secret(self, old, &equal) {
                return Err(Rejection::Service { name, refusal });
            }
            if changed.revision != service.revision {
                lines.push(Code::SecretRollsOut(name.clone(), changed.revision).into());
            }
            services.insert_mut(name, Arc::new(changed));
        }
        self.addons.services = services;
        self.addons.secrets.push(new);
        self.drop_unpinned_secrets();
        Ok(response(ServiceChange::Updated, version, lines))
    }

    /// Drops the earlier versions that no instance can start with any more.
    pub(crate) fn drop_unpinned_secrets(&mut self) {
        if self.addons.secrets.earlier.is_empty() {
            return;
        }
        let mut unpinned: BTreeSet<_> = self.addons.secrets.earlier.keys().cloned().collect();
        for service in self.services() {
            for (revision, definition) in service.active_revisions() {
                for (name, version) in service.pinned_secrets(revision).into_iter().flatten() {
                    unpinned.remove(&(SecretId::new(&definition.role, name), *version));
                }
            }
        }
        for key in &unpinned {
            self.addons.secrets.earlier.remove_mut(key);
        }
    }
}
