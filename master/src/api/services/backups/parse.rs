//! Resolves the names in the request for a job. Anything in a role that the caller may not view is
//! reported as missing.

use std::collections::BTreeSet;

use agent_protocol::transfer::JobId;
use resources::types::id::AgentId;
use resources::types::role::Role;
use resources::types::truncate;
use schema::{KeptCopy, ServiceBackup, StartBackupJob};
use serde_json::json;

use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::auth::{Action, Viewer};
use crate::leader::View;
use crate::services::file;
use crate::state::command::backup::{DataSource, JobAction, JobRequest, RestoreRequest};
use crate::state::services::definition::check_name;

/// The limit of a service file.
const VOLUMES_MAX: usize = 32;
/// The listed backups of one instance.
const DELETED_MAX: usize = 1_000;

pub(super) struct Parser<'a> {
    pub(super) view: &'a View,
    pub(super) viewer: Viewer<'a>,
    pub(super) overrides_budget: bool,
}

impl Parser<'_> {
    pub(super) fn parse(&self, body: StartBackupJob) -> Result<JobRequest, ApiError> {
        let overrides_budget = self.overrides_budget;
        match body {
            StartBackupJob::Backup { instance } => self.on_instance(&instance, JobAction::Backup),
            StartBackupJob::Verify { backup_id } => {
                self.on_backup(backup_id, JobAction::Verify(JobId(backup_id)))
            }
            StartBackupJob::Delete { backup_ids, keep_data } => {
                let first = *backup_ids
                    .first()
                    .filter(|_| backup_ids.len() <= DELETED_MAX)
                    .ok_or_else(|| {
                        ApiError::bad_request(format!("Expecting 1 to {DELETED_MAX} 'backup_ids'"))
                    })?;
                let backups = backup_ids.into_iter().map(JobId).collect();
                self.on_backup(
                    first,
                    JobAction::Delete {
                        backups,
                        keeps_data: keep_data,
                        is_forced: overrides_budget,
                    },
                )
            }
            StartBackupJob::RestoreService { service, backup_id, machine_is_off: recovers } => {
                let backup = backup_id.map(JobId);
                self.on_service(&service, JobAction::RestoreService { backup, recovers })
            }
            StartBackupJob::Rekey { service, new_password } => self
                .on_service(&service, JobAction::Rekey(truncate::text(&new_password).to_string())),
            StartBackupJob::Restore { instance, backup_id, upload, to } => {
                let (source, target) = (source(backup_id, upload)?, agent("to", to)?);
                self.on_instance(&instance, |index| {
                    JobAction::Restore(RestoreRequest { index, source, target, overrides_budget })
                })
            }
            StartBackupJob::Recover { instance, backup_id, upload, to, machine_is_off } => {
                let (source, target) = (source(backup_id, upload)?, agent("to", to)?);
                self.on_instance(&instance, |index| JobAction::Recover {
                    restore: RestoreRequest { index, source, target, overrides_budget },
                    is_confirmed: machine_is_off,
                })
            }
            StartBackupJob::Keep { instance, copy } => {
                self.on_instance(&instance, |index| match copy {
                    KeptCopy::Recovered => JobAction::KeepRecovered(index),
                    KeptCopy::Returned => JobAction::KeepReturned { index, overrides_budget },
                })
            }
            StartBackupJob::Clone { service, role, name, backup_id } => {
                self.clone_service(&service, role.as_deref(), name, backup_id.map(JobId))
            }
            StartBackupJob::Scan { service, role, mut backup, agent_id } => {
                ignore_unknown_keys(&mut backup);
                valid_name("service", &service)?;
                let policy = file::parse_backup(&json!({"backup": backup}).to_string());
                let policy = policy.map_err(|error| ApiError::bad_request(error.message))?;
                let repository = policy.repository(service.clone());
                let action = JobAction::Scan { repository, agent_id: agent("agent_id", agent_id)? };
                Ok(self.request(&service, &rules::owner_role(&role)?, action))
            }
            _ => Err(ApiError::bad_request("This kind of job is not supported")),
        }
    }

    fn request(&self, service: &str, role: &Role, action: JobAction) -> JobRequest {
        self.view.job_request(service.to_owned(), role.clone(), action)
    }

    fn on_backup(&self, id: u64, action: JobAction) -> Result<JobRequest, ApiError> {
        let found = self.view.state.find_backup(JobId(id));
        let found = found.filter(|it| self.viewer.can_view_role(it.role.as_str()));
        let text = format!("There is no backup {id}; see `holdfast backup list`");
        let backup = found.ok_or(ApiError::NotFound(text))?;
        Ok(self.request(&backup.service, &backup.role, action))
    }

    fn on_service(&self, name: &str, action: JobAction) -> Result<JobRequest, ApiError> {
        let role = self.view.state.service(name).map(|it| &it.definition.role);
        let text = format!("There is no service '{}'", truncate::text(name));
        let role = role.filter(|it| self.viewer.can_view_role(it.as_str()));
        Ok(self.request(name, role.ok_or(ApiError::NotFound(text))?, action))
    }

    fn on_instance(
        &self,
        instance: &str,
        action: impl FnOnce(u32) -> JobAction,
    ) -> Result<JobRequest, ApiError> {
        let service = instance.rsplit_once('-').and_then(|it| self.view.state.service(it.0));
        let service = service.filter(|it| self.viewer.can_view_role(it.definition.role.as_str()));
        let Some((service, index)) = service.zip(service.and_then(|it| it.index_of(instance)))
        else {
            return Err(ApiError::NotFound(format!(
                "There is no instance '{}'; instances are named like 'db-0'",
                truncate::text(instance)
            )));
        };
        Ok(self.request(service.name(), &service.definition.role, action(index)))
    }

    fn clone_service(
        &self,
        service: &str,
        role: Option<&str>,
        name: String,
        backup: Option<JobId>,
    ) -> Result<JobRequest, ApiError> {
        valid_name("service", service)?;
        valid_name("name", &name)?;
        let state = &self.view.state;
        let role = role.or_else(|| Some(state.service(service)?.definition.role.as_str()));
        let stored = state.catalogs().map(|it| &it.definition).filter(|it| it.name == service);
        let roles: BTreeSet<&Role> = stored.map(|it| &it.role).collect();
        let chosen = backup.and_then(|id| state.find_backup(id)).map(|it| &**it);
        let mut found = roles
            .into_iter()
            .filter(|it| role.is_none_or(|role| role == it.as_str()))
            .filter(|it| self.viewer.can_view_role(it.as_str()))
            .filter_map(|it| state.backed_up_definition(it, service, chosen))
            .filter(|it| self.viewer.may_in(Action::ViewTask, Some(it.acl_user()), Some(&it.role)));
        let text = format!("Service '{service}' has no backup; see `holdfast backup list`");
        let stored = found.next().ok_or(ApiError::NotFound(text))?;
        if found.next().is_some() {
            let text = format!("Several roles have backups of '{service}'; choose one with --role");
            return Err(ApiError::bad_request(text));
        }
        // A scan has read this from a repository, so it must pass the checks of a file.
        let mut renamed = file::render(&stored);
        renamed.name = name;
        let definition = file::parse(&json!(renamed).to_string()).map_err(|error| {
            ApiError::bad_request(format!("The backup's definition is invalid: {}", error.message))
        })?;
        let action = JobAction::Clone { definition: Box::new(definition), backup };
        Ok(self.request(service, &stored.role, action))
    }
}

