//! Creates and changes the principals of frameworks. No error quotes a secret.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use agent_protocol::account::{Rights, check_name};
use axum::response::Response;
use edge::auth::user::UserSpec;
use resources::types::id::Principal;
use resources::types::role::Role;
use resources::types::truncate;
use schema::SetFrameworkPrincipal;

use super::principals::{
    authorize, change, check_authenticated, is_from_init, is_in_file, refuse, set_secret,
};
use crate::api::app::App;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::rules;
use crate::auth::secret_digest;
use crate::leader::Consistency;
use crate::state::cluster::principals::{
    PrincipalAction, PrincipalRefusal, PrincipalUpdate, driver_secret_id,
};
use crate::state::{Rule, State};

/// Maximum size of a principal's roles and users together. All accounts share one snapshot row.
const NAMES_BYTES_MAX: usize = 512;
const SECRET_BYTES: RangeInclusive<usize> = 22..=256;
const FORM: &str = "Expecting the lists 'roles' and 'users' with a 'secret' for a new principal, \
                    or only lists, or only a 'secret'";

pub(crate) async fn set(
    app: &App,
    request: &mut ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let body = negotiate::json_object(&request.bytes().await?);
    let SetFrameworkPrincipal { roles, users, secret, libmesos, .. } =
        body.map_err(|_| ApiError::bad_request(FORM))?;
    check_name(name).map_err(|rule| ApiError::invalid("name", rule))?;
    check_authenticated(request)?;
    let name = Principal::new(name);
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let current = || current(app, &state, &name).map_err(|it| refuse(app, request, &name, it));
    let Some(secret) = secret else {
        let adopts = is_from_init(app, &name);
        let (roles, users) = match (roles, users) {
            (None, None) => return Err(ApiError::bad_request(FORM)),
            _ if libmesos => return Err(ApiError::invalid("libmesos", "needs a new 'secret'")),
            (Some(roles), Some(users)) if adopts => (roles, users),
            _ if adopts => return Err(not_adopted(&name)),
            (roles, users) => {
                current().map(|old| (roles.unwrap_or(old.0), users.unwrap_or(old.1)))?
            }
        };
        let action = PrincipalAction::Redefine(rights(app, &roles, users)?);
        let update = PrincipalUpdate { adopts, ..PrincipalUpdate::new(name, action) };
        return change(app, request, Rule::Principal(update.into())).await;
    };
    if !SECRET_BYTES.contains(&secret.len()) {
        return Err(ApiError::invalid("secret", "expected from 22 to 256 random characters"));
    }
    let digest = secret_digest(&secret);
    let action = match (roles, users) {
        _ if is_from_init(app, &name) => return Err(not_adopted(&name)),
        (Some(roles), Some(users)) => PrincipalAction::Create(rights(app, &roles, users)?, digest),
        (None, None) => current().map(|_| PrincipalAction::Rotate(digest))?,
        _ => return Err(ApiError::bad_request(FORM)),
    };
    let mut update = PrincipalUpdate::new(name, action);
    if libmesos {
        let (keys, id) = (app.keyring().await, driver_secret_id(&update.name));
        // With the wrong key, this leader would store a value that no other master can decrypt.
        let checked = keys.check(state.secrets().current());
        let encrypted = checked.and_then(|()| keys.encrypt(&id, secret.as_bytes()));
        update.driver_secret = Some(encrypted.map_err(|it| ApiError::invalid("libmesos", it))?);
    }
    set_secret(app, request, update).await
}

pub(super) fn not_adopted(name: &Principal) -> ApiError {
    ApiError::bad_request(format!(
        "Principal '{name}' is from `holdfast init framework`; first state all its rights with \
         `holdfast principal update {name} --role ROLE,... --user USER,...`"
    ))
}

/// Returns the roles and users of a framework's principal.
fn current(
    app: &App,
    state: &State,
    name: &Principal,
) -> Result<(Vec<String>, Vec<String>), PrincipalRefusal> {
    match state.accounts().get(name).map(|it| &it.rights) {
        _ if is_in_file(app, name) => Err(PrincipalRefusal::InFile),
        Some(Rights::Framework { roles, users }) => {
            Ok((roles.iter().map(Role::to_string).collect(), users.iter().cloned().collect()))
        }
        Some(_) => Err(PrincipalRefusal::NoFramework),
        None => Err(PrincipalRefusal::Unknown),
    }
}

fn rights(app: &App, roles: &[String], users: Vec<String>) -> Result<Rights, ApiError> {
    let bytes: usize = roles.iter().chain(&users).map(|it| it.len() + 1).sum();
    if roles.is_empty() || users.is_empty() || bytes > NAMES_BYTES_MAX {
        return Err(ApiError::bad_request(format!(
            "Expecting at least one role and one user, in at most {NAMES_BYTES_MAX} bytes"
        )));
    }
    let roles: Result<BTreeSet<_>, _> = roles.iter().map(|it| Role::parse(it.as_str())).collect();
    let roles = roles.map_err(|error| ApiError::invalid("roles", error))?;
    rules::check_allowed(app, &roles)?;
    for user in &users {
        let invalid = |it| ApiError::invalid("users", format!("'{}' {it}", truncate::text(user)));
        UserSpec::parse(user).map_err(invalid)?;
    }
    Ok(Rights::Framework { roles, users: users.into_iter().collect() })
}
