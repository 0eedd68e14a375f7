//! Export and import of a volume's data. The caller first gets a ticket from the leader, which
//! checks the cluster's ACLs and writes the audit record. The agent redeems the ticket there, so a
//! direct call cannot bypass either. See `docs/volumes/volumes.md`.
//!
//! - `export.rs`: streams the archive, and freezes the tasks that use the volume
//! - `freeze.rs`: reports a freeze to the leader
//! - `import.rs`: extracts the request body

mod export;
mod freeze;
mod import;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::header::EXPECT;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use client::Request;
use client::schema::routes;
use edge::auth::{Action, Viewer};
use futures::StreamExt as _;
use resources::types::id::VolumeId;
use resources::types::role::Role;

use super::{Server, access, method_not_allowed, plain, ready_driver, recovering};
use crate::core::event::VolumeKey;
use crate::core::volume_locks::Activity;
use crate::driver::{Handle, VolumeLock};

pub(super) const EXPORT: &str = "/api/v1/volumes/export";
pub(super) const IMPORT: &str = "/api/v1/volumes/import";
/// The leader's endpoint that checks a ticket.
const TICKET: &str = "holdfast-ticket";
/// How long the rest of a refused upload is read.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(10);

/// A response that ends a call early.
type Refusal = Box<Response>;

/// The differences between the two calls.
struct Call {
    /// The ticket's kind of access.
    name: &'static str,
    action: Action,
    activity: Activity,
    /// The name of the call's boolean parameter.
    option: &'static str,
}

const EXPORT_CALL: Call = Call {
    name: "export",
    action: Action::ExportVolume,
    activity: Activity::Export,
    option: "freeze",
};
const IMPORT_CALL: Call = Call {
    name: "import",
    action: Action::ImportVolume,
    activity: Activity::Import,
    option: "allow_external_links",
};

/// An authorized call on a locked volume.
struct Admitted {
    driver: Handle,
    key: VolumeKey,
    lock: VolumeLock,
    has_option: bool,
    lease: Option<freeze::Lease>,
}

/// Serves `EXPORT` or `IMPORT`, including authentication.
pub(super) async fn serve(server: &Server, path: &str, parts: &Parts, body: Body) -> Response {
    let call = if path == EXPORT { EXPORT_CALL } else { IMPORT_CALL };
    match admit(server, path, parts, &call).await {
        Ok(admitted) if path == EXPORT => export::respond(server, admitted).await,
        Ok(admitted) => import::respond(admitted, body.into_data_stream()).await,
        Err(refusal) => {
            // A client that waits for `100 Continue` would start to send if the body were read.
            if !parts.headers.contains_key(EXPECT) {
                discard(body.into_data_stream());
            }
            *refusal
        }
    }
}

async fn admit(
    server: &Server,
    path: &str,
    parts: &Parts,
    call: &Call,
) -> Result<Admitted, Refusal> {
    let principal = access::authenticate(server, path, &parts.headers).await?;
    access::require_secured_port(server)?;
    if parts.method != Method::POST {
        return Err(Box::new(method_not_allowed(&parts.method)));
    }
    let query = edge::form::parse(parts.uri.query().unwrap_or_default());
    let parsed = query.map_err(|error| error.to_string()).and_then(|it| parse(it, call.option));
    let (key, has_option) = parsed.map_err(|text| refusal(StatusCode::BAD_REQUEST, text))?;
    let viewer = Viewer::new(&server.access.authorizer, principal.as_ref());
    if !viewer.may(call.action, Some(key.role.as_str())) {
        let action = format!("{} volumes of role '{}' on this agent", call.name, key.role);
        return Err(Box::new(access::forbidden(&action)));
    }
    let driver = ready_driver(server).ok_or_else(recovering)?;
    let freezes = has_option && path == EXPORT;
    let lease = redeem(server, &driver, &parts.headers, &key, call, freezes).await?;
    let lock = driver.lock_volume(key.clone(), call.activity).await;
    let lock = lock.map_err(|text| refusal(StatusCode::CONFLICT, text))?;
    Ok(Admitted { driver, key, lock, has_option, lease })
}

