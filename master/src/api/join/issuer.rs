//! Reads `--issuer-dir` at each use, so that adding or replacing its files needs no restart.

use std::time::Duration;

use resources::types::id::Principal;
use resources::types::time::Timestamp;
use tls::join::{Authorities, Grant, Issued, Issuer};

use crate::config::Identities;
use crate::leader::{Consistency, Handle, Request};
use crate::state::agents::tokens::{Token, TokenCommand, TokenKind, TokenRefusal};
use crate::state::command::CommandKind;

/// The files that a master needs to let hosts join.
pub(crate) struct IssuerFiles {
    pub(super) issuer: Issuer,
    pub(super) authorities: Authorities,
    pub(super) credentials: String,
    pub(super) acls: String,
}

impl IssuerFiles {
    pub(super) fn has_signed(&self, issued: &Issued) -> bool {
        self.issuer.has_signed(issued)
            || issued.is_from_init && !self.authorities.signers_of(&issued.leaf).is_empty()
    }

    pub(crate) async fn load(identities: &Identities) -> Result<Self, TokenRefusal> {
        let authorities = authorities(identities).await?;
        let dir = identities.issuer_dir.clone();
        off_thread(move || {
            let read = |name: &str| {
                let path = dir.join(name);
                edge::input::read_file(&path).map_err(|it| format!("{}: {it}", path.display()))
            };
            let invalid = |name: &str, reason: &str| format!("{}/{name}: {reason}", dir.display());
            let issuer = Issuer::parse(&read("issuer.pem")?, &read("issuer-key.pem")?);
            let issuer = issuer.map_err(|reason| invalid("issuer.pem", &reason))?;
            let (credentials, acls) = (read("credentials.json")?, read("acls.json")?);
            Ok(Self { issuer, authorities, credentials, acls })
        })
        .await
    }
}

/// Describes the authority's certificate, if this master can issue with it.
pub(crate) async fn describe(identities: &Identities) -> Option<schema::Certificate> {
    identities.public.as_ref()?;
    let expires_at = IssuerFiles::load(identities).await.ok()?.issuer.expires_at();
    Some(schema::Certificate { name: "issuer".to_owned(), expires_at, uncertified_host: None })
}

pub(super) async fn authorities(identities: &Identities) -> Result<Authorities, TokenRefusal> {
    let own = identities.public.clone();
    let read = move || own.and_then(|own| Authorities::of(own.files()));
    off_thread(move || read().ok_or_else(|| "they have no usable --tls-ca".to_owned())).await
}

/// Reads the agents' shared settings, which are optional.
pub(crate) async fn agent_settings(
    identities: &Identities,
) -> Result<Option<String>, TokenRefusal> {
    let path = identities.issuer_dir.join("agent-settings.toml");
    off_thread(move || match edge::input::read_file(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(|error| format!("{}: {error}", path.display())),
    })
    .await
}

async fn off_thread<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, TokenRefusal> {
    let result = tokio::task::spawn_blocking(read).await;
    result.unwrap_or_else(|error| Err(error.to_string())).map_err(TokenRefusal::NoIssuer)
}

/// Returns the contents of a used token's certificates.
pub(super) fn grant(token: &Token) -> Option<Grant> {
    Some(Grant {
        token_id: token.id.clone(),
        principal: token.principal.as_ref()?.as_str().to_owned(),
        host: token.host.clone()?,
        lifetime: Duration::from_secs(token.certificate_seconds),
    })
}

/// Returns the record of a certificate whose key the caller has proved. It may be revoked. `None`
/// means that this master cannot decide now.
pub(crate) async fn identify(
    handle: &Handle,
    identities: &Identities,
    issued: &Issued,
) -> Result<Option<Token>, TokenRefusal> {
    let id = &issued.grant.token_id;
    if handle.token(id).is_none_or(|it| it.key.is_none() && !it.is_revoked) {
        // The agent is from `init`, or a restore has lost its join. Only the signature is evidence.
        if !IssuerFiles::load(identities).await?.has_signed(issued) {
            return Err(TokenRefusal::Unknown);
        }
        if adopt(handle, issued).await.is_none() {
            return Ok(None);
        }
    }
    let token = handle.token(id).filter(|it| it.key.as_ref() == Some(&issued.leaf.key));
    token.map(Some).ok_or(TokenRefusal::Unknown)
}

async fn adopt(handle: &Handle, Issued { grant, leaf, is_from_init, .. }: &Issued) -> Option<()> {
    let view = handle.view(Consistency::Linearizable).await.ok()?;
    let token = Token {
        id: grant.token_id.clone(),
        digest: String::new(),
        expires_at: Timestamp::default(),
        incarnation: view.state.incarnation(),
        certificate_seconds: grant.lifetime.as_secs(),
        host: Some(grant.host.clone()),
        principal: Some(Principal::new(grant.principal.as_str())),
        key: Some(leaf.key.clone()),
        is_revoked: false,
        kind: if *is_from_init { TokenKind::Init } else { TokenKind::Agent },
    };
    let kind = CommandKind::Token(Box::new(TokenCommand::Adopt(token)));
    if view.state.level() < kind.required_level() {
        return None;
    }
    handle.execute(Request::internal(kind)).await.ok().map(drop)
}
