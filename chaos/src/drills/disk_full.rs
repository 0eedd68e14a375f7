//! Drill `disk-full`: fills the disk of an agent, a follower or the leader with operations in
//! flight. Nothing may be acknowledged that was not stored, and the agent must stay up. Once space
//! is freed, every operation must complete and nothing may be lost.
//!
//! The masters run on small tmpfs copies of their directories, which are copied back at the end,
//! and a temporary agent runs on another. An aborted drill leaves the masters' directories as they
//! were before it.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context as _;
use serde_json::json;

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::namespace::{Namespace, Space, fill, free};
use crate::cluster::process::Signal;
use crate::cluster::{AgentEntry, Member, disk};

/// Slots on the agent.
const SLOTS: usize = 6;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 4;

/// Bursts after which a process counts as having survived its full disk.
const BURSTS_MAX: usize = 4;

/// Disk size of the agent, and the headroom of each master, in kilobytes.
const DISK_KILOBYTES: u64 = 8 << 10;

/// The directory of filler files.
const BALLAST: &str = "ballast";

/// The small disks.
#[derive(Default)]
struct Disks {
    /// Each process with its namespace and its work directory inside it.
    processes: Vec<(Member, Namespace, PathBuf)>,
    /// Index of the temporary agent.
    agent: usize,
}

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    if let Err(reason) = Namespace::with_small_disk(fixture.cluster.dir(), DISK_KILOBYTES) {
        fixture.skipped.push(format!("all rounds: {reason:#}"));
        let nothing = async |_: &mut Fixture, (): &mut (), _| Ok(Round::default());
        return Ok(fixture.run_rounds(0, (), nothing, async |_, ()| Ok(())).await);
    }
    let mut disks = Disks::default();
    if let Err(error) = disks.set_up(&mut fixture).await {
        disks.tear_down(&mut fixture).await?;
        return Err(error);
    }
    fixture.add_slots(disks.agent, SLOTS);
    let end = async |fixture: &mut Fixture, disks: &mut Disks| {
        disks.mark_agent_gone(fixture).await?;
        disks.tear_down(fixture).await
    };
    Ok(fixture.run_rounds(options.rounds, disks, fill_disk, end).await)
}

async fn fill_disk(
    fixture: &mut Fixture,
    disks: &mut Disks,
    round: usize,
) -> anyhow::Result<Round> {
    let leader = fixture.leader().await?;
    let masters = fixture.cluster.layout().masters.len();
    let (member, role, space) = match round % 4 {
        1 => (Member::Agent(disks.agent), "agent", Space::Bytes),
        2 if masters > 1 => (Member::Master((leader + 1) % masters), "follower", Space::Bytes),
        3 => (Member::Agent(disks.agent), "agent without inodes", Space::Inodes),
        _ => (Member::Master(leader), "leader", Space::Bytes),
    };
    let ballast = disks.path(member)?.join(BALLAST);
    fill(&ballast, space)?;
    let mut round = Round { round, target: fixture.cluster.name(member), ..Round::default() };
    let mut bursts = 0;
    while bursts < BURSTS_MAX && fixture.cluster.is_alive(member) {
        bursts += 1;
        fixture.plan(disks.agent, STEPS_MAX);
        let burst = fixture.send().await?;
        fixture.collect(burst).await?;
        wait_for_exit_or_idle(fixture, disks.agent, member).await?;
        if fixture.cluster.is_alive(member) {
            // The process survived; resolve these steps before sending more.
            let survived = fixture.settle_unmarked(Failures::Allowed).await?;
            round.add(survived);
        }
    }
    let has_exited = !fixture.cluster.is_alive(member);
    if has_exited && matches!(member, Member::Agent(_)) {
        round.violations.push("the agent ended on its full disk".to_owned());
    }
    free(&ballast)?;
    let freed_at = Instant::now();
    if has_exited {
        fixture.start(member)?;
    }
    let settled = fixture.settle(Failures::Allowed).await?;
    round.volumes = settled.volumes;
    round.add(settled);
    round.recovery_ms = freed_at.elapsed().as_millis();
    let end = if has_exited { "ended" } else { "survived" };
    round.fault = format!("{role}, {end} in burst {bursts}");
    Ok(round)
}

/// Waits until the process has exited or the agent has no pending orders.
async fn wait_for_exit_or_idle(
    fixture: &Fixture,
    agent: usize,
    member: Member,
) -> anyhow::Result<()> {
    wait::until("an end, or nothing pending", DEADLINE, async || {
        if !fixture.cluster.is_alive(member) {
            return Ok(());
        }
        let address = fixture.leader_address().await.map_err(|error| format!("{error:#}"))?;
        let entry = fixture.agent_entry(agent, &address).await?;
        match entry["pending"].as_u64() {
            Some(0) => Ok(()),
            pending => Err(format!("{pending:?} are pending")),
        }
    })
    .await
}

