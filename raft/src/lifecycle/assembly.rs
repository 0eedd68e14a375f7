//! Starts a node: opens and checks the files, then starts the consensus core, the listener and the
//! background tasks, in that order. Also stops the core and closes the files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use resources::types::id::Term;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::adapter::env::{Environment, FatalHook, Listener};
use crate::adapter::runtime;
use crate::adapter::types::Raft;
use crate::apply::audit_log::Trail;
use crate::apply::reads::Barrier;
use crate::apply::state_machine::StateMachine;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::health::disk_reserve::Room;
use crate::health::divergence::{Audited, Auditor, Repair};
use crate::health::self_test;
use crate::health::watchdog::{Stall, Watchdog};
use crate::leadership::failover::{Counts, Failover, Prober};
use crate::leadership::quorum_loss::QuorumLoss;
use crate::leadership::{Heard, Leadership, Watcher};
use crate::lifecycle::background::Upkeep;
use crate::lifecycle::bootstrap;
use crate::lifecycle::bootstrap::{Entry, Files};
use crate::lifecycle::supervisor::Supervisor;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::formation::Formation;
use crate::membership::peers::Members;
use crate::membership::registry::Registry;
use crate::membership::removal::Dismissal;
use crate::membership::{Finisher, removal};
use crate::network::{self, Dialer, Handshake, Mailbox, PeerService};
use crate::node::{Inner, Node};
use crate::offline::recover;
use crate::snapshot::download::Partial;
use crate::snapshot::store::SnapshotStore;
use crate::status::Timing;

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
        Self::start_as(Entry::Found, config, environment).await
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
        Self::start_as(Entry::Join, config, environment).await
    }

    async fn start_as(
        entry: Entry,
        config: NodeConfig,
        environment: Environment,
    ) -> Result<Self, StartError> {
        let files = Files::of(&config.work_dir);
        files.prepare(&environment, &config.work_dir)?;
        recover::check(environment.disk.as_ref(), &config.work_dir)?;
        removal::check(environment.disk.as_ref(), &config.work_dir)?;
        let room = Arc::new(Room::new(environment.disk.clone(), config.work_dir.clone()));
        room.look();
        let log = LogStore::<M>::open(&environment, &files.log, &config.limits)?;
        let started = Self::start_on(log.clone(), room, entry, config, &environment, &files).await;
        if started.is_err() {
            // Release the file lock before returning. The startup error matters more than one from
            // closing.
            drop(log.close().await);
        }
        started
    }

    async fn start_on(
        log: LogStore<M>,
        room: Arc<Room>,
        entry: Entry,
        config: NodeConfig,
        environment: &Environment,
        files: &Files,
    ) -> Result<Self, StartError> {
        let timing = self_test::timing(environment, &config).await?;
        let (heartbeat, election_timeout) = (timing.heartbeat, timing.election_timeout);
        let config = NodeConfig { heartbeat, election_timeout, ..config };
        let snapshots = Arc::new(SnapshotStore::open(environment, &files.snapshot)?);
        files.compare(&log, &snapshots)?;
        let partial = partial(environment, &config.work_dir, &snapshots)?;
        let trail = Trail::new(environment, &config.work_dir, config.limits.trail_bytes);
        let state = StateMachine::<M>::open(environment, snapshots.clone(), trail.clone())?;
        let (identity, store) = bootstrap::claim(&log, &snapshots, &config, entry, files).await?;
        let members = Arc::new(members(store, &config, &log, &snapshots));
        let (boot, advertise) = ((runtime::random(), M::LEVEL), config.advertise.clone());
        let handshake = Handshake::new(boot, room.clone(), advertise, &identity, members.clone());
        let handshake = Arc::new(handshake);
        let dialer = Dialer::<M>::new(
            log.clone(),
            environment.network.clone(),
            handshake.clone(),
            members.clone(),
            config.limits.message_bytes,
            config.heartbeat,
        );
        let raft = core(&config, dialer.clone(), log.clone(), state.clone()).await?;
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
        let audited = Arc::new(Audited::new(state.clone()));
        let is_joining = formation.identity.peers.is_empty();
        let listener = Some(listener);
        let parts = Parts {
            timing,
            raft,
            log,
            snapshots,
            state,
            handshake,
            members,
            dialer,
            audited,
            partial,
            room,
            trail,
            is_joining,
            listener,
        };
        let node = Self::run(config, environment, parts);
        // Try formation once now, so that a wiped disk is reported as a startup error if possible.
        if let Err(error) = formation.step().await {
            node.shutdown().await;
            return Err(error);
        }
        let supervisor =
            Supervisor { closing: node.inner.closing.clone(), fatal: environment.fatal.clone() };
        let forming = supervisor.spawn_endless("formation", formation.run());
        node.inner.tasks.lock().push(forming);
        Ok(node)
    }

    /// Spawns the background tasks and builds the node.
    fn run(config: NodeConfig, environment: &Environment, mut parts: Parts<M>) -> Self {
        let closing = CancellationToken::new();
        let timeout = config.election_timeout_max();
        let (announced, leadership) = watch::channel(Leadership::Unknown { term: Term(0) });
        let (barrier, serving_reads) =
            Barrier::new(parts.raft.clone(), parts.members.clone(), timeout * 2);
        let shared = Shared::default();
        let watcher =
            Watcher { heard: shared.heard.clone(), timeout, announced, closing: closing.clone() };
        let failover = Arc::new(parts.failover(&config, environment, &shared));
        let serving = {
            let fatal = environment.fatal.clone();
            parts.serving(&config, &shared, failover.clone(), fatal, closing.clone())
        };
        let (auditor, repair) = parts.auditing(&config, &leadership);
        let dismissal = parts.dismissal(&config, environment, &leadership);
        let (registry, watchdog) = (parts.registry(), parts.watchdog(&config, &shared));
        let upkeep = parts.upkeep(&config, environment, closing.clone());
        let quorum_loss = parts.quorum_loss(&config);
        let Parts { timing, raft, log, snapshots, state, handshake, members, .. } = parts;
        let Parts { audited, room, partial, trail, dialer, .. } = parts;
        let finisher = Finisher { raft: raft.clone(), changing: shared.changing.clone() };
        let supervisor = Supervisor { closing: closing.clone(), fatal: environment.fatal.clone() };
        let tasks = vec![
            supervisor.spawn("peer listener", serving),
            supervisor.spawn("leadership", watcher.run::<M>(raft.server_metrics())),
            supervisor.spawn_endless("reads", serving_reads),
            supervisor.spawn_endless("upkeep", upkeep.run()),
            supervisor.spawn_endless("members", registry.run()),
            supervisor.spawn_endless("membership", finisher.run()),
            supervisor.spawn_endless("dismissal", dismissal.run()),
            supervisor.spawn_endless("watchdog", watchdog.run()),
            supervisor.spawn_endless("quorum loss", quorum_loss.run()),
            supervisor.spawn_endless("election timer", failover.clone().watch_silence()),
            supervisor.spawn_endless("failover", failover.run()),
            supervisor.spawn_endless("room", room.clone().watch()),
            supervisor.spawn_endless("trail", trail.clone().run()),
            supervisor.spawn_endless("audit", auditor.run()),
            supervisor.spawn_endless("repair", repair.run()),
        ];
        let Shared { heard, counts, stall, changing, mailbox } = shared;
        Self::of(Inner {
            config,
            timing,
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
            changing,
            leadership,
            barrier,
            stall,
            audited,
            room,
            trail,
            partial,
            heard,
            closing,
            tasks: Mutex::new(tasks),
        })
    }
}