fn parse(mut query: BTreeMap<String, String>, option: &str) -> Result<(VolumeKey, bool), String> {
    let mut take = |name| query.remove(name).ok_or(format!("Missing '{name}' query parameter"));
    let role = Role::parse(take("role")?).map_err(|error| error.to_string())?;
    let id = VolumeId::parse(take("id")?).map_err(|error| error.to_string())?;
    let has_option = query.remove(option).map_or(Ok(false), |value| value.parse());
    let has_option = has_option.map_err(|_| format!("Expecting '{option}' to be true or false"))?;
    match query.keys().next() {
        Some(name) => Err(format!("Unknown query parameter '{name}'")),
        None => Ok((VolumeKey { role, id }, has_option)),
    }
}

/// Asks the leader whether it has issued the request's ticket for this call. That uses it up.
async fn redeem(
    server: &Server,
    driver: &Handle,
    headers: &HeaderMap,
    key: &VolumeKey,
    call: &Call,
    freezes: bool,
) -> Result<Option<freeze::Lease>, Refusal> {
    let Some(ticket) = headers.get(TICKET).and_then(|it| it.to_str().ok()) else {
        let text = "Missing 'Holdfast-Ticket' header; get a ticket from the masters with POST \
                    /api/v1/volume-tickets";
        return Err(refusal(StatusCode::FORBIDDEN, text));
    };
    let agent_id = driver.view().await.and_then(|view| view.agent_id).ok_or_else(recovering)?;
    let redeem = Request::from(routes::redeem_volume_ticket())
        .query([("agent_id", agent_id.as_str()), ("role", key.role.as_str())])
        .query([("id", key.id.as_str()), ("access", call.name)])
        .header(TICKET, ticket);
    let first = redeem.clone();
    let first = if freezes { first.header(freeze::HEADER, "begin") } else { first };
    match server.masters.send(&driver.masters(), first).await {
        Ok(response) if response.status == StatusCode::NO_CONTENT => {
            let is_counted = response.headers.contains_key(freeze::HEADER);
            Ok(is_counted.then(|| freeze::Lease::start(server, driver.clone(), redeem)))
        }
        Ok(response) if freezes && response.status == StatusCode::CONFLICT => {
            Err(refusal(StatusCode::CONFLICT, response.message()))
        }
        Ok(response) => Err(refusal(StatusCode::FORBIDDEN, response.message())),
        Err(reason) => {
            let text = format!("The agent cannot reach the leader to check the ticket: {reason}");
            Err(refusal(StatusCode::SERVICE_UNAVAILABLE, text))
        }
    }
}

/// Reads the rest of an upload in the background. If the connection closed at once, a client that
/// is still sending would see a reset and not the response.
fn discard(body: BodyDataStream) {
    let rest = body.take_while(|chunk| std::future::ready(chunk.is_ok())).count();
    tokio::spawn(tokio::time::timeout(DISCARD_TIME_MAX, rest));
}

fn refusal(status: StatusCode, text: impl Into<String>) -> Refusal {
    Box::new(plain(status, text))
}

fn status_of(error: &io::Error) -> StatusCode {
    match error.kind() {
        ErrorKind::InvalidData
        | ErrorKind::InvalidInput
        | ErrorKind::InvalidFilename
        | ErrorKind::UnexpectedEof
        | ErrorKind::ConnectionAborted => StatusCode::BAD_REQUEST,
        ErrorKind::TimedOut => StatusCode::REQUEST_TIMEOUT,
        ErrorKind::DirectoryNotEmpty | ErrorKind::ResourceBusy => StatusCode::CONFLICT,
        ErrorKind::FileTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
