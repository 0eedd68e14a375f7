//! Starts a node: opens and checks the files, then starts the consensus core, the listener and the
//! background tasks, in that order. Also stops the core and closes the files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::holdfast::raft as wire;
use resources::types::id::Term;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::adapter::env::{Environment, FatalHook, Listener};
use crate::adapter::runtime;
use crate::adapter::types::Raft;
use crate::apply::audit_log::AuditLog;
use crate::apply::reads::ReadBarrier;
use crate::apply::state_machine::StateMachine;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::health::disk_reserve::DiskReserve;
use crate::health::divergence::{DivergenceChecker, Repair, ReplicaDigests};
use crate::health::monitor::Monitor;
use crate::leadership::backoff::Backoff;
use crate::leadership::failover::{Failover, FailoverCounters, Prober};
use crate::leadership::quorum_loss::QuorumLoss;
use crate::leadership::{LeaderContact, Leadership, LeadershipWatcher};
use crate::lifecycle::background::Maintenance;
use crate::lifecycle::bootstrap;
use crate::lifecycle::bootstrap::{Files, LoadedState, StartMode};
use crate::lifecycle::scrub::Scrubber;
use crate::lifecycle::supervisor::Supervisor;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::formation::Formation;
use crate::membership::peers::Members;
use crate::membership::registry::MemberRegistry;
use crate::membership::removal::RemovalWatcher;
use crate::membership::{JointConfigFinisher, removal, routes};
use crate::network::{self, Dialer, Handshake, Mailbox, PeerService, Trials};
use crate::node::{Inner, Node};
use crate::offline::directory::WorkDir;
use crate::offline::recover;
use crate::snapshot::download::SnapshotDownload;
use crate::snapshot::store::SnapshotStore;

