//! `holdfast bench agents`: runs many emulated agents against a local cluster. It measures
//! registration time, the leader's memory and CPU cost per agent, reservation and task, reads of
//! the whole state, and recovery from a failover under load.
//!
//! - `swarm.rs`: the emulated agents
//! - `load.rs`: operator calls
//! - `tasks.rs`, `offers.rs`: frameworks that launch tasks and decline offers
//! - `reads.rs`: reads of the whole state
//! - `meter.rs`: memory and CPU measurement

pub(super) mod load;
mod meter;
mod offers;
mod reads;
mod swarm;
mod tasks;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use chaos::client::{Client, observe, wait};
use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member};

use self::load::FailoverLoad;
use self::meter::Meter;
use self::offers::Decliners;
use self::swarm::Swarm;
use self::tasks::Tasks;
use crate::exit::Failure;
use crate::flags::Process;
use crate::{cli, fd_limit, huge_pages};

/// The metric that counts agent registrations by kind.
const REGISTRATIONS: &str = "master_agent_registrations_total";

/// One in this many descriptors is kept for logs, peers, clients and reconnects.
const RESERVED_FILES_DIVISOR: u64 = 5;

/// Agents per connection when descriptors are short. It is generous because agents connect to every
/// master while they look for the leader.
const AGENTS_PER_CONNECTION: u32 = 100;

/// Number of times that each agent is offered to the declining frameworks.
const CYCLES: usize = 5;

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(600);

const BENCH: Process = Process {
    name: "bench agents",
    about: "Registers many emulated agents, gives them reservations and tasks, and forces a \
         failover; the agents remain in the cluster's state afterwards",
    example: "--count 2000",
};

/// Builds the command's definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench agents`.
#[derive(Debug, clap::Args)]
struct Flags {
    /// Directory of a running `holdfast dev` cluster, preferably without other agents
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of emulated agents
    #[arg(long, value_name = "N", default_value = "2000")]
    count: u32,
    /// Reservations on each agent
    #[arg(long, value_name = "N", default_value = "10")]
    reservations: u32,
    /// Tasks on each agent
    #[arg(long, value_name = "N", default_value = "10")]
    tasks: u32,
    /// Number of frameworks that receive and decline offers
    #[arg(long, value_name = "N", default_value = "0")]
    frameworks: u32,
    /// Connections shared by the agents [default: one per agent, or one per 100 if the open file
    /// limit is too low]
    #[arg(long, value_name = "N")]
    connections: Option<u32>,
    /// Only register the agents and measure their idle cost for this long
    #[arg(long, value_name = "SECONDS")]
    idle: Option<u32>,
}

/// Runs the bench.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = BENCH.parse::<Flags>(argv)?;
    let refused = |error: String| Failure::Refused(format!("bench agents: {error}"));
    let bench = Bench::open(&flags).map_err(refused)?;
    bench.run().await.map_err(refused)
}

struct Bench {
    cluster: Cluster,
    client: Client,
    count: usize,
    reservations: usize,
    tasks: usize,
    frameworks: usize,
    connections: usize,
    idle: Option<Duration>,
}

impl Bench {
    fn open(flags: &Flags) -> Result<Self, String> {
        let number = |count: u32| usize::try_from(count).expect("a 32-bit number fits in usize");
        let text = |error| format!("{error:#}");
        let dir = std::path::absolute(&flags.dir).map_err(|error| error.to_string())?;
        let cluster = Cluster::open(&dir).map_err(text)?;
        if let Some(dead) = cluster.members().find(|member| !cluster.is_alive(*member)) {
            return Err(format!(
                "{} is not running; start it with: holdfast dev",
                cluster.name(dead)
            ));
        }
        Ok(Self {
            client: Client::of_master(cluster.argv(Member::Master(0))).map_err(text)?,
            cluster,
            count: number(flags.count),
            reservations: number(flags.reservations),
            tasks: number(flags.tasks),
            frameworks: number(flags.frameworks),
            connections: connections(flags)?,
            idle: flags.idle.map(|seconds| Duration::from_secs(u64::from(seconds))),
        })
    }

