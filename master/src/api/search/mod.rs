//! `GET /api/v1/search/{kind}`: text search, sorting and paging over flat summaries. A field is
//! computed only where the query or the returned page needs it, so large clusters stay cheap.
//!
//! - `query.rs`: parameters, and their evaluation on any kind of row
//! - `capacity.rs`: agents and roles
//! - `inventory.rs`: reservations, volumes and operations
//! - `workloads.rs`: frameworks and tasks
//! - `audit.rs`: the audit log, which is on disk and paged by cursor

mod audit;
mod capacity;
mod inventory;
mod query;
mod workloads;

use axum::response::Response;

use self::query::Query;
use crate::api::app::App;
use crate::api::render::offers::Offers;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};

/// Handles the route.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    kind: &str,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    let parameters = request.query()?;
    if edge::form::pairs(request.head.uri.query().unwrap_or_default()).count() > parameters.len() {
        return Err(ApiError::bad_request("Expecting each parameter once"));
    }
    let query = Query::parse(parameters.clone())?;
    let search = match kind {
        "agents" => capacity::agents,
        "roles" => capacity::roles,
        "reservations" => inventory::reservations,
        "volumes" => inventory::volumes,
        "operations" => inventory::operations,
        "frameworks" => workloads::frameworks,
        "tasks" => workloads::tasks,
        "audit" => return respond::json(request, &audit::search(app, request, query).await?),
        _ => {
            return Err(ApiError::NotFound(format!(
                "Cannot search '{kind}'; the kinds are agents, roles, reservations, volumes, \
                 operations, frameworks, tasks and audit"
            )));
        }
    };
    let view = app.view(request, consistency).await?;
    let applied = view.applied;
    let source = app.owned_context(request, view, Offers::default());
    let page = tokio::task::spawn_blocking(move || search(&source.context(), &query)).await;
    let page = page.map_err(|error| ApiError::Internal(format!("the search failed: {error}")))?;
    let mut response = respond::json(request, &page?)?;
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}
