//! A synchronous driver for tests. It executes the core's actions on a real file system and can be
//! killed at any failpoint. Tasks are recorded but not run.
//!
//! - `orders.rs`: builds orders
//! - `mounted.rs`: temporary file systems

mod mounted;
mod orders;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use tempfile::TempDir;

use agent_protocol::message::{AgentMessage, Fence, MasterMessage, Order, Registration};
use resources::operation::Operation;
use resources::set::Resources;
use resources::types::id::{AgentId, ClusterId, Incarnation, Seq, Term};

pub(crate) use self::mounted::{Mounted, mount_at, unmount};
use crate::RunError;
use crate::config::{Config, Flags};
use crate::core::event::{Action, Event, VolumeStep};
use crate::core::tasks::event::{ExecutorLaunch, ExecutorRecovery, RunnerAction, TaskEvent};
use crate::driver::volume_monitor;
use crate::exec::program::SupervisorCommand;
use crate::exec::run_dir::{Claim, SupervisorIdentity};
use crate::startup::progress::Progress;
use crate::startup::recovery::{Recovered, recover};
use crate::storage::failpoint;

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    flags: Flags,
}

/// File of the work directory with the names of tasks that were started.
pub(crate) const STARTED: &str = "started";

/// Settings of an agent on `work_dir`.
pub(crate) fn config(work_dir: &Path, extra_args: &[&str]) -> Config {
    let work_dir = work_dir.to_str().unwrap();
    let base = ["agent", "--master", "127.0.0.1:1", "--work-dir", work_dir, "--listen"];
    let boot: &[&str] = if extra_args.contains(&"--boot-id") { &[] } else { &["--boot-id", "b1"] };
    let base = base.into_iter().chain(["127.0.0.1:0"]).chain(boot.iter().copied());
    let cli = Cli::try_parse_from(base.chain(extra_args.iter().copied())).unwrap();
    cli.flags.into_config().unwrap()
}

/// Returns the command that runs this test binary as a supervisor; see `tests/supervised.rs`.
pub(crate) fn supervisor_command() -> SupervisorCommand {
    let path = std::env::current_exe().unwrap();
    let arguments = ["tests::supervised::supervisor_process", "--exact", "--nocapture"];
    let arguments = arguments.into_iter().chain(["--test-threads", "1"]).map(str::to_owned);
    SupervisorCommand { path, arguments: arguments.collect() }
}

/// Creates a temporary directory, in memory if possible: these tests check ordering, not the disk.
pub(crate) fn temp_dir() -> TempDir {
    let tmpfs = Path::new("/dev/shm");
    if tmpfs.is_dir() { tempfile::tempdir_in(tmpfs) } else { tempfile::tempdir() }.unwrap()
}

/// A kind of disk to put volumes on.
#[derive(Debug, Clone)]
pub(crate) enum DiskKind {
    Root,
    Path(PathBuf),
    Mount(PathBuf),
}

/// A work directory with the flags that agents on it start with.
pub(crate) struct Fixture {
    pub(crate) temp_dir: TempDir,
    pub(crate) kind: DiskKind,
    pub(crate) flags: Vec<String>,
    next_seq: u64,
}