impl<M: Machine> Node<M> {
    /// Starts a node on the operating system's disk and network.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: NodeConfig) -> Result<Self, StartError> {
        Self::start_in(config, Environment::os()).await
    }

    /// Starts a node in the given environment.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_in(
        config: NodeConfig,
        environment: Environment,
    ) -> Result<Self, StartError> {
        Self::start_with_mode(StartMode::Bootstrap, config, environment).await
    }

    /// Starts a node that waits to be added to a cluster by [`Node::add_learner`] on the leader.
    /// The initial members in `config` are ignored. A directory that was already added resumes as
    /// with [`Node::start`].
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn join(config: NodeConfig) -> Result<Self, StartError> {
        Self::join_in(config, Environment::os()).await
    }

    /// Like [`Node::join`], in the given environment.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn join_in(config: NodeConfig, environment: Environment) -> Result<Self, StartError> {
        let config = NodeConfig { peers: BTreeMap::new(), ..config };
        Self::start_with_mode(StartMode::Join, config, environment).await
    }

    async fn start_with_mode(
        mode: StartMode,
        config: NodeConfig,
        environment: Environment,
    ) -> Result<Self, StartError> {
        WorkDir(&config.work_dir).check(environment.disk.as_ref())?;
        let files = Files::in_dir(&config.work_dir);
        files.prepare(&environment, &config.work_dir)?;
        recover::check(environment.disk.as_ref(), &config.work_dir)?;
        removal::check(environment.disk.as_ref(), &config.work_dir)?;
        let disk_reserve =
            Arc::new(DiskReserve::new(environment.disk.clone(), config.work_dir.clone()));
        let environment = Environment { disk: disk_reserve.disk.clone(), ..environment };
        let (log, loaded) = files.open::<M>(&environment, &config).await?;
        disk_reserve.remove_former_file();
        disk_reserve.check();
        // The start itself may have to wait for space.
        let waits = disk_reserve.disk.closing.clone().drop_guard();
        let retries = disk_reserve.clone().watch(environment.executor.clone());
        let started = async {
            Self::start_loaded(log.clone(), loaded?, disk_reserve, mode, config, &environment).await
        };
        let started = tokio::select! {
            biased;
            started = Box::pin(started) => started,
            () = retries => unreachable!("the checks never end"),
        };
        if started.is_ok() {
            waits.disarm();
        } else {
            drop(waits);
            // Release the file lock before returning. The startup error matters more than one from
            // closing.
            drop(log.close().await);
        }
        started
    }

    async fn start_loaded(
        log: LogStore<M>,
        LoadedState { snapshots, audit_log, state }: LoadedState<M>,
        disk_reserve: Arc<DiskReserve>,
        mode: StartMode,
        config: NodeConfig,
        environment: &Environment,
    ) -> Result<Self, StartError> {
        let files = &Files::in_dir(&config.work_dir);
        files.check_snapshot_covers_purged(&log, &snapshots)?;
        let download = open_download(environment, &config.work_dir, &snapshots)?;
        let (identity, store) =
            bootstrap::load_or_create_identity(&log, &config, mode, files).await?;
        let members = Arc::new(members(store, &identity, &config, &log, &snapshots));
        let (boot, advertise) = (runtime::random(), config.advertise.clone());
        let (reserve, peers) = (disk_reserve.clone(), members.clone());
        let handshake = Handshake::new(boot, M::LEVEL, reserve, advertise, &identity, peers);
        let handshake = Arc::new(handshake);
        let dialer = Dialer::<M>::new(
            log.clone(),
            environment.network.clone(),
            handshake.clone(),
            members.clone(),
            config.limits.message_bytes,
            config.heartbeat,
        );
        let raft = start_core(&config, dialer.clone(), log.clone(), state.clone()).await?;
        // Bind only now, so that any peer that can connect gets a response.
        let listener = match listen(environment, &config.listen).await {
            Ok(listener) => listener,
            Err(error) => {
                stop(&raft, &log, &snapshots).await;
                return Err(error);
            }
        };
        let formation = Formation {
            identity,
            raft: raft.clone(),
            log: log.clone(),
            members: members.clone(),
            handshake: handshake.clone(),
            network: environment.network.clone(),
            fatal: environment.fatal.clone(),
        };
        let digests = Arc::new(ReplicaDigests::new(state.clone()));
        let is_joining = formation.identity.peers.is_empty();
        let trials = Arc::new(dialer.trials(raft.clone(), state.clone()));
        let parts = Parts {
            trials,
            raft,
            log,
            snapshots,
            state,
            handshake,
            members,
            dialer,
            digests,
            download,
            disk_reserve,
            audit_log,
            is_joining,
            listener: Some(listener),
        };
        Self::run(config, environment, parts).find_members(formation, environment).await
    }

    /// Starts the tasks that look for the other members.
    async fn find_members(
        self,
        formation: Formation<M>,
        environment: &Environment,
    ) -> Result<Self, StartError> {
        // Try formation once now, so that a wiped disk is reported as a startup error if possible.
        let checks = async {
            self.check_own_move(environment).await?;
            formation.step().await
        };
        if let Err(error) = Box::pin(checks).await {
            self.shutdown().await;
            return Err(error);
        }
        let supervisor =
            Supervisor { closing: self.inner.closing.clone(), fatal: environment.fatal.clone() };
        self.inner.tasks.lock().extend([
            supervisor.spawn_endless("formation", formation.run()),
            supervisor.spawn_endless("relocation", self.follow_moves()),
        ]);
        Ok(self)
    }

    /// Spawns the background tasks and builds the node.
    fn run(config: NodeConfig, environment: &Environment, mut parts: Parts<M>) -> Self {
        let closing = parts.disk_reserve.disk.closing.clone();
        let timeout = config.election_timeout_max();
        let (publisher, leadership) = watch::channel(Leadership::Unknown { term: Term(0) });
        let (barrier, serving_reads) =
            ReadBarrier::new(parts.raft.clone(), parts.members.clone(), timeout * 2);
        let shared = Shared::default();
        let (leader_contact, stop) = (shared.leader_contact.clone(), closing.clone());
        let watcher = LeadershipWatcher { leader_contact, timeout, publisher, closing: stop };
        let failover = Arc::new(parts.failover(&config, environment, &shared));
        let fatal = environment.fatal.clone();
        let serving = parts.server(&config, &shared, &failover, &barrier, fatal, &closing);
        let (checker, repair) = parts.divergence_tasks(&config, &leadership);
        let removal_watcher = parts.removal_watcher(&config, environment, &leadership);
        let (registry, backoff) = (parts.registry(), parts.backoff(&config));
        let monitor = parts.monitor(&config, environment, &shared, &leadership);
        let maintenance = parts.maintenance(&config, environment, closing.clone());
        let quorum_loss = parts.quorum_loss(&config);
        let scrubber = parts.scrubber(&config, environment);
        let Parts { trials, raft, log, snapshots, state, handshake, members, .. } = parts;
        let Parts { digests, disk_reserve, download, audit_log, dialer, .. } = parts;
        let disk_checks = disk_reserve.clone().watch(environment.executor.clone());
        let membership_lock = shared.membership_lock.clone();
        let finisher = JointConfigFinisher { raft: raft.clone(), membership_lock };
        let supervisor = Supervisor { closing: closing.clone(), fatal: environment.fatal.clone() };
        let tasks = vec![
            supervisor.spawn("peer listener", serving),
            supervisor.spawn("leadership", watcher.run::<M>(raft.server_metrics())),
            supervisor.spawn_endless("reads", serving_reads),
            supervisor.spawn_endless("maintenance", maintenance.run()),
            supervisor.spawn_endless("watermark", log.clone().sync_watermark_when_idle()),
            supervisor.spawn_endless("members", registry.run()),
            supervisor.spawn_endless("membership", finisher.run()),
            supervisor.spawn_endless("removal watcher", removal_watcher.run()),
            supervisor.spawn_endless("progress", monitor.run()),
            supervisor.spawn_endless("quorum loss", quorum_loss.run()),
            supervisor.spawn_endless("election timer", failover.clone().watch_silence()),
            supervisor.spawn_endless("failover", failover.run()),
            supervisor.spawn_endless("disk reserve", disk_checks),
            supervisor.spawn_endless("audit log", audit_log.clone().run()),
            supervisor.spawn_endless("divergence check", checker.run()),
            supervisor.spawn_endless("repair", repair.run()),
            supervisor.spawn_endless("scrub", scrubber.run()),
        ];
        let Shared { leader_contact, counts, membership_lock, mailbox } = shared;
        Self::from_inner(Inner {
            config,
            backoff,
            failover: counts,
            raft,
            log,
            snapshots,
            state,
            handshake,
            members,
            network: environment.network.clone(),
            dialer,
            mailbox,
            membership_lock,
            leadership,
            barrier,
            trials,
            digests,
            disk_reserve,
            space_asked: Mutex::default(),
            audit_log,
            download,
            leader_contact,
            closing,
            tasks: Mutex::new(tasks),
        })
    }
}

