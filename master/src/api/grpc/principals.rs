//! Serves `holdfast/principals.proto`.

use std::sync::Arc;

use agent_protocol::account::Accounts;
use agent_protocol::settings::Applied;
use futures::stream::{self, BoxStream, StreamExt as _};
use proto::holdfast::agent::access_report::Exec;
use proto::holdfast::agent::principal_service_server::{PrincipalService, PrincipalServiceServer};
use proto::holdfast::agent::{
    AccessReport, AccessReported, PrincipalsRequest, PrincipalsUpdate, TrustReport, TrustUpdate,
};
use resources::types::id::{AgentId, Principal};
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::secrets::{Tokens, calling_agent};
use crate::api::app::App;
use crate::api::cluster::acls::retired;
use crate::api::join::issuer;
use crate::api::request::ClientCertified;
use crate::api::request::audit_buffer::truncate;
use crate::auth::Acls;
use crate::leader::{self, Leadership, RequestError};
use crate::state::Rule;
use crate::state::cluster::principals::{PrincipalAction, PrincipalUpdate};
use crate::state::command::audit::Subject;
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, SourceAddr};

const REPORT_BYTES_MAX: usize = 256 << 10;
const EXECS_MAX: usize = 128;
const HASH_DIGITS: usize = 64;

/// `holdfast.agent.PrincipalService`.
pub(crate) struct PrincipalGrpcService {
    app: Arc<App>,
    tokens: Tokens,
}

pub(crate) fn service(
    app: Arc<App>,
    tokens: Tokens,
) -> PrincipalServiceServer<PrincipalGrpcService> {
    PrincipalServiceServer::new(PrincipalGrpcService { app, tokens })
        .max_decoding_message_size(REPORT_BYTES_MAX)
}

impl PrincipalGrpcService {
    async fn commit(&self, kind: CommandKind) -> Result<(), Status> {
        let unavailable = || Status::unavailable("the report was not committed");
        self.app.check_level(kind.required_level()).map_err(|_| unavailable())?;
        match self.app.handle.execute(leader::Request::internal(kind)).await {
            // A revocation is rejected if another agent has reported it first.
            Ok(_) | Err(RequestError::Rejected(_)) => Ok(()),
            Err(RequestError::Propose(_)) => Err(unavailable()),
        }
    }
}

/// The changes that one agent has yet to get.
struct Follower {
    app: Arc<App>,
    accounts: watch::Receiver<Arc<Accounts>>,
    acls: watch::Receiver<Option<SharedStr>>,
    /// The version of the accounts, and the rules.
    sent: (u64, String),
    agent_id: AgentId,
    /// The agent's report of its settings, which lasts as long as the stream.
    applied: Arc<Option<Applied>>,
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut reports = self.app.settings.agents.lock();
        if reports.get(&self.agent_id).is_some_and(|it| Arc::ptr_eq(it, &self.applied)) {
            reports.remove(&self.agent_id);
        }
    }
}

impl Follower {
    async fn next(&mut self) -> Option<PrincipalsUpdate> {
        loop {
            let accounts = Arc::clone(&self.accounts.borrow_and_update());
            let replicated = self.acls.borrow_and_update().clone();
            let acls = replicated.as_deref().or_else(|| self.app.config.authorizer.startup_json());
            // On an agent, the rules concern only teams.
            let acls = acls.filter(|_| !accounts.by_name.is_empty());
            let current = (accounts.version, acls.map(Acls::run_rules).unwrap_or_default());
            if current != self.sent {
                self.sent = current;
                let accounts = serde_json::to_string(&accounts.for_agents()).ok()?;
                return Some(PrincipalsUpdate { accounts, run_rules: self.sent.1.clone() });
            }
            tokio::select! {
                changed = self.accounts.changed() => changed.ok()?,
                changed = self.acls.changed() => changed.ok()?,
            }
        }
    }
}

#[tonic::async_trait]
impl PrincipalService for PrincipalGrpcService {
    type WatchStream = BoxStream<'static, Result<PrincipalsUpdate, Status>>;

