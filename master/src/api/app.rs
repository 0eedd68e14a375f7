//! The state that all request handlers share, with helpers to authenticate a caller and to read
//! from the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use agent_protocol::rotated::AcceptedSecrets;
use agent_protocol::settings::Applied;
use edge::capacity::Budget;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal, Term};
use tokio::sync::Notify;

use super::render::feed::Feed;
use super::render::offers::Offers;
use super::render::pacing::Pacing;
use super::render::read_context::OwnedReadContext;
use super::request::ApiRequest;
use super::request::audit_buffer::AuditBuffer;
use super::request::elections::Elections;
use super::request::error::ApiError;
use super::request::forward::{self, Forwarder};
use super::request::redirect::{self, LeaderLocation, LeaderWatch};
use super::request::releases::Releases;
use super::request::returns::Returns;
use super::request::tickets::Tickets;
use crate::advice::schedulers::Refusals;
use crate::advice::{Facts, Memories};
use crate::auth::{Authenticator, Realm, Revocation, Viewer};
use crate::authorities;
use crate::config::Config;
use crate::fitness::Monitor;
use crate::keyring::Keyring;
use crate::leader::{Consistency, Handle, Leadership, ReadFailure, View};
use crate::metrics::Counters;
use crate::metrics::SnapshotReport;
use crate::services::status::ServiceCounts;
use crate::state::desired::Catalog;

/// The memory for all requests and responses in progress.
const BUDGET_BYTES: usize = 640 << 20;

/// The state shared by all request handlers.
pub(crate) struct App {
    pub(crate) handle: Handle,
    pub(crate) config: Arc<Config>,
    /// `None` unless the cluster is self-managed.
    pub(crate) authorities: Option<Arc<authorities::Manager>>,
    pub(super) budget: Arc<Budget>,
    pub(super) pacing: Pacing,
    pub(super) leader_watch: LeaderWatch,
    pub(super) forwarder: Forwarder,
    pub(crate) elections: Elections,
    pub(crate) fitness: Monitor,
    /// Whether the public listener's attempts to accept a connection fail.
    pub(super) is_accept_failing: AtomicBool,
    /// The last term in which this master was ready for a drill's fault.
    pub(crate) settled_term: Mutex<Option<Term>>,
    pub(super) counters: Counters,
    pub(super) feed: Feed,
    pub(crate) services: ServiceReports,
    pub(super) refused_subscriptions: Mutex<Arc<Refusals>>,
    pub(crate) audit_buffer: Arc<AuditBuffer>,
    pub(super) catalog: Arc<tokio::sync::Mutex<Catalog>>,
    pub(super) tickets: Tickets,
    pub(crate) returns: Arc<Returns>,
    pub(crate) releases: Arc<Releases>,
    pub(crate) refused_agents: Arc<super::request::refusals::Refusals>,
    pub(super) settings: SettingsState,
    pub(super) host_secrets: HostSecrets,
    pub(crate) snapshots: Arc<Mutex<SnapshotReport>>,
    pub(super) started: Instant,
    /// Read at the start, so that a scrape never waits for the disk.
    pub(super) has_lost_members: bool,
}

/// This master's part in the shared settings.
#[derive(Default)]
pub(super) struct SettingsState {
    /// The report of each agent with a session here. `None` if it does not fetch the settings.
    pub(super) agents: Mutex<BTreeMap<AgentId, Arc<Option<Applied>>>>,
    /// Held from the check of a change to its commit, because flags depend on each other.
    pub(super) changing: tokio::sync::Mutex<()>,
    /// Held while the local copy is written.
    pub(super) storing: Arc<Mutex<()>>,
}

/// This master's knowledge of the secrets on other hosts.
#[derive(Default)]
pub(super) struct HostSecrets {
    /// The last report of each agent, with this master's leadership at the time. It outlasts the
    /// session, because versions only rise.
    pub(super) agents: Mutex<BTreeMap<AgentId, (Leadership, AcceptedSecrets)>>,
    /// An index at or after each rotation that this master has answered.
    pub(super) indexes: Mutex<BTreeMap<Principal, (u64, LogIndex)>>,
    /// The file that joining agents get, with the cached results of its slow hashes.
    pub(super) template: Mutex<Option<(String, Authenticator)>>,
}

/// The link between the scheduler of services and the request handlers.
#[derive(Default)]
pub(crate) struct ServiceReports {
    pub(crate) memories: Mutex<Memories>,
    pub(crate) counts: Mutex<ServiceCounts>,
    /// Wakes the scheduler after a request.
    pub(crate) changed: Notify,
}

impl App {
    /// Returns the buffer that records denied requests.
    pub(crate) fn audit_buffer(&self) -> Arc<AuditBuffer> {
        Arc::clone(&self.audit_buffer)
    }

