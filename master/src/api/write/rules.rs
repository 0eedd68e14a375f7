//! Executes a cluster-wide rule: validates it, checks the permission and proposes it. Success is
//! 200 with an empty body.

use axum::body::Body;
use axum::response::Response;
use proto::mesos::v1::master::call::GuardRole;
use resources::types::role::Role;

use super::audit_buffer::Manner;
use super::{dry_run, execute};
use crate::api::App;
use crate::api::request::Incoming;
use crate::api::request::error::{Failure, Refused};
use crate::api::request::options::{Earnest, Options};
use crate::auth::{Action, Forbidden};
use crate::leader::{Request, Ruling};
use crate::state::Rule;
use crate::state::reservations::owner_guard::GuardUpdate;

/// Executes and audits a rule. `permitted` is the authorization result, reported after validation.
pub(crate) async fn set(
    app: &App,
    incoming: &Incoming,
    rule: Rule,
    permitted: Result<(), Forbidden>,
) -> Result<Response, Failure> {
    let options = Options::of_cluster(incoming)?;
    let manner = Manner::of(&options);
    let outcome = carry_out(app, incoming, options, rule.clone(), permitted).await;
    app.refusals.note_rule((incoming, manner), &rule, outcome.as_ref().err());
    outcome
}

async fn carry_out(
    app: &App,
    incoming: &Incoming,
    options: Options,
    rule: Rule,
    permitted: Result<(), Forbidden>,
) -> Result<Response, Failure> {
    // A dry run reports validation errors among its failing checks.
    if options.earnest == Earnest::Real {
        rule.check_form().map_err(|rejection| {
            Failure::Refused(Box::new(Refused::new(rejection, &app.viewer(incoming))))
        })?;
    }
    permitted?;
    app.check_level(rule.needs())?;
    let (principal, source) = (incoming.principal.clone(), incoming.source.clone());
    let ruling = Ruling { principal, source, key: options.key, rule };
    if options.earnest == Earnest::DryRun {
        return dry_run::answer(app, incoming, &Request::Rule(ruling)).await;
    }
    execute::until_decided(app, incoming, || app.handle.rule(ruling.clone())).await?;
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// GUARD_ROLE.
pub(crate) async fn guard(
    app: &App,
    incoming: &Incoming,
    asked: &GuardRole,
) -> Result<Response, Failure> {
    let role = owner_role(&asked.role)?;
    check_allowed(app, [&role])?;
    let principal = incoming.principal.as_ref();
    let permitted =
        match app.config.authorizer.may(principal, Action::GuardRole, Some(role.as_str())) {
            true => Ok(()),
            false => Err(Forbidden::of(principal, "guard", &format!("role '{role}'"))),
        };
    let update = GuardUpdate { role, is_guarded: asked.guarded };
    set(app, incoming, Rule::Guard(update), permitted).await
}

/// Parses a role that can own reservations, which excludes `*`.
pub(crate) fn owner_role(name: &str) -> Result<Role, Failure> {
    match Role::parse(name) {
        Ok(role) if role == Role::star() => {
            Err(Failure::bad_request("Nothing is reserved for role '*'"))
        }
        Ok(role) => Ok(role),
        Err(invalid) => Err(Failure::bad_request(invalid.to_string())),
    }
}

/// Checks roles against the `--roles` whitelist.
pub(crate) fn check_allowed<'a>(
    app: &App,
    roles: impl IntoIterator<Item = &'a Role>,
) -> Result<(), Failure> {
    let Some(whitelist) = &app.config.whitelist else { return Ok(()) };
    match roles.into_iter().find(|role| !whitelist.contains(*role)) {
        Some(role) => Err(Failure::bad_request(format!("Unknown role '{role}'"))),
        None => Ok(()),
    }
}