/// Builds the member table from the configuration and the directory, before the core starts.
fn members<M: Machine>(
    store: u64,
    identity: &wire::Identity,
    config: &NodeConfig,
    log: &LogStore<M>,
    snapshots: &SnapshotStore,
) -> Members {
    let mut members = Members::new(store, log.history_flag(), log.store_ids());
    let entry = config.peers.get(&config.id).map(String::as_str);
    members.own_claims = routes::own_claims(identity, entry, config.addresses.own.as_deref());
    let configured = members.own_claims.iter().chain(&config.addresses.seeds);
    members.remember_addresses(configured.map(|address| (0, address.clone())));
    members.remember_addresses(config.peers.iter().map(|(id, address)| (id.0, address.clone())));
    for stored in [log.membership(), snapshots.membership()].iter().flatten() {
        members.remember(stored);
    }
    members
}

/// Opens the partial snapshot download, and discards it unless it is newer than the stored
/// snapshot.
fn open_download(
    environment: &Environment,
    dir: &Path,
    snapshots: &SnapshotStore,
) -> Result<Arc<SnapshotDownload>, StartError> {
    let download = SnapshotDownload::new(environment, dir);
    let cleaned = download.discard_if_stale(snapshots.last());
    cleaned.map_err(|source| StartError::Io { path: dir.to_owned(), source })?;
    Ok(Arc::new(download))
}

