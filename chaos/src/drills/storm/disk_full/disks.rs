//! The small disks of the drill. The masters run on tmpfs copies of their directories, which are
//! copied back at the end, and a temporary agent runs on another tmpfs. An aborted drill leaves the
//! masters' directories as they were before it.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;

use crate::cluster::namespace::{Namespace, Space, fill, free};
use crate::cluster::process::Signal;
use crate::cluster::{AgentEntry, Member, disk};
use crate::drills::fixture::{DEADLINE, Fixture};

/// Disk size of the agent, in kilobytes.
const AGENT_KILOBYTES: u64 = 8 << 10;

/// Free space of each master, in kilobytes. It must hold the calls of all rounds.
const MASTER_KILOBYTES: u64 = 128 << 10;

/// The directory of filler files.
const BALLAST: &str = "ballast";

/// The name of the fault in the timeline.
const FAULT: &str = "disk full";

/// The small disks.
#[derive(Default)]
pub(super) struct Disks {
    /// Each process with its namespace and its work directory inside it.
    processes: Vec<(Member, Namespace, PathBuf)>,
    /// The processes whose disks are full.
    full: Vec<Member>,
    /// Index of the temporary agent.
    pub(super) agent: usize,
}

impl Disks {
    /// Fails if this machine cannot make a small disk.
    pub(super) fn check_support(fixture: &Fixture) -> anyhow::Result<()> {
        Namespace::with_small_disk(fixture.cluster.dir(), AGENT_KILOBYTES).map(drop)
    }

    pub(super) async fn set_up(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        // All stop together, so that an aborted drill leaves directories from the same moment.
        let masters: Vec<Member> =
            (0..fixture.workload.masters.len()).map(Member::Master).collect();
        fixture.cluster.terminate(&masters, &[Signal::KILL]).await?;
        for (index, member) in masters.into_iter().enumerate() {
            let dir = PathBuf::from(&fixture.cluster.layout().masters[index].work_dir);
            let kilobytes = 2 * size(&dir)? / 1024 + MASTER_KILOBYTES;
            let namespace = Namespace::with_small_disk(&dir, kilobytes)?;
            disk::copy(&dir, &namespace.path(&dir))?;
            fixture.wrappers.insert(member, namespace.wrapper());
            self.processes.push((member, namespace, dir));
        }
        start_all(fixture).await?;
        self.agent = add_agent(fixture)?;
        let member = Member::Agent(self.agent);
        let (agent, dir) = (self.agent, fixture.work_dir(self.agent));
        let namespace = Namespace::with_small_disk(&dir, AGENT_KILOBYTES)?;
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

    /// Fills a process's disk until [`Self::free`] is called.
    pub(super) fn fill(
        &mut self,
        fixture: &Fixture,
        member: Member,
        space: Space,
    ) -> anyhow::Result<()> {
        fill(&self.ballast(member)?, space)?;
        self.full.push(member);
        fixture.record.fault_started(&fixture.cluster.name(member), FAULT);
        Ok(())
    }

    /// Gives all full disks their space back.
    pub(super) fn free(&mut self, fixture: &Fixture) -> anyhow::Result<()> {
        while let Some(member) = self.full.pop() {
            free(&self.ballast(member)?)?;
            fixture.record.fault_ended(&fixture.cluster.name(member), FAULT);
        }
        Ok(())
    }

    /// Returns the path of a process's filler files, as reachable from outside its namespace.
    fn ballast(&self, member: Member) -> anyhow::Result<PathBuf> {
        let found = self.processes.iter().find(|(owner, _, _)| *owner == member);
        let (_, namespace, dir) = found.context("a process without a small disk")?;
        Ok(namespace.path(dir).join(BALLAST))
    }

    /// Marks the temporary agent as gone.
    pub(super) async fn mark_agent_gone(&self, fixture: &Fixture) -> anyhow::Result<()> {
        let gone = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone":
            {"agent_id": {"value": fixture.workload.agents[self.agent]}}});
        let mut target = fixture.leader_address().await?;
        let answer = fixture.workload.attempt(&mut target, &gone).await?;
        tracing::debug!(?answer, "marked the drill's agent as gone");
        Ok(())
    }

    /// Copies the masters' directories back and removes the temporary agent.
    pub(super) async fn tear_down(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        let members: Vec<Member> = self.processes.iter().map(|(member, ..)| *member).collect();
        fixture.cluster.terminate(&members, &[Signal::KILL]).await?;
        for (member, namespace, dir) in self.processes.drain(..) {
            fixture.wrappers.remove(&member);
            match member {
                Member::Master(_) => {
                    // Copy first: removing the mount point also removes the tmpfs.
                    let back = dir.with_extension("back");
                    disk::copy(&namespace.path(&dir), &back)?;
                    disk::remove(&dir)?;
                    fs::rename(&back, &dir)?;
                }
                Member::Agent(agent) => {
                    fixture.work_dir_overrides.remove(&agent);
                    disk::remove(&dir)?;
                    fixture.cluster.remove_last_agent()?;
                }
            }
        }
        start_all(fixture).await
    }
}

/// Starts the masters, and waits until they have their agents.
async fn start_all(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.start_dead()?;
    for agent in 0..fixture.cluster.layout().agents.len() {
        let what = "the agents are registered";
        fixture.wait_for_agent(agent, what, DEADLINE, |it| it["connected"] == true).await?;
    }
    fixture.all_masters_agree().await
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