/// Builds the member table from the configuration and the directory, before the core starts.
fn members<M: Machine>(
    store: u64,
    config: &NodeConfig,
    log: &LogStore<M>,
    snapshots: &SnapshotStore,
) -> Members {
    let members = Members::new(store, log.stake(), log.stores());
    members.see_at(config.peers.iter().map(|(id, address)| (id.0, address.clone())));
    for stored in [log.membership(), snapshots.membership()].iter().flatten() {
        members.see(stored);
    }
    members
}

/// Opens the partial snapshot download, and discards it unless it is newer than the stored
/// snapshot.
fn partial(
    environment: &Environment,
    dir: &Path,
    snapshots: &SnapshotStore,
) -> Result<Arc<Partial>, StartError> {
    let partial = Partial::new(environment, dir);
    let tidied = partial.tidy(snapshots.last());
    tidied.map_err(|source| StartError::Io { path: dir.to_owned(), source })?;
    Ok(Arc::new(partial))
}

/// Starts the openraft core.
async fn core<M: Machine>(
    config: &NodeConfig,
    dialer: Dialer<M>,
    log: LogStore<M>,
    state: StateMachine<M>,
) -> Result<Raft<M>, StartError> {
    let consensus = config.consensus().map_err(|e| StartError::Config { reason: e.to_string() })?;
    Raft::<M>::new(config.id.0, Arc::new(consensus), dialer, log, state).await.map_err(|fatal| {
        StartError::Corrupt { path: config.work_dir.clone(), reason: fatal.to_string() }
    })
}

