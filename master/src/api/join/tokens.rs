//! Creates, lists and revokes join tokens.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::response::Response;
use resources::types::id::{AgentId, Principal};
use ring::rand::{SecureRandom as _, SystemRandom};
use schema::{CreateToken, CreatedToken, TokenStatus};
use tls::join::JoinToken;

use super::issuer::IssuerFiles;
use super::{body, check_not_master, propose, refuse_options, refused, wall_time};
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::admin;
use crate::auth::{Action, Forbidden};
use crate::leader::Consistency;
use crate::state::State;
use crate::state::agents::tokens::{Token, TokenCommand, TokenRefusal};

const DAY: u64 = 24 * 3600;
const TTL_DEFAULT: u64 = 15 * 60;
/// Half of this is more than the 14 days from which an expiry is reported.
const CERTIFICATE_TTL_DEFAULT: u64 = 30 * DAY;

/// A token adds a machine to the cluster, and can hand over the volumes of an agent.
fn authorize(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    let actions = [Action::ManageServers, Action::MarkAgentGone];
    if actions.into_iter().all(|action| app.config.authorizer.may(principal, action, None)) {
        return Ok(());
    }
    let about = "join tokens, which takes manage_servers and mark_agents_gone";
    Err(Forbidden::of(principal, "manage", about).into())
}

pub(crate) async fn create(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body: CreateToken = body(request).await?;
    authorize(app, request)?;
    let refuse = |refusal| refused(app, request, refusal);
    let ttl = within("ttl_seconds", body.ttl_seconds.unwrap_or(TTL_DEFAULT), 1..=DAY)?;
    let lifetime = body.certificate_ttl_seconds.unwrap_or(CERTIFICATE_TTL_DEFAULT);
    let certificate_seconds = within("certificate_ttl_seconds", lifetime, 5..=365 * DAY)?;
    let invalid = || ApiError::invalid("host", "expected a host name or an IP address");
    let host = body.host.map(|it| tls::canonical_host(&it).ok_or_else(invalid)).transpose()?;
    host.iter().try_for_each(|host| check_not_master(app, host)).map_err(refuse)?;
    if request.principal.is_none() {
        let text = "join tokens need masters with TLS and --authenticate-http-readwrite, as from \
                    `holdfast init`";
        return Err(ApiError::Forbidden(text.to_owned()));
    }
    let files = IssuerFiles::load(&app.config.identities).await.map_err(refuse)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let principal = body.agent_id.map(|id| principal_of(app, request, &view.state, &id));

    let mut secret = [0; 16];
    SystemRandom::new().fill(&mut secret).map_err(|it| ApiError::Internal(it.to_string()))?;
    let text = JoinToken { pin: files.authorities.pin(), secret: hex::encode(secret) };
    let expires_at = wall_time() + Duration::from_secs(ttl);
    let token = Token {
        id: text.id(),
        digest: text.digest(),
        expires_at,
        incarnation: view.state.incarnation(),
        certificate_seconds,
        host,
        principal: principal.transpose()?,
        key: None,
        is_revoked: false,
    };
    propose(app, request, TokenCommand::Create(token)).await?;
    let expires_at = unversioned::seconds(expires_at);
    respond::json(request, &CreatedToken { id: text.id(), token: text.to_string(), expires_at })
}

fn within(field: &str, seconds: u64, range: RangeInclusive<u64>) -> Result<u64, ApiError> {
    if range.contains(&seconds) {
        return Ok(seconds);
    }
    let (min, max) = range.into_inner();
    Err(ApiError::invalid(field, format!("found {seconds}; expected {min} to {max}")))
}

fn principal_of(
    app: &App,
    request: &ApiRequest,
    state: &State,
    id: &str,
) -> Result<Principal, ApiError> {
    let id = AgentId::parse(id).map_err(|_| admin::agent_not_found())?;
    let principal = state.agent(&id).ok_or_else(admin::agent_not_found)?.principal.clone();
    principal.ok_or_else(|| refused(app, request, TokenRefusal::SharedPrincipal(id)))
}

pub(crate) fn list(app: &App, state: &State, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    respond::json(request, &state.tokens().map(|it| status(state, it)).collect::<Vec<_>>())
}

pub(crate) async fn revoke(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    refuse_options(request)?;
    authorize(app, request)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let unknown = || ApiError::NotFound("No such token; see `holdfast token list`".to_owned());
    let token = view.state.token(id).cloned().ok_or_else(unknown)?;
    propose(app, request, TokenCommand::Revoke(token.id.clone())).await?;
    respond::json(request, &status(&view.state, &Token { is_revoked: true, ..token }))
}

fn status(state: &State, token: &Token) -> TokenStatus {
    let (word, expires_at) = if token.is_revoked {
        ("revoked", None)
    } else if token.is_joined() {
        ("joined", None)
    } else if token.expires_at <= wall_time() || state.predates_restore(token) {
        ("expired", None)
    } else {
        ("unused", Some(unversioned::seconds(token.expires_at)))
    };
    TokenStatus {
        id: token.id.clone(),
        state: word.to_owned(),
        expires_at,
        host: token.host.clone(),
        principal: token.principal.as_ref().map(|it| it.as_str().to_owned()),
    }
}
