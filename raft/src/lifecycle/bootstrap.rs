//! Checks at startup that the work directory is complete and belongs to this node,
//! writes the identity of a new directory, and initializes a new cluster's membership.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join;
use openraft::errors::{InitializeError, RaftError};
use proto::holdfast::raft as wire;
use resources::types::id::MasterId;

use crate::adapter::env::Environment;
use crate::adapter::runtime;
use crate::adapter::types::{Peer, Raft};
use crate::apply::audit_log::AuditLog;
use crate::apply::state_machine::StateMachine;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::log::database::{corrupt, open_file};
use crate::log::rows::IDENTITY_VERSION;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::snapshot::store::{REPAIR_EXTENSION, SnapshotStore};

/// Paths of the log and snapshot databases in a work directory.
pub(crate) struct Files {
    pub(crate) log: PathBuf,
    pub(crate) snapshot: PathBuf,
}

impl Files {
    pub(crate) fn in_dir(dir: &Path) -> Self {
        Self { log: dir.join("raft-log.redb"), snapshot: dir.join("raft-snapshot.redb") }
    }

    /// Creates the directory and removes unfinished files. The log is created first, so a snapshot
    /// without a log means that the log was lost.
    pub(crate) fn prepare(&self, environment: &Environment, dir: &Path) -> Result<(), StartError> {
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| StartError::Io { path, source }
        };
        let disk = environment.disk.as_ref();
        disk.create_dir(dir).map_err(io(dir))?;
        for unfinished in [&self.log, &self.snapshot].map(|path| path.with_extension("new")) {
            if disk.has_content(&unfinished).map_err(io(&unfinished))? {
                disk.remove(&unfinished).map_err(io(&unfinished))?;
            }
        }
        let has_log = disk.has_content(&self.log).map_err(io(&self.log))?;
        let has_snapshot = disk.has_content(&self.snapshot).map_err(io(&self.snapshot))?;
        if has_snapshot && !has_log {
            return Err(corrupt(&self.log, "it is missing, but the snapshot exists"));
        }
        Ok(())
    }

    /// Opens the log and loads the snapshot. Each reads a whole file, so they run in parallel. The
    /// caller must close the log even if loading has failed.
    pub(crate) async fn open<M: Machine>(
        &self,
        environment: &Environment,
        config: &NodeConfig,
    ) -> Result<(LogStore<M>, Result<LoadedState<M>, StartError>), StartError> {
        let io = |source| StartError::Io { path: self.snapshot.clone(), source };
        let open_log = || LogStore::open(environment, &self.log, &config.limits);
        let load = {
            let (environment, config) = (environment.clone(), config.clone());
            let path = self.snapshot.clone();
            move || LoadedState::load(&environment, &config, &path)
        };
        // In a new directory, the log must be created first.
        if !environment.disk.has_content(&self.snapshot).map_err(io)? {
            return Ok((open_log()?, load()));
        }
        // Leave the snapshot alone if another process has locked the log.
        drop(open_file(environment.disk.as_ref(), &self.log)?);
        let interrupted_repair = self.snapshot.with_extension(REPAIR_EXTENSION);
        if environment.disk.has_content(&interrupted_repair).map_err(io)? {
            environment.disk.remove(&interrupted_repair).map_err(io)?;
        }
        let (loaded, log) = join(environment.executor.run(load), async { open_log() }).await;
        Ok((log?, loaded.unwrap_or_else(|error| Err(io(error)))))
    }

    /// Checks that the snapshot covers all purged entries. Otherwise state has been lost.
    pub(crate) fn check_snapshot_covers_purged<M: Machine>(
        &self,
        log: &LogStore<M>,
        snapshots: &SnapshotStore,
    ) -> Result<(), StartError> {
        let Some(purged) = log.purged() else { return Ok(()) };
        let covered = snapshots.last();
        if covered < Some(purged) {
            let covered = covered.map_or("nothing".to_owned(), |last| last.index.to_string());
            let reason = format!("it covers {covered}, but the log was purged to {}", purged.index);
            return Err(corrupt(&self.snapshot, reason));
        }
        Ok(())
    }
}