    async fn watch(
        &self,
        request: Request<PrincipalsRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (metadata, _, PrincipalsRequest { version, run_rules, settings, secrets }) =
            request.into_parts();
        let (tokens, headers) = (Arc::clone(&self.tokens), metadata.into_headers());
        let agent_id = calling_agent(&tokens, &headers)?;
        let applied = Arc::new(serde_json::from_str(&settings).ok());
        self.app.settings.agents.lock().insert(agent_id.clone(), Arc::clone(&applied));
        let (accounts, acls) = (self.app.handle.accounts(), self.app.handle.acls());
        // An agent that got this version while it ran an earlier release has dropped the secrets.
        let accepted = retired::record(&self.app, &agent_id, &secrets);
        let is_behind = accepted.behind(&accounts.borrow().rotated).next().is_some();
        let version = if is_behind { 0 } else { version };
        let start = Follower {
            app: Arc::clone(&self.app),
            accounts,
            acls,
            sent: (version, run_rules),
            agent_id,
            applied,
        };
        let changes = stream::unfold(start, |mut it| async move { Some((it.next().await?, it)) });
        let update = move |update| calling_agent(&tokens, &headers).map(|_| update);
        Ok(Response::new(changes.map(update).boxed()))
    }

    async fn await_rotation(
        &self,
        request: Request<TrustReport>,
    ) -> Result<Response<TrustUpdate>, Status> {
        let (metadata, extensions, report) = request.into_parts();
        let agent_id = calling_agent(&self.tokens, &metadata.into_headers())?;
        let App { handle, config, authorities, .. } = &*self.app;
        let manager = authorities.as_ref().ok_or_else(|| Status::unimplemented("not converted"))?;
        let unavailable = || Status::unavailable("this master does not lead");
        // An agent from `init` gets its record here, so that its removal revokes it.
        if let Some(issued) = extensions.get::<ClientCertified>().and_then(|it| it.issued.clone()) {
            let record = Box::pin(issuer::identify(handle, &config.identities, &issued)).await;
            record
                .map_err(|it| Status::permission_denied(it.to_string()))?
                .ok_or_else(unavailable)?;
        }
        if report.authorities.len().max(report.issuer.len()) > HASH_DIGITS {
            return Err(Status::invalid_argument("expected two hashes"));
        }
        let trust = tls::Trust::new(report.authorities, report.issuer);
        let Leadership::Leading { term } = handle.leadership() else { return Err(unavailable()) };
        manager.agents.lock().insert(agent_id, (term, trust.clone()));
        let mut changes = manager.wanted.subscribe();
        let due = changes.wait_for(|it| it.as_ref().is_some_and(|it| !it.is_met_by(&trust))).await;
        let wanted = due.ok().and_then(|it| it.clone()).ok_or_else(unavailable)?;
        let needs_certificate = wanted.needs_certificate(&trust);
        Ok(Response::new(TrustUpdate { authorities: wanted.pem, needs_certificate }))
    }

    async fn report(
        &self,
        request: Request<AccessReport>,
    ) -> Result<Response<AccessReported>, Status> {
        let (metadata, _, AccessReport { revoked, execs, omitted }) = request.into_parts();
        let agent_id = calling_agent(&self.tokens, &metadata.into_headers())?;
        if execs.len() > EXECS_MAX {
            return Err(Status::invalid_argument(format!("more than {EXECS_MAX} records")));
        }
        let accounts = Arc::clone(&self.app.handle.accounts().borrow());
        for (name, account) in &accounts.by_name {
            if let Some(digest) =
                account.digest.clone().filter(|it| account.is_restored && revoked.contains(it))
            {
                let update = PrincipalUpdate::new(name.clone(), PrincipalAction::Revoke(digest));
                self.commit(CommandKind::SetRule(Box::new(Rule::Principal(update.into())))).await?;
            }
        }
        if !execs.is_empty() || omitted > 0 {
            let requests = execs.into_iter().map(|exec| audit_record(&agent_id, exec)).collect();
            self.commit(CommandKind::RecordRequests { requests, omitted }).await?;
        }
        Ok(Response::new(AccessReported {}))
    }
}

fn audit_record(agent_id: &AgentId, exec: Exec) -> EdgeRequest {
    let description = truncate(exec.description);
    EdgeRequest {
        at: Timestamp::from_nanos(exec.unix_nanos),
        principal: exec.principal.map(|name| Principal::new(truncate(name))),
        source: SourceAddr(truncate(exec.source)),
        call: "EXEC".into(),
        outcome: if exec.is_refused {
            EdgeOutcome::Refused { status: 403, reason: description.clone() }
        } else {
            EdgeOutcome::Started
        },
        times: 1,
        subject: Some(Subject {
            agent_id: Some(agent_id.clone()),
            before: vec![description],
            after: Vec::new(),
        }),
    }
}
