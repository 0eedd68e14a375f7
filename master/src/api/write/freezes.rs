//! Counts the freeze of an instance against its disruption budget. The agent reports it when
//! it redeems the export's ticket, and uses the same call and ticket to renew and to end it.

use axum::response::{IntoResponse as _, Response};
use http::{HeaderName, StatusCode};
use sha2::{Digest as _, Sha256};

use super::execute::call_leader;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::tickets::Grant;
use crate::leader::{Consistency, Request};
use crate::state::command::service::{
    Disruption, FreezeStep, ServiceAction, ServiceCommand, ServiceRefusal,
};
use crate::state::{CommandKind, Rejection};

/// In a request, the step: `begin`, `renew` or `end`. In a response, that the freeze is counted.
pub(super) const HEADER: HeaderName = HeaderName::from_static("holdfast-freeze");

/// Returns the name of a freeze in the state. Backups must not reveal the ticket.
fn token(ticket: &str) -> String {
    hex::encode(Sha256::digest(ticket))
}

/// Admits the freeze of the instance that uses a volume, if there is one.
pub(super) async fn begin(
    app: &App,
    request: &ApiRequest,
    ticket: &str,
    grant: &Grant,
) -> Result<Response, ApiError> {
    let view = app.view(request, Consistency::Stale).await?;
    let state = &view.state;
    let user = || {
        let volume = state.agent(&grant.agent_id)?.total.find_volume(&grant.role, &grant.id)?;
        let owner = state.user_of(volume)?;
        let service = state.service(owner.service).filter(|_| state.has_budget())?;
        let task = state.live_tasks(service).remove(&owner.index)?;
        let has_volume = task.resources.iter().any(|it| it.volume_id() == Some(&grant.id));
        (has_volume && task.agent_id == grant.agent_id).then_some((service, owner.index, task))
    };
    let Some((service, index, task)) = user() else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let checked = view.budget(service).check(index, Disruption::Freeze);
    if let Some(blocked) = checked.err().filter(|_| !grant.overrides_budget) {
        let (name, refusal) = (service.name().to_owned(), ServiceRefusal::Budget(blocked));
        let error = RejectionError::new(Rejection::Service { name, refusal }, &app.viewer(request));
        return Err(ApiError::Rejected(Box::new(error)));
    }
    let step = FreezeStep::Begin(task.task_id.clone());
    let action = ServiceAction::Freeze { token: token(ticket), step };
    propose(app, request, service.name(), action, grant.overrides_budget).await
}

/// Renews or ends a freeze.
pub(super) async fn update(
    app: &App,
    request: &ApiRequest,
    ticket: &str,
    step: &str,
) -> Result<Response, ApiError> {
    let step = match step {
        "renew" => FreezeStep::Renew,
        "end" => FreezeStep::End,
        _ => {
            return Err(ApiError::bad_request(format!(
                "Expecting {HEADER} to be begin, renew or end"
            )));
        }
    };
    let (view, token) = (app.view(request, Consistency::Linearizable).await?, token(ticket));
    let service = view.state.services().find(|it| it.freezes.contains_key(&token));
    let service =
        service.ok_or_else(|| ApiError::Forbidden("the ticket has no freeze".to_owned()))?;
    propose(app, request, service.name(), ServiceAction::Freeze { token, step }, false).await
}

async fn propose(
    app: &App,
    request: &ApiRequest,
    name: &str,
    action: ServiceAction,
    overrides_budget: bool,
) -> Result<Response, ApiError> {
    let command =
        ServiceCommand { name: name.to_owned(), authorized_role: None, action, overrides_budget };
    let proposed = Request::internal(CommandKind::Service(Box::new(command)));
    call_leader(app, request, || app.handle.execute(proposed.clone())).await?;
    Ok((StatusCode::NO_CONTENT, [(HEADER, "counted")]).into_response())
}