    async fn run(mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        let meter = self.meter(leader)?;
        print_line(&format!("leader: master {}, {} KiB resident", leader + 1, meter.resident_kib))?;

        let begin = Instant::now();
        let mut swarm = Swarm::start(self.count, self.connections, &self.cluster.masters())
            .map_err(|failure| format!("{failure:?}"))?;
        let times = swarm.wait_until_registered(&vec![0; self.count], begin).await?;
        let shared = self.connections.min(self.count);
        print_line(&format!(
            "{} agents on {shared} connections registered: {}",
            self.count,
            format_latencies(&times)
        ))?;
        self.print_cost(leader, &meter, self.count, "agent")?;
        print_line(&format!("emulator: {} B for each agent", self.emulator_bytes()?))?;
        if let Some(idle) = self.idle {
            self.measure_idle(leader, idle).await?;
            swarm.shutdown().await;
            return Ok(());
        }

        let address = self.cluster.masters()[leader].clone();
        let ids = self.agent_ids(&address).await?;
        self.measure_offers(leader).await?;
        self.reserve(leader, &ids).await?;

        let begin = Instant::now();
        let mut tasks = Tasks::subscribe(&self.client, self.cluster.masters()).await?;
        let leader = self.leader().await?;
        let meter = self.meter(leader)?;
        let failovers = tasks.launch(ids.len(), self.tasks).await?;
        let sum = ids.len() * self.tasks;
        print_line(&format!("{sum} tasks run after {:.2} s", begin.elapsed().as_secs_f64()))?;
        match failovers {
            0 => self.print_cost(leader, &meter, sum, "task")?,
            _ => print_line(&format!("terms that ended meanwhile: {failovers}"))?,
        }
        self.wait_until_idle().await?;
        let leader = self.leader().await?;
        self.read_state(leader).await?;

        self.measure_failover(leader, &mut swarm, &ids).await?;
        swarm.shutdown().await;
        Ok(())
    }

    /// Makes all reservations. Memory per reservation is measured on the second half, because the
    /// first half also fills bounded structures such as caches and completed operations.
    async fn reserve(&self, leader: usize, ids: &[String]) -> Result<(), String> {
        let (begin, meter) = (Instant::now(), self.meter(leader)?);
        let (masters, half) = (self.cluster.masters(), self.reservations / 2);
        load::reservations(&self.client, &masters, ids, 0..half).await?;
        let at_half = self.resident(leader)?;
        load::reservations(&self.client, &masters, ids, half..self.reservations).await?;
        let committed = begin.elapsed();
        self.wait_until_confirmed().await?;
        let sum = self.count * self.reservations;
        print_line(&format!(
            "{sum} reservations: committed after {:.2} s, confirmed by all agents after {:.2} s",
            committed.as_secs_f64(),
            begin.elapsed().as_secs_f64()
        ))?;
        let grown = self.resident(leader)?.saturating_sub(at_half) * 1024;
        if let Some(bytes) = grown.checked_div((self.count * (self.reservations - half)) as u64) {
            print_line(&format!("leader: {bytes} B for each reservation of the second half"))?;
        }
        self.print_cost(leader, &meter, sum, "reservation")
    }

    /// Measures the leader's cost of one offer and its decline.
    async fn measure_offers(&self, leader: usize) -> Result<(), String> {
        if self.frameworks == 0 {
            return Ok(());
        }
        let address = &self.cluster.masters()[leader];
        let mut frameworks = Decliners::subscribe(&self.client, address, self.frameworks).await?;
        // Warm up: the first offers went to the frameworks that subscribed first.
        frameworks.decline(2 * self.count).await?;
        let meter = self.meter(leader)?;
        let offers = frameworks.decline(CYCLES * self.count).await?;
        print_line(&format!("{offers} offers to {} frameworks", self.frameworks))?;
        self.print_cost(leader, &meter, offers, "offer")
    }

