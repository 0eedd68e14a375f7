//! A simulated master machine. It runs the real master over simulated sockets, disk and clock.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Parser;
use master::leader::WallClock;
use master::{Master, World};
use parking_lot::Mutex;
use raft::adapter::env::{FatalHook, Network};
use raft::{Environment, FatalError, Limits, StartError};
use raft_test_support::disk::SimDisk;
use raft_test_support::faulty::{Faults, FaultyNetwork};
use raft_test_support::network::{RefusedAddresses, SimNetwork};
use raft_test_support::recorder::Recorder;
use resources::types::time::Timestamp;
use tokio::runtime::Handle;

use crate::fault_profile::FaultProfile;
use crate::nodes::threads::DelayedThreadPool;
use crate::world::delayed_acks::{Gate, GatedNetwork};

/// Public port of masters.
pub(crate) const PORT: u16 = 5050;
pub(crate) const PEER_PORT: u16 = 6050;
pub(crate) const WORK_DIR: &str = "master";
/// Small enough that a few seconds of load fill a segment.
pub(crate) const TINY_JOURNAL_BYTES: usize = 24 << 10;
/// An agent's timeout is the product of these two.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const PINGS_MISSED_MAX: u32 = 3;
/// Wall time at the start of every simulation. Diagnostics measure ages by the real clock, so this
/// lies far ahead: they are then zero on whatever day a seed runs.
const EPOCH: Duration = Duration::from_secs(4_000_000_000);

/// A running master and the runtime of its machine.
#[derive(Clone)]
pub(crate) struct RunningMaster {
    pub(crate) master: Arc<Master>,
    pub(crate) runtime: Handle,
}

/// The running masters, by id.
pub(crate) type Masters = BTreeMap<u64, RunningMaster>;

/// The state of a machine, which survives master restarts.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(crate) disk: SimDisk,
    pub(crate) limits: Limits,
    pub(crate) threads: Arc<DelayedThreadPool>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) ack_gate: Arc<Gate>,
    pub(crate) fatal: Recorder,
    /// Wall-clock skew, in seconds.
    pub(crate) skew: Arc<AtomicI64>,
    pub(crate) refused_addresses: RefusedAddresses,
    pub(crate) masters: Arc<Mutex<Masters>>,
    /// Whether the machine runs a master. False for the spare machine until it is needed.
    pub(crate) is_enabled: Arc<AtomicBool>,
    /// Whether agents may stay away. A new leader's default wait for them would outlast the run.
    pub(crate) has_losses: bool,
    /// Whether an agent's timeout spans elections, as in new clusters.
    pub(crate) spans_elections: bool,
    /// Whether leaders call the agents, and the spare machine runs a cluster of its own.
    pub(crate) has_rivals: bool,
    /// Whether this is the liveness mode, in which masters probe each other.
    pub(crate) is_degraded: bool,
}

pub(crate) fn name(id: u64) -> String {
    format!("m{id}")
}

/// Returns the address at which peers reach a master.
pub(crate) fn peer_address(id: u64) -> String {
    format!("{}:{PEER_PORT}", name(id))
}

/// Returns the address at which clients and agents reach a master.
pub(crate) fn public_address(id: u64) -> String {
    format!("{}:{PORT}", name(id))
}

/// Returns whether a master's exit reason says that it was removed from the cluster.
pub(crate) fn is_removal(reason: &str) -> bool {
    reason.contains("was removed from the cluster")
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    flags: master::Flags,
}

/// Builds the configuration from real command-line flags.
fn config(id: u64, size: u64, has_rivals: bool) -> master::Config {
    let peers: Vec<String> = (1..=size).map(|id| format!("{id}={}", peer_address(id))).collect();
    let members = if id <= size {
        format!("--peers={}", peers.join(","))
    } else if has_rivals {
        format!("--peers={id}={}", peer_address(id))
    } else {
        format!("--join={}", public_address(1))
    };
    let command_line = CommandLine::parse_from([
        "master",
        &format!("--id={id}"),
        &format!("--listen={}", public_address(id)),
        &format!("--peer-listen=0.0.0.0:{PEER_PORT}"),
        &members,
        &format!("--work-dir={WORK_DIR}"),
        &format!("--agent-ping-timeout={}secs", PING_INTERVAL.as_secs()),
        &format!("--max-agent-ping-timeouts={PINGS_MISSED_MAX}"),
        "--allocation-interval=200ms",
    ]);
    command_line.flags.into_config().unwrap()
}

/// In the liveness mode a disk can fill up, and so little is cached that damage is read.
pub(crate) fn disk(profile: &FaultProfile) -> SimDisk {
    let disk = SimDisk::default();
    if profile.is_degraded { disk.with_capacity(1 << 30).with_page_cache(16 << 10) } else { disk }
}