impl Fixture {
    /// Creates a fixture with 1,000 MB of this kind of disk, or 64 MB for a MOUNT disk.
    pub(crate) fn new(kind: DiskKind) -> Self {
        let disk = |mb: u32, source: String| {
            format!(
                r#"[{{"name":"cpus","type":"SCALAR","scalar":{{"value":4}}}},
                {{"name":"mem","type":"SCALAR","scalar":{{"value":64}}}},
                {{"name":"disk","type":"SCALAR","scalar":{{"value":{mb}}}{source}}}]"#
            )
        };
        let resources = match &kind {
            DiskKind::Root => disk(1_000, String::new()),
            DiskKind::Path(root) => {
                let source = r#","disk":{"source":{"type":"PATH","path":{"root":"ROOT"}}}"#;
                disk(1_000, source.replace("ROOT", root.to_str().unwrap()))
            }
            DiskKind::Mount(root) => {
                let source = r#","disk":{"source":{"type":"MOUNT","mount":{"root":"ROOT"}}}"#;
                disk(64, source.replace("ROOT", root.to_str().unwrap()))
            }
        };
        let flags = vec!["--resources".to_owned(), resources];
        Self { temp_dir: temp_dir(), kind, flags, next_seq: 1 }
    }

    pub(crate) fn work_dir(&self) -> &Path {
        self.temp_dir.path()
    }
    pub(crate) fn checkpoint(&self) -> PathBuf {
        self.work_dir().join("meta/agent.redb")
    }
    pub(crate) fn config(&self, extra_args: &[&str]) -> Config {
        let flags = self.flags.iter().map(String::as_str).chain(extra_args.iter().copied());
        config(self.work_dir(), &flags.collect::<Vec<_>>())
    }
    pub(crate) fn start(&self) -> Agent {
        Agent::try_start(&self.config(&[])).unwrap()
    }
    /// Returns the one-line error of a start that must fail.
    pub(crate) fn start_error(&self, extra_args: &[&str]) -> String {
        one_line(&Agent::try_start(&self.config(extra_args)).expect_err("the start is refused"))
    }
    /// Returns the directory of a volume.
    pub(crate) fn directory(&self, id: &str) -> PathBuf {
        match &self.kind {
            DiskKind::Root => self.work_dir().join("volumes/roles/ads").join(id),
            DiskKind::Path(root) => root.join("volumes/roles/ads").join(id),
            DiskKind::Mount(root) => root.clone(),
        }
    }
    /// Entries of the trash of every agent at the disk's root.
    pub(crate) fn trash(&self) -> usize {
        let root = match &self.kind {
            DiskKind::Root => self.work_dir(),
            DiskKind::Path(root) | DiskKind::Mount(root) => root,
        };
        let entries = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten();
        entries(root.join(".trash")).map(|own| entries(own.path()).count()).sum()
    }

    /// Starts the agent and runs `body`. Returns `None` if it was killed at failpoint number
    /// `kill_at`.
    pub(crate) fn run_until_killed<T>(
        &self,
        kill_at: usize,
        failpoints: &mut BTreeSet<&'static str>,
        body: impl FnOnce(&mut Agent) -> T,
    ) -> Option<T> {
        let (file, snapshot) = (self.checkpoint(), self.work_dir().join("killed"));
        let on_kill = {
            let (file, snapshot) = (file.clone(), snapshot.clone());
            move || {
                if file.exists() {
                    std::fs::copy(&file, &snapshot).unwrap();
                }
            }
        };
        let config = self.config(&[]);
        let result = failpoint::run(kill_at, failpoints, on_kill, || {
            body(&mut Agent::try_start(&config).unwrap())
        });
        // Dropping the database closed it cleanly. Restore the file as a killed process would leave
        // it.
        if snapshot.exists() {
            std::fs::rename(&snapshot, &file).unwrap();
        }
        result
    }
}

/// Returns an error's text after asserting that it is one line.
pub(crate) fn one_line(error: &RunError) -> String {
    let text = error.to_string();
    assert_eq!(text.lines().count(), 1, "{text}");
    text
}

/// A recovered agent that the test steps directly.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) recovered: Recovered,
    pub(crate) sent: Vec<AgentMessage>,
    /// The exit reason, if it has exited.
    pub(crate) exit: Option<String>,
    /// Whether to skip launches, as if the agent crashed before them.
    skips_launches: bool,
}

impl Agent {
    pub(crate) fn try_start(config: &Config) -> Result<Self, RunError> {
        let mut agent = Self {
            recovered: recover(config, &Progress::default())?,
            sent: Vec::new(),
            exit: None,
            skips_launches: false,
        };
        agent.step(Event::Started);
        Ok(agent)
    }