fn valid_name(key: &str, name: &str) -> Result<(), ApiError> {
    check_name(name).map_err(|rule| ApiError::bad_request(format!("Invalid '{key}': {rule}")))
}

fn agent(key: &'static str, id: Option<String>) -> Result<Option<AgentId>, ApiError> {
    id.as_ref().map(AgentId::parse).transpose().map_err(|error| ApiError::invalid(key, error))
}

fn source(backup_id: Option<u64>, upload: Vec<String>) -> Result<DataSource, ApiError> {
    upload.iter().try_for_each(|name| valid_name("upload", name))?;
    match (backup_id, upload.len()) {
        (None, 0) => Ok(DataSource::Newest),
        (Some(id), 0) => Ok(DataSource::Backup(JobId(id))),
        (None, ..=VOLUMES_MAX) => Ok(DataSource::Upload(upload.into_iter().collect())),
        _ => Err(ApiError::bad_request(format!(
            "Expecting either 'backup_id' or up to {VOLUMES_MAX} names in 'upload'"
        ))),
    }
}

/// Releases accept a scan with unknown keys, although a service file refuses them.
fn ignore_unknown_keys(backup: &mut ServiceBackup) {
    let ServiceBackup { password, access_key, secret_key, keep, unknown, .. } = backup;
    let secrets = access_key.iter_mut().chain(secret_key).chain([password]);
    let nested = secrets.map(|it| &mut it.unknown).chain(keep.as_mut().map(|it| &mut it.unknown));
    for keys in nested.chain([unknown]) {
        if let Some((key, _)) = std::mem::take(keys).pop_first() {
            tracing::warn!(key = %truncate::text(&key), "a scan ignores an unknown key");
        }
    }
}