/// Starts the openraft core.
async fn start_core<M: Machine>(
    config: &NodeConfig,
    dialer: Dialer<M>,
    log: LogStore<M>,
    state: StateMachine<M>,
) -> Result<Raft<M>, StartError> {
    let raft_config =
        config.openraft_config().map_err(|e| StartError::Config { reason: e.to_string() })?;
    Raft::<M>::new(config.id.0, Arc::new(raft_config), dialer, log, state).await.map_err(|fatal| {
        StartError::Corrupt { path: config.work_dir.clone(), reason: fatal.to_string() }
    })
}

/// State shared by several tasks.
#[derive(Default)]
struct Shared {
    leader_contact: Arc<LeaderContact>,
    counts: Arc<FailoverCounters>,
    mailbox: Arc<Mailbox>,
    membership_lock: Arc<tokio::sync::Mutex<()>>,
}

/// The components from which a node's tasks are built.
struct Parts<M: Machine> {
    trials: Arc<Trials<M>>,
    raft: Raft<M>,
    log: LogStore<M>,
    snapshots: Arc<SnapshotStore>,
    state: StateMachine<M>,
    handshake: Arc<Handshake>,
    members: Arc<Members>,
    dialer: Dialer<M>,
    digests: Arc<ReplicaDigests<M>>,
    download: Arc<SnapshotDownload>,
    disk_reserve: Arc<DiskReserve>,
    audit_log: AuditLog,
    is_joining: bool,
    /// Taken by the server task.
    listener: Option<Box<dyn Listener>>,
}

impl<M: Machine> Parts<M> {
    fn registry(&self) -> MemberRegistry<M> {
        MemberRegistry {
            raft: self.raft.clone(),
            log: self.log.clone(),
            members: self.members.clone(),
            handshake: self.handshake.clone(),
        }
    }

    fn maintenance(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        closing: CancellationToken,
    ) -> Maintenance<M> {
        Maintenance {
            raft: self.raft.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            limits: config.limits.clone(),
            fatal: environment.fatal.clone(),
            closing,
        }
    }

    fn scrubber(&self, config: &NodeConfig, environment: &Environment) -> Scrubber<M> {
        Scrubber {
            raft: self.raft.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            state: self.state.clone(),
            executor: environment.executor.clone(),
            interval: config.limits.scrub_interval,
            heartbeat: config.heartbeat,
        }
    }

    fn removal_watcher(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        leadership: &watch::Receiver<Leadership>,
    ) -> RemovalWatcher<M> {
        RemovalWatcher {
            id: config.id.0,
            is_initial: !self.is_joining,
            raft: self.raft.clone(),
            members: self.members.clone(),
            handshake: self.handshake.clone(),
            leadership: leadership.clone(),
            environment: environment.clone(),
            work_dir: config.work_dir.clone(),
            poll_interval: config.election_timeout_max(),
        }
    }

    fn quorum_loss(&self, config: &NodeConfig) -> QuorumLoss<M> {
        QuorumLoss {
            raft: self.raft.clone(),
            silence: self.dialer.silence(),
            period: config.election_timeout_max() * 2,
            heartbeat: config.heartbeat,
        }
    }

    fn backoff(&self, config: &NodeConfig) -> Backoff<M> {
        Backoff {
            id: config.id.0,
            log: self.log.clone(),
            progress: self.members.progress.clone(),
            timeout: config.election_timeout,
        }
    }