pub(crate) fn limits(profile: &FaultProfile, seed: u64) -> Limits {
    let limits = Limits {
        snapshot_entries: 60,
        kept_entries: 10,
        journal_bytes: TINY_JOURNAL_BYTES,
        audit_log_bytes: 256 << 10,
        divergence_check_interval: Duration::from_secs(1),
        ..Limits::default()
    };
    if !profile.is_degraded {
        return limits;
    }
    Limits {
        // The journal is also the reserve for a full disk. The larger one outlasts a run.
        journal_bytes: if seed.is_multiple_of(2) { TINY_JOURNAL_BYTES } else { 1 << 20 },
        cache_bytes: 2 << 10,
        // Without a scrub, a transfer or a restart is the first to read the damage.
        scrub_interval: Duration::from_secs(if seed.is_multiple_of(3) { 4 } else { 600 }),
        ..limits
    }
}

/// Records a fatal error with its cause, as the process logs it.
struct Exit(Recorder);

impl FatalHook for Exit {
    fn fatal(&self, error: &FatalError) {
        let cause = error.source().map(|cause| format!(": {cause}"));
        self.0.record(format!("{error}{}", cause.unwrap_or_default()));
    }
}

impl Machine {
    /// Enables the master on this machine. Returns whether it was already enabled.
    pub(crate) fn enable(&self) -> bool {
        self.is_enabled.swap(true, Ordering::Relaxed)
    }

    /// Runs the master process. Returns at once on a spare machine.
    pub(crate) async fn run(self, size: u64) -> turmoil::Result {
        if !self.is_enabled.load(Ordering::Relaxed) {
            self.refused_addresses.lock().insert(public_address(self.id));
            return Ok(());
        }
        let network = SimNetwork { refused_addresses: self.refused_addresses.clone() };
        let network = GatedNetwork { network, gate: self.ack_gate.clone() };
        let network: Arc<dyn Network> = Arc::new(FaultyNetwork::new(network, &self.faults));
        let environment = Environment {
            network: network.clone(),
            disk: Arc::new(self.disk.clone()),
            executor: self.threads.clone(),
            fatal: Arc::new(Exit(self.fatal.clone())),
        };
        let skew = self.skew.clone();
        let wall = WallClock::new(move || wall_time(skew.load(Ordering::Relaxed)));
        let world = World { environment, limits: self.limits.clone(), wall };
        let mut config = config(self.id, size, self.has_rivals);
        if self.has_losses {
            config.agent_reregister_timeout = Duration::from_secs(4);
        }
        config.removal.spans_elections = self.spans_elections;
        let threads = self.threads.clone();
        let wrap_loop = move |task| threads.schedule("leader", task);
        match Box::pin(Master::start_in(config, world, wrap_loop)).await {
            Ok(master) => self.serve(Arc::new(master), network).await,
            // The power failed during startup.
            Err(_) if self.disk.is_off() => std::future::pending().await,
            Err(error)
                if matches!(error, StartError::Wiped(_) | StartError::Corrupt { .. })
                    || is_removal(&error.to_string()) =>
            {
                self.fatal.record(error.to_string());
                std::future::pending().await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn serve(self, master: Arc<Master>, network: Arc<dyn Network>) -> turmoil::Result {
        let running = RunningMaster { master: master.clone(), runtime: Handle::current() };
        self.masters.lock().insert(self.id, running);
        if self.has_rivals {
            tokio::spawn(super::hints::send(master.clone()));
        }
        if self.is_degraded {
            master.watch_fitness(network.clone(), super::probes::ask);
        }
        let listener = network.listen(&format!("0.0.0.0:{PORT}")).await?;
        let peer = SocketAddr::from(([10, 0, 0, 1], 1));
        loop {
            let stream = listener.accept().await?;
            tokio::spawn(master.serve(stream, peer));
        }
    }
}

/// Returns the time that the masters compare in their tests of fitness.
pub(crate) fn system_time() -> SystemTime {
    UNIX_EPOCH + EPOCH + turmoil::sim_elapsed().unwrap_or_default()
}

/// Returns the time of a wall clock that is off by `skew` seconds.
pub(crate) fn wall_time(skew: i64) -> Timestamp {
    let now = EPOCH + turmoil::sim_elapsed().unwrap_or_default();
    let skewed = match u64::try_from(skew) {
        Ok(ahead) => now + Duration::from_secs(ahead),
        Err(_) => now.saturating_sub(Duration::from_secs(skew.unsigned_abs())),
    };
    Timestamp::default() + skewed
}
