//! Masters that join by token, and the certificate authorities of a self-managed cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for a master's join token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CreateMasterToken {
    /// The token's lifetime: 15 minutes by default, and at most an hour.
    pub ttl_seconds: Option<u64>,
    /// The lifetime of each certificate, from 5 seconds to 365 days. By default, the leader's.
    pub certificate_ttl_seconds: Option<u64>,
    /// The name or address to certify. By default, the address from which the host connects.
    pub host: Option<String>,
    /// The master that is removed once the new one votes.
    pub replaces: Option<u64>,
    /// Whether the host joins as an agent too.
    pub with_agent: bool,
    /// An existing agent whose identity that agent gets.
    pub agent_id: Option<String>,
}

/// The files of a joining master. They include the cluster's keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MasterFiles {
    /// The new master's id.
    pub id: u64,
    /// The names for its public certificate, the host's own first.
    pub names: Vec<String>,
    /// The lifetime of each of its certificates.
    pub certificate_ttl_seconds: u64,
    /// The public addresses of the masters.
    pub masters: Vec<String>,
    /// The leader's configuration file, or nothing if it has none.
    pub config: String,
    /// The contents of each file, by its path below the master's folder.
    pub files: BTreeMap<String, String>,
}

/// Omits the keys, so that they cannot reach a log.
impl std::fmt::Debug for MasterFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MasterFiles").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The progress of a master that has joined by token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JoinProgress {
    /// The step in progress, or the obstacle. Null once nothing is left to do.
    pub waiting_for: Option<String>,
    /// The Raft addresses of the members.
    pub peers: Vec<String>,
}

/// The certificate authorities, and the progress of their rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct CaStatus {
    /// The number of the newest authorities. Those of `holdfast init` have 0.
    pub generation: u64,
    /// `trusting`, `issuing`, `dropping` or `finished`.
    pub phase: String,
    /// The authorities that a client should trust now, in PEM form.
    pub authorities: String,
    /// The authorities that the last rotation replaces, in PEM form.
    pub retired: String,
    /// The first 100 hosts that have not completed the phase.
    pub waiting_for: Vec<AwaitedHost>,
}

/// A host that a rotation waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AwaitedHost {
    /// `master` or `agent`.
    pub kind: String,
    /// Its id. An agent that has never registered has that of its token.
    pub id: String,
    /// Its name or address.
    pub host: String,
    /// The reason for the wait.
    pub reason: String,
}

/// A request to leave a phase of the rotation. Leaving `finished` starts a new rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RotateCa {
    /// The generation that the caller has seen.
    pub generation: u64,
    /// The phase that it has seen. Without one, the masters only complete the current phase.
    pub phase: Option<String>,
    /// Ids of agents not to wait for. They must join again afterwards.
    #[serde(default)]
    pub skip_agents: Vec<String>,
}

/// A request for the certificate of a client, such as a scheduler on libmesos.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct IssueCertificate {
    /// The name or address to certify.
    pub host: String,
    /// A PKCS #10 request in PEM form, with `host` as its common name.
    pub signing_request: String,
    /// The certificate's lifetime: 365 days by default, and at most.
    pub ttl_seconds: Option<u64>,
}
