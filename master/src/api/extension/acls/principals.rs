//! The endpoints of principals. They are for administrators: the callers who may replace the ACLs,
//! and so could give anyone any right already.

use std::collections::BTreeSet;

use agent_protocol::account::{Account, Rights, check_name};
use axum::response::Response;
use resources::types::id::Principal;
use resources::types::role::Role;
use schema::{
    CreatePrincipal, DRILL_ROLE, PrincipalAccess, PrincipalState, PrincipalStatus, RotatePrincipal,
    build,
};
use serde::de::DeserializeOwned;

use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::rules;
use crate::auth::{Action, Credentials, Forbidden};
use crate::diagnostics;
use crate::leader::{Consistency, View};
use crate::state::cluster::principals::{PrincipalAction, PrincipalRefusal, PrincipalUpdate};
use crate::state::services::Service;
use crate::state::{Rejection, Rule, State};

/// Maximum number of roles of one principal.
const ROLES_MAX: usize = 16;

pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let accounts = view.state.accounts();
    let status = |name: &Principal, account: Option<&Account>| {
        build!(PrincipalStatus {
            name: name.to_string(),
            access: match account.map(|it| &it.rights) {
                Some(Rights::Team(_) | Rights::Drill(_)) => PrincipalAccess::Team,
                Some(Rights::ReadOnly(_)) => PrincipalAccess::ReadOnly,
                _ if app.config.authorizer.may_replace(Some(name)) => PrincipalAccess::Admin,
                _ => PrincipalAccess::Acls,
            },
            role: account
                .filter(|it| it.rights.role().is_some())
                .map(|it| Vec::from_iter(it.roles().map(Role::as_str)).join(",")),
            state: match account {
                None => PrincipalState::File,
                Some(it) if it.digest.is_none() => PrincipalState::Revoked,
                Some(it) if accounts.is_suspended(it) => PrincipalState::Suspended,
                Some(_) => PrincipalState::Active,
            },
            updated_at: account.map(|it| unversioned::seconds(it.updated_at)),
            services: view.state.services_of(name).map(|it| it.name().to_owned()).collect(),
            drill: account.is_some_and(|it| matches!(it.rights, Rights::Drill(_))),
        })
    };
    let created = accounts.current().map(|(name, account)| status(name, Some(account)));
    let all: Vec<_> = created.chain(file(app).names().map(|name| status(name, None))).collect();
    respond::json(request, &all)
}

pub(crate) async fn create(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let CreatePrincipal { name, role, read_only, admin, drill, secret_sha256, .. } =
        body(request).await?;
    check_name(&name).map_err(|rule| ApiError::invalid("name", rule))?;
    let roles = role.iter().flat_map(|it| it.split(',')).map(rules::owner_role);
    let mut more_roles = roles.collect::<Result<BTreeSet<_>, _>>()?;
    if more_roles.len() > ROLES_MAX {
        return Err(ApiError::invalid("role", format!("expected at most {ROLES_MAX} roles")));
    }
    rules::check_allowed(app, &more_roles)?;
    let rights = match (more_roles.pop_first(), read_only, admin, drill) {
        (Some(role), false, false, false) => Rights::Team(role),
        (Some(role), true, false, false) => Rights::ReadOnly(role),
        (None, false, true, false) => Rights::Admin,
        (None, false, false, true) => Rights::Drill(rules::owner_role(DRILL_ROLE)?),
        _ => {
            let text = "Expecting either 'admin', 'drill', or 'role' with or without 'read_only'";
            return Err(ApiError::bad_request(text));
        }
    };
    if request.principal.is_none() {
        return Err(ApiError::bad_request(
            "The masters do not authenticate their clients, so a principal would have no effect; \
             start them with --authenticate-http and --credentials",
        ));
    }
    let action = PrincipalAction::Create(rights, digest(&secret_sha256)?);
    let name = Principal::new(name);
    set_secret(app, request, PrincipalUpdate { name, action, more_roles }).await
}

