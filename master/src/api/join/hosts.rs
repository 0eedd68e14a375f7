//! Issues certificates to hosts. Their contents come from the replicated record of a token, never
//! from the signing request.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use axum::response::Response;
use http::header::AUTHORIZATION;
use resources::types::id::Principal;
use schema::{CertificateChain, DryRun, JoinRequest, JoinResponse, RenewCertificate};
use tls::join::{Issued, JoinToken, Purpose, SigningRequest, Subject};

use super::issuer::{self, IssuerFiles};
use super::{
    body, certified, check_not_master, json, pending_masters, propose, refuse_options_except,
    refused, unstarted, wall_time,
};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::{Consistency, View};
use crate::state::State;
use crate::state::agents::tokens::{
    AGENT_PREFIX, RotationPhase, Token, TokenCommand, TokenKind, TokenRefusal, TokenUse,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn authorities(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let found = issuer::authorities(&app.config.identities).await;
    let found = found.map_err(|refusal| ApiError::NotFound(refusal.to_string()))?;
    respond::json(request, &CertificateChain { pem: found.pem() })
}

/// A request to join, of either kind of host.
pub(super) struct Candidate {
    pub(super) view: View,
    pub(super) claim: TokenUse,
    signing: SigningRequest,
    /// The address that the host must connect from, unless the token names the host.
    source: Option<IpAddr>,
}

impl Candidate {
    pub(super) async fn read(
        app: &App,
        request: &ApiRequest,
        body: &JoinRequest,
    ) -> Result<Self, ApiError> {
        let text: JoinToken = body.token.parse().map_err(|it| ApiError::invalid("token", it))?;
        let address = body.address.parse().map_err(|it| ApiError::invalid("address", it))?;
        let (id, digest, address) = (text.id(), text.digest(), IpAddr::to_canonical(&address));
        let signing = signing_request(&body.signing_request, &id)?;
        let view = app.view(request, Consistency::Linearizable).await?;
        let token = view.state.token(&id);
        let named = token.ok_or_else(|| refused(app, request, TokenRefusal::Unknown))?.host.clone();
        let source = named.is_none().then_some(address);
        let host = named.unwrap_or_else(|| address.to_string());
        let claim = TokenUse { id, digest, host, key: signing.key(), previous: None };
        Ok(Self { view, claim, signing, source })
    }

    /// Returns the state after the commands. Every check comes before their proposal, so that a
    /// refusal neither uses up the token nor ends an earlier join.
    pub(super) fn draft(&self, commands: &[TokenCommand]) -> Result<State, TokenRefusal> {
        let mut draft = State::clone(&self.view.state);
        commands.iter().try_for_each(|it| draft.change_token(wall_time(), it)).map(|()| draft)
    }

    /// Returns the record that this token, key and host have already made, unless it is revoked.
    fn earlier_use(&self) -> Option<&Token> {
        let TokenUse { id, digest, host, key, .. } = &self.claim;
        let token = self.view.state.token(id).filter(|it| it.is_joined_agent())?;
        let is_same = token.key.as_ref() == Some(key) && token.host.as_ref() == Some(host);
        (is_same && token.digest == *digest).then_some(token)
    }

    pub(super) fn check_source(&self, request: &ApiRequest) -> Result<(), TokenRefusal> {
        self.source.map_or(Ok(()), |address| check_source(address, &request.source.0))
    }
}

pub(crate) async fn join(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    refuse_options_except(request, &["dry_run"])?;
    let (mut body, is_dry_run): (JoinRequest, _) = (json(request).await?, request.flag("dry_run")?);
    let refuse = |refusal| refused(app, request, refusal);
    // A token for both is checked before its master has a certificate to present.
    let both = body.token.parse::<JoinToken>().ok();
    let both = both.filter(|it| is_dry_run && it.purpose() == Purpose::Both);
    if let Some(both) = &both {
        body.token = both.for_agent().to_string();
    }
    let candidate = Candidate::read(app, request, &body).await?;
    let (commands, used) = match candidate.earlier_use() {
        // A repeat needs no log entry. Like a renewal, it rests on the key, so it has no expiry.
        Some(used) => {
            if used.kind == TokenKind::Agent {
                check_not_master(app, &candidate.claim.host).map_err(refuse)?;
            }
            (Vec::new(), used.clone())
        }
        None => plan(app, request, &body, &candidate, both.is_some()).await?,
    };
    candidate.check_source(request).map_err(refuse)?;
    let Candidate { view, signing, claim: TokenUse { id, host, .. }, .. } = candidate;
    check_has_left(&view, used.principal.as_ref(), &host).await.map_err(refuse)?;
    let files = IssuerFiles::load(&app.config.identities).await.map_err(refuse)?;
    issue(&files, &used, &signing).map_err(refuse)?;
    if is_dry_run {
        let verdict = DryRun { dry_run: true, would_be_accepted: true, ..DryRun::default() };
        return respond::json(request, &verdict);
    }
    for command in commands {
        propose(app, request, command).await?;
    }

    // From now on a rotation waits for this host, so the files cannot fall two phases behind.
    let files = IssuerFiles::load(&app.config.identities).await.map_err(refuse)?;
    let token = app.handle.token(&id).ok_or(ApiError::NoLeader)?;
    let response = JoinResponse {
        certificate: issue(&files, &token, &signing).map_err(refuse)?,
        authorities: files.authorities.pem(),
        masters: app.handle.members().into_iter().filter_map(|it| it.advertise).collect(),
        credentials: crate::auth::Credentials::without_retired(
            files.credentials,
            &app.config.authenticator.principals().accounts().rotated,
        ),
        acls: files.acls,
    };
    respond::json(request, &response)
}

/// Returns the commands of an agent's first request with a token, and the record that they make.
async fn plan(
    app: &App,
    request: &ApiRequest,
    body: &JoinRequest,
    candidate: &Candidate,
    assumes_master: bool,
) -> Result<(Vec<TokenCommand>, Token), ApiError> {
    let refuse = |refusal| refused(app, request, refusal);
    let TokenUse { id, host, key, .. } = &candidate.claim;
    let earlier = body.certificate.as_deref().and_then(Issued::from_pem);
    let earlier = earlier.filter(|it| it.leaf.key == *key && !it.is_from_init);
    let previous = previous_principal(app, request, earlier).await?;
    let claim = TokenUse { previous, ..candidate.claim.clone() };
    let ended = unstarted::agent(&candidate.view.state, &claim);
    let mut commands = Vec::from_iter(ended.map(|it| TokenCommand::Revoke(it.id.clone())));
    // Whoever has a master's key gains nothing from another certificate for that host.
    let master = certified(request).and_then(|it| it.master.as_ref());
    let is_beside_master =
        assumes_master || master.is_some_and(|it| it.names.first() == Some(host));
    commands.push(if is_beside_master {
        TokenCommand::UseBesideMaster(claim)
    } else {
        TokenCommand::Use(claim)
    });
    let draft = candidate.draft(&commands).map_err(refuse)?;
    if !is_beside_master {
        check_not_master(app, host).map_err(refuse)?;
        if pending_masters(app, &draft).iter().any(|(_, it)| it.host.as_ref() == Some(host)) {
            return Err(refuse(TokenRefusal::MasterHost(host.clone())));
        }
    }
    let used = draft.token(id).cloned().ok_or_else(|| refuse(TokenRefusal::Unknown))?;
    Ok((commands, used))
}

/// Returns the principal that a host has had: from an earlier token, or from `holdfast init`.
async fn previous_principal(
    app: &App,
    request: &ApiRequest,
    earlier: Option<Issued>,
) -> Result<Option<Principal>, ApiError> {
    if let Some(earlier) = earlier {
        let token = match issuer::identify(&app.handle, &app.config.identities, &earlier).await {
            // Masters that were restored with older keys do not know its issuer.
            Err(TokenRefusal::Unknown) => return Ok(None),
            other => other.map_err(|it| refused(app, request, it))?.ok_or(ApiError::NoLeader)?,
        };
        return Ok(token.principal.filter(|_| !token.is_revoked));
    }
    let principal = app.config.authenticator.agent(request.header(AUTHORIZATION)).await;
    Ok(principal.ok().flatten().filter(|it| it.as_str().starts_with(AGENT_PREFIX)))
}

/// A copy of an agent's machine must not replace the original, whose tasks would then run twice.
/// A session outlasts a change of address, so the old address must also answer.
async fn check_has_left(
    view: &View,
    principal: Option<&Principal>,
    host: &str,
) -> Result<(), TokenRefusal> {
    let agent = view.state.agents().find(|it| it.principal.as_ref() == principal);
    let Some(agent) = agent.filter(|it| view.is_connected(&it.id) && !it.is_on(host)) else {
        return Ok(());
    };
    let address = format!("{}:{}", agent.info.host, agent.info.port);
    match tokio::time::timeout(PROBE_TIMEOUT, tls::connect::tcp(&address)).await {
        Ok(Ok(_)) => Err(TokenRefusal::StillRunning(agent.id.clone(), agent.info.host.clone())),
        Ok(Err(_)) | Err(_) => Ok(()),
    }
}

/// A host proves its address by connecting from it. One machine has all loopback addresses.
fn check_source(claimed: IpAddr, source: &str) -> Result<(), TokenRefusal> {
    let actual = source.parse::<SocketAddr>().map(|it| it.ip().to_canonical());
    if actual.is_ok_and(|it| it == claimed || (it.is_loopback() && claimed.is_loopback())) {
        return Ok(());
    }
    Err(TokenRefusal::OtherSource(claimed.to_string(), tls::host(source).to_owned()))
}

/// Renews a certificate, also after its expiry, because the signing request proves the key.
pub(crate) async fn renew(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (token, signing) = authenticate(app, request).await?;
    let refuse = |refusal| refused(app, request, refusal);
    if let Some(host) = token.host.as_ref().filter(|_| token.kind == TokenKind::Agent) {
        check_not_master(app, host).map_err(refuse)?;
    }
    let files = IssuerFiles::load(&app.config.identities).await.map_err(refuse)?;
    let pem = issue(&files, &token, &signing).map_err(refuse)?;
    respond::json(request, &CertificateChain { pem })
}

/// Returns the record of the agent whose key has signed the request.
pub(crate) async fn authenticate(
    app: &App,
    request: &mut ApiRequest,
) -> Result<(Token, SigningRequest), ApiError> {
    let body: RenewCertificate = body(request).await?;
    let issued = Issued::from_pem(&body.certificate)
        .ok_or_else(|| ApiError::invalid("certificate", "expected that of a joined agent"))?;
    let signing = signing_request(&body.signing_request, &issued.grant.token_id)?;
    if signing.key() != issued.leaf.key {
        return Err(ApiError::invalid("signing_request", "expected the certificate's key"));
    }
    // A deposed leader may have missed a revocation.
    let view = app.view(request, Consistency::Linearizable).await?;
    let mut token = identify(app, request, &issued).await?;
    if token.kind == TokenKind::Init {
        // `init remove` withdraws the credential, and `init renew` may change the lifetime.
        let credentials = app.config.authenticator.principals().file();
        token.is_revoked |= !credentials.names().any(|it| Some(it) == token.principal.as_ref());
        let files = IssuerFiles::load(&app.config.identities).await;
        let is_trusted = files.is_ok_and(|it| it.has_signed(&issued));
        if is_trusted {
            token.certificate_seconds = issued.grant.lifetime.as_secs();
        }
        // Whoever had the old authority could create such a record, and `token list` omits it. So
        // only a registered agent passes through a rotation.
        if !is_trusted || view.state.rotation_step().phase != RotationPhase::Finished {
            let host = token.host.as_deref().unwrap_or_default();
            let mut agents = view.state.agents();
            token.is_revoked |= !agents.any(|it| it.principal == token.principal && it.is_on(host));
        }
    }
    if token.is_revoked {
        return Err(refused(app, request, TokenRefusal::Revoked));
    }
    Ok((token, signing))
}

async fn identify(app: &App, request: &ApiRequest, issued: &Issued) -> Result<Token, ApiError> {
    let token = issuer::identify(&app.handle, &app.config.identities, issued).await;
    token.map_err(|refusal| refused(app, request, refusal))?.ok_or(ApiError::NoLeader)
}

pub(super) fn signing_request(pem: &str, token_id: &str) -> Result<SigningRequest, ApiError> {
    SigningRequest::verify(pem, token_id).map_err(|it| ApiError::invalid("signing_request", it))
}

/// Returns a certificate only if the host could connect with it.
fn issue(
    files: &IssuerFiles,
    token: &Token,
    signing: &SigningRequest,
) -> Result<String, TokenRefusal> {
    let (grant, now) = (issuer::grant(token).ok_or(TokenRefusal::Unknown)?, SystemTime::now());
    let subject = if token.kind == TokenKind::Init { Subject::InitAgent } else { Subject::Agent };
    let pem =
        files.issuer.certify(subject(&grant), signing, now).map_err(TokenRefusal::NoIssuer)?;
    files.authorities.verify(&pem, now).map_err(|it| TokenRefusal::UnfitIssuer(grant.host, it))?;
    Ok(pem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_gets_only_the_address_that_it_connects_from() {
        for (claimed, source, is_allowed) in [
            ("10.0.0.6", "10.0.0.6:1", true),
            ("10.0.0.6", "[::ffff:10.0.0.6]:1", true),
            ("127.0.0.9", "127.0.0.1:1", true),
            ("10.0.0.7", "10.0.0.6:1", false),
            ("127.0.0.1", "10.0.0.6:1", false),
            ("10.0.0.6", "127.0.0.1:1", false),
            ("10.0.0.6", "unknown", false),
        ] {
            let result = check_source(claimed.parse().unwrap(), source);
            assert_eq!(result.is_ok(), is_allowed, "{claimed} from {source}");
        }
    }
}