    /// Kills the leader, and measures agent reregistration and operator latency meanwhile.
    async fn measure_failover(
        &mut self,
        leader: usize,
        swarm: &mut Swarm,
        ids: &[String],
    ) -> Result<(), String> {
        let before = swarm.registrations();
        let entries = self.applied(leader).await?;
        let killed_at = Instant::now();
        let text = |error| format!("{error:#}");
        self.cluster.signal(Member::Master(leader), Signal::KILL).map_err(text)?;
        let load = FailoverLoad::start(&self.client, &self.cluster.masters(), ids);
        let times = swarm.wait_until_registered(&before, killed_at).await?;
        let calls = load.stop().await?;
        self.cluster.wait_for_exit(&[Member::Master(leader)], DEADLINE).await.map_err(text)?;
        let next = self.leader().await?;
        let address = self.cluster.masters()[next].clone();
        let first =
            calls.iter().map(|(start, latency)| *start + *latency).min().unwrap_or_default();
        print_line(&format!(
            "new leader: master {}, first RESERVE answered after {first:.0?}",
            next + 1
        ))?;
        print_line(&format!(
            "{} agents registered again: {}",
            self.count,
            format_latencies(&times)
        ))?;
        let sorted = |from: Duration| {
            let after = calls.iter().filter(|(start, _)| *start >= from);
            let mut times: Vec<Duration> = after.map(|(_, latency)| *latency).collect();
            times.sort_unstable();
            times
        };
        for (when, times) in
            [("from the kill on", sorted(Duration::ZERO)), ("later", sorted(first))]
        {
            print_line(&format!(
                "{} RESERVE begun {when}: {}",
                times.len(),
                format_latencies(&times)
            ))?;
        }
        if let Some((start, _)) = calls.iter().max_by_key(|(_, latency)| *latency) {
            print_line(&format!("the slowest began {start:.1?} after the kill"))?;
        }
        // The leader publishes its metrics only periodically.
        let waited = wait::until("the leader has counted all agents", DEADLINE, async || {
            let is_wanted = |name: &str| name.starts_with(REGISTRATIONS);
            match usize::try_from(self.metric(&address, is_wanted).await?) {
                Ok(counted) if counted < self.count => Err(format!("{counted} are counted")),
                Ok(_) | Err(_) => Ok(()),
            }
        });
        waited.await.map_err(text)?;
        for kind in ["unchanged", "new_or_changed"] {
            let name = format!("{REGISTRATIONS}{{kind=\"{kind}\"}}");
            let count = self.metric(&address, |line| line == name).await?;
            print_line(&format!("registrations {kind}: {count}"))?;
        }
        let more = self.applied(next).await?.saturating_sub(entries);
        print_line(&format!(
            "log: {more} entries since the kill, of {} RESERVE and others",
            calls.len()
        ))?;
        print_line(&format!("new leader: {} KiB resident", self.resident(next)?))?;
        self.cluster.start(Member::Master(leader)).map_err(text)
    }

    /// Returns a master's applied index.
    async fn applied(&self, master: usize) -> Result<u64, String> {
        let address = &self.cluster.masters()[master];
        let server = self.client.get(address, "/api/v1/server").await?;
        server["applied"]
            .as_u64()
            .ok_or_else(|| format!("{address} reports no applied index: {server}"))
    }

    /// Measures the leader's cost of idle agents.
    async fn measure_idle(&self, leader: usize, idle: Duration) -> Result<(), String> {
        let (meter, begin) = (self.meter(leader)?, Instant::now());
        wait::sleep(idle).await;
        let (_, cpu) = meter.read()?;
        let percent = 100.0 * cpu.div_duration_f64(begin.elapsed());
        print_line(&format!("leader: {percent:.1} % of a processor while all agents are idle"))?;
        print_line(&format!("leader: {} KiB resident", self.resident(leader)?))
    }

    async fn leader(&self) -> Result<usize, String> {
        let leader = observe::leader(&self.client, &self.cluster, DEADLINE).await;
        leader.map_err(|error| format!("{error:#}"))
    }

