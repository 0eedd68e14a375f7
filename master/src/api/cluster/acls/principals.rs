//! The endpoints of principals. They are for administrators: the callers who may replace the ACLs,
//! and so could give anyone any right already.
//!
//! Masters and agents store only the SHA-256 of a secret. For a principal of libmesos, the masters
//! also keep it encrypted, and only such a principal can authenticate a v0 driver. None of these
//! principals can register an agent. The last administrator cannot be deleted, nor can an owner in
//! a guarded role.
//!
//! A team's principal cannot read flags, `/metrics` or the audit log, and GET_METRICS gives it only
//! the cluster's totals. It does not see frameworks with several roles. If an administrator's
//! service in its role runs as another user, it can neither use `task exec` there nor set that
//! service's secrets. A `run_tasks` rule of the masters that lists the principal or a user
//! restricts the team further, on agents too.

use std::collections::BTreeSet;

use agent_protocol::account::{Account, FileSecret, Rights, check_name};
use agent_protocol::rotated::AGENT_PREFIX;
use axum::response::Response;
use resources::types::id::Principal;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use schema::{
    CreatePrincipal, DRILL_ROLE, FrameworkRights, PrincipalAccess, PrincipalState, PrincipalStatus,
    RotatePrincipal, build,
};
use serde::de::DeserializeOwned;

use super::retired;
use crate::advice::faults;
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::rules;
use crate::auth::{Action, Credentials, Forbidden};
use crate::leader::{Consistency, View};
use crate::state::cluster::principals::{PrincipalAction, PrincipalRefusal, PrincipalUpdate};
use crate::state::command::level;
use crate::state::services::Service;
use crate::state::{Rejection, Rule, State};

/// Maximum number of roles of one principal.
const ROLES_MAX: usize = 16;

pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let accounts = view.state.accounts();
    let status = |name: &Principal, account: Option<&Account>| {
        let rotated_at =
            accounts.rotated.retiring(name).map(|it| Timestamp::from_nanos(it.version));
        build!(PrincipalStatus {
            name: name.to_string(),
            access: match account.map(|it| &it.rights) {
                Some(Rights::Team(_) | Rights::Drill(_) | Rights::Healer) => PrincipalAccess::Team,
                Some(Rights::ReadOnly(_)) => PrincipalAccess::ReadOnly,
                _ if app.config.authorizer.may_replace(Some(name)) => PrincipalAccess::Admin,
                _ => PrincipalAccess::Acls,
            },
            role: account
                .filter(|it| it.rights.role().is_some())
                .map(|it| Vec::from_iter(it.roles().map(Role::as_str)).join(",")),
            state: match account {
                None if rotated_at.is_none() => PrincipalState::File,
                None if name.as_str().starts_with(AGENT_PREFIX) => PrincipalState::Revoked,
                Some(it) if it.digest.is_none() && !has_file_secret(it) => PrincipalState::Revoked,
                Some(it) if accounts.is_suspended(it) => PrincipalState::Suspended,
                None | Some(_) => PrincipalState::Active,
            },
            updated_at: account.map(|it| it.updated_at).or(rotated_at).map(unversioned::seconds),
            services: view.state.services_of(name).map(|it| it.name().to_owned()).collect(),
            drill: account.is_some_and(|it| matches!(it.rights, Rights::Drill(_))),
            heal: account.is_some_and(|it| it.rights == Rights::Healer),
            framework: account.and_then(|it| framework(&view.state, name, it)),
        })
    };
    let created = accounts.current().map(|(name, account)| status(name, Some(account)));
    let in_file = file(app).names().filter(|name| is_in_file(app, name));
    let all: Vec<_> = created.chain(in_file.map(|name| status(name, None))).collect();
    respond::json(request, &all)
}

fn has_file_secret(account: &Account) -> bool {
    account.file_secret == Some(FileSecret::Valid)
}

fn framework(state: &State, name: &Principal, account: &Account) -> Option<FrameworkRights> {
    let Rights::Framework { roles, users } = &account.rights else { return None };
    Some(build!(FrameworkRights {
        roles: roles.iter().map(Role::to_string).collect(),
        users: users.iter().cloned().collect(),
        libmesos: has_file_secret(account) || state.driver_secret(name).is_some(),
    }))
}

pub(super) fn check_authenticated(request: &ApiRequest) -> Result<(), ApiError> {
    if request.principal.is_none() {
        return Err(ApiError::bad_request(
            "The masters do not authenticate their clients, so a principal would have no effect; \
             start them with --authenticate-http and --credentials",
        ));
    }
    Ok(())
}

pub(crate) async fn create(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let CreatePrincipal { name, role, read_only, admin, drill, heal, secret_sha256, .. } =
        body(request).await?;
    check_name(&name).map_err(|rule| ApiError::invalid("name", rule))?;
    let roles = role.iter().flat_map(|it| it.split(',')).map(rules::owner_role);
    let mut more_roles = roles.collect::<Result<BTreeSet<_>, _>>()?;
    if more_roles.len() > ROLES_MAX {
        return Err(ApiError::invalid("role", format!("expected at most {ROLES_MAX} roles")));
    }
    rules::check_allowed(app, &more_roles)?;
    let rights = match (more_roles.pop_first(), read_only, admin, drill, heal) {
        (Some(role), false, false, false, false) => Rights::Team(role),
        (Some(role), true, false, false, false) => Rights::ReadOnly(role),
        (None, false, true, false, false) => Rights::Admin,
        (None, false, false, true, false) => Rights::Drill(rules::owner_role(DRILL_ROLE)?),
        (None, false, false, false, true) => Rights::Healer,
        _ => {
            let text = "Expecting either 'admin', 'drill', 'heal', or 'role' with or without \
                        'read_only'";
            return Err(ApiError::bad_request(text));
        }
    };
    check_authenticated(request)?;
    let action = PrincipalAction::Create(rights, digest(&secret_sha256)?);
    let name = Principal::new(name);
    set_secret(app, request, PrincipalUpdate { more_roles, ..PrincipalUpdate::new(name, action) })
        .await
}