    fn monitor(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        shared: &Shared,
        leadership: &watch::Receiver<Leadership>,
    ) -> Monitor<M> {
        Monitor {
            id: config.id.0,
            trials: self.trials.clone(),
            leadership: leadership.clone(),
            leader_contact: shared.leader_contact.clone(),
            backoff: self.backoff(config),
            disk_reserve: self.disk_reserve.clone(),
            executor: environment.executor.clone(),
            // A timeout that was lowered for a fast network makes the disk no faster.
            timeout: config.election_timeout_max().max(NodeConfig::ELECTION_TIMEOUT * 2),
            compute_limit: config.limits.apply_stall,
            heartbeat: config.heartbeat,
        }
    }

    fn divergence_tasks(
        &self,
        config: &NodeConfig,
        leadership: &watch::Receiver<Leadership>,
    ) -> (DivergenceChecker<M>, Repair<M>) {
        let checker = DivergenceChecker {
            id: config.id.0,
            raft: self.raft.clone(),
            digests: self.digests.clone(),
            dialer: self.dialer.clone(),
            leadership: leadership.clone(),
            interval: config.limits.divergence_check_interval,
            heartbeat: config.heartbeat,
        };
        let repair = Repair {
            state: self.state.clone(),
            log: self.log.clone(),
            dialer: self.dialer.clone(),
            download: self.download.clone(),
            leadership: leadership.clone(),
            retry_delay: config.heartbeat * 5,
        };
        (checker, repair)
    }

    fn failover(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        shared: &Shared,
    ) -> Failover<M> {
        Failover {
            id: config.id.0,
            lease: config.lease(),
            timeout_min: config.election_timeout,
            heartbeat: config.heartbeat,
            early_role: parking_lot::Mutex::default(),
            dialer: self.dialer.clone(),
            timeout: config.election_timeout_max(),
            disk_reserve: self.disk_reserve.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            connections: Arc::default(),
            leader_contact: shared.leader_contact.clone(),
            backoff: self.backoff(config),
            digests: self.digests.clone(),
            prober: Prober::new(environment.network.clone(), self.handshake.clone()),
            counts: shared.counts.clone(),
        }
    }

    fn server(
        &mut self,
        config: &NodeConfig,
        shared: &Shared,
        failover: &Arc<Failover<M>>,
        barrier: &ReadBarrier,
        fatal: Arc<dyn FatalHook>,
        closing: &CancellationToken,
    ) -> impl Future<Output = ()> + Send + use<M> {
        let (failover, closing) = (failover.clone(), closing.clone());
        let service = PeerService {
            barrier: barrier.clone(),
            mailbox: shared.mailbox.clone(),
            raft: self.raft.clone(),
            handshake: self.handshake.clone(),
            leader_contact: shared.leader_contact.clone(),
            failover,
            members: self.members.clone(),
            trials: self.trials.clone(),
            digests: self.digests.clone(),
            snapshots: self.snapshots.clone(),
            download: self.download.clone(),
            heartbeat: config.heartbeat,
            apply_backlog: config.limits.apply_backlog,
            fatal,
            is_joining: self.is_joining,
        };
        let listener = self.listener.take().expect("the server is started only once");
        network::serve(listener, service, config.limits.message_bytes, closing)
    }
}

async fn listen(environment: &Environment, address: &str) -> Result<Box<dyn Listener>, StartError> {
    environment.network.listen(address).await.map_err(|source| {
        let address = address.to_owned();
        match source.kind() {
            io::ErrorKind::AddrInUse => StartError::AddressInUse { address },
            _ => StartError::Listen { address, source },
        }
    })
}

pub(crate) async fn stop<M: Machine>(raft: &Raft<M>, log: &LogStore<M>, snapshots: &SnapshotStore) {
    if let Err(error) = raft.shutdown().await {
        tracing::error!(%error, "the consensus core did not shut down cleanly");
    }
    let closed = log.close().await.and(snapshots.close());
    if let Err(error) = closed {
        tracing::warn!(%error, "the files were not closed cleanly");
    }
}
