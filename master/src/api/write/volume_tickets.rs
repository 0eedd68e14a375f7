//! Authorizes and audits exports and imports of volumes. The data flows between the caller and the
//! agent, which redeems the caller's ticket here first. See `docs/volumes/volumes.md`.

use std::time::{Duration, Instant};

use axum::response::{IntoResponse as _, Response};
use http::{HeaderName, StatusCode};
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use schema::VolumeTicket;

use super::admin::agent_not_found;
use super::execute::call_leader;
use super::freezes;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::tickets::Grant;
use crate::api::request::{ApiRequest, audit_buffer};
use crate::auth::Action;
use crate::leader::{Consistency, Request};
use crate::state::command::audit::Subject;
use crate::state::command::{CommandKind, VolumeCommand};

const TICKET: HeaderName = HeaderName::from_static("holdfast-ticket");
const PARAMETERS: [&str; 4] = ["agent_id", "role", "id", "access"];

/// Handles `POST /api/v1/volume-tickets`. The audit record is committed before the ticket exists.
pub(crate) async fn issue(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let grant = parse(request)?;
    let (call, action) = if grant.is_import {
        ("IMPORT_VOLUME", Action::ImportVolume)
    } else {
        ("EXPORT_VOLUME", Action::ExportVolume)
    };
    let subject = Subject {
        agent_id: Some(grant.agent_id.clone()),
        before: vec![format!("volume {}:{}", grant.role, grant.id).as_str().into()],
        after: Vec::new(),
    };
    let admitted = async {
        app.config.authorizer.role(request.principal.as_ref(), action, grant.role.as_str())?;
        if grant.overrides_budget {
            let principal = request.principal.as_ref();
            app.config.authorizer.role(principal, Action::ManageService, grant.role.as_str())?;
        }
        check_volume(app, request, &grant).await
    };
    if let Err(failure) = admitted.await {
        app.audit_buffer.record_refusal(request, call, subject, &failure);
        return Err(failure);
    }
    let record = audit_buffer::started(request, call, Some(subject));
    app.check_level(record.required_level())?;
    call_leader(app, request, || app.handle.execute(Request::internal(record.clone()))).await?;
    if grant.is_import {
        note_import(app, request, &grant).await?;
    }
    let ticket = app.tickets.issue(grant, Instant::now()).ok_or(ApiError::Overloaded {
        reason: "too many unused volume tickets",
        retry_after: Duration::from_secs(10),
    })?;
    respond::json(request, &VolumeTicket { ticket })
}

/// Tells the state that a volume gets data, so that its loss would need a confirmation.
async fn note_import(app: &App, request: &ApiRequest, grant: &Grant) -> Result<(), ApiError> {
    let (agent_id, volume) = (grant.agent_id.clone(), (grant.role.clone(), grant.id.clone()));
    let view = app.view(request, Consistency::Linearizable).await?;
    if view.state.agent(&agent_id).is_some_and(|it| it.is_unused_volume(&volume)) {
        let note = CommandKind::Volume(VolumeCommand::NoteImport { agent_id, volume });
        call_leader(app, request, || app.handle.execute(Request::internal(note.clone()))).await?;
    }
    Ok(())
}

/// Handles `POST /api/v1/volume-tickets/redeem`. The ticket is the only credential.
pub(crate) async fn redeem(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let grant = parse(request)?;
    let (ticket, freeze) =
        (request.header(TICKET).unwrap_or_default(), request.header(freezes::HEADER));
    if let Some(step) = freeze.filter(|step| *step != "begin") {
        return freezes::update(app, request, ticket, step).await;
    }
    let Some(grant) = app.tickets.redeem(ticket, &grant, Instant::now()) else {
        let text = "the ticket is used, expired, for another access or from an earlier leader; \
                    start again";
        return Err(ApiError::Forbidden(text.to_owned()));
    };
    check_volume(app, request, &grant).await?;
    if freeze.is_some() && !grant.is_import {
        return freezes::begin(app, request, ticket, &grant).await;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn parse(request: &ApiRequest) -> Result<Grant, ApiError> {
    let query = request.query()?;
    if let Some(name) = query.keys().find(|it| !PARAMETERS.contains(&it.as_str()) && *it != "force")
    {
        return Err(ApiError::bad_request(format!("Unknown query parameter '{name}'")));
    }
    let missing = |name| ApiError::bad_request(format!("Missing '{name}' query parameter"));
    let [agent_id, role, id, access] =
        PARAMETERS.map(|name| query.get(name).ok_or_else(|| missing(name)));
    let malformed = |error: &dyn std::error::Error| ApiError::bad_request(error.to_string());
    Ok(Grant {
        agent_id: AgentId::parse(agent_id?).map_err(|error| malformed(&error))?,
        role: Role::parse(role?).map_err(|error| malformed(&error))?,
        id: VolumeId::parse(id?).map_err(|error| malformed(&error))?,
        overrides_budget: request.flag("force")?,
        is_import: match access?.as_str() {
            "import" => true,
            "export" => false,
            _ => return Err(ApiError::bad_request("Expecting 'access' to be export or import")),
        },
    })
}

async fn check_volume(app: &App, request: &ApiRequest, grant: &Grant) -> Result<(), ApiError> {
    let Grant { agent_id, role, id, .. } = grant;
    let view = app.view(request, Consistency::Linearizable).await?;
    let agent = view.state.agent(agent_id).ok_or_else(agent_not_found)?;
    let volume = agent.total.find_volume(role, id);
    let missing = || {
        ApiError::missing(
            schema::ErrorReason::VolumeNotFound,
            format!("Agent {agent_id} has no volume {role}:{id}"),
        )
    };
    let volume = volume.ok_or_else(missing)?;
    let is_exempt = if grant.is_import {
        view.state.awaits_upload(agent, volume)
    } else {
        agent.superseded().any(|(_, kept)| kept == volume)
    };
    if is_exempt {
        return Ok(());
    }
    let volumes = std::slice::from_ref(volume);
    agent
        .check_not_locked(volumes)
        .and_then(|()| if grant.is_import { Ok(()) } else { agent.check_imported(volumes) })
        .map_err(|it| ApiError::Rejected(Box::new(RejectionError::new(it, &app.viewer(request)))))
}