    /// Ids of the emulated agents.
    async fn agent_ids(&self, address: &str) -> Result<Vec<String>, String> {
        let agents = self.client.get(address, "/api/v1/agents").await?;
        let emulated = agents.as_array().into_iter().flatten().filter(|agent| {
            agent["hostname"].as_str().is_some_and(|name| name.starts_with("emulated-"))
                && agent["connected"] == true
        });
        Ok(emulated.filter_map(|agent| agent["id"].as_str().map(str::to_owned)).collect())
    }

    async fn wait_until_confirmed(&self) -> Result<(), String> {
        let waited = wait::until("all agents have confirmed", DEADLINE, async || {
            let address = &self.cluster.masters()[self.leader().await?];
            let is_pending = |name: &str| name.starts_with("master_operations_pending");
            match self.metric(address, is_pending).await? {
                0 => Ok(()),
                pending => Err(format!("{pending} are pending")),
            }
        });
        waited.await.map_err(|error| format!("{error:#}"))
    }

    /// Sums the metrics whose names match.
    async fn metric(&self, address: &str, is_wanted: impl Fn(&str) -> bool) -> Result<u64, String> {
        let text = self.client.text(address, "/metrics").await?;
        let lines = text.lines().filter_map(|line| line.rsplit_once(' '));
        let wanted = lines.filter(|(name, _)| is_wanted(name));
        Ok(wanted.filter_map(|(_, value)| value.parse::<u64>().ok()).sum())
    }

    /// Returns a master's resident memory in KiB.
    fn resident(&self, master: usize) -> Result<u64, String> {
        Ok(self.meter(master)?.resident_kib)
    }

    /// Returns this process's resident bytes per agent.
    fn emulator_bytes(&self) -> Result<u64, String> {
        let count = u64::try_from(self.count.max(1)).unwrap_or(u64::MAX);
        Ok(huge_pages::Memory::current()?.resident_kib * 1024 / count)
    }

    fn meter(&self, master: usize) -> Result<Meter, String> {
        Meter::start(self.cluster.pid(Member::Master(master)))
    }

    fn print_cost(
        &self,
        leader: usize,
        meter: &Meter,
        count: usize,
        noun: &str,
    ) -> Result<(), String> {
        let Some(cost) = meter.per_item(count, noun)? else { return Ok(()) };
        print_line(&format!("leader: {cost}; {} KiB resident", self.resident(leader)?))
    }
}

/// Chooses the number of connections within the open file limit, which the masters share.
fn connections(flags: &Flags) -> Result<usize, String> {
    let limit = fd_limit::raise_limit();
    let available = u32::try_from(limit - limit / RESERVED_FILES_DIVISOR).unwrap_or(u32::MAX);
    let default_count = if flags.count <= available {
        flags.count
    } else {
        flags.count.div_ceil(AGENTS_PER_CONNECTION)
    };
    let wanted = flags.connections.unwrap_or(default_count);
    if wanted == 0 || wanted > available {
        return Err(format!(
            "{wanted} connections: expected 1 to {available}, given {limit} open files"
        ));
    }
    usize::try_from(wanted).map_err(|error| error.to_string())
}

/// Formats the median, p99 and maximum.
fn format_latencies(sorted: &[Duration]) -> String {
    let at = |percentile: usize| sorted.get(sorted.len() * percentile / 100).or(sorted.last());
    let text = |time: Option<&Duration>| match time {
        Some(time) => format!("{:.1} ms", time.as_secs_f64() * 1_000.0),
        None => "-".to_owned(),
    };
    format!("median {}, p99 {}, worst {}", text(at(50)), text(at(99)), text(sorted.last()))
}

fn print_line(line: &str) -> Result<(), String> {
    cli::print(&format!("{line}\n")).map_err(|failure| format!("{failure:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_summaries() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(format_latencies(&times), "median 101.0 ms, p99 199.0 ms, worst 200.0 ms");
        assert_eq!(format_latencies(&[]), "median -, p99 -, worst -");
    }
}
