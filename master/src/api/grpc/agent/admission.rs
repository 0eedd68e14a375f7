//! Decides whether an authenticated session may register an agent, and records refusals.

use std::sync::Arc;

use http::StatusCode;
use resources::cluster::message::Registration;
use resources::types::id::Principal;
use tonic::Status;

use crate::api::request::audit_buffer::AuditBuffer;
use crate::auth::{Authenticator, Authorizer};
use crate::config::Config;
use crate::leader::Handle;
use crate::state::command::SourceAddr;

/// The checks that an agent must pass before its messages reach the leader.
pub(super) struct Admission {
    handle: Handle,
    authenticator: Authenticator,
    authorizer: Authorizer,
    requires_certificates: bool,
    requires_domain: bool,
    audit_buffer: Arc<AuditBuffer>,
}

impl Admission {
    pub(super) fn new(handle: Handle, config: &Config, audit_buffer: Arc<AuditBuffer>) -> Self {
        Self {
            handle,
            authenticator: config.authenticator.clone(),
            authorizer: config.authorizer.clone(),
            requires_certificates: config.identities.requires_agent_certs,
            requires_domain: config.description.requires_agent_domain,
            audit_buffer,
        }
    }

    /// Authenticates a new session and returns its principal.
    pub(super) async fn authenticate(
        &self,
        source: &SourceAddr,
        has_certificate: bool,
        header: Option<&str>,
    ) -> Result<Option<Principal>, Status> {
        if self.requires_certificates && !has_certificate {
            let reason = "an agent must present a certificate (--tls-cert)";
            return Err(self.deny(source, None, reason));
        }
        self.authenticator.agent(header).await.map_err(|_| {
            let status = super::unauthenticated();
            self.audit_buffer.record_agent(
                source,
                None,
                StatusCode::UNAUTHORIZED,
                status.message(),
            );
            status
        })
    }

    /// Checks the ACLs, the fault domain, and that the agent does not belong to another principal.
    pub(super) fn authorize(
        &self,
        source: &SourceAddr,
        principal: Option<&Principal>,
        registration: &Registration,
    ) -> Result<(), Status> {
        if let Err(forbidden) = self.authorizer.registration(principal, registration) {
            return Err(self.deny(source, principal, &forbidden.to_string()));
        }
        if self.requires_domain && registration.info.domain.is_none() {
            let reason = "the masters have --require-agent-domain; start the agent with --domain";
            return Err(self.deny(source, principal, reason));
        }
        // With authentication switched off no agent could prove its principal.
        if !self.authenticator.has_credentials() {
            return Ok(());
        }
        match self.handle.bound_principal(&registration.checkpoint_id) {
            Some((agent_id, bound)) if Some(&bound) != principal => {
                let reason = format!(
                    "agent {agent_id} belongs to another principal; to move it, run: holdfast \
                     agent set-principal {agent_id} {}",
                    principal.map_or("--none", Principal::as_str)
                );
                Err(self.deny(source, principal, &reason))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn deny(&self, source: &SourceAddr, principal: Option<&Principal>, reason: &str) -> Status {
        self.audit_buffer.record_agent(source, principal, StatusCode::FORBIDDEN, reason);
        Status::permission_denied(reason)
    }
}
