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
use super::target::{Ground, Target};
use crate::cli::Listing;
use crate::exit::Failure;
use crate::flags::Process;

use self::clients::Witnesses;

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);
/// How long clients run before and after the leader change.
const CALM: Duration = Duration::from_millis(300);

/// The columns.
const HEADERS: [&str; 8] =
    ["LEADER IS", "ROUNDS", "MEDIAN MS", "P99 MS", "WORST MS", "CALLS", "RETRIED", "FAILED"];

/// The way that the leader is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum By {
    /// `kill -9`
    Kill,
    /// SIGSTOP, which looks like a network partition
    Freeze,
    /// SIGTERM, as in an upgrade
    Stop,
    /// `server transfer-leader`
    Transfer,
}

impl By {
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
    by: Vec<By>,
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
    for by in &flags.by {
        all.push(bench.rounds(*by, &flags).await.map_err(refused)?);
    }
    let failed: u64 = all.iter().map(|lived| lived.failed).sum();
    let first = all.iter().find_map(|lived| lived.first_failure.clone());
    listing(&flags.by, all).print(flags.target.output)?;
    match first {
        Some(first) => Err(refused(format!("{failed} calls failed: {first}"))),
        None => Ok(()),
    }
}

/// The clients' results over one or more rounds.
#[derive(Debug, Clone, Default)]
struct Lived {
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

impl Lived {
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
    ground: Ground,
}

impl Bench {
    fn open(flags: &Flags) -> Result<Self, String> {
        let cluster = flags.target.cluster()?;
        let cluster =
            cluster.ok_or("--dir is required: expected the directory of a dev cluster")?;
        let text = |error| format!("{error:#}");
        let client = Client::of_master(cluster.argv(Member::Master(0))).map_err(text)?;
        Ok(Self { ground: Ground::new(Some(&cluster), &flags.target)?, cluster, client })
    }

    async fn rounds(&mut self, by: By, flags: &Flags) -> Result<Lived, String> {
        let mut all = Lived::default();
        for round in 1..=flags.rounds {
            let leader = self.in_order().await?;
            all.add(match by {
                By::Kill | By::Freeze => self.lose(by, leader, round).await?,
                By::Stop | By::Transfer => self.replace(by, leader, flags.clients).await?,
            });
        }
        self.in_order().await?;
        all.gaps.sort_unstable();
        Ok(all)
    }

    /// Restarts dead masters, waits until all agree, and returns the leader's index.
    async fn in_order(&mut self) -> Result<usize, String> {
        let text = |error| format!("{error:#}");
        for place in 0..self.cluster.masters().len() {
            let master = Member::Master(place);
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
    async fn lose(&mut self, by: By, leader: usize, round: u32) -> Result<Lived, String> {
        let (agents, _) = self.ground.agents(1).await?;
        let masters = self.cluster.masters().into_iter().enumerate();
        let survivors = masters.filter(|(place, _)| *place != leader).map(|(_, master)| master);
        let (member, is_killed) = (Member::Master(leader), by == By::Kill);
        let signal =
            |signal| self.cluster.signal(member, signal).map_err(|error| format!("{error:#}"));
        let probes = probe::Probes::new(&self.ground, survivors.collect(), &agents[0], round);
        let take_away = || signal(if is_killed { Signal::KILL } else { Signal::STOP });
        let gap = probes.first_accepted(&self.ground, take_away).await;
        if !is_killed {
            signal(Signal::CONT)?;
        }
        let gap = gap?;
        if is_killed {
            let ended = self.cluster.ended(&[member], DEADLINE).await;
            ended.map_err(|error| format!("{error:#}"))?;
        }
        self.in_order().await?;
        probes.undo(&self.ground).await?;
        Ok(Lived { gaps: vec![gap], calls: 1, ..Lived::default() })
    }

    /// Stops the leader or transfers leadership while clients are running.
    async fn replace(&mut self, by: By, leader: usize, clients: u16) -> Result<Lived, String> {
        let (agents, _) = self.ground.agents(1).await?;
        let (member, text) = (Member::Master(leader), |error| format!("{error:#}"));
        let witnesses = Witnesses::start(&self.ground, &agents[0], clients.into());
        wait::some(CALM).await;
        witnesses.attend();
        match by {
            By::Stop => {
                self.cluster.signal(member, Signal::TERM).map_err(text)?;
                self.cluster.ended(&[member], DEADLINE).await.map_err(text)?;
            }
            By::Kill | By::Freeze | By::Transfer => {
                let ids: Vec<u64> = self.cluster.layout().masters.iter().map(|m| m.id).collect();
                let next = ids[(leader + 1) % ids.len()];
                let path = "/api/v1/servers/transfer-leader";
                let request = |address: &str| {
                    let body = json!({"to": next}).to_string();
                    self.ground.identity.post(address, path, None, &body)
                };
                self.ground.ask(request, 200).await?;
            }
        }
        wait::some(CALM).await;
        Ok(witnesses.end().await)
    }
}

fn listing(by: &[By], all: Vec<Lived>) -> Listing {
    let time = |lived: &Lived, share| quantile(&lived.gaps, share).map(milliseconds);
    let row = |(by, lived): (&By, &Lived)| {
        let mut row = vec![by.name().to_owned(), lived.gaps.len().to_string()];
        let times = [500, 990, 1000].map(|share| time(lived, share));
        row.extend(times.map(|time| time.map(|time| format!("{time:.1}")).unwrap_or_default()));
        row.extend([lived.calls, lived.retried, lived.failed].map(|count| count.to_string()));
        row
    };
    let entry = |(by, lived): (&By, &Lived)| -> Value {
        json!({
            "leader_is": by.name(),
            "rounds": lived.gaps.len(),
            "median_ms": time(lived, 500),
            "p99_ms": time(lived, 990),
            "worst_ms": time(lived, 1000),
            "gaps_ms": lived.gaps.iter().copied().map(milliseconds).collect::<Vec<_>>(),
            "calls": lived.calls,
            "retried": lived.retried,
            "failed": lived.failed,
            "first_failure": lived.first_failure,
        })
    };
    Listing {
        headers: HEADERS.to_vec(),
        narrow: HEADERS.len(),
        rows: by.iter().zip(&all).map(row).collect(),
        json: by.iter().zip(&all).map(entry).collect(),
    }
}
