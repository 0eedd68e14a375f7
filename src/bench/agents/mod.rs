//! `holdfast bench agents`: many emulated agents on a local cluster. Measures how fast they
//! register, what the leader needs for them, their reservations and their tasks, how fast it tells
//! of them, and how fast all come back after a change of leader while an operator goes on. Next:
//! `agents/reads.rs`, `swarm.rs`.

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

use self::load::Storm;
use self::meter::Meter;
use self::offers::Decliners;
use self::swarm::Swarm;
use self::tasks::Tasks;
use crate::exit::Failure;
use crate::flags::Process;
use crate::{cli, fd_limit, huge_pages};

/// How often agents have registered, by kind.
const REGISTRATIONS: &str = "master_agent_registrations_total";

/// Of all open files, the part that are no connections of agents: logs, peers, clients, and
/// connections that begin while others end.
const FILES_APART: u64 = 5;

/// Agents on one connection, where each cannot have its own. While they look for the leader they
/// hold one to each master, so that as many as the system allows would be too many.
const SHARING: u32 = 100;

/// How often each agent is offered to frameworks that decline.
const CYCLES: usize = 5;

/// How long any state may take to come about.
const DEADLINE: Duration = Duration::from_secs(600);

const BENCH: Process = Process {
    name: "bench agents",
    about: "Registers many emulated agents, gives them reservations and tasks, and changes the \
            leader under them; the cluster knows these agents afterwards",
    example: "--count 2000",
};

/// Its definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench agents`.
#[derive(Debug, clap::Args)]
struct Flags {
    /// Directory of a running `holdfast dev` cluster; better one without other agents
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
    /// Frameworks that are offered all agents some times, and decline
    #[arg(long, value_name = "N", default_value = "0")]
    frameworks: u32,
    /// Connections that the agents share, one each by default; one for a hundred where the
    /// system allows too few open files
    #[arg(long, value_name = "N")]
    connections: Option<u32>,
    /// Only registers the agents, says what an idle one costs, and ends after so many seconds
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
                "{} does not run; start it with: holdfast dev",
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
        say(&format!("leader: master {}, {} KiB resident", leader + 1, meter.kibibytes))?;

        let begin = Instant::now();
        let mut swarm = Swarm::start(self.count, self.connections, &self.cluster.masters())
            .map_err(|failure| format!("{failure:?}"))?;
        let times = swarm.registered(&vec![0; self.count], begin).await?;
        let shared = self.connections.min(self.count);
        say(&format!(
            "{} agents on {shared} connections registered: {}",
            self.count,
            spread(&times)
        ))?;
        self.tell_cost(leader, &meter, self.count, "agent")?;
        say(&format!("emulator: {} B for each agent", self.emulator_bytes()?))?;
        if let Some(idle) = self.idle {
            self.rest(leader, idle).await?;
            swarm.end().await;
            return Ok(());
        }

        let address = self.cluster.masters()[leader].clone();
        let ids = self.agent_ids(&address).await?;
        self.offer(leader).await?;
        self.reserve(leader, &ids).await?;

        let begin = Instant::now();
        let mut tasks = Tasks::subscribe(&self.client, self.cluster.masters()).await?;
        let leader = self.leader().await?;
        let meter = self.meter(leader)?;
        let ends = tasks.launch(ids.len(), self.tasks).await?;
        let sum = ids.len() * self.tasks;
        say(&format!("{sum} tasks run after {:.2} s", begin.elapsed().as_secs_f64()))?;
        match ends {
            0 => self.tell_cost(leader, &meter, sum, "task")?,
            _ => say(&format!("terms that ended meanwhile: {ends}"))?,
        }
        self.at_rest().await?;
        let leader = self.leader().await?;
        self.read_state(leader).await?;