    pub(crate) fn step(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            for action in self.recovered.core.step(event) {
                failpoint::pass("the next action");
                match action {
                    Action::Checkpoint(writes) => {
                        self.recovered.checkpoint.commit(&writes).unwrap();
                    }
                    Action::Volumes(VolumeStep::Create { seq, volumes, uids, source }) => {
                        let made = self.recovered.volumes.create(seq, &volumes, &uids, source);
                        failpoint::pass("the volumes are made");
                        events.push(Event::VolumesCreated(seq, made));
                    }
                    Action::Volumes(VolumeStep::Destroy { seq, volumes }) => {
                        let failed = self.recovered.volumes.destroy_or_defer(seq, &volumes);
                        failpoint::pass("the volumes are out of the way");
                        events.push(Event::VolumesRemoved(seq));
                        events.extend(failed.into_iter().map(|it| Event::RemovalFailed(it.into())));
                    }
                    Action::Volumes(VolumeStep::Retry(it)) if self.recovered.volumes.retry(&it) => {
                        events.push(Event::RemovalEnded(it));
                    }
                    Action::Volumes(VolumeStep::Resize { seq, resize }) => {
                        let resized = self.recovered.volumes.resize(&resize);
                        events.push(Event::VolumeResized(seq, resized));
                    }
                    Action::EmptyTrash(upto) => self.recovered.volumes.empty_trash(upto),
                    Action::Send(message) => self.sent.push(message),
                    Action::Exit(reason) => self.exit = Some(reason),
                    Action::Run(RunnerAction::Launch(launch)) => self.fake_launch(&launch),
                    Action::Run(RunnerAction::Recover(name, row, _)) => {
                        let work_dir = &self.recovered.launch_context.work_dir;
                        let run = crate::exec::run_dir::run_directory(work_dir, &row.container);
                        let found = match Claim::read_or_void(&run).unwrap() {
                            Claim::Supervisor(_) => ExecutorRecovery::Alive,
                            Claim::Void => ExecutorRecovery::NeverStarted,
                        };
                        failpoint::pass("an executor is looked for");
                        events.push(Event::Tasks(vec![TaskEvent::ExecutorRecovery(name, found)]));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Claims the run as a supervisor would, and appends the task ids to a file.
    fn fake_launch(&mut self, launch: &ExecutorLaunch) {
        if self.skips_launches {
            return;
        }
        let work_dir = &self.recovered.launch_context.work_dir;
        let run = crate::exec::run_dir::run_directory(work_dir, &launch.row.container);
        std::fs::create_dir_all(&run).unwrap();
        failpoint::pass("the directory of a run is made");
        let identity =
            SupervisorIdentity { version: 1, pid: 1, started: 1, boot_id: "b1".to_owned() };
        if !Claim::acquire(&run, &identity).unwrap() {
            return;
        }
        failpoint::pass("the proof is there");
        let mut started = std::fs::File::options()
            .create(true)
            .append(true)
            .open(work_dir.join(STARTED))
            .unwrap();
        for task in &launch.tasks {
            std::io::Write::write_all(&mut started, format!("{}\n", task.task_id).as_bytes())
                .unwrap();
        }
    }

    /// Checkpoints a launch without starting its supervisor.
    pub(crate) fn launch_without_runner(&mut self, order: Order) {
        self.register();
        self.send_launch_facts(std::slice::from_ref(&order));
        self.skips_launches = true;
        self.receive(MasterMessage::Orders(vec![order]));
    }

    fn send_launch_facts(&mut self, orders: &[Order]) {
        for order in orders {
            if let Operation::Launch(launch) = &order.operation {
                let facts = crate::exec::runner::plan::facts(launch);
                self.step(Event::Tasks(vec![TaskEvent::LaunchDescribed(order.seq, facts)]));
            }
        }
    }

    pub(crate) fn receive_from(&mut self, cluster: &str, message: MasterMessage) {
        let cluster_id = ClusterId::parse(cluster).unwrap();
        let fence = Fence { cluster_id, incarnation: Incarnation(0), term: Term(1) };
        self.step(Event::Received(fence, message));
    }
    pub(crate) fn receive(&mut self, message: MasterMessage) {
        self.receive_from("c", message);
    }
    pub(crate) fn register(&mut self) {
        self.step(Event::Opened);
        self.receive(MasterMessage::Welcome {
            agent_id: AgentId::parse("S0").unwrap(),
            ping_interval: Duration::from_secs(15),
            pings_missed_max: 5,
        });
    }
    /// Registers and receives, batch by batch, all orders that are not applied yet.
    pub(crate) fn serve(&mut self, batches: &[Vec<Order>]) {
        self.register();
        for batch in batches {
            let applied = self.applied();
            let missing: Vec<Order> = batch.iter().filter(|o| o.seq > applied).cloned().collect();
            if !missing.is_empty() {
                self.send_launch_facts(&missing);
                self.receive(MasterMessage::Orders(missing));
            }
        }
        assert_eq!(self.exit, None);
    }

    /// Runs a volume check.
    pub(crate) fn check_volumes(&mut self) {
        let volumes = self.recovered.volumes.clone();
        let made = self.recovered.core.recorded_volumes();
        let checks =
            made.values().filter_map(|made| volume_monitor::check_volume(&volumes, made)).collect();
        self.step(Event::VolumesChecked(checks));
    }
    pub(crate) fn total(&self) -> &Resources {
        self.recovered.core.total()
    }
    pub(crate) fn applied(&self) -> Seq {
        self.recovered.core.applied_seq()
    }
    /// Returns the reasons of the unavailable volumes.
    pub(crate) fn unavailable(&self) -> Vec<String> {
        self.recovered.core.unavailable().map(|found| found.reason.clone()).collect()
    }
    /// Failures that no master has acknowledged.
    pub(crate) fn failures(&self) -> Vec<String> {
        let completed = self.recovered.core.ended();
        let failed = completed.filter_map(|completed| match &completed.result.outcome {
            agent_protocol::message::Outcome::Finished => None,
            agent_protocol::message::Outcome::Failed { reason } => Some(reason.clone()),
        });
        failed.collect()
    }
    /// Returns the last registration.
    pub(crate) fn registration(&self) -> &Registration {
        let registrations = self.sent.iter().rev().filter_map(|message| match message {
            AgentMessage::Register(registration) => Some(registration),
            _ => None,
        });
        registrations.into_iter().next().expect("the agent has registered")
    }
}

/// Returns all directories and file contents below a directory.
pub(crate) fn snapshot_tree(folder: &Path) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let mut snapshot = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap().flatten() {
            let path = entry.path();
            if entry.file_type().unwrap().is_dir() {
                folders.push(path.clone());
                snapshot.push((path, None));
            } else {
                let bytes = std::fs::read(&path).unwrap_or_default();
                snapshot.push((path, Some(bytes)));
            }
        }
    }
    snapshot.sort();
    snapshot
}
