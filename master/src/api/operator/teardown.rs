//! TEARDOWN by an operator (spec §5.2, §6.1): a framework is removed with all its tasks, whether
//! it is connected or not. Reservations and volumes stay. Must not know what that comes to on
//! agents. Next: `administer.rs`.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use edge::form;
use proto::mesos::v1::master::call::Teardown;
use resources::types::id::FrameworkId;

use super::agent_commands;
use crate::api::App;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::request::options::{Earnest, Options};
use crate::api::write::dry_run;
use crate::auth::Action;
use crate::leader::Consistency;
use crate::state::State;
use crate::state::command::CommandKind;

/// The unversioned endpoint: `frameworkId=…` in a form body.
pub(crate) async fn legacy(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    let body = incoming.bytes().await?;
    let malformed = |why: &dyn std::fmt::Display| format!("Unable to decode query string: {why}");
    let text = std::str::from_utf8(&body)
        .map_err(|_| Failure::bad_request(malformed(&"the body is not UTF-8")))?;
    let fields = form::parse(text).map_err(|error| Failure::bad_request(malformed(&error)))?;
    let Some(id) = fields.get("frameworkId") else {
        let missing = "Missing 'frameworkId' query parameter in the request body";
        return Err(Failure::bad_request(missing));
    };
    remove(app, incoming, id).await
}

/// The call of `/api/v1`.
pub(crate) async fn call(
    app: &App,
    incoming: &Incoming,
    call: &Teardown,
) -> Result<Response, Failure> {
    remove(app, incoming, &call.framework_id.value).await
}

async fn remove(app: &App, incoming: &Incoming, id: &str) -> Result<Response, Failure> {
    let options = Options::of(incoming)?;
    let framework_id = FrameworkId::parse(id).map_err(|_| unknown())?;
    let kind = CommandKind::RemoveFramework { framework_id: framework_id.clone(), witness: None };
    incoming.asks_for(&kind);
    let state = app.view(incoming, Consistency::Linearizable).await?.state;
    permitted(app, incoming, (&state, &framework_id), &options)?;
    if options.earnest == Earnest::DryRun {
        return dry_run::command(app, incoming, &state, (&BTreeMap::new(), &kind));
    }
    drop(state);
    agent_commands::cluster(app, incoming, options, kind).await?;
    // No data, so no content type.
    Ok(Response::new(Body::empty()))
}

/// Whether the caller may remove the framework. Whoever may not see it learns that it is there:
/// Mesos, too, looks for it before it asks for the permission.
fn permitted(
    app: &App,
    incoming: &Incoming,
    (state, framework_id): (&State, &FrameworkId),
    options: &Options,
) -> Result<(), Failure> {
    // A call under a key may be the repeat of the one that removed it.
    let removed = || {
        options.key.as_ref()?;
        state.completed_frameworks().find(|framework| framework.id == *framework_id)
    };
    let framework = state.framework(framework_id).or_else(removed).ok_or_else(unknown)?;
    let owner = framework.info.principal.as_ref().map(|owner| owner.as_str());
    let may =
        app.config.authorizer.may(incoming.principal.as_ref(), Action::TeardownFramework, owner);
    match may {
        true => Ok(()),
        false => Err(Failure::Forbidden(format!("framework {framework_id} is not yours to end"))),
    }
}

fn unknown() -> Failure {
    Failure::bad_request("No framework found with specified ID")
}
