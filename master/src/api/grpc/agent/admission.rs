//! Decides whether an authenticated session may register an agent, and records refusals.

use std::sync::Arc;

use agent_protocol::message::Registration;
use http::StatusCode;
use resources::types::id::{CheckpointId, Principal};
use tonic::Status;

use crate::api::join::issuer;
use crate::api::request::ClientCertified;
use crate::api::request::audit_buffer::AuditBuffer;
use crate::api::request::returns::Returns;
use crate::auth::{Authenticator, Authorizer};
use crate::config::{Config, Identities};
use crate::leader::Handle;
use crate::state::agents::tokens::TokenRefusal;
use crate::state::command::SourceAddr;

/// The checks that an agent must pass before its messages reach the leader.
pub(super) struct Admission {
    handle: Handle,
    authenticator: Authenticator,
    authorizer: Authorizer,
    identities: Identities,
    requires_domain: bool,
    audit_buffer: Arc<AuditBuffer>,
    returns: Arc<Returns>,
}

impl Admission {
    pub(super) fn new(
        handle: Handle,
        config: &Config,
        audit_buffer: Arc<AuditBuffer>,
        returns: Arc<Returns>,
    ) -> Self {
        Self {
            handle,
            authenticator: config.authenticator.clone(),
            authorizer: config.authorizer.clone(),
            identities: config.identities.clone(),
            requires_domain: config.description.requires_agent_domain,
            audit_buffer,
            returns,
        }
    }

    /// Authenticates a stream beside a session, and returns its principal.
    pub(super) async fn authenticate(
        &self,
        source: &SourceAddr,
        certified: Option<&ClientCertified>,
        header: Option<&str>,
    ) -> Result<Option<Principal>, Status> {
        let principal = self.identify(source, certified, header).await?;
        self.check_not_revoked(source, certified)?;
        Ok(principal)
    }

    /// A gone agent passes, to get the refusal that stops its tasks and names the remedy.
    pub(super) fn check_gone_or_not_revoked(
        &self,
        source: &SourceAddr,
        certified: Option<&ClientCertified>,
        checkpoint_id: &CheckpointId,
    ) -> Result<(), Status> {
        let is_gone = self.handle.is_gone(checkpoint_id);
        self.returns.record(checkpoint_id, is_gone);
        if is_gone { Ok(()) } else { self.check_not_revoked(source, certified) }
    }

    pub(super) fn check_not_revoked(
        &self,
        source: &SourceAddr,
        certified: Option<&ClientCertified>,
    ) -> Result<(), Status> {
        let token = certified.and_then(|it| self.handle.token(it.token_id.as_ref()?));
        match token.filter(|it| it.is_revoked) {
            Some(it) => {
                Err(self.deny(source, it.principal.as_ref(), &TokenRefusal::Revoked.to_string()))
            }
            None => Ok(()),
        }
    }

    /// Returns the principal of a new session. `authorize` checks whether it is revoked.
    pub(super) async fn identify(
        &self,
        source: &SourceAddr,
        certified: Option<&ClientCertified>,
        header: Option<&str>,
    ) -> Result<Option<Principal>, Status> {
        let issued = certified.and_then(|it| it.issued.as_ref());
        // An agent from `init` also needs its secret, until a rotation has retired that.
        let is_retired =
            |name: &str| self.authenticator.principals().is_rotated(&Principal::new(name));
        if let Some(issued) =
            issued.filter(|it| !it.is_from_init || is_retired(&it.grant.principal))
        {
            return match Box::pin(issuer::identify(&self.handle, &self.identities, issued)).await {
                Ok(Some(token)) => Ok(token.principal),
                Ok(None) => Err(Status::unavailable("this master does not lead")),
                Err(refusal) => Err(self.deny(source, None, &refusal.to_string())),
            };
        }
        if self.identities.requires_agent_certs && certified.is_none() {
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
        certified: Option<&ClientCertified>,
        registration: &Registration,
    ) -> Result<(), Status> {
        self.check_gone_or_not_revoked(source, certified, &registration.checkpoint_id)?;
        if let Err(forbidden) = self.authorizer.registration(principal, registration) {
            return Err(self.deny(source, principal, &forbidden.to_string()));
        }
        if self.requires_domain && registration.info.domain.is_none() {
            let reason = "the masters have --require-agent-domain; start the agent with --domain";
            return Err(self.deny(source, principal, reason));
        }
        self.check_owner(source, principal, &registration.checkpoint_id)
    }

    /// Checks that an agent does not belong to another principal.
    pub(super) fn check_owner(
        &self,
        source: &SourceAddr,
        principal: Option<&Principal>,
        checkpoint_id: &CheckpointId,
    ) -> Result<(), Status> {
        // With authentication switched off no agent could prove its principal.
        if !self.authenticator.has_credentials() {
            return Ok(());
        }
        match self.handle.bound_principal(checkpoint_id) {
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