pub(crate) async fn rotate(
    app: &App,
    request: &mut ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let RotatePrincipal { secret_sha256 } = body(request).await?;
    let (name, digest) = (Principal::new(name), digest(&secret_sha256)?);
    let is_of_agents = name.as_str().starts_with(AGENT_PREFIX);
    if is_from_init(app, &name) {
        return Err(super::frameworks::not_adopted(&name));
    }
    // The files of any other cluster are the operator's, who expects an edit to take effect.
    if !app.config.identities.is_self_managed || !is_of_agents && !is_in_file(app, &name) {
        let update = PrincipalUpdate::new(name, PrincipalAction::Rotate(digest));
        return set_secret(app, request, update).await;
    }
    if is_of_agents {
        let view = app.view(request, Consistency::Linearizable).await?;
        check_agents_are_certified(app, &view.state, &name)?;
    }
    let update = PrincipalUpdate::new(name.clone(), PrincipalAction::RotateInFile(digest));
    let response = change(app, request, Rule::Principal(update.into())).await?;
    if !request.flag("dry_run")? {
        retired::note_rotation(app, name);
    }
    Ok(response)
}

/// Checks that no agent needs its secret, because the masters know the certificates of all.
fn check_agents_are_certified(app: &App, state: &State, name: &Principal) -> Result<(), ApiError> {
    if name.as_str() != AGENT_PREFIX {
        return Err(ApiError::bad_request(
            "An agent gets no new secret; retire those of all agents with `holdfast principal \
             rotate --hosts`",
        ));
    }
    let joined = state.tokens().filter(|it| it.is_joined());
    let certified: BTreeSet<_> = joined.filter_map(|it| it.principal.as_ref()).collect();
    let needs_secret = |it: &Principal| {
        it.as_str().starts_with(AGENT_PREFIX) && file(app).contains(it) && !certified.contains(it)
    };
    match state.agents().find(|it| it.principal.as_ref().is_some_and(needs_secret)) {
        Some(agent) => Err(ApiError::bad_request(format!(
            "The agent on {} needs its secret, because the masters do not know its certificate; \
             first let it join with `holdfast token create --agent {}`",
            agent.info.hostname, agent.id
        ))),
        None => Ok(()),
    }
}

pub(super) async fn set_secret(
    app: &App,
    request: &ApiRequest,
    update: PrincipalUpdate,
) -> Result<Response, ApiError> {
    if is_in_file(app, &update.name) {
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
    let has_file_admin = file(app).names().any(|it| is_in_file(app, it) && is_other_admin(it));
    let is_only_in_file = is_in_file(app, &name) && state.accounts().get(&name).is_none();
    let adopts =
        is_only_in_file && is_from_init(app, &name) && state.level() >= level::SELF_MANAGEMENT;
    if is_only_in_file && !adopts {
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
    let update = PrincipalUpdate { adopts, ..PrincipalUpdate::new(name, action) };
    change(app, request, Rule::Principal(update.into())).await
}

/// Checks that `owner` exists, and may run the services of `name`.
fn check_owner(
    app: &App,
    request: &ApiRequest,
    state: &State,
    name: &Principal,
    owner: &Principal,
) -> Result<(), ApiError> {
    if !is_in_file(app, owner) && state.accounts().get(owner).is_none() {
        return Err(refuse(app, request, owner, PrincipalRefusal::Unknown));
    }
    let authorizer = &app.config.authorizer;
    for old in state.services_of(name) {
        let service = Service { principal: Some(owner.clone()), ..old.clone() };
        if !authorizer.may(Some(owner), Action::ManageService, Some(old.definition.role.as_str()))
            || faults::unauthorized(authorizer, &service).is_some()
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

/// Returns whether the credentials file defines a principal that no account has taken over.
pub(super) fn is_in_file(app: &App, name: &Principal) -> bool {
    file(app).contains(name) && app.config.authorizer.rights(Some(name)).is_none()
}

/// Recognizes a principal of `holdfast init framework` by its rules, one of which keeps it from
/// registering agents.
pub(super) fn is_from_init(app: &App, name: &Principal) -> bool {
    let (authorizer, subject) = (&app.config.authorizer, Some(name));
    is_in_file(app, name)
        && authorizer.is_listed(subject, Action::RegisterFramework)
        && authorizer.is_listed(subject, Action::RegisterAgent)
        && !authorizer.may(subject, Action::RegisterAgent, None)
        && !authorizer.may_replace(subject)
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

pub(super) fn refuse(
    app: &App,
    request: &ApiRequest,
    name: &Principal,
    refusal: PrincipalRefusal,
) -> ApiError {
    let rejection = Rejection::Principal { name: name.to_string(), refusal };
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
}
