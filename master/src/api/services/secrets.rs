//! The endpoints of secrets. A value is encrypted here, before it becomes part of a command, and
//! no error quotes the request's body.

use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use resources::types::role::Role;
use schema::{RekeyResponse, SecretResponse, SecretStatus, SecretUpdate, SetSecret};

use super::draft::try_on;
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, rules};
use crate::auth::Action;
use crate::leader::{Consistency, View};
use crate::state::State;
use crate::state::command::{Code, CommandKind, Rejection, level};
use crate::state::services::Service;
use crate::state::services::definition::check_name;
use crate::state::services::secrets::{SecretCommand, SecretId, SecretRefusal, VALUE_BYTES_MAX};

/// The number of values in one command of a rotation, so that it fits a log entry.
const REKEY_BATCH: usize = 8;

pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (viewer, users) = (app.viewer(request), view.state.secret_users());
    let all = view.state.secrets().current();
    let visible = all.filter(|it| viewer.may(Action::ViewSecret, Some(it.id.role.as_str())));
    let secrets = visible.map(|secret| SecretStatus {
        name: secret.id.name.clone(),
        role: secret.id.role.to_string(),
        version: secret.version,
        updated_at: unversioned::seconds(secret.updated_at),
        key_id: secret.value.key_id.clone(),
        used_by: users.get(&secret.id).into_iter().flatten().map(ToString::to_string).collect(),
    });
    respond::json(request, &secrets.collect::<Vec<_>>())
}

pub(crate) async fn set(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (id, plain) = parse(&request.bytes().await?)?;
    rules::check_allowed(app, [&id.role])?;
    authorize(app, request, &id.role)?;
    app.check_level(level::SECRETS)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    authorize_users(app, request, &view.state, &id)?;
    let keys = app.keyring().await;
    let unusable = |reason| key_error(app, request, &id, reason);
    if !request.flag("force")? {
        // With the wrong key, this leader would store a value that no other master can decrypt.
        keys.check(view.state.secrets().current()).map_err(unusable)?;
    }
    let command = SecretCommand::Set {
        id: id.clone(),
        value: keys.encrypt(&id, &plain).map_err(unusable)?,
        fingerprints: keys.fingerprints(&id, &plain),
        is_text: str::from_utf8(&plain).is_ok_and(|text| !text.contains('\0')),
    };
    change(app, request, &view, &id, command).await
}

/// Returns the command that copies a secret to a service's backup password, if the caller may set
/// that. A job whose new password is missing, binary or undecryptable reports that itself.
pub(super) async fn new_password(
    app: &App,
    request: &ApiRequest,
    state: &State,
    service: &str,
    new: &str,
) -> Option<SecretCommand> {
    let service = state.service(service).filter(|_| state.level() >= level::ONE_VIEW)?;
    let (role, policy) = (&service.definition.role, service.definition.backup.as_ref()?);
    let (id, new) = (SecretId::new(role, &policy.password), SecretId::new(role, new));
    authorize(app, request, role).and_then(|()| authorize_users(app, request, state, &id)).ok()?;
    let keys = app.keyring().await;
    let plain =
        keys.decrypt(&new, &state.secrets().current().find(|it| it.id == new)?.value).ok()?;
    let (value, fingerprints) = (keys.encrypt(&id, &plain).ok()?, keys.fingerprints(&id, &plain));
    Some(SecretCommand::Set { id, value, fingerprints, is_text: true })
}

fn parse(body: &[u8]) -> Result<(SecretId, Vec<u8>), ApiError> {
    const FORM: &str = "Expecting a JSON object with the strings 'name', 'role' and 'value_base64'";
    let body: SetSecret = negotiate::json_object(body).map_err(|_| ApiError::bad_request(FORM))?;
    check_name(&body.name).map_err(|rule| ApiError::invalid("name", rule))?;
    let id = SecretId { role: rules::owner_role(&body.role)?, name: body.name };
    // The `base64` program wraps its lines.
    let value = BASE64_STANDARD.decode(body.value_base64.replace(['\r', '\n'], ""));
    let value = value.map_err(|_| ApiError::bad_request("Expecting base64 in 'value_base64'"))?;
    if value.len() > VALUE_BYTES_MAX {
        let text = format!("The value has {} bytes; the limit is {VALUE_BYTES_MAX}", value.len());
        return Err(ApiError::bad_request(text));
    }
    // An unset variable or a failed command in a pipe must not roll out an empty password.
    if matches!(value.as_slice(), b"" | b"\n" | b"\r\n") {
        return Err(ApiError::bad_request("The value is empty"));
    }
    Ok((id, value))
}

