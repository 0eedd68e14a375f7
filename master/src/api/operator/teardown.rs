//! Operator TEARDOWN: removes a framework and its tasks, whether or not it is connected. Its
//! reservations and volumes remain.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use edge::form;
use proto::mesos::v1::master::call::Teardown;
use resources::types::id::FrameworkId;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::write::{admin, dry_run};
use crate::auth::Action;
use crate::leader::Consistency;
use crate::state::State;
use crate::state::command::CommandKind;

/// Handles `/teardown`, which takes `frameworkId=…` in a form body.
pub(crate) async fn legacy(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    let malformed =
        |reason: &dyn std::fmt::Display| format!("Unable to decode query string: {reason}");
    let text = std::str::from_utf8(&body)
        .map_err(|_| ApiError::bad_request(malformed(&"the body is not UTF-8")))?;
    let fields = form::parse(text).map_err(|error| ApiError::bad_request(malformed(&error)))?;
    let Some(id) = fields.get("frameworkId") else {
        let missing = "Missing 'frameworkId' query parameter in the request body";
        return Err(ApiError::bad_request(missing));
    };
    remove(app, request, id).await
}

/// Handles the v1 TEARDOWN call.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    call: &Teardown,
) -> Result<Response, ApiError> {
    remove(app, request, &call.framework_id.value).await
}

async fn remove(app: &App, request: &ApiRequest, id: &str) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let framework_id = FrameworkId::parse(id).map_err(|_| unknown_framework())?;
    let kind = CommandKind::RemoveFramework { framework_id: framework_id.clone(), expected: None };
    request.set_command(&kind);
    let state = app.view(request, Consistency::Linearizable).await?.state;
    authorize(app, request, &state, &framework_id, &options)?;
    if options.run_mode == RunMode::DryRun {
        return dry_run::command(app, request, &state, &BTreeMap::new(), &kind);
    }
    drop(state);
    admin::execute_cluster(app, request, options, kind).await?;
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// Checks that the caller may remove the framework. As in Mesos, the lookup comes first, so a
/// denied caller can learn that the framework exists.
fn authorize(
    app: &App,
    request: &ApiRequest,
    state: &State,
    framework_id: &FrameworkId,
    options: &Options,
) -> Result<(), ApiError> {
    // A call with an idempotency key may be a retry of the one that removed the framework.
    let removed = || {
        options.key.as_ref()?;
        state.completed_frameworks().find(|framework| framework.id == *framework_id)
    };
    let framework = state.framework(framework_id).or_else(removed).ok_or_else(unknown_framework)?;
    let owner = framework.info.principal.as_ref().map(|owner| owner.as_str());
    let is_allowed = app.config.authorizer.may_in(
        request.principal.as_ref(),
        Action::TeardownFramework,
        owner,
        framework.info.only_role(),
    );
    if is_allowed {
        Ok(())
    } else {
        Err(ApiError::Forbidden(format!("not authorized to tear down {framework_id}")))
    }
}

fn unknown_framework() -> ApiError {
    ApiError::bad_request("No framework found with specified ID")
}
