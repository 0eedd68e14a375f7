//! Commands on join tokens. The state has only a token's digest. `agents/tokens.rs` applies
//! them.

use std::fmt;

use resources::types::id::{AgentId, Incarnation, MasterId, Principal};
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
    #[serde(default, skip_serializing_if = "TokenKind::is_agent")]
    pub kind: TokenKind,
}

/// The process that a token admits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenKind {
    #[default]
    Agent,
    /// An agent that may have a certificate for a master's host, because both run there.
    AgentBesideMaster,
    /// An agent from `holdfast init`. It has had no token, but its record allows a revocation.
    Init,
    /// A master. Until the token is used, `id` is the lowest id that it may get.
    Master { id: MasterId, replaces: Option<MasterId> },
}

impl TokenKind {
    fn is_agent(&self) -> bool {
        *self == Self::Agent
    }
}

/// A step in the rotation of the certificate authorities. Steps only ever increase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RotationStep {
    /// The number of the new authorities. Those of `holdfast init` have 0.
    pub generation: u64,
    pub phase: RotationPhase,
}

/// The phases of a rotation. Hosts in adjacent phases accept each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RotationPhase {
    /// Hosts add the new authorities.
    Trusting,
    /// Hosts get certificates from them.
    Issuing,
    /// Hosts remove the old authorities.
    Dropping,
    #[default]
    Finished,
}

impl RotationPhase {
    pub const ALL: [Self; 4] = [Self::Trusting, Self::Issuing, Self::Dropping, Self::Finished];

    /// Returns the word in the API and the audit log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Trusting => "trusting",
            Self::Issuing => "issuing",
            Self::Dropping => "dropping",
            Self::Finished => "finished",
        }
    }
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
    /// Like `Use`, for a host that has proved that it runs a master.
    UseBesideMaster(TokenUse),
    /// Record a master's host, and assign its id. `previous` is the agent on that host.
    UseForMaster(TokenUse),
    /// Record a step of a rotation. The keys themselves never enter the log.
    Rotate(RotationStep),
}

impl TokenCommand {
    pub(crate) fn needs_self_management(&self) -> bool {
        match self {
            Self::Create(token) | Self::Adopt(token) => !token.kind.is_agent(),
            Self::Use(_) | Self::Revoke(_) => false,
            Self::UseBesideMaster(_) | Self::UseForMaster(_) | Self::Rotate(_) => true,
        }
    }
}

impl fmt::Display for TokenCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(Token { id, kind: TokenKind::Master { replaces, .. }, .. }) => {
                write!(f, "create-master-token {id}")?;
                replaces.map_or(Ok(()), |old| write!(f, " to replace {old}"))
            }
            Self::UseForMaster(it) => write!(f, "use-master-token {} for {}", it.id, it.host),
            Self::Rotate(it) => write!(f, "rotate-ca {} {}", it.generation, it.phase.name()),
            Self::Create(token) => write!(f, "create-token {}", token.id),
            Self::Use(it) | Self::UseBesideMaster(it) => {
                write!(f, "use-token {} for {}", it.id, it.host)
            }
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
    #[error("the token was revoked: by an operator, a newer token, or the removal of its host")]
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
    #[error("the token is for an agent, and admits no master")]
    ForAgent,
    #[error("the token is for a master")]
    ForMaster,
    #[error("master {1} has the host {0}")]
    OtherMaster(String, MasterId),
    #[error("another call has advanced the rotation of the certificate authorities")]
    OtherRotation,
}

impl TokenRefusal {
    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown | Self::Expired | Self::Used | Self::Revoked | Self::Restored => {
                "Get a new one with `holdfast token create`"
            }
            Self::MasterHost(_) => {
                "For an agent beside a master, run `holdfast join` on that master's host. A \
                 cluster from 0.5.0 or earlier needs `holdfast init convert` first"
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
            Self::ForAgent | Self::ForMaster => {
                "Choose its kind with `holdfast token create --for`"
            }
            Self::OtherMaster(..) => "To reuse its host, create the token with --replaces",
            Self::OtherRotation => "Run `holdfast ca rotate` again",
            Self::TooMany(_) => "Use them, or wait until they expire",
            Self::NoIssuer(_) => "Run `holdfast init renew`, and copy the masters' files",
        }
    }
}
