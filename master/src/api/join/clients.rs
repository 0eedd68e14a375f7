//! Tells clients the authorities and addresses that they need next. Neither a rotation nor a change
//! of addresses waits for a client.

use std::collections::BTreeMap;

use axum::response::Response;
use edge::address::Address;
use resources::types::id::MasterId;
use schema::{AnnounceAddresses, ConnectionSettings, build};

use super::body;
use super::timers::calling_timer;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::admin;
use crate::auth::{Action, Forbidden};
use crate::authorities::rotation::Rotation;
use crate::leader::Consistency;
use crate::state::cluster::clients::{AddressChange, ClientCommand};
use crate::state::command::{CommandKind, level};

pub(super) fn addresses(app: &App) -> BTreeMap<MasterId, String> {
    app.handle.members().into_iter().filter_map(|it| Some((it.id, it.advertise?))).collect()
}

/// Returns `None` before the first rotation, and so always in a cluster with its own CA.
pub(super) async fn rotation(app: &App) -> Result<Option<Rotation>, ApiError> {
    let Some(manager) = &app.authorities else { return Ok(None) };
    manager.with_store(|it| it.accept(None)).await.map_err(super::ca::failed)
}

pub(crate) async fn settings(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    // A deposed leader must not teach a client the authorities of an earlier step.
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let mut settings = build!(ConnectionSettings {
        announced: state.announced_addresses(&addresses(app)),
        wants_report: state.level() >= level::CLIENT_RECORDS
            && calling_timer(&state, request).is_some(),
    });
    if let Some(Rotation { step, ports: [public, _] }) = rotation(app).await? {
        settings.generation = step.generation;
        (settings.authorities, settings.retired) = (public.trusted, public.retired);
    }
    respond::json(request, &settings)
}

pub(crate) async fn announce(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let AnnounceAddresses { mut hosts, .. } = body(request).await?;
    let principal = request.principal.as_ref();
    if !app.config.authorizer.may(principal, Action::ManageServers, None) {
        return Err(Forbidden::of(principal, "announce", "the masters' addresses").into());
    }
    if app.config.identities.public.is_none() {
        return Err(ApiError::bad_request(
            "The masters have no TLS, and clients take addresses only from a master that they \
             have verified; after the move, run `holdfast context update --master`",
        ));
    }
    let invalid = |reason: String| ApiError::invalid("hosts", reason);
    let mut changes = BTreeMap::new();
    for (id, from) in addresses(app) {
        let host = hosts.remove(&id.to_string()).and_then(|it| tls::canonical_host(&it));
        let host = host.ok_or_else(|| invalid(format!("expected a host for master {id}")))?;
        let old = from.parse::<Address>().map_err(|it| invalid(format!("{from}: {it}")))?;
        changes.insert(id, AddressChange { from, to: Address { host, ..old }.to_string() });
    }
    if let Some(id) = hosts.keys().next() {
        return Err(invalid(format!("master {id} is not a member, or has never answered")));
    }
    propose(app, request, ClientCommand::Announce(changes)).await?;
    settings(app, request).await
}

/// Proposes a command without an idempotency key, because each is safe to repeat.
pub(super) async fn propose(
    app: &App,
    request: &ApiRequest,
    command: ClientCommand,
) -> Result<(), ApiError> {
    let kind = CommandKind::Client(Box::new(command));
    app.check_level(kind.required_level())?;
    admin::propose(app, request, None, BTreeMap::new(), kind).await.map(drop)
}