    pub(crate) fn new(handle: Handle, config: Arc<Config>) -> Self {
        let node = handle.node().clone();
        Self {
            leader_watch: LeaderWatch::new(handle.leadership_changes()),
            forwarder: Forwarder::new(
                handle.leadership_changes(),
                Arc::new(move |term| node.was_transferred(term)),
                config.identities.public.clone(),
            ),
            authorities: config.certificate_manager(),
            fitness: Monitor::new(handle.clone()),
            is_accept_failing: AtomicBool::new(false),
            feed: Feed::new(handle.clone(), config.subscribers_max),
            has_lost_members: crate::recovery_report::has_lost_members(&config.work_dir),
            handle,
            config,
            budget: Budget::new(BUDGET_BYTES),
            pacing: Pacing::new(),
            elections: Elections::default(),
            settled_term: Mutex::default(),
            counters: Counters::default(),
            services: ServiceReports::default(),
            refused_subscriptions: Mutex::default(),
            audit_buffer: Arc::default(),
            catalog: Arc::default(),
            tickets: Tickets::default(),
            returns: Arc::default(),
            releases: Arc::default(),
            refused_agents: Arc::default(),
            settings: SettingsState::default(),
            host_secrets: HostSecrets::default(),
            snapshots: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Authenticates the caller. Returns `None` if the realm requires no credentials.
    pub(super) async fn authenticate(
        &self,
        request: &ApiRequest,
        realm: Realm,
    ) -> Result<Option<Principal>, ApiError> {
        let header = request.header(AUTHORIZATION);
        let principal = self.config.authenticator.http(realm, header).await;
        let principal = principal.map_err(|_| {
            let is_revoked = self.config.authenticator.principals().is_revoked(header);
            if is_revoked { ApiError::Revoked(realm) } else { ApiError::Unauthenticated(realm) }
        })?;
        self.check_not_suspended(principal.as_ref()).map_err(ApiError::Forbidden)?;
        Ok(principal)
    }

    /// Refuses a principal whose revocation restored masters may have lost.
    pub(super) fn check_not_suspended(&self, principal: Option<&Principal>) -> Result<(), String> {
        let suspended =
            principal.filter(|it| self.config.authenticator.principals().is_suspended(it));
        let Some(name) = suspended else { return Ok(()) };
        Err(format!(
            "principal '{name}' is suspended until an administrator finishes the restore of the \
             masters or rotates its secret"
        ))
    }

    /// Returns the revocation that ends a request's response.
    pub(super) fn revocation(&self, headers: &http::HeaderMap) -> Option<Revocation> {
        self.config.authenticator.principals().revocation(headers).filter(Revocation::is_pending)
    }

    /// Describes the certificate of each listener that uses TLS.
    pub(crate) fn certificates(&self) -> Vec<schema::Certificate> {
        let Config { id, identities, advertise, .. } = &*self.config;
        let own = self.handle.members().into_iter().find(|member| member.id == *id);
        let listeners = [
            ("public", &identities.public, Some(advertise.to_string())),
            ("peer", &identities.peer, own.map(|member| member.address)),
        ];
        let described = listeners.into_iter().filter_map(|(name, identity, address)| {
            let (identity, host) = (identity.as_ref()?, address.as_deref().map(tls::host));
            Some(schema::Certificate {
                name: name.to_owned(),
                expires_at: identity.expires_at()?,
                uncertified_host: host.filter(|it| !identity.names_host(it)).map(str::to_owned),
            })
        });
        described.collect()
    }

    /// Reads the keys for secrets.
    pub(crate) async fn keyring(&self) -> Keyring {
        Keyring::load(self.config.secrets_key.as_ref()).await
    }

    /// Checks this master's keys against its own copy of the state.
    pub(crate) async fn secret_keys(&self) -> schema::SecretKeys {
        let (keys, view) = (self.keyring().await, self.handle.view(Consistency::Stale).await);
        let mut secrets = view.iter().flat_map(|view| view.state.secrets().versions()).peekable();
        let needs_keys = self.config.secrets_key.is_some() || secrets.peek().is_some();
        let error = keys.check(secrets).err().filter(|_| needs_keys);
        let mut drivers = view.iter().flat_map(|view| view.state.driver_secrets());
        let error = error.or_else(|| drivers.find_map(|(id, it)| keys.decrypt(id, it).err()));
        schema::SecretKeys { key_ids: keys.ids().cloned().collect(), error }
    }

    /// Waits up to 8 s for recent evidence that every voter could lead.
    pub(crate) async fn check_fitness(&self) -> Result<(), String> {
        Box::pin(self.fitness.check()).await
    }

    /// Returns the caller's read permissions.
    pub(super) fn viewer<'a>(&'a self, request: &'a ApiRequest) -> Viewer<'a> {
        Viewer::new(&self.config.authorizer, request.principal.as_ref())
    }

    /// Returns the input of the advice. Every part is a cheap copy, so no lock is held meanwhile.
    pub(super) fn facts<'a>(&'a self, request: &'a ApiRequest, view: &'a View) -> Facts<'a> {
        let memories = self.services.memories.lock().clone();
        let refusals = Arc::clone(&self.refused_subscriptions.lock());
        let (authorizer, viewer) = (&self.config.authorizer, self.viewer(request));
        Facts { view, authorizer, viewer, memories, returned: self.returns.recent(), refusals }
    }

