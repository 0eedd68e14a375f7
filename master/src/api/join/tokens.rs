//! Creates, lists and revokes join tokens.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::response::Response;
use resources::types::id::{AgentId, MasterId, Principal};
use ring::rand::{SecureRandom as _, SystemRandom};
use schema::{CreateMasterToken, CreateToken, CreatedToken, TokenStatus};
use tls::join::{JoinToken, Purpose};

use super::issuer::IssuerFiles;
use super::{authorize_control, body, propose, refuse_options, refused, wall_time};
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::admin;
use crate::auth::{Action, Forbidden};
use crate::leader::Consistency;
use crate::state::State;
use crate::state::agents::tokens::{Token, TokenCommand, TokenKind, TokenRefusal};

const DAY: u64 = 24 * 3600;
const MASTER_TTL_MAX: u64 = 3600;
pub(super) const CERTIFICATE_TTL: RangeInclusive<u64> = 5..=365 * DAY;
/// Lower ids are left to `holdfast init add`, which cannot know of masters that have joined.
const FIRST_JOINED_ID: MasterId = MasterId(101);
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
    let (text, token) = prepare(app, request, body, Purpose::Agent).await?;
    commit(app, request, &text, token).await
}

pub(crate) async fn create_for_master(
    app: &App,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    let body: CreateMasterToken = body(request).await?;
    authorize_control(app, request, Action::JoinMasters)?;
    if body.agent_id.is_some() && !body.with_agent {
        return Err(ApiError::invalid("agent_id", "the token is not for an agent too"));
    }
    let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
    let (min, max) = CERTIFICATE_TTL.into_inner();
    let lifetime = own.map(|it| it.lifetime.as_secs().clamp(min, max));
    let common = CreateToken {
        ttl_seconds: body.ttl_seconds,
        certificate_ttl_seconds: body.certificate_ttl_seconds.or(lifetime),
        host: body.host,
        agent_id: body.agent_id,
    };
    let purpose = if body.with_agent { Purpose::Both } else { Purpose::Master };
    let (text, token) = prepare(app, request, common, purpose).await?;
    let (members, replaces) = (app.handle.members(), body.replaces.map(MasterId));
    if let Some(old) = replaces.filter(|old| members.iter().all(|it| it.id != *old)) {
        let text = format!("Master {old} is not a member; see `holdfast server list`");
        return Err(ApiError::NotFound(text));
    }
    if body.with_agent {
        let agent = text.for_agent();
        let agent = Token { id: agent.id(), digest: agent.digest(), ..token.clone() };
        propose(app, request, TokenCommand::Create(agent)).await?;
    }
    let later = members.iter().map(|it| MasterId(it.id.0.saturating_add(1)));
    let kind = TokenKind::Master { id: later.fold(FIRST_JOINED_ID, MasterId::max), replaces };
    commit(app, request, &text, Token { kind, principal: None, ..token }).await
}

/// Checks the options that all tokens have, and returns a new secret with an agent's record.
async fn prepare(
    app: &App,
    request: &ApiRequest,
    body: CreateToken,
    purpose: Purpose,
) -> Result<(JoinToken, Token), ApiError> {
    let ttl_max = if purpose == Purpose::Agent { DAY } else { MASTER_TTL_MAX };
    let ttl = within("ttl_seconds", body.ttl_seconds.unwrap_or(TTL_DEFAULT), 1..=ttl_max)?;
    let lifetime = body.certificate_ttl_seconds.unwrap_or(CERTIFICATE_TTL_DEFAULT);
    let certificate_seconds = within("certificate_ttl_seconds", lifetime, CERTIFICATE_TTL)?;
    if request.principal.is_none() {
        let text = "join tokens need masters with TLS and --authenticate-http-readwrite, as from \
                    `holdfast init`";
        return Err(ApiError::Forbidden(text.to_owned()));
    }
    let files = IssuerFiles::load(&app.config.identities).await;
    let pin = files.map_err(|refusal| refused(app, request, refusal))?.authorities.pin();
    let view = app.view(request, Consistency::Linearizable).await?;
    let principal = body.agent_id.map(|id| principal_of(app, request, &view.state, &id));

    let mut secret = [0; 16];
    SystemRandom::new().fill(&mut secret).map_err(|it| ApiError::Internal(it.to_string()))?;
    let text = JoinToken { pin, secret: format!("{}{}", purpose.prefix(), hex::encode(secret)) };
    let token = Token {
        id: text.id(),
        digest: text.digest(),
        expires_at: wall_time() + Duration::from_secs(ttl),
        incarnation: view.state.incarnation(),
        certificate_seconds,
        host: body.host.as_deref().map(host).transpose()?,
        principal: principal.transpose()?,
        key: None,
        is_revoked: false,
        kind: TokenKind::Agent,
    };
    Ok((text, token))
}

async fn commit(
    app: &App,
    request: &ApiRequest,
    text: &JoinToken,
    token: Token,
) -> Result<Response, ApiError> {
    let expires_at = unversioned::seconds(token.expires_at);
    propose(app, request, TokenCommand::Create(token)).await?;
    respond::json(request, &CreatedToken { id: text.id(), token: text.to_string(), expires_at })
}

pub(super) fn host(text: &str) -> Result<String, ApiError> {
    let invalid = || ApiError::invalid("host", "expected a host name or an IP address");
    tls::canonical_host(text).ok_or_else(invalid)
}

pub(super) fn within(
    field: &str,
    seconds: u64,
    range: RangeInclusive<u64>,
) -> Result<u64, ApiError> {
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
    let tokens = state.tokens().filter(|it| it.kind != TokenKind::Init);
    respond::json(request, &tokens.map(|it| status(state, it)).collect::<Vec<_>>())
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
    if let Some(it) = app.handle.members().iter().find(|it| Some(it.id) == token.master_id()) {
        let id = it.id;
        return Err(ApiError::bad_request(format!(
            "Master {id} has joined with the token; remove it with `holdfast server remove {id}`"
        )));
    }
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
        principal: match (token.master_id(), token.kind) {
            (Some(id), _) => Some(format!("master {id}")),
            (None, TokenKind::Master { .. }) => Some("master".to_owned()),
            (None, _) => token.principal.as_ref().map(|it| it.as_str().to_owned()),
        },
    }
}