        self.change_leader(leader, &mut swarm, &ids).await?;
        swarm.end().await;
        Ok(())
    }

    /// Makes all reservations. The first half also fills what has a bound, such as the ended
    /// operations and the caches, so that what one more costs is seen by the second.
    async fn reserve(&self, leader: usize, ids: &[String]) -> Result<(), String> {
        let (begin, meter) = (Instant::now(), self.meter(leader)?);
        let (masters, half) = (self.cluster.masters(), self.reservations / 2);
        load::reservations(&self.client, &masters, ids, 0..half).await?;
        let at_half = self.resident(leader)?;
        load::reservations(&self.client, &masters, ids, half..self.reservations).await?;
        let committed = begin.elapsed();
        self.nothing_pending().await?;
        let sum = self.count * self.reservations;
        say(&format!(
            "{sum} reservations: committed after {:.2} s, confirmed by all agents after {:.2} s",
            committed.as_secs_f64(),
            begin.elapsed().as_secs_f64()
        ))?;
        let grown = self.resident(leader)?.saturating_sub(at_half) * 1024;
        if let Some(each) = grown.checked_div((self.count * (self.reservations - half)) as u64) {
            say(&format!("leader: {each} B for each reservation of the second half"))?;
        }
        self.tell_cost(leader, &meter, sum, "reservation")
    }

    /// What an offer costs the leader, with its end.
    async fn offer(&self, leader: usize) -> Result<(), String> {
        if self.frameworks == 0 {
            return Ok(());
        }
        let address = &self.cluster.masters()[leader];
        let mut frameworks = Decliners::subscribe(&self.client, address, self.frameworks).await?;
        // The first offers went to who came first.
        frameworks.decline(2 * self.count).await?;
        let meter = self.meter(leader)?;
        let offers = frameworks.decline(CYCLES * self.count).await?;
        say(&format!("{offers} offers to {} frameworks", self.frameworks))?;
        self.tell_cost(leader, &meter, offers, "offer")
    }

    /// Kills the leader, and measures how all agents come back and an operator's calls meanwhile.
    async fn change_leader(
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
        let storm = Storm::start(&self.client, &self.cluster.masters(), ids);
        let times = swarm.registered(&before, killed_at).await?;
        let calls = storm.end().await?;
        self.cluster.ended(&[Member::Master(leader)], DEADLINE).await.map_err(text)?;
        let next = self.leader().await?;
        let address = self.cluster.masters()[next].clone();
        let first = calls.iter().map(|(begun, took)| *begun + *took).min().unwrap_or_default();
        say(&format!("new leader: master {}, first RESERVE answered after {first:.0?}", next + 1))?;
        say(&format!("{} agents registered again: {}", self.count, spread(&times)))?;
        let sorted = |from: Duration| {
            let after = calls.iter().filter(|(begun, _)| *begun >= from);
            let mut times: Vec<Duration> = after.map(|(_, took)| *took).collect();
            times.sort_unstable();
            times
        };
        for (when, times) in
            [("from the kill on", sorted(Duration::ZERO)), ("later", sorted(first))]
        {
            say(&format!("{} RESERVE begun {when}: {}", times.len(), spread(&times)))?;
        }
        if let Some((begun, _)) = calls.iter().max_by_key(|(_, took)| *took) {
            say(&format!("the slowest began {begun:.1?} after the kill"))?;
        }
        // The leader publishes its counts from time to time.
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
            say(&format!("registrations {kind}: {count}"))?;
        }
        let more = self.applied(next).await?.saturating_sub(entries);
        say(&format!("log: {more} entries since the kill, of {} RESERVE and others", calls.len()))?;
        say(&format!("new leader: {} KiB resident", self.resident(next)?))?;
        self.cluster.start(Member::Master(leader)).map_err(text)
    }

    /// Entries that a master has applied.
    async fn applied(&self, master: usize) -> Result<u64, String> {
        let address = &self.cluster.masters()[master];
        let server = self.client.get(address, "/api/v1/server").await?;
        server["applied"].as_u64().ok_or_else(|| format!("{address} names no entry: {server}"))
    }

    /// What the leader does for agents that want nothing.
    async fn rest(&self, leader: usize, idle: Duration) -> Result<(), String> {
        let (meter, begin) = (self.meter(leader)?, Instant::now());
        wait::some(idle).await;
        let (_, spent) = meter.read()?;
        let percent = 100.0 * spent.div_duration_f64(begin.elapsed());
        say(&format!("leader: {percent:.1} % of a processor while all agents are idle"))?;
        say(&format!("leader: {} KiB resident", self.resident(leader)?))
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

    async fn nothing_pending(&self) -> Result<(), String> {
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

    /// Sum of the metrics whose names are wanted.
    async fn metric(&self, address: &str, is_wanted: impl Fn(&str) -> bool) -> Result<u64, String> {
        let text = self.client.text(address, "/metrics").await?;
        let lines = text.lines().filter_map(|line| line.rsplit_once(' '));
        let wanted = lines.filter(|(name, _)| is_wanted(name));
        Ok(wanted.filter_map(|(_, value)| value.parse::<u64>().ok()).sum())
    }

    /// What a master holds in memory, in KiB.
    fn resident(&self, master: usize) -> Result<u64, String> {
        Ok(self.meter(master)?.kibibytes)
    }

    /// What this process holds for each agent.
    fn emulator_bytes(&self) -> Result<u64, String> {
        let count = u64::try_from(self.count.max(1)).unwrap_or(u64::MAX);
        Ok(huge_pages::kibibytes("self", "VmRSS")? * 1024 / count)
    }

    fn meter(&self, master: usize) -> Result<Meter, String> {
        Meter::start(self.cluster.pid(Member::Master(master)))
    }

    fn tell_cost(
        &self,
        leader: usize,
        meter: &Meter,
        count: usize,
        noun: &str,
    ) -> Result<(), String> {
        let Some(cost) = meter.for_each(count, noun)? else { return Ok(()) };
        say(&format!("leader: {cost}; {} KiB resident", self.resident(leader)?))
    }
}

/// As many connections as agents, or as this process and the masters may hold: they run under
/// the same limit.
fn connections(flags: &Flags) -> Result<usize, String> {
    let limit = fd_limit::raise_limit();
    let possible = u32::try_from(limit - limit / FILES_APART).unwrap_or(u32::MAX);
    let usual = if flags.count <= possible { flags.count } else { flags.count.div_ceil(SHARING) };
    let wanted = flags.connections.unwrap_or(usual);
    if wanted == 0 || wanted > possible {
        return Err(format!(
            "{wanted} connections: of {limit} open files, {possible} are possible"
        ));
    }
    usize::try_from(wanted).map_err(|error| error.to_string())
}

/// The middle, the last of a hundred, and the worst.
fn spread(sorted: &[Duration]) -> String {
    let at = |share: usize| sorted.get(sorted.len() * share / 100).or(sorted.last());
    let text = |time: Option<&Duration>| match time {
        Some(time) => format!("{:.1} ms", time.as_secs_f64() * 1_000.0),
        None => "-".to_owned(),
    };
    format!("median {}, p99 {}, worst {}", text(at(50)), text(at(99)), text(sorted.last()))
}

fn say(line: &str) -> Result<(), String> {
    cli::print(&format!("{line}\n")).map_err(|failure| format!("{failure:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_name_what_is_there() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(spread(&times), "median 101.0 ms, p99 199.0 ms, worst 200.0 ms");
        assert_eq!(spread(&[]), "median -, p99 -, worst -");
    }
}
