//! `holdfast bench failover`: removes the leader of a local cluster and measures the downtime.
//!
//! - `probe.rs`: for a killed or frozen leader, the time until another master accepts a write
//! - `clients.rs`: for a stop or transfer, the longest gap that a client sees, and failed calls

mod clients;
mod probe;

use std::time::Duration;

use chaos::client::{Client, observe, wait};
use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::results::{milliseconds, quantile};
use super::target::{ClusterApi, Target};
use crate::cli::Listing;
use crate::exit::Failure;
use crate::flags::Process;

use self::clients::Observers;

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);
/// How long clients run before and after the leader change.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// The columns.
const HEADERS: [&str; 8] =
    ["LEADER IS", "ROUNDS", "MEDIAN MS", "P99 MS", "WORST MS", "CALLS", "RETRIED", "FAILED"];

/// The way that the leader is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    /// `kill -9`
    Kill,
    /// SIGSTOP, which looks like a network partition
    Freeze,
    /// SIGTERM, as in an upgrade
    Stop,
    /// `server transfer-leader`
    Transfer,
}

impl Method {
    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Freeze => "frozen",
            Self::Stop => "stopped",
            Self::Transfer => "transferred",
        }
    }
}

const BENCH: Process = Process {
    name: "bench failover",
    about: "Repeatedly removes the leader of a local cluster and measures the downtime that \
         clients see; stopped masters are restarted",
    example: "--rounds 5",
};

/// Builds the command's definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench failover`.
#[derive(Debug, clap::Args)]
struct Flags {
    #[command(flatten)]
    target: Target,
    /// Ways to remove the leader, measured in sequence
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill,freeze,stop,transfer")]
    by: Vec<Method>,
    /// Rounds for each way
    #[arg(long, value_name = "N", default_value = "10")]
    rounds: u32,
    /// Clients that run during a stop or transfer; half of them read
    #[arg(long, value_name = "N", default_value = "4")]
    clients: u16,
}

/// Runs the bench.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = BENCH.parse::<Flags>(argv)?;
    if flags.rounds == 0 || flags.clients < 2 {
        let text = "bench failover: --rounds must be at least 1 and --clients at least 2";
        return Err(Failure::Usage(text.to_owned()));
    }
    let refused = |error: String| Failure::Refused(format!("bench failover: {error}"));
    let mut bench = Bench::open(&flags).map_err(refused)?;
    let mut all = Vec::new();
    for method in &flags.by {
        all.push(bench.rounds(*method, &flags).await.map_err(refused)?);
    }
    let failed: u64 = all.iter().map(|stats| stats.failed).sum();
    let first = all.iter().find_map(|stats| stats.first_failure.clone());
    listing(&flags.by, all).print(flags.target.output)?;
    match first {
        Some(first) => Err(refused(format!("{failed} calls failed: {first}"))),
        None => Ok(()),
    }
}

/// The clients' results over one or more rounds.
#[derive(Debug, Clone, Default)]
struct ClientStats {
    /// The gap of each round.
    gaps: Vec<Duration>,
    /// Successful calls.
    calls: u64,
    /// Calls that were resent because the connection closed without a response.
    retried: u64,
    /// Calls that were refused, or whose outcome is unknown.
    failed: u64,
    first_failure: Option<String>,
}

impl ClientStats {
    fn add(&mut self, other: Self) {
        self.gaps.extend(other.gaps);
        self.calls += other.calls;
        self.retried += other.retried;
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }
}

struct Bench {
    cluster: Cluster,
    client: Client,
    api: ClusterApi,
}

impl Bench {
    fn open(flags: &Flags) -> Result<Self, String> {
        let cluster = flags.target.cluster()?;
        let cluster =
            cluster.ok_or("--dir is required: expected the directory of a dev cluster")?;
        let text = |error| format!("{error:#}");
        let client = Client::of_master(cluster.argv(Member::Master(0))).map_err(text)?;
        Ok(Self { api: ClusterApi::new(Some(&cluster), &flags.target)?, cluster, client })
    }

    async fn rounds(&mut self, method: Method, flags: &Flags) -> Result<ClientStats, String> {
        let mut all = ClientStats::default();
        for round in 1..=flags.rounds {
            let leader = self.wait_until_healthy().await?;
            all.add(match method {
                Method::Kill | Method::Freeze => self.crash_leader(method, leader, round).await?,
                Method::Stop | Method::Transfer => {
                    self.step_down_leader(method, leader, flags.clients).await?
                }
            });
        }
        self.wait_until_healthy().await?;
        all.gaps.sort_unstable();
        Ok(all)
    }