/// The state machine as of the snapshot, with the stores that it writes to.
pub(crate) struct LoadedState<M: Machine> {
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) audit_log: AuditLog,
    pub(crate) state: StateMachine<M>,
}

impl<M: Machine> LoadedState<M> {
    fn load(
        environment: &Environment,
        config: &NodeConfig,
        path: &Path,
    ) -> Result<Self, StartError> {
        let snapshots = Arc::new(SnapshotStore::open(environment, path)?);
        let audit_log = AuditLog::new(environment, &config.work_dir, config.limits.audit_log_bytes);
        let state = StateMachine::open(environment, snapshots.clone(), audit_log.clone())?;
        Ok(Self { snapshots, audit_log, state })
    }
}

/// The way in which a node with an empty directory enters a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// Forms a new cluster with the initial members.
    Bootstrap,
    /// Waits to be added to an existing cluster.
    Join,
}

/// Returns the directory's identity and its store id, a random number that identifies the
/// directory. Validates them if they exist and writes them otherwise.
pub(crate) async fn load_or_create_identity<M: Machine>(
    log: &LogStore<M>,
    config: &NodeConfig,
    mode: StartMode,
    files: &Files,
) -> Result<(wire::Identity, u64), StartError> {
    let io = |source| StartError::Io { path: files.log.clone(), source };
    let mut identity = resolve_identity(log, config, mode)?;
    if identity.first_address.is_empty() {
        identity.first_address = config.addresses.own.clone().unwrap_or_default();
    }
    let store = match log.store_id() {
        Some(store) => store,
        None => {
            // 0 is reserved for "no store id".
            let store = runtime::random().max(1);
            log.set_store_id(store).await.map_err(io)?;
            store
        }
    };
    if log.identity().as_ref() != Some(&identity) {
        log.set_identity(identity.clone()).await.map_err(io)?;
    }
    Ok((identity, store))
}

fn resolve_identity<M: Machine>(
    log: &LogStore<M>,
    config: &NodeConfig,
    mode: StartMode,
) -> Result<wire::Identity, StartError> {
    let dir = &config.work_dir;
    if let Some(identity) = log.identity() {
        if identity.node != config.id.0 {
            let owner = MasterId(identity.node);
            return Err(StartError::OtherNode { dir: dir.clone(), owner, id: config.id });
        }
        return Ok(identity);
    }
    let member = |(id, address): (&MasterId, &String)| wire::Member {
        node: id.0,
        address: address.clone(),
        store: 0,
    };
    let peers = match mode {
        StartMode::Join => Vec::new(),
        StartMode::Bootstrap if config.peers.contains_key(&config.id) => {
            config.peers.iter().map(member).collect()
        }
        StartMode::Bootstrap => {
            let peers = config.peers.iter().map(|(id, address)| format!("{id}={address}"));
            let peers = peers.collect::<Vec<_>>().join(",");
            return Err(StartError::NotAMember { id: config.id, peers });
        }
    };
    let (version, node) = (IDENTITY_VERSION, config.id.0);
    Ok(wire::Identity { version, node, peers, ..wire::Identity::default() })
}

/// Writes a new cluster's first membership, after formation (see `membership/formation.rs`). Every
/// initial member may call this: all write the same first entry, and a node that has already seen a
/// leader or a vote skips it.
pub(crate) async fn initialize_cluster<M: Machine>(
    raft: &Raft<M>,
    identity: &wire::Identity,
) -> Result<(), StartError> {
    let failed = |reason: String| StartError::Config { reason };
    let is_formed = raft.is_initialized().await.map_err(|fatal| failed(fatal.to_string()))?;
    if is_formed {
        return Ok(());
    }
    let members: BTreeMap<u64, Peer> = identity
        .peers
        .iter()
        .map(|peer| (peer.node, Peer { addr: peer.address.clone(), store: 0 }))
        .collect();
    match raft.initialize(members).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(failed(error.to_string())),
    }
}
