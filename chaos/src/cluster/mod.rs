//! A local cluster, described by `cluster.json`, and control of its processes. A pid counts only if
//! its start time and arguments match, so that a reused pid is never signalled.
//!
//! - `process.rs`: spawning, signals and `/proc`
//! - `disk.rs`: volume directories and markers
//! - `loop_disk.rs`: file systems that can lose their unsynced writes
//! - `namespace.rs`: mount and network namespaces
//! - `proxy.rs`: TCP proxies that inject network faults
//! - `network.rs`: a virtual network between all processes
//! - `throttle.rs`: delayed system calls, CPU limits and blocked logs

pub mod disk;
pub mod loop_disk;
pub mod namespace;
pub mod network;
pub mod process;
pub mod proxy;
pub(crate) mod throttle;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use self::process::Signal;
use crate::wait;

/// The file that lists the processes. External tools rely on its format.
const CLUSTER_FILE: &str = "cluster.json";

/// The file that maps pids to start times, in kernel clock ticks.
const STARTED_FILE: &str = "started.json";

/// How long a process may take to exit after each signal, including an agent's task shutdown.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// `cluster.json`: the processes of a local cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The masters, by ascending id.
    pub masters: Vec<MasterEntry>,
    /// The agents.
    pub agents: Vec<AgentEntry>,
}

/// One master process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterEntry {
    /// The master's id.
    pub id: u64,
    /// Public address, `host:port`.
    pub http: String,
    /// Address of its Raft listener.
    pub peer: String,
    /// Last known process id; 0 before the first start.
    pub pid: u32,
    /// Data directory.
    pub work_dir: String,
    /// Log file.
    pub log: String,
    /// Program and arguments.
    pub argv: Vec<String>,
}

/// One agent process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentEntry {
    /// A name that is used only in this file.
    pub name: String,
    /// Public address, `host:port`.
    pub http: String,
    /// Last known process id; 0 before the first start.
    pub pid: u32,
    /// Work directory.
    pub work_dir: String,
    /// Log file.
    pub log: String,
    /// Program and arguments.
    pub argv: Vec<String>,
}

/// Identifies a process by its index in the [`Layout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member {
    /// The n-th master of the list.
    Master(usize),
    /// The n-th agent of the list.
    Agent(usize),
}

/// A local cluster. Processes started through it outlive it.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    layout: Layout,
    start_times: BTreeMap<u32, u64>,
    children: Vec<Child>,
}

impl Cluster {
    /// Creates a cluster in `dir` without starting anything.
    #[must_use]
    pub fn new(dir: PathBuf, layout: Layout) -> Self {
        Self { dir, layout, start_times: BTreeMap::new(), children: Vec::new() }
    }