impl Disks {
    async fn set_up(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        for index in 0..fixture.cluster.layout().masters.len() {
            let member = Member::Master(index);
            let dir = PathBuf::from(&fixture.cluster.layout().masters[index].work_dir);
            fixture.cluster.signal(member, Signal::KILL)?;
            fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
            let kilobytes = 2 * size(&dir)? / 1024 + DISK_KILOBYTES;
            let namespace = Namespace::with_small_disk(&dir, kilobytes)?;
            disk::copy(&dir, &namespace.path(&dir))?;
            fixture.wrappers.insert(member, namespace.wrapper());
            self.processes.push((member, namespace, dir));
            fixture.start(member)?;
            // Restart one master at a time, to keep a quorum.
            fixture.all_masters_agree().await?;
        }
        self.agent = add_agent(fixture)?;
        let member = Member::Agent(self.agent);
        let (agent, dir) = (self.agent, fixture.work_dir(self.agent));
        let namespace = Namespace::with_small_disk(&dir, DISK_KILOBYTES)?;
        fixture.wrappers.insert(member, namespace.wrapper());
        fixture.work_dir_overrides.insert(agent, namespace.path(&dir));
        self.processes.push((member, namespace, dir));
        fixture.start(member)?;
        let entry = fixture
            .wait_for_agent(agent, "the agent is registered", DEADLINE, |entry| {
                entry["connected"] == true
            })
            .await?;
        fixture.add_agent_id(entry["id"].as_str().context("an agent without id")?);
        Ok(())
    }

    /// Returns a process's work directory as reachable from outside its namespace.
    fn path(&self, member: Member) -> anyhow::Result<PathBuf> {
        let found = self.processes.iter().find(|(owner, _, _)| *owner == member);
        let (_, namespace, dir) = found.context("a process without a small disk")?;
        Ok(namespace.path(dir))
    }

    /// Marks the temporary agent as gone.
    async fn mark_agent_gone(&self, fixture: &Fixture) -> anyhow::Result<()> {
        let gone = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone":
            {"agent_id": {"value": fixture.workload.agents[self.agent]}}});
        let mut target = fixture.leader_address().await?;
        let answer = fixture.workload.attempt(&mut target, &gone).await?;
        tracing::debug!(?answer, "marked the drill's agent as gone");
        Ok(())
    }

    /// Copies the masters' directories back and removes the temporary agent.
    async fn tear_down(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        for (member, namespace, dir) in self.processes.drain(..) {
            fixture.cluster.signal(member, Signal::KILL)?;
            fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
            fixture.wrappers.remove(&member);
            match member {
                Member::Master(_) => {
                    // Copy first: removing the mount point also removes the tmpfs.
                    let back = dir.with_extension("back");
                    disk::copy(&namespace.path(&dir), &back)?;
                    disk::remove(&dir)?;
                    fs::rename(&back, &dir)?;
                    fixture.start(member)?;
                    fixture.all_masters_agree().await?;
                }
                Member::Agent(agent) => {
                    fixture.work_dir_overrides.remove(&agent);
                    disk::remove(&dir)?;
                    fixture.cluster.remove_last_agent()?;
                }
            }
        }
        Ok(())
    }
}

/// Adds a temporary agent with the flags of the first one.
fn add_agent(fixture: &mut Fixture) -> anyhow::Result<usize> {
    let dir = fixture.cluster.dir().to_owned();
    let path_of = |name: &str| {
        let path = dir.join(name).into_os_string().into_string();
        path.map_err(|path| anyhow::anyhow!("{} is not UTF-8", path.display()))
    };
    let first = fixture.cluster.layout().agents.first().context("an agent")?.clone();
    // Not an ephemeral port, which any connection could take while the agent is down.
    let last: SocketAddr = fixture.cluster.layout().agents.last().unwrap_or(&first).http.parse()?;
    let mut above = (last.port()..=u16::MAX).skip(1).map(|port| SocketAddr::new(last.ip(), port));
    let http = above.find(|it| TcpListener::bind(it).is_ok()).context("no free port")?.to_string();
    let work_dir = path_of("drill-agent")?;
    disk::remove(Path::new(&work_dir))?;
    fs::create_dir_all(&work_dir)?;
    let entry = AgentEntry {
        name: "drill-agent".to_owned(),
        http: http.clone(),
        pid: 0,
        work_dir: work_dir.clone(),
        log: path_of("drill-agent.log")?,
        argv: first.argv,
    };
    let index = fixture.cluster.add_agent(entry)?;
    fixture.cluster.set_flag(Member::Agent(index), "listen", &http);
    fixture.cluster.set_flag(Member::Agent(index), "work-dir", &work_dir);
    Ok(index)
}

/// Bytes of all files in a directory.
fn size(dir: &Path) -> anyhow::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        sum += entry?.metadata()?.len();
    }
    Ok(sum)
}