pub(crate) async fn delete(
    app: &App,
    request: &ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    check_name(name).map_err(|rule| ApiError::NotFound(format!("No such secret: {rule}")))?;
    let role = request.query()?.get("role");
    let role = role.ok_or_else(|| ApiError::bad_request("Expecting the parameter 'role'"))?;
    let id = SecretId::new(&rules::owner_role(role)?, name);
    authorize(app, request, &id.role)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let delete =
        if request.flag("force")? { SecretCommand::ForceDelete } else { SecretCommand::Delete };
    change(app, request, &view, &id, delete(id.clone())).await
}

async fn change(
    app: &App,
    request: &ApiRequest,
    view: &View,
    id: &SecretId,
    command: SecretCommand,
) -> Result<Response, ApiError> {
    let (options, kind) = (Options::for_cluster(request)?, CommandKind::Secret(Box::new(command)));
    let dry_run = options.run_mode == RunMode::DryRun;
    request.set_command(&kind);
    let response = if dry_run {
        try_on(&mut State::clone(&view.state), view, request, kind)
    } else {
        admin::execute_cluster(app, request, options, kind).await?
    };
    app.services.changed.notify_one();
    let (change, outcome) = super::write::outcome(app, request, response)?;
    let updates = outcome.differences.iter().filter_map(|line| {
        let Code::SecretRollsOut(service, revision) = line.code()? else { return None };
        Some(SecretUpdate { service: service.clone(), revision: *revision })
    });
    let response = SecretResponse {
        name: id.name.clone(),
        role: id.role.to_string(),
        change,
        version: outcome.revision,
        updates: updates.collect(),
        dry_run,
    };
    respond::json(request, &response)
}

/// Encrypts every value under the first key. A repeat continues with those that are left.
pub(crate) async fn rekey(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let dry_run = Options::for_cluster(request)?.run_mode == RunMode::DryRun;
    let view = app.view(request, Consistency::Linearizable).await?;
    let (keys, secrets, mut values) = (app.keyring().await, view.state.secrets(), Vec::new());
    secrets.current().try_for_each(|secret| authorize(app, request, &secret.id.role))?;
    let all = view.state.encrypted_values();
    for (id, old) in all.filter(|(_, it)| keys.ids().next() != Some(&it.key_id)) {
        let new = keys.decrypt(id, old).and_then(|plain| keys.encrypt(id, &plain));
        let new = new.map_err(|reason| key_error(app, request, id, reason))?;
        values.push((id.clone(), old.fingerprint.clone(), new));
    }
    if !dry_run {
        for batch in values.chunks(REKEY_BATCH) {
            let kind = CommandKind::Secret(Box::new(SecretCommand::Rekey(batch.to_vec())));
            admin::propose(app, request, None, Default::default(), kind).await?;
        }
    }
    respond::json(request, &RekeyResponse { rekeyed: values.len(), dry_run })
}

fn authorize(app: &App, request: &ApiRequest, role: &Role) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    Ok(app.config.authorizer.role(principal, Action::ManageSecret, role.as_str())?)
}

/// A value can be a program or a key, so a team sets none for a process that it could not run.
fn authorize_users(
    app: &App,
    request: &ApiRequest,
    state: &State,
    id: &SecretId,
) -> Result<(), ApiError> {
    let (authorizer, principal) = (&app.config.authorizer, request.principal.as_ref());
    let services = state.services().filter(|_| authorizer.is_confined(principal));
    for (_, definition) in services.flat_map(Service::active_revisions) {
        if definition.role == id.role
            && definition.secrets().contains(&id.name)
            && let Some(user) = (definition.acl_users().into_iter())
                .find(|user| authorizer.task(principal, &id.role, user).is_err())
        {
            return Err(ApiError::Forbidden(format!(
                "service '{}' uses this secret and runs as '{user}', which the team may not",
                definition.name
            )));
        }
    }
    Ok(())
}

fn key_error(app: &App, request: &ApiRequest, id: &SecretId, reason: String) -> ApiError {
    let rejection = Rejection::Secret { id: id.clone(), refusal: SecretRefusal::Key(reason) };
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
}