pub(crate) async fn rotate(
    app: &App,
    request: &mut ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let RotatePrincipal { secret_sha256 } = body(request).await?;
    let action = PrincipalAction::Rotate(digest(&secret_sha256)?);
    set_secret(app, request, PrincipalUpdate::new(Principal::new(name), action)).await
}

async fn set_secret(
    app: &App,
    request: &ApiRequest,
    update: PrincipalUpdate,
) -> Result<Response, ApiError> {
    if file(app).contains(&update.name) {
        return Err(refuse(app, request, &update.name, PrincipalRefusal::InFile));
    }
    change(app, request, Rule::Principal(update.into())).await
}

pub(crate) async fn delete(
    app: &App,
    request: &ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let name = Principal::new(name);
    let new_owner = request.query()?.get("new_owner").cloned().map(Principal::new);
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let is_other_admin =
        |it: &Principal| *it != name && app.config.authorizer.may_replace(Some(it));
    let has_file_admin = file(app).names().any(is_other_admin);
    if file(app).contains(&name) && state.accounts().get(&name).is_none() {
        let keeps_admin =
            has_file_admin || state.accounts().current().any(|it| is_other_admin(it.0));
        let refusal =
            if keeps_admin { PrincipalRefusal::InFile } else { PrincipalRefusal::LastAdmin };
        return Err(refuse(app, request, &name, refusal));
    }
    if let Some(owner) = &new_owner {
        check_owner(app, request, &state, &name, owner)?;
    }
    let caller = request.principal.clone();
    let action = PrincipalAction::Delete { new_owner, caller, has_file_admin };
    change(app, request, Rule::Principal(PrincipalUpdate::new(name, action).into())).await
}

/// Checks that `owner` exists, and may run the services of `name`.
fn check_owner(
    app: &App,
    request: &ApiRequest,
    state: &State,
    name: &Principal,
    owner: &Principal,
) -> Result<(), ApiError> {
    if !file(app).contains(owner) && state.accounts().get(owner).is_none() {
        return Err(refuse(app, request, owner, PrincipalRefusal::Unknown));
    }
    let authorizer = &app.config.authorizer;
    for old in state.services_of(name) {
        let service = Service { principal: Some(owner.clone()), ..old.clone() };
        if !authorizer.may(Some(owner), Action::ManageService, Some(old.definition.role.as_str()))
            || diagnostics::unauthorized(authorizer, &service).is_some()
        {
            return Err(refuse(
                app,
                request,
                name,
                PrincipalRefusal::UnfitOwner(old.name().into()),
            ));
        }
    }
    Ok(())
}

pub(super) async fn change(
    app: &App,
    request: &ApiRequest,
    rule: Rule,
) -> Result<Response, ApiError> {
    let response = rules::set(app, request, rule, Ok(())).await?;
    // The change holds on this master before the caller learns of it.
    app.config.authenticator.principals().replace(&app.handle.accounts().borrow());
    app.services.changed.notify_one();
    Ok(respond::or_done(response))
}

fn file(app: &App) -> &Credentials {
    app.config.authenticator.principals().file()
}

pub(super) fn authorize(app: &App, request: &ApiRequest) -> Result<(), Forbidden> {
    let principal = request.principal.as_ref();
    let denied =
        || Forbidden::of(principal, "manage", "principals or teams; that needs 'manage_acls'");
    app.config.authorizer.may_replace(principal).then_some(()).ok_or_else(denied)
}

pub(super) async fn body<T: DeserializeOwned>(request: &mut ApiRequest) -> Result<T, ApiError> {
    negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid body: {error}")))
}

fn digest(text: &str) -> Result<String, ApiError> {
    let is_valid = text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit());
    let invalid = || ApiError::invalid("secret_sha256", "expected 64 hexadecimal digits");
    is_valid.then(|| text.to_ascii_lowercase()).ok_or_else(invalid)
}

fn refuse(
    app: &App,
    request: &ApiRequest,
    name: &Principal,
    refusal: PrincipalRefusal,
) -> ApiError {
    let rejection = Rejection::Principal { name: name.to_string(), refusal };
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
}