    /// Bundles the inputs of a read so that a streamed response can own them.
    pub(super) fn owned_context(
        &self,
        request: &ApiRequest,
        view: View,
        offers: Offers,
    ) -> OwnedReadContext {
        let principal = request.principal.clone();
        OwnedReadContext { view, offers, authorizer: self.config.authorizer.clone(), principal }
    }

    /// Fails unless the feature level is active: with 503 if it rises by itself or released masters
    /// answered so, and otherwise with 409, which clients do not retry.
    pub(super) fn check_level(&self, level: u32) -> Result<(), ApiError> {
        let active = self.handle.level();
        if active >= level {
            return Ok(());
        }
        if active == crate::state::command::level::FIRST || self.config.finishes_upgrades {
            return Err(ApiError::Overloaded {
                reason: "this feature is enabled once every master has answered and is upgraded",
                retry_after: Duration::from_secs(1),
            });
        }
        if level < crate::state::command::level::MANUAL_FINISH {
            return Err(ApiError::Overloaded {
                reason: "this feature is enabled by `holdfast upgrade finish`",
                retry_after: Duration::from_secs(1),
            });
        }
        Err(ApiError::refused(
            http::StatusCode::CONFLICT,
            schema::ErrorReason::UpgradeUnfinished,
            format!(
                "This needs feature level {level}, and the cluster stays at level {active} until \
                 `holdfast upgrade finish`"
            ),
            "Finish the upgrade once no master needs to go back to the previous release",
        ))
    }

    /// Returns the state that a read is served from.
    pub(super) async fn view(
        &self,
        request: &ApiRequest,
        consistency: Consistency,
    ) -> Result<View, ApiError> {
        self.read_with_retry(request, || self.handle.view(consistency)).await
    }

    /// Runs a read, and retries it if this master is the leader again after a leadership transfer.
    pub(super) async fn read_with_retry<T, F: Future<Output = Result<T, ReadFailure>>>(
        &self,
        request: &ApiRequest,
        read: impl Fn() -> F,
    ) -> Result<T, ApiError> {
        loop {
            let read_term = match self.leader_watch.leader_location() {
                LeaderLocation::Local(term) => Some(term),
                LeaderLocation::Remote(_) | LeaderLocation::Unknown => None,
            };
            match read().await {
                Ok(read) => {
                    self.pacing.wait(request).await;
                    return Ok(read);
                }
                Err(ReadFailure::Quarantined) => return Err(ApiError::Quarantined),
                Err(ReadFailure::NotLeader | ReadFailure::NoLeader) => {}
            }
            // Retrying is safe: the new term has its own read barrier.
            let LeaderLocation::Local(_) = self.locate_leader(read_term).await else {
                return Err(self.not_leader_error(request));
            };
        }
    }

    /// Locates the leader for a read, ignoring this master's own `failed_term`.
    pub(super) async fn locate_leader(&self, failed_term: Option<Term>) -> LeaderLocation {
        self.leader_watch.locate_for_read(failed_term, self.handle.handover_deadline()).await
    }

    /// Returns the error for a call that this master has started and its successor completes. A
    /// master that forwards takes a redirect to mean that the call was not executed.
    pub(super) fn handed_over_error(&self, request: &ApiRequest, id: OperationId) -> ApiError {
        let forwards = self.config.forwards_to_leader || forward::is_forwarded(request.headers());
        if forwards && !request.headers().contains_key("idempotency-key") {
            return ApiError::OutcomeUnknown { operation_id: Some(id) };
        }
        self.not_leader_error(request)
    }

    /// Returns a redirect to the leader, or 503 if there is no other leader to redirect to.
    pub(super) fn not_leader_error(&self, request: &ApiRequest) -> ApiError {
        match self.leader_watch.leader_location() {
            LeaderLocation::Remote(advertise) => {
                ApiError::Redirect { location: redirect::location(&advertise, &request.head.uri) }
            }
            // `Local` means that this master was re-elected; the failure belongs to the previous
            // term.
            LeaderLocation::Local(_) | LeaderLocation::Unknown => ApiError::NoLeader,
        }
    }
}
