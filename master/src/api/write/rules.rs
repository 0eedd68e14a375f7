//! Executes a cluster-wide rule: validates it, checks the permission and proposes it. Success is
//! 200 with an empty body.

use axum::body::Body;
use axum::response::Response;
use proto::mesos::v1::master::call::GuardRole;
use resources::types::role::Role;

use super::{dry_run, execute};
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::audit_buffer::AuditMode;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::auth::{Action, Forbidden};
use crate::leader::{Mutation, Request};
use crate::state::Rule;
use crate::state::reservations::owner_guard::GuardUpdate;

/// Executes and audits a rule. `permitted` is the authorization result, reported after validation.
pub(crate) async fn set(
    app: &App,
    request: &ApiRequest,
    rule: Rule,
    permitted: Result<(), Forbidden>,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let audit_mode = AuditMode::of(&options);
    let outcome = execute_rule(app, request, options, rule.clone(), permitted).await;
    app.audit_buffer.record_rule(request, audit_mode, &rule, outcome.as_ref().err());
    outcome
}

async fn execute_rule(
    app: &App,
    request: &ApiRequest,
    options: Options,
    rule: Rule,
    permitted: Result<(), Forbidden>,
) -> Result<Response, ApiError> {
    // A dry run reports validation errors among its failing checks.
    if options.run_mode == RunMode::Real {
        rule.check_form().map_err(|rejection| {
            ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
        })?;
    }
    permitted?;
    app.check_level(rule.required_level())?;
    let proposed = Request::new(request.caller(options.key), Mutation::SetRule(rule));
    if options.run_mode == RunMode::DryRun {
        return dry_run::answer(app, request, &proposed).await;
    }
    execute::call_leader(app, request, || app.handle.execute(proposed.clone())).await?;
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// GUARD_ROLE.
pub(crate) async fn guard(
    app: &App,
    request: &ApiRequest,
    call: &GuardRole,
) -> Result<Response, ApiError> {
    let role = owner_role(&call.role)?;
    check_allowed(app, [&role])?;
    let principal = request.principal.as_ref();
    let permitted = if app.config.authorizer.may(principal, Action::GuardRole, Some(role.as_str()))
    {
        Ok(())
    } else {
        Err(Forbidden::of(principal, "guard", &format!("role '{role}'")))
    };
    let update = GuardUpdate { role, is_guarded: call.guarded };
    set(app, request, Rule::Guard(update), permitted).await
}

/// Parses a role that can own reservations, which excludes `*`.
pub(crate) fn owner_role(name: &str) -> Result<Role, ApiError> {
    match Role::parse(name) {
        Ok(role) if role == Role::star() => {
            Err(ApiError::bad_request("Nothing is reserved for role '*'"))
        }
        Ok(role) => Ok(role),
        Err(invalid) => Err(ApiError::bad_request(invalid.to_string())),
    }
}

/// Checks roles against the `--roles` whitelist.
pub(crate) fn check_allowed<'a>(
    app: &App,
    roles: impl IntoIterator<Item = &'a Role>,
) -> Result<(), ApiError> {
    let Some(whitelist) = &app.config.whitelist else { return Ok(()) };
    match roles.into_iter().find(|role| !whitelist.contains(*role)) {
        Some(role) => Err(ApiError::bad_request(format!("Unknown role '{role}'"))),
        None => Ok(()),
    }
}