    /// Restarts dead masters, waits until all agree, and returns the leader's index.
    async fn wait_until_healthy(&mut self) -> Result<usize, String> {
        let text = |error| format!("{error:#}");
        for index in 0..self.cluster.masters().len() {
            let master = Member::Master(index);
            if !self.cluster.is_alive(master) {
                self.cluster.start(master).map_err(text)?;
            }
        }
        observe::digests_agree(&self.client, &self.cluster.masters(), DEADLINE)
            .await
            .map_err(text)?;
        observe::leader(&self.client, &self.cluster, DEADLINE).await.map_err(text)
    }

    /// Kills or freezes the leader and measures the time to the next accepted write.
    async fn crash_leader(
        &mut self,
        method: Method,
        leader: usize,
        round: u32,
    ) -> Result<ClientStats, String> {
        let (agents, _) = self.api.agents(1).await?;
        let masters = self.cluster.masters().into_iter().enumerate();
        let survivors = masters.filter(|(index, _)| *index != leader).map(|(_, master)| master);
        let (member, is_killed) = (Member::Master(leader), method == Method::Kill);
        let signal =
            |signal| self.cluster.signal(member, signal).map_err(|error| format!("{error:#}"));
        let probes = probe::Probes::new(&self.api, survivors.collect(), &agents[0], round);
        if !is_killed {
            // The timeout runs from the last heartbeat, and the calls above may have caused one.
            // The range spans whole intervals, so that every phase is equally likely.
            wait::sleep(Duration::from_micros(rand::random_range(200_000..600_000))).await;
        }
        let remove_leader = || signal(if is_killed { Signal::KILL } else { Signal::STOP });
        let gap = probes.first_accepted(&self.api, remove_leader).await;
        if !is_killed {
            signal(Signal::CONT)?;
        }
        let gap = gap?;
        if is_killed {
            let ended = self.cluster.wait_for_exit(&[member], DEADLINE).await;
            ended.map_err(|error| format!("{error:#}"))?;
        }
        self.wait_until_healthy().await?;
        probes.undo(&self.api).await?;
        Ok(ClientStats { gaps: vec![gap], calls: 1, ..ClientStats::default() })
    }

    /// Stops the leader or transfers leadership while clients are running.
    async fn step_down_leader(
        &mut self,
        method: Method,
        leader: usize,
        clients: u16,
    ) -> Result<ClientStats, String> {
        let (agents, _) = self.api.agents(1).await?;
        let (member, text) = (Member::Master(leader), |error| format!("{error:#}"));
        let observers = Observers::start(&self.api, &agents[0], clients.into());
        wait::sleep(SETTLE_TIME).await;
        observers.start_measuring();
        match method {
            Method::Stop => {
                self.cluster.signal(member, Signal::TERM).map_err(text)?;
                self.cluster.wait_for_exit(&[member], DEADLINE).await.map_err(text)?;
            }
            Method::Kill | Method::Freeze | Method::Transfer => {
                let ids: Vec<u64> = self.cluster.layout().masters.iter().map(|m| m.id).collect();
                let next = ids[(leader + 1) % ids.len()];
                let transfer = self.api.client.transfer_leader(Some(next));
                transfer.send().await.map_err(|error| error.to_string())?;
            }
        }
        wait::sleep(SETTLE_TIME).await;
        Ok(observers.stop().await)
    }
}

fn listing(method: &[Method], all: Vec<ClientStats>) -> Listing {
    let time = |stats: &ClientStats, permille| quantile(&stats.gaps, permille).map(milliseconds);
    let row = |(method, stats): (&Method, &ClientStats)| {
        let mut row = vec![method.name().to_owned(), stats.gaps.len().to_string()];
        let times = [500, 990, 1000].map(|permille| time(stats, permille));
        row.extend(times.map(|time| time.map(|time| format!("{time:.1}")).unwrap_or_default()));
        row.extend([stats.calls, stats.retried, stats.failed].map(|count| count.to_string()));
        row
    };
    let entry = |(method, stats): (&Method, &ClientStats)| -> Value {
        json!({
            "leader_is": method.name(),
            "rounds": stats.gaps.len(),
            "median_ms": time(stats, 500),
            "p99_ms": time(stats, 990),
            "worst_ms": time(stats, 1000),
            "gaps_ms": stats.gaps.iter().copied().map(milliseconds).collect::<Vec<_>>(),
            "calls": stats.calls,
            "retried": stats.retried,
            "failed": stats.failed,
            "first_failure": stats.first_failure,
        })
    };
    Listing {
        headers: HEADERS.to_vec(),
        default_columns: HEADERS.len(),
        rows: method.iter().zip(&all).map(row).collect(),
        json: method.iter().zip(&all).map(entry).collect(),
    }
}