    /// Whether `dir` holds a cluster.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        dir.join(CLUSTER_FILE).exists()
    }

    /// Reads the cluster in `dir`.
    ///
    /// # Errors
    /// Fails if there is none or its file is invalid.
    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(CLUSTER_FILE);
        let text = fs::read_to_string(&path)
            .with_context(|| format!("no cluster in {}", dir.display()))?;
        let layout = serde_json::from_str(&text)
            .with_context(|| format!("{} is not readable", path.display()))?;
        // Without valid start times, processes are identified by their arguments alone.
        let start_times = fs::read_to_string(dir.join(STARTED_FILE))
            .ok()
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();
        Ok(Self { dir: dir.to_owned(), layout, start_times, children: Vec::new() })
    }

    /// Directory of the cluster.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The processes as `cluster.json` names them.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Every process, masters first.
    pub fn members(&self) -> impl Iterator<Item = Member> + use<> {
        let (masters, agents) = (self.layout.masters.len(), self.layout.agents.len());
        (0..masters).map(Member::Master).chain((0..agents).map(Member::Agent))
    }

    /// Public addresses of all masters.
    #[must_use]
    pub fn masters(&self) -> Vec<String> {
        self.layout.masters.iter().map(|master| master.http.clone()).collect()
    }

    /// Returns the process's name in messages: `master 1`, `agent1`.
    #[must_use]
    pub fn name(&self, member: Member) -> String {
        match member {
            Member::Master(index) => format!("master {}", self.layout.masters[index].id),
            Member::Agent(index) => self.layout.agents[index].name.clone(),
        }
    }

    /// Last known process id.
    #[must_use]
    pub fn pid(&self, member: Member) -> u32 {
        match member {
            Member::Master(index) => self.layout.masters[index].pid,
            Member::Agent(index) => self.layout.agents[index].pid,
        }
    }

    /// Program and arguments.
    #[must_use]
    pub fn argv(&self, member: Member) -> &[String] {
        match member {
            Member::Master(index) => &self.layout.masters[index].argv,
            Member::Agent(index) => &self.layout.agents[index].argv,
        }
    }

    /// Log file.
    #[must_use]
    pub fn log(&self, member: Member) -> &Path {
        match member {
            Member::Master(index) => Path::new(&self.layout.masters[index].log),
            Member::Agent(index) => Path::new(&self.layout.agents[index].log),
        }
    }

    /// Addresses the process listens on.
    #[must_use]
    pub fn listen_addresses(&self, member: Member) -> Vec<&str> {
        match member {
            Member::Master(index) => {
                let master = &self.layout.masters[index];
                let zk = master.argv.iter().filter_map(|flag| flag.strip_prefix("--zk-listen="));
                [&*master.http, &master.peer].into_iter().chain(zk).collect()
            }
            Member::Agent(index) => vec![&self.layout.agents[index].http],
        }
    }

    /// Sets the executable for later starts, keeping the arguments.
    pub fn set_program(&mut self, member: Member, program: &str) {
        let argv = match member {
            Member::Master(index) => &mut self.layout.masters[index].argv,
            Member::Agent(index) => &mut self.layout.agents[index].argv,
        };
        if let Some(first) = argv.first_mut() {
            program.clone_into(first);
        }
    }

    /// Sets `--name=value` for later starts, replacing any flag of that name.
    pub fn set_flag(&mut self, member: Member, name: &str, value: &str) {
        let argv = match member {
            Member::Master(index) => &mut self.layout.masters[index].argv,
            Member::Agent(index) => &mut self.layout.agents[index].argv,
        };
        let prefix = format!("--{name}=");
        argv.retain(|argument| !argument.starts_with(&prefix));
        argv.push(format!("{prefix}{value}"));
    }

    /// Adds a master and returns its index.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add_master(&mut self, master: MasterEntry) -> anyhow::Result<usize> {
        self.layout.masters.push(master);
        self.save()?;
        Ok(self.layout.masters.len() - 1)
    }

    /// Removes a master, which shifts the indexes after it.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn remove_master(&mut self, index: usize) -> anyhow::Result<()> {
        self.layout.masters.remove(index);
        self.save()
    }

    /// Adds an agent and returns its index.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add_agent(&mut self, agent: AgentEntry) -> anyhow::Result<usize> {
        self.layout.agents.push(agent);
        self.save()?;
        Ok(self.layout.agents.len() - 1)
    }

    /// Removes the last agent.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn remove_last_agent(&mut self) -> anyhow::Result<()> {
        self.layout.agents.pop();
        self.save()
    }

    /// Returns the exit code, or `None` if the process is running or is not our child.
    pub fn exit_code(&mut self, member: Member) -> Option<i32> {
        let pid = self.pid(member);
        let child = self.children.iter_mut().find(|child| child.id() == pid)?;
        child.try_wait().ok().flatten()?.code()
    }

    /// Whether the process that `cluster.json` names still runs. A pid that the kernel has given
    /// to another process does not count.
    #[must_use]
    pub fn is_alive(&self, member: Member) -> bool {
        let pid = self.pid(member);
        let Some(started) = process::start_time(pid) else { return false };
        let known = self.start_times.get(&pid);
        if known.is_some_and(|known| *known != started) {
            return false;
        }
        // Our own child may be in the middle of an exec (masters and agents do two), when its
        // arguments are its parent's, a wrapper's, or truncated.
        if self.children.iter().any(|child| child.id() == pid) {
            return known.is_some();
        }
        let arguments = process::arguments(pid);
        // A process started by hand has no recorded start time, so its arguments decide. Those of
        // an exiting process end early, so its start time decides.
        let expected = self.argv(member);
        if known.is_some() { expected.starts_with(&arguments) } else { expected == arguments }
    }

    /// Returns whether the process has been killed but has not finished exiting.
    #[must_use]
    pub fn is_exiting(&self, member: Member) -> bool {
        self.is_alive(member) && process::is_exiting(self.pid(member))
    }

    /// Starts the process with its stored arguments and saves its pid.
    ///
    /// # Errors
    /// Fails if it cannot be started or the file cannot be written.
    pub fn start(&mut self, member: Member) -> anyhow::Result<()> {
        self.start_under(member, &[])
    }

    /// Starts the process through a wrapper that execs it, such as `nsenter`.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_under(&mut self, member: Member, wrapper: &[String]) -> anyhow::Result<()> {
        let name = self.name(member);
        let argv = [wrapper, self.argv(member)].concat();
        let child = process::spawn(&argv, self.log(member))
            .with_context(|| format!("{name} cannot be started"))?;
        let pid = child.id();
        self.children.retain_mut(|child| !matches!(child.try_wait(), Ok(Some(_))));
        self.children.push(child);
        match member {
            Member::Master(index) => self.layout.masters[index].pid = pid,
            Member::Agent(index) => self.layout.agents[index].pid = pid,
        }
        if let Some(started) = process::start_time(pid) {
            self.start_times.insert(pid, started);
        }
        self.save()
    }

    /// Sends `signal` if the process is running.
    ///
    /// # Errors
    /// Fails if the signal is not permitted.
    pub fn signal(&self, member: Member, signal: Signal) -> anyhow::Result<()> {
        if self.is_alive(member) {
            process::signal(self.pid(member), signal)
                .with_context(|| format!("{} cannot be signalled", self.name(member)))?;
        }
        Ok(())
    }

    /// Waits until all `members` have exited.
    ///
    /// # Errors
    /// Fails if one is still running after `deadline`.
    pub async fn wait_for_exit(
        &self,
        members: &[Member],
        deadline: Duration,
    ) -> anyhow::Result<()> {
        wait::until("processes end", deadline, async || {
            match members.iter().find(|member| self.is_alive(**member)) {
                Some(member) => Err(format!("{} runs", self.name(*member))),
                None => Ok(()),
            }
        })
        .await
    }

    /// Stops `members` with SIGTERM, then SIGKILL.
    ///
    /// # Errors
    /// Fails if one cannot be signalled or survives both.
    pub async fn stop_members(&self, members: &[Member]) -> anyhow::Result<()> {
        self.terminate(members, &[Signal::TERM, Signal::KILL]).await
    }

    /// Sends each of `signals` in turn until all `members` have exited.
    ///
    /// # Errors
    /// Fails if one cannot be signalled or survives them all.
    pub async fn terminate(&self, members: &[Member], signals: &[Signal]) -> anyhow::Result<()> {
        for signal in signals.iter().copied() {
            for member in members {
                self.signal(*member, signal)?;
            }
            if self.wait_for_exit(members, EXIT_TIMEOUT).await.is_ok() {
                return Ok(());
            }
        }
        bail!("a process of {} cannot be stopped", self.dir.display())
    }

    /// Writes both files, each atomically.
    ///
    /// # Errors
    /// Fails if the directory is not writable.
    pub fn save(&mut self) -> anyhow::Result<()> {
        let pids: Vec<u32> = self.members().map(|member| self.pid(member)).collect();
        self.start_times.retain(|pid, _| pids.contains(pid));
        write_atomically(
            &self.dir.join(STARTED_FILE),
            &serde_json::to_vec_pretty(&self.start_times)?,
        )?;
        write_atomically(&self.dir.join(CLUSTER_FILE), &serde_json::to_vec_pretty(&self.layout)?)
    }
}