/// State shared by several tasks.
#[derive(Default)]
struct Shared {
    heard: Arc<Heard>,
    counts: Arc<Counts>,
    mailbox: Arc<Mailbox>,
    stall: Arc<Stall>,
    changing: Arc<tokio::sync::Mutex<()>>,
}

/// The components from which a node's tasks are built.
struct Parts<M: Machine> {
    timing: Timing,
    raft: Raft<M>,
    log: LogStore<M>,
    snapshots: Arc<SnapshotStore>,
    state: StateMachine<M>,
    handshake: Arc<Handshake>,
    members: Arc<Members>,
    dialer: Dialer<M>,
    audited: Arc<Audited<M>>,
    partial: Arc<Partial>,
    room: Arc<Room>,
    trail: Trail,
    is_joining: bool,
    /// Taken by the server task.
    listener: Option<Box<dyn Listener>>,
}

impl<M: Machine> Parts<M> {
    fn registry(&self) -> Registry<M> {
        Registry {
            raft: self.raft.clone(),
            log: self.log.clone(),
            members: self.members.clone(),
            handshake: self.handshake.clone(),
        }
    }

    fn upkeep(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        closing: CancellationToken,
    ) -> Upkeep<M> {
        Upkeep {
            raft: self.raft.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            limits: config.limits.clone(),
            fatal: environment.fatal.clone(),
            closing,
        }
    }

    fn dismissal(
        &self,
        config: &NodeConfig,
        environment: &Environment,
        leadership: &watch::Receiver<Leadership>,
    ) -> Dismissal<M> {
        Dismissal {
            id: config.id.0,
            is_initial: !self.is_joining,
            raft: self.raft.clone(),
            members: self.members.clone(),
            handshake: self.handshake.clone(),
            leadership: leadership.clone(),
            environment: environment.clone(),
            work_dir: config.work_dir.clone(),
            pause: config.election_timeout_max(),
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

    fn watchdog(&self, config: &NodeConfig, shared: &Shared) -> Watchdog<M> {
        Watchdog {
            id: config.id.0,
            raft: self.raft.clone(),
            log: self.log.clone(),
            heard: shared.heard.clone(),
            stall: shared.stall.clone(),
            audited: self.audited.clone(),
            room: self.room.clone(),
            handshake: self.handshake.clone(),
            timeout: config.election_timeout_max(),
            heartbeat: config.heartbeat,
        }
    }

    fn auditing(
        &self,
        config: &NodeConfig,
        leadership: &watch::Receiver<Leadership>,
    ) -> (Auditor<M>, Repair<M>) {
        let auditor = Auditor {
            id: config.id.0,
            raft: self.raft.clone(),
            audited: self.audited.clone(),
            dialer: self.dialer.clone(),
            leadership: leadership.clone(),
            every: config.limits.audit_interval,
            heartbeat: config.heartbeat,
        };
        let repair = Repair {
            state: self.state.clone(),
            log: self.log.clone(),
            dialer: self.dialer.clone(),
            partial: self.partial.clone(),
            leadership: leadership.clone(),
            pause: config.heartbeat * 5,
        };
        (auditor, repair)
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
            timeout: config.election_timeout_max(),
            room: self.room.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            lines: Arc::default(),
            heard: shared.heard.clone(),
            stall: shared.stall.clone(),
            audited: self.audited.clone(),
            prober: Prober::new(environment.network.clone(), self.handshake.clone()),
            counts: shared.counts.clone(),
        }
    }

    fn serving(
        &mut self,
        config: &NodeConfig,
        shared: &Shared,
        failover: Arc<Failover<M>>,
        fatal: Arc<dyn FatalHook>,
        closing: CancellationToken,
    ) -> impl Future<Output = ()> + Send + use<M> {
        let service = PeerService {
            mailbox: shared.mailbox.clone(),
            raft: self.raft.clone(),
            handshake: self.handshake.clone(),
            heard: shared.heard.clone(),
            failover,
            members: self.members.clone(),
            stall: shared.stall.clone(),
            audited: self.audited.clone(),
            snapshots: self.snapshots.clone(),
            partial: self.partial.clone(),
            heartbeat: config.heartbeat,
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
            io::ErrorKind::AddrInUse => StartError::PortTaken { address },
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
