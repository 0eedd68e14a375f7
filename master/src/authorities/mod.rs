//! The certificate authorities of a self-managed cluster, as one master holds them. Each master has
//! the intermediate authorities of both ports, so it issues its own certificates without a leader.
//! The leader passes each step of a rotation to the others over the Raft port, never in the log.
//!
//! - `rotation.rs`: the authorities in each phase of a rotation (pure)
//! - `store.rs`: the master's files

pub(crate) mod rotation;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use resources::types::id::{AgentId, MasterId, Term};
use serde::{Deserialize, Serialize};
use tls::{Tls, Trust};
use tokio::sync::watch;

use self::rotation::Rotation;
use self::store::Store;
use crate::leader::Handle;
use crate::state::agents::tokens::RotationStep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the files, whose disk may hang.
const FILES_TIMEOUT: Duration = Duration::from_secs(4);

/// A master's response to the leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) rotation: Option<Rotation>,
    /// The reason why its ports do not use that rotation.
    pub(crate) fault: Option<String>,
}

/// The public authorities that agents should use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) pem: String,
    pub(crate) trust: Trust,
    /// Whether a certificate must be from the current issuer. That of `init` is from the root.
    pub(crate) checks_issuer: bool,
    /// The start of the rotation, once it has finished.
    pub(crate) rotated_at: Option<SystemTime>,
}

impl Wanted {
    pub(crate) fn needs_certificate(&self, actual: &Trust) -> bool {
        self.checks_issuer && actual.issuer != self.trust.issuer
    }

    pub(crate) fn is_met_by(&self, actual: &Trust) -> bool {
        actual.authorities == self.trust.authorities && !self.needs_certificate(actual)
    }
}

/// Keeps this master's certificates and trusted authorities current.
pub(crate) struct Manager {
    store: Arc<tokio::sync::Mutex<Store>>,
    /// The public port, and the Raft port.
    ports: [Tls; 2],
    /// The step of the files at the last update.
    step: Mutex<Option<RotationStep>>,
    /// `None` until the first rotation.
    pub(crate) wanted: watch::Sender<Option<Wanted>>,
    /// The last report of each agent. Only those of the current term count, because another leader
    /// may have changed the agent's files.
    pub(crate) agents: Mutex<BTreeMap<AgentId, (Term, Trust)>>,
}

impl Manager {
    /// Takes the identity of each port, and the hosts that its certificate must name.
    pub(crate) fn new(dir: &Path, ports: [Tls; 2], hosts: [Vec<String>; 2]) -> Option<Arc<Self>> {
        let mut store = Store::new(dir, ports.each_ref().map(Tls::files))?;
        [store.ports[0].hosts, store.ports[1].hosts] = hosts;
        let (store, wanted) = (Arc::new(store.into()), watch::Sender::new(None));
        Some(Arc::new(Self {
            store,
            ports,
            step: Mutex::default(),
            wanted,
            agents: Mutex::default(),
        }))
    }

    /// Returns the step of this master's files, once they have been read. After a restore, it can
    /// be ahead of the step in the log, or behind it.
    pub(crate) fn step(&self) -> Option<RotationStep> {
        *self.step.lock()
    }

    /// Runs `work` on a blocking thread, while nothing else changes the files.
    pub(crate) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let result = tokio::time::timeout(FILES_TIMEOUT, async {
            let store = Arc::clone(&self.store).lock_owned().await;
            tokio::task::spawn_blocking(move || work(&store)).await.map_err(|it| it.to_string())?
        });
        result.await.map_err(|_| "the disk of its certificates does not respond".to_owned())?
    }

    /// Stores `offered` if it is a later step, and renews the certificates that need it.
    pub(crate) async fn update(&self, offered: Option<Rotation>) -> Result<Report, String> {
        let (ports, wanted) = (self.ports.clone(), self.wanted.clone());
        let updated = self.with_store(move |store| {
            let rotation = store.accept(offered)?;
            let load = || {
                let is_changed = store.maintain(rotation.as_ref(), SystemTime::now())?;
                for port in ports.iter().filter(|_| is_changed) {
                    port.reload().map_err(|error| error.to_string())?;
                }
                let Some(rotation) = &rotation else { return Ok(()) };
                let [public, peer] = rotation.wanted()?;
                if !public.is_met_by(&ports[0].trust()) || !peer.is_met_by(&ports[1].trust()) {
                    return Err("it has a certificate that Holdfast has not issued".to_owned());
                }
                wanted.send_if_modified(|old| old.replace(public.clone()) != Some(public));
                Ok(())
            };
            let fault = load().err();
            Ok(Report { rotation, fault })
        });
        let report = updated.await?;
        *self.step.lock() = Some(report.rotation.as_ref().map(|it| it.step).unwrap_or_default());
        Ok(report)
    }

    /// Calls [`Self::update`] on another master.
    pub(crate) async fn update_peer(
        handle: &Handle,
        id: MasterId,
        offered: Option<&Rotation>,
    ) -> Result<Report, String> {
        let response = handle.node().call_member(id, encode(&offered)).await?;
        serde_json::from_slice(&response).map_err(|_| "its response is malformed".to_owned())
    }

    /// Serves the leader, and renews the certificates until the process exits.
    pub(crate) async fn run(self: Arc<Self>, handle: Handle) {
        let this = Arc::clone(&self);
        handle.node().serve_member_calls(Arc::new(move |request| {
            let this = Arc::clone(&this);
            Box::pin(async move {
                let offered = serde_json::from_slice(&request).map_err(|_| "malformed request")?;
                Ok(encode(&this.update(offered).await?))
            })
        }));
        let mut last_fault = None;
        loop {
            let fault = self.update(None).await.map_or_else(Some, |it| it.fault);
            if let Some(reason) = fault.as_ref().filter(|_| fault != last_fault) {
                tracing::warn!(reason, "cannot update this master's certificates; retrying");
            }
            last_fault = fault;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("these types have only strings as keys")
}
