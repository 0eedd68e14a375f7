//! Lets hosts join as agents, and renews their certificates. See `docs/reference/join-tokens.md`.
//!
//! - `tokens.rs`: the operator's routes
//! - `hosts.rs`: the routes for hosts, which take a token or a key instead of credentials
//! - `issuer.rs`: the files of the intermediate authority, and the check of its certificates

pub(crate) mod hosts;
pub(crate) mod issuer;
pub(crate) mod tokens;

use std::time::{SystemTime, UNIX_EPOCH};

use resources::types::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::api::app::App;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::admin;
use crate::state::agents::tokens::{TokenCommand, TokenRefusal};
use crate::state::command::{CommandKind, Rejection, level};

fn wall_time() -> Timestamp {
    Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

async fn body<T: DeserializeOwned>(request: &mut ApiRequest) -> Result<T, ApiError> {
    refuse_options(request)?;
    negotiate::json_object(&request.bytes().await?).map_err(|it| ApiError::invalid("body", it))
}

/// These routes have no dry run, and must not execute a call that asks for one.
fn refuse_options(request: &ApiRequest) -> Result<(), ApiError> {
    match request.query()?.keys().next() {
        Some(name) => Err(ApiError::bad_request(format!("Unknown query parameter '{name}'"))),
        None => Ok(()),
    }
}

fn refused(app: &App, request: &ApiRequest, refusal: TokenRefusal) -> ApiError {
    let rejection = Rejection::Token { refusal };
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
}

/// Proposes a command without an idempotency key, because each is safe to repeat.
async fn propose(app: &App, request: &ApiRequest, command: TokenCommand) -> Result<(), ApiError> {
    app.check_level(level::JOIN_TOKENS)?;
    let kind = CommandKind::Token(Box::new(command));
    admin::propose(app, request, None, Default::default(), kind).await.map(drop)
}

/// Refuses a host whose certificate would pass for that of a master.
fn check_not_master(app: &App, host: &str) -> Result<(), TokenRefusal> {
    let members = app.handle.members();
    let mut addresses = members.iter().flat_map(|it| it.advertise.iter().chain([&it.address]));
    if addresses.any(|it| tls::canonical_host(tls::host(it)).as_deref() == Some(host))
        || app.config.identities.public.as_ref().is_some_and(|own| own.names_host(host))
    {
        return Err(TokenRefusal::MasterHost(host.to_owned()));
    }
    Ok(())
}
