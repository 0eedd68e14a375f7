//! Join tokens, and the certificates of joined agents.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for a join token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// The token's lifetime: 15 minutes by default, and at most a day.
    pub ttl_seconds: Option<u64>,
    /// The lifetime of each certificate: 30 days by default, from 5 seconds to 365 days.
    pub certificate_ttl_seconds: Option<u64>,
    /// The name or address to certify. By default, the address from which the host connects.
    pub host: Option<String>,
    /// An existing agent whose identity the host gets.
    pub agent_id: Option<String>,
}

/// A new token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// Its public name.
    pub id: String,
    /// The secret text for `holdfast join`. It cannot be read again.
    pub token: String,
    /// Unix time.
    pub expires_at: f64,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TokenStatus {
    /// Its public name.
    pub id: String,
    /// `unused`, `expired`, `joined` or `revoked`.
    pub state: String,
    /// Unix time, while it is unused.
    pub expires_at: Option<f64>,
    /// The host that it is for.
    pub host: Option<String>,
    /// The principal of its agent. For a master, `master`, followed by its id once it has one.
    pub principal: Option<String>,
}

/// Certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateChain {
    /// Their PEM form.
    pub pem: String,
}

/// A host's request to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The token's secret text.
    pub token: String,
    /// A PKCS #10 request in PEM form, with the token's id as its common name.
    pub signing_request: String,
    /// The host's own IP address. A host in the token takes precedence.
    pub address: String,
    /// The host's certificate from an earlier token.
    pub certificate: Option<String>,
}

/// The contents of a joined agent's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinResponse {
    /// The agent's certificate chain, in PEM form.
    pub certificate: String,
    /// The cluster's certificate authorities, in PEM form.
    pub authorities: String,
    /// The public addresses of the masters.
    pub masters: Vec<String>,
    /// The file of `--http-credentials`.
    pub credentials: String,
    /// The file of `--acls`.
    pub acls: String,
}

/// A joined agent's request for a new certificate, or for the shared settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RenewCertificate {
    /// Its certificate in PEM form, which may have expired.
    pub certificate: String,
    /// A request as for joining, signed with the certificate's key.
    pub signing_request: String,
}

/// The flags that all agents share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AgentSettings {
    /// The masters' `agent-settings.toml`. If they have none, an agent keeps its settings.
    pub toml: Option<String>,
    /// The changes of `holdfast settings`, in which null returns a flag to its default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlay: Option<std::collections::BTreeMap<String, Option<String>>>,
}