fn write_atomically(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let new = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut file = File::create(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().with_context(|| format!("{} cannot be written", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_flag_replaces_the_old_value() {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = cluster(folder.path());
        for boot in ["a", "b"] {
            cluster.set_flag(Member::Agent(0), "boot-id", boot);
        }
        assert_eq!(cluster.argv(Member::Agent(0)), ["sleep", "60", "--boot-id=b"]);
    }

    fn cluster(dir: &Path) -> Cluster {
        let argv = ["sleep", "60"].map(str::to_owned).to_vec();
        let agent = AgentEntry {
            name: "agent1".into(),
            http: "127.0.0.1:1".into(),
            pid: 0,
            work_dir: dir.join("agent1").display().to_string(),
            log: dir.join("agent1.log").display().to_string(),
            argv,
        };
        Cluster::new(dir.to_owned(), Layout { masters: Vec::new(), agents: vec![agent] })
    }

    #[tokio::test]
    async fn starts_finds_again_and_stops() {
        let folder = tempfile::tempdir().unwrap();
        let mut first = cluster(folder.path());
        assert!(!first.is_alive(Member::Agent(0)));
        first.start(Member::Agent(0)).unwrap();

        let again = Cluster::open(folder.path()).unwrap();
        assert_eq!(again.layout(), first.layout());
        wait::until("runs", EXIT_TIMEOUT, async || {
            again.is_alive(Member::Agent(0)).then_some(()).ok_or_else(|| "exec".to_owned())
        })
        .await
        .unwrap();
        again.stop_members(&[Member::Agent(0)]).await.unwrap();
        assert!(!again.is_alive(Member::Agent(0)));
    }

    #[tokio::test]
    async fn process_is_alive_before_exec() {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = cluster(folder.path());
        let stuck_wrapper = ["sh", "-c", "kill -STOP $$"].map(str::to_owned);
        cluster.start_under(Member::Agent(0), &stuck_wrapper).unwrap();
        let pid = cluster.pid(Member::Agent(0));
        let is_stopped =
            async || process::is_stopped(pid).then_some(()).ok_or_else(|| "runs".into());
        wait::until("it is stopped", EXIT_TIMEOUT, is_stopped).await.unwrap();
        let is_alive = cluster.is_alive(Member::Agent(0));
        process::signal(pid, Signal::KILL).unwrap();
        assert!(is_alive);
        cluster.wait_for_exit(&[Member::Agent(0)], EXIT_TIMEOUT).await.unwrap();
    }

    #[test]
    fn another_process_under_the_same_pid_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = cluster(folder.path());
        cluster.layout.agents[0].pid = std::process::id();
        assert!(!cluster.is_alive(Member::Agent(0)), "other arguments");
        cluster.layout.agents[0].argv = process::arguments(std::process::id());
        assert!(cluster.is_alive(Member::Agent(0)), "the same arguments, start time not recorded");
        cluster.start_times.insert(std::process::id(), 1);
        assert!(!cluster.is_alive(Member::Agent(0)), "started at another time");
    }

    /// If a dying process counted as dead and then as alive again, a drill would not restart it.
    #[test]
    fn killed_process_is_alive_until_it_has_exited() {
        let (folder, member) = (tempfile::tempdir().unwrap(), Member::Agent(0));
        let mut parent = cluster(folder.path());
        // Reading this many arguments takes several system calls.
        parent.layout.agents[0].argv.extend(vec!["1".to_owned(); 2_000]);
        for _ in 0..100 {
            parent.start(member).unwrap();
            let (observer, pid) = (Cluster::open(folder.path()).unwrap(), parent.pid(member));
            while process::arguments(pid) != parent.argv(member) {}
            observer.signal(member, Signal::KILL).unwrap();
            while observer.is_alive(member) {}
            assert_eq!(process::start_time(pid), None);
        }
    }

    #[test]
    fn layout_format_is_stable() {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = cluster(folder.path());
        cluster.layout.masters.push(MasterEntry {
            id: 1,
            http: "127.0.0.1:5050".into(),
            peer: "127.0.0.1:6050".into(),
            pid: 7,
            work_dir: "w".into(),
            log: "l".into(),
            argv: vec!["a".into()],
        });
        let value = serde_json::to_value(&cluster.layout.masters[0]).unwrap();
        assert_eq!(
            value,
            serde_json::json!({"id": 1, "http": "127.0.0.1:5050", "peer": "127.0.0.1:6050",
                "pid": 7, "work_dir": "w", "log": "l", "argv": ["a"]})
        );
    }
}
