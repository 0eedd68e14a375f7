//! The faults of the drill, the masters that get them, and their injection.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use anyhow::Context as _;

use crate::cluster::network::{Endpoint, Network};
use crate::cluster::proxy::LinkState;
use crate::cluster::throttle::{CpuLimit, Delay, LogPipe};
use crate::cluster::{Cluster, Member};

const SLOW_SYNC: Duration = Duration::from_millis(400);
const STARVED_CALL: Duration = Duration::from_millis(100);
/// Longer than any case.
const HUNG: Duration = Duration::from_secs(600);
/// A tenth of a CPU. The period exceeds the election timeout: with the kernel's default of 100 ms,
/// a master would never stop for long enough to cause a pause.
const CPU_QUOTA: Duration = Duration::from_millis(50);
const CPU_PERIOD: Duration = Duration::from_millis(500);

/// A way in which a master half works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Each sync is delayed.
    SlowDisk,
    /// No sync returns.
    HungDisk,
    /// Each system call of the leader's event loop is delayed.
    StarvedLoop,
    /// That loop stops.
    HungLoop,
    /// The thread that applies entries stops.
    HungApply,
    /// Nothing reads standard error.
    BlockedLog,
    /// The master sends to other masters, but receives nothing from them.
    OneWay,
    /// Its links to them lose packets.
    Lossy,
    /// Those links carry only small messages.
    LargeMessages,
    /// The process has a small CPU quota.
    CpuLimit,
    /// Its public port takes no new connection, and the old ones keep working.
    ClosedPort,
}

impl Fault {
    /// All faults, in the order of a run.
    pub const ALL: [Self; 11] = [
        Self::SlowDisk,
        Self::HungDisk,
        Self::StarvedLoop,
        Self::HungLoop,
        Self::HungApply,
        Self::BlockedLog,
        Self::OneWay,
        Self::Lossy,
        Self::LargeMessages,
        Self::CpuLimit,
        Self::ClosedPort,
    ];

    /// Returns the name in flags and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SlowDisk => "slow-disk",
            Self::HungDisk => "hung-disk",
            Self::StarvedLoop => "starved-loop",
            Self::HungLoop => "hung-loop",
            Self::HungApply => "hung-apply",
            Self::BlockedLog => "blocked-log",
            Self::OneWay => "one-way",
            Self::Lossy => "lossy",
            Self::LargeMessages => "large-messages",
            Self::CpuLimit => "cpu-limit",
            Self::ClosedPort => "closed-port",
        }
    }
}

/// The masters that get a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The leader at the start of the case.
    Leader,
    /// A random other master.
    Follower,
    /// All masters.
    All,
}

impl Target {
    /// All targets, in the order of a run.
    pub const ALL: [Self; 3] = [Self::Leader, Self::Follower, Self::All];

    /// Returns the name in flags and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::All => "all",
        }
    }
}

/// One round of the drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Case {
    pub(super) fault: Fault,
    pub(super) target: Target,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.fault.name(), self.target.name())
    }
}

impl Case {
    /// Combines each fault with each target. An empty list stands for all.
    #[must_use]
    pub fn select(faults: &[Fault], targets: &[Target]) -> Vec<Self> {
        let faults = if faults.is_empty() { &Fault::ALL } else { faults };
        let targets = if targets.is_empty() { &Target::ALL } else { targets };
        let on_each = |&fault| targets.iter().map(move |&target| Self { fault, target });
        faults.iter().flat_map(on_each).collect()
    }

    /// Returns the least duration of the fault, which gives the masters time to react to it.
    pub(super) fn duration(self) -> Duration {
        Duration::from_secs(if self.fault == Fault::HungApply { 6 } else { 3 })
    }
}

/// The means to inject faults.
pub(super) struct Injector {
    pub(super) network: Option<Network>,
    /// One for each master.
    pub(super) logs: Vec<LogPipe>,
}

impl Injector {
    /// Tries the tools on one master, and returns the faults that this machine cannot produce.
    pub(super) async fn unsupported(&self, cluster: &Cluster) -> Vec<(Fault, String)> {
        let pid = cluster.pid(Member::Master(0));
        let traced = Delay::of_syncs(pid, Duration::from_micros(1)).await;
        let tracer = traced.context("needs strace, and root or the right to trace").err();
        let quota = CpuLimit::set(pid, CPU_QUOTA, CPU_PERIOD);
        let quota = quota.context("needs root and the cpu cgroup").err();
        let filter = self.network.as_ref().filter(|it| it.has_filter());
        let filter = filter.context("needs root, network namespaces and nftables").err();
        let network = self.network.as_ref().context("needs root and network namespaces").err();
        let with_reason = |fault| {
            let error = match fault {
                Fault::SlowDisk
                | Fault::HungDisk
                | Fault::StarvedLoop
                | Fault::HungLoop
                | Fault::HungApply => tracer.as_ref(),
                Fault::OneWay | Fault::Lossy | Fault::LargeMessages => network.as_ref(),
                Fault::CpuLimit => quota.as_ref(),
                Fault::ClosedPort => filter.as_ref(),
                Fault::BlockedLog => None,
            };
            error.map(|error| (fault, format!("{error:#}")))
        };
        Fault::ALL.into_iter().filter_map(with_reason).collect()
    }

    /// Degrades a master, until the result is dropped and [`Self::heal`] is called.
    pub(super) async fn inject(
        &self,
        cluster: &Cluster,
        fault: Fault,
        master: usize,
    ) -> anyhow::Result<Box<dyn Any>> {
        let pid = cluster.pid(Member::Master(master));
        let network = || self.network.as_ref().context("no virtual network");
        let set_links = |state| {
            let network = network()?;
            let end = |index| Endpoint::Process(Member::Master(index));
            for other in 0..cluster.layout().masters.len() {
                network.set(end(master), end(other), state);
            }
            anyhow::Ok(Box::new(()) as Box<dyn Any>)
        };
        Ok(match fault {
            Fault::SlowDisk => Box::new(Delay::of_syncs(pid, SLOW_SYNC).await?),
            Fault::HungDisk => Box::new(Delay::of_syncs(pid, HUNG).await?),
            Fault::StarvedLoop => Box::new(Delay::of_thread(pid, "leader", STARVED_CALL).await?),
            Fault::HungLoop => Box::new(Delay::of_thread(pid, "leader", HUNG).await?),
            Fault::HungApply => Box::new(Delay::of_thread(pid, "apply", HUNG).await?),
            Fault::BlockedLog => Box::new(self.logs[master].block().await?),
            Fault::OneWay => set_links(LinkState::CallerOnly)?,
            Fault::Lossy => set_links(LinkState::Lossy)?,
            Fault::LargeMessages => set_links(LinkState::SmallOnly)?,
            Fault::CpuLimit => Box::new(CpuLimit::set(pid, CPU_QUOTA, CPU_PERIOD)?),
            Fault::ClosedPort => {
                network()?.drop_new_connections_to(&cluster.layout().masters[master].http).await?;
                Box::new(())
            }
        })
    }

    /// Ends a fault of the network.
    pub(super) async fn heal(&self, fault: Fault) -> anyhow::Result<()> {
        let Some(network) = &self.network else { return Ok(()) };
        network.open_links();
        if fault == Fault::ClosedPort { network.open_ports().await } else { Ok(()) }
    }
}
