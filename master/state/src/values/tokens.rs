//! Commands on join tokens. The state has only a token's digest. `agents/tokens.rs` applies
//! them.

use std::fmt;

use resources::types::id::{AgentId, Incarnation, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A token. Once used, it is the record of a joined host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The public name, which is also in the host's certificates.
    pub id: String,
    /// The hash of the secret.
    pub digest: String,
    /// Wall time, because an outage of the masters must not extend it.
    pub expires_at: Timestamp,
    /// A later incarnation cannot know whether the token was used.
    pub incarnation: Incarnation,
    /// The lifetime of each certificate.
    pub certificate_seconds: u64,
    /// The host that the operator has named, or that has joined.
    pub host: Option<String>,
    /// The agent's principal, likewise.
    pub principal: Option<Principal>,
    /// The hash of the joined host's public key.
    pub key: Option<String>,
    /// A revoked token stays in the state, so that its certificates are never adopted.
    pub is_revoked: bool,
}

/// A host's request to use a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenUse {
    pub id: String,
    /// The hash of the presented secret.
    pub digest: String,
    /// The host to certify, in canonical form.
    pub host: String,
    /// The hash of its public key.
    pub key: String,
    /// The principal that the host has proved with its existing files.
    pub previous: Option<Principal>,
}

/// A change to tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenCommand {
    /// Add an unused token.
    Create(Token),
    /// Record a joined host, and revoke its earlier token.
    Use(TokenUse),
    /// Record a join that a restore has lost, from the host's certificate.
    Adopt(Token),
    /// Revoke a token that no registered agent depends on.
    Revoke(String),
}

impl fmt::Display for TokenCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(token) => write!(f, "create-token {}", token.id),
            Self::Use(it) => write!(f, "use-token {} for {}", it.id, it.host),
            Self::Adopt(token) => write!(f, "adopt-token {}", token.id),
            Self::Revoke(id) => write!(f, "revoke-token {id}"),
        }
    }
}

/// The reason that a token or a certificate from it is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum TokenRefusal {
    #[error("the masters do not know the token")]
    Unknown,
    #[error("the token has expired")]
    Expired,
    #[error("the token has already been used")]
    Used,
    #[error("the token was revoked: by an operator, a newer token, or the removal of its agent")]
    Revoked,
    #[error("the token is from before a restore of the masters, and may have been used")]
    Restored,
    #[error("{0} is the host of a master")]
    MasterHost(String),
    #[error("{0} is the host of agent {1}")]
    AgentHost(String, AgentId),
    #[error("{0} has already joined with token {1}")]
    JoinedHost(String, String),
    #[error("the host has the address {0}, but its request comes from {1}")]
    OtherSource(String, String),
    #[error("agent {0} has no principal of its own")]
    SharedPrincipal(AgentId),
    #[error("agent {0} has joined with the token")]
    InUse(AgentId),
    #[error("the limit of {0} unused tokens is reached")]
    TooMany(usize),
    #[error("the masters cannot issue certificates: {0}")]
    NoIssuer(String),
    #[error("this host would take the identity of agent {0}, which still runs on {1}")]
    StillRunning(AgentId, String),
    #[error("the masters would not accept {0} with a certificate from their issuer: {1}")]
    UnfitIssuer(String, String),
}

impl TokenRefusal {
    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown | Self::Expired | Self::Used | Self::Revoked | Self::Restored => {
                "Get a new one with `holdfast token create`"
            }
            Self::MasterHost(_) => {
                "Name another address with `holdfast token create --host`, or use `holdfast init \
                 add`"
            }
            Self::AgentHost(..) => {
                "If that agent has lost its key, use `holdfast token create --agent`"
            }
            Self::JoinedHost(..) => "Use another address, or run `holdfast token revoke` first",
            Self::OtherSource(..) => "Name the host with `holdfast token create --host`",
            Self::SharedPrincipal(_) => "Give it one with `holdfast agent set-principal`",
            Self::InUse(_) => "Remove the agent with `holdfast agent gone`, which revokes it",
            Self::StillRunning(..) => {
                "Stop that agent first; on a copy of its machine, remove its key and work directory"
            }
            Self::UnfitIssuer(..) => {
                "Give the masters an issuer.pem that leads to --tls-ca and may certify this host"
            }
            Self::TooMany(_) => "Use them, or wait until they expire",
            Self::NoIssuer(_) => "Run `holdfast init renew`, and copy the masters' files",
        }
    }
}
