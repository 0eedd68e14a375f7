//! Lets hosts join, and renews their certificates. See `docs/reference/join-tokens.md`.
//!
//! - `tokens.rs`: the operator's routes
//! - `hosts.rs`: the routes for agents, which take a token or a key instead of credentials
//! - `masters.rs`: gives a joining master its files
//! - `promotion.rs`: makes that master a voter
//! - `unstarted.rs`: joins whose process has never run
//! - `ca.rs`: rotates the authorities, and issues the certificates of clients
//! - `clients.rs`: the authorities and addresses that clients learn
//! - `timers.rs`: the reports of timers
//! - `issuer.rs`: the files of the intermediate authority, and the check of its certificates

pub(crate) mod ca;
pub(crate) mod clients;
pub(crate) mod hosts;
pub(crate) mod issuer;
pub(crate) mod masters;
pub(crate) mod promotion;
pub(crate) mod timers;
pub(crate) mod tokens;
pub(crate) mod unstarted;

use std::time::{SystemTime, UNIX_EPOCH};

use resources::types::id::MasterId;
use resources::types::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::api::app::App;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::{ApiRequest, ClientCertified, negotiate};
use crate::api::write::admin;
use crate::auth::{Action, Forbidden};
use crate::authorities::Manager;
use crate::state::State;
use crate::state::agents::tokens::{Token, TokenCommand, TokenRefusal};
use crate::state::command::{CommandKind, Rejection, level};

fn wall_time() -> Timestamp {
    Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

async fn body<T: DeserializeOwned>(request: &mut ApiRequest) -> Result<T, ApiError> {
    refuse_options(request)?;
    json(request).await
}

async fn json<T: DeserializeOwned>(request: &mut ApiRequest) -> Result<T, ApiError> {
    negotiate::json_object(&request.bytes().await?).map_err(|it| ApiError::invalid("body", it))
}

/// A route without a dry run must not execute a call that asks for one.
fn refuse_options(request: &ApiRequest) -> Result<(), ApiError> {
    refuse_options_except(request, &[])
}

fn refuse_options_except(request: &ApiRequest, known: &[&str]) -> Result<(), ApiError> {
    match request.query()?.keys().find(|it| !known.contains(&it.as_str())) {
        Some(name) => Err(ApiError::bad_request(format!("Unknown query parameter '{name}'"))),
        None => Ok(()),
    }
}

pub(crate) fn refused(app: &App, request: &ApiRequest, refusal: TokenRefusal) -> ApiError {
    let rejection = Rejection::Token { refusal };
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
}

/// Proposes a command without an idempotency key, because each is safe to repeat.
async fn propose(app: &App, request: &ApiRequest, command: TokenCommand) -> Result<(), ApiError> {
    let kind = CommandKind::Token(Box::new(command));
    app.check_level(kind.required_level())?;
    admin::propose(app, request, None, Default::default(), kind).await.map(drop)
}

fn certified(request: &ApiRequest) -> Option<&ClientCertified> {
    request.head.extensions.get()
}

/// Refuses a call that needs a self-managed cluster at its feature level.
pub(crate) fn check_self_managed(app: &App) -> Result<(), ApiError> {
    manager(app).map(drop)
}

fn manager(app: &App) -> Result<&Manager, ApiError> {
    let manager = app.authorities.as_deref().ok_or_else(|| {
        ApiError::bad_request(
            "This needs a self-managed cluster, and the leader's --issuer-dir has no \
             peer-issuer.pem. For a cluster from `holdfast init`, run `holdfast init convert` and \
             its steps",
        )
    })?;
    app.check_level(level::SELF_MANAGEMENT).map(|()| manager)
}

/// Checks a right that gives full control, which an anonymous caller never has. A cluster that is
/// not converted has no rule for it, so that refusal comes first.
fn authorize_control(app: &App, request: &ApiRequest, action: Action) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    let may = |action| principal.is_some() && app.config.authorizer.may(principal, action, None);
    if may(action) || may(Action::ManageServers) {
        check_self_managed(app)?;
    }
    if may(action) {
        return Ok(());
    }
    let about = format!("the cluster's keys, which takes {}", action.key());
    Err(Forbidden::of(principal, "manage", &about).into())
}

fn is_on(member: &raft::Member, host: &str) -> bool {
    let mut addresses = member.advertise.iter().chain([&member.address]);
    addresses.any(|it| tls::canonical_host(tls::host(it)).as_deref() == Some(host))
}

/// Refuses a host whose certificate would pass for that of a master.
fn check_not_master(app: &App, host: &str) -> Result<(), TokenRefusal> {
    if app.handle.members().iter().any(|it| is_on(it, host))
        || app.config.identities.public.as_ref().is_some_and(|own| own.names_host(host))
    {
        return Err(TokenRefusal::MasterHost(host.to_owned()));
    }
    Ok(())
}

/// Returns the tokens of the masters that have their files, but have yet to start.
fn pending_masters<'a>(app: &App, state: &'a State) -> Vec<(MasterId, &'a Token)> {
    let members = app.handle.members();
    state.joined_masters().filter(|(id, _)| members.iter().all(|it| it.id != *id)).collect()
}
