//! The messages and files that the agent shares with a supervisor. The two may be different builds,
//! so fields may only be added, each with a default.
//!
//! Files in `<work dir>/meta/runs/<container>/`:
//!
//! - `proof`: the claim. Either the supervisor's identity, written before any task starts, or
//!   `void`, written by a recovering agent.
//! - `words`: the event log. Records are numbered from 1, each with a 4-byte big-endian length.
//! - `s`: a socket. The agent sends orders; the supervisor sends one byte after new events.
//! - `isolation`, `allocation`, `disk`, `entries/`, `bundles/`: see `exec/isolation/`.
//!
//! The claim is created once, by linking a synced file into place, so exactly one of supervisor and
//! agent wins. A task is therefore never both started and reported as never started. Records and
//! orders are MessagePack with field names.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use agent_protocol::message::StopNotice;
use resources::task::restarts::Restarts;
use resources::task::{StatusReason, TaskState};

use super::process;
use crate::config::logs::LogConfig;
use crate::core::tasks::row::{Crash, CrashOutcome};
use crate::exec::extras::{ProcessExtras, TaskExtras};
use crate::exec::fetch::FilePlan;
use crate::exec::image::ImagePlan;
use crate::exec::isolation::host::Isolation;
use crate::exec::isolation::limits::{Allocation, Limitation};
use crate::exec::isolation::mounts::{MountPlan, Source};
use crate::exec::isolation::rlimits::Rlimit;
use crate::secrets::SecretValues;

/// File names in a run directory.
pub(crate) const CLAIM_FILE: &str = "proof";
pub(crate) const EVENT_LOG_FILE: &str = "words";
pub(crate) const SOCKET: &str = "s";
/// Directory in the sandbox of a DEFAULT executor that holds those of its tasks.
pub(crate) const TASKS: &str = "tasks";
/// The version in the supervisor's claim file. Version 1 knows only the users in `/etc/passwd`,
/// runs the tasks of others as root, and fetches as root. Version 2 has no isolation, and fetches
/// only local files.
pub(crate) const SUPERVISOR_VERSION: u32 = 3;
/// The content of a claim written by the agent.
const VOID: &str = "void";
/// Maximum frame size in both directions. The largest frame holds the plans of one task group.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// A message from the agent to the supervisor.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum JobOrder {
    /// The first message.
    Begin(Box<Job>),
    /// Start another task group.
    Add(Vec<TaskPlan>),
    /// Kill a task.
    Kill {
        /// The task to kill.
        task_id: String,
        /// Time between SIGTERM and SIGKILL; `None` uses the task's plan.
        grace: Option<Duration>,
        /// The input of its stop command.
        #[serde(default)]
        stop: Option<StopNotice>,
    },
    /// Kill all tasks, each with its grace period, then exit.
    ShutDown,
    /// Like `ShutDown`, without reporting task statuses. A custom executor has had its grace
    /// period, and is killed at once.
    Destroy,
    /// The first message from a supervisor to a keeper. The agent never sends it.
    Keep,
    /// The first message to a helper that starts a command in isolation.
    Enter,
    /// The first message to a helper of `exec/helper.rs`.
    Help,
    /// End or restart the instance that waits after the crash with this number. Only a supervisor
    /// that has reported a crash gets this.
    ResolveCrash(u32, CrashOutcome),
}

/// The description of the executor that a supervisor runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Job {
    /// The run directory.
    pub(crate) run: PathBuf,
    /// The `latest` link, which must point to the sandbox.
    pub(crate) latest: PathBuf,
    /// The executor's sandbox.
    pub(crate) sandbox: PathBuf,
    /// The host's boot id.
    pub(crate) boot_id: String,
    /// The custom executor; `None` if the supervisor runs the tasks itself.
    pub(crate) executor: Option<ProcessPlan>,
    /// The initial tasks.
    pub(crate) tasks: Vec<TaskPlan>,
    /// Set for a DEFAULT executor.
    #[serde(default)]
    pub(crate) group: Option<GroupPlan>,
    /// The isolation of all processes of this executor, including later ones.
    #[serde(default)]
    pub(crate) isolation: Isolation,
    /// The executor's own resources.
    #[serde(default)]
    pub(crate) allocation: Allocation,
    /// The rotation of `stdout` and `stderr`.
    #[serde(default)]
    pub(crate) logs: LogConfig,
    /// The grace period of the custom executor.
    #[serde(default)]
    pub(crate) executor_grace: Duration,
    /// The values of the secrets that the plans name.
    #[serde(default)]
    pub(crate) secrets: SecretValues,
    /// Set for an instance that may restart in place: its plan once it has been ready.
    #[serde(default)]
    pub(crate) restart: Option<TaskPlan>,
}

/// The settings of a DEFAULT executor, apart from its tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupPlan {
    /// The framework's user, who gets the volumes.
    pub(crate) user: Option<String>,
    /// Volumes in the executor's own sandbox.
    pub(crate) volumes: Vec<VolumePlan>,
    /// Upper bound of the tasks' grace periods when the executor is shut down.
    pub(crate) shutdown_grace: Option<Duration>,
}

/// A process to be run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProcessPlan {
    /// The command.
    pub(crate) program: Program,
    /// The complete environment; nothing is inherited.
    pub(crate) environment: BTreeMap<String, String>,
    /// The working directory, which also holds `stdout` and `stderr`.
    pub(crate) directory: PathBuf,
    /// The user to run as; none if the name is empty, which fails the launch.
    pub(crate) user: Option<String>,
    /// The volumes that appear in the directory under a single name.
    pub(crate) volumes: Vec<VolumePlan>,
    /// The files to fetch into the directory.
    pub(crate) files: Vec<FilePlan>,
    /// All other volumes.
    #[serde(default)]
    pub(crate) mounts: Vec<MountPlan>,
    /// The POSIX resource limits.
    #[serde(default)]
    pub(crate) rlimits: Vec<Rlimit>,
    /// Set if the process has an image.
    #[serde(default)]
    pub(crate) container: Option<ContainerPlan>,
    #[serde(default)]
    pub(crate) extras: ProcessExtras,
}

impl ProcessPlan {
    /// Returns the path outside the sandbox at which a whole volume is also mounted.
    pub(crate) fn absolute_path_of(&self, volume: &VolumePlan) -> Option<&Path> {
        let mount = self.mounts.iter().find(|mount| {
            let Source::Path { base, beneath, .. } = &mount.source else { return false };
            mount.target.is_absolute() && *base == volume.source && beneath.as_os_str().is_empty()
        });
        mount.map(|mount| &*mount.target)
    }
}

/// The settings of a process that has an image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContainerPlan {
    /// The image.
    pub(crate) image: ImagePlan,
    /// The agent's variables for all tasks, which those of the image override.
    pub(crate) environment: BTreeMap<String, String>,
    /// Whether the image's user replaces root, because the command names no user.
    pub(crate) takes_image_user: bool,
    /// The size of `/dev/shm`.
    pub(crate) shm_megabytes: u32,
}

/// The forms of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Program {
    /// A line for the shell.
    Shell(String),
    /// An executable and its arguments, including `argv[0]`.
    Exec(String, Vec<String>),
    /// The entrypoint of the image with these arguments, or with the image's if there are none.
    Entrypoint(Vec<String>),
}

/// A volume and its location in the sandbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct VolumePlan {
    /// The volume's directory.
    pub(crate) source: PathBuf,
    /// The path of the link in the sandbox.
    pub(crate) target: PathBuf,
    /// Whether it may only be read.
    pub(crate) is_read_only: bool,
    /// Whether the directory goes to the user of the process.
    pub(crate) changes_owner: bool,
    /// For a shared volume, the group id through which its tasks reach it.
    #[serde(default)]
    pub(crate) group: Option<u32>,
    /// Whether the framework chose the source, which is then not a persistent volume.
    #[serde(default)]
    pub(crate) is_host_path: bool,
    /// Whether a new owner also gets the files inside, as with the volumes of services.
    #[serde(default)]
    pub(crate) hands_over_files: bool,
}

/// A task that the supervisor runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskPlan {
    /// The task id.
    pub(crate) task_id: String,
    /// The task's process.
    pub(crate) process: ProcessPlan,
    /// Time between SIGTERM and SIGKILL.
    pub(crate) kill_grace: Duration,
    /// The task's `max_completion_time`.
    pub(crate) time_max: Option<Duration>,
    /// Whether the framework has the `TASK_KILLING_STATE` capability.
    #[serde(rename = "says_killing")]
    pub(crate) reports_killing: bool,
    /// The task's check and health check.
    #[serde(default)]
    pub(crate) checks: Vec<CheckPlan>,
    #[serde(default)]
    pub(crate) extras: TaskExtras,
    /// The task's resources.
    #[serde(default)]
    pub(crate) allocation: Allocation,
}

/// A periodic check or health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckPlan {
    /// The probe to run.
    pub(crate) probe: Probe,
    /// The delay before the first probe.
    pub(crate) delay: Duration,
    /// The time between probes.
    pub(crate) interval: Duration,
    /// The time after which a probe counts as failed.
    pub(crate) timeout: Duration,
    /// The health policy; `None` for a check whose result is only reported.
    pub(crate) health: Option<HealthPlan>,
}

/// The failure policy of a health check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HealthPlan {
    /// The number of consecutive failures that kills the task; 0 never does.
    pub(crate) failures_max: u32,
    /// Time from the start during which failures do not count.
    pub(crate) grace: Duration,
}

/// The method of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Probe {
    /// A command that must exit with 0.
    Command(Program, BTreeMap<String, String>),
    /// A port that must accept connections.
    Tcp(u16),
    /// An HTTP GET on this host.
    Http {
        /// The port.
        port: u16,
        /// The request path.
        path: String,
        /// The healthy status codes; 200 to 399 if empty.
        statuses: Vec<u32>,
        /// Whether to use HTTPS.
        #[serde(default)]
        is_tls: bool,
    },
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProbeResult {
    /// Exit status of a command.
    Command(Option<i32>),
    /// Whether the port accepted a connection.
    Tcp(bool),
    /// The HTTP status code, if there was a response.
    Http(Option<u32>),
}

/// One record of the event log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The position in the log, starting at 1.
    pub(crate) number: u64,
    /// Wall time, nanoseconds since 1970.
    pub(crate) at: u64,
    /// The content.
    #[serde(rename = "said")]
    pub(crate) kind: EventKind,
}

/// The content of a supervisor event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum EventKind {
    /// The supervisor took over these tasks.
    Accepted(Vec<String>),
    /// A task's status changed.
    Status {
        /// The task.
        task_id: String,
        /// The new state.
        state: TaskState,
        /// The reason code.
        reason: Option<StatusReason>,
        /// The human-readable reason.
        message: Option<String>,
        /// The task's pid, while it runs.
        pid: Option<u32>,
        /// Whether its health check passes.
        healthy: Option<bool>,
        /// The result of its check.
        finding: Option<ProbeResult>,
        /// Whether the check has no result yet, so that `finding` gives only its type.
        #[serde(default)]
        is_unchecked: bool,
        /// For a task of a group, its container id within the executor's.
        #[serde(default)]
        nested: Option<String>,
        /// The breach that ended it.
        #[serde(default)]
        limitation: Option<Limitation>,
        /// Set if the task now waits for [`JobOrder::ResolveCrash`].
        #[serde(default)]
        crash: Option<Crash>,
        /// The crash before the task's last restart in place.
        #[serde(default)]
        restarted: Option<Box<Restarts>>,
    },
    /// Nothing could be started, for this reason. Always the last event.
    Failed(String),
    /// The executor exited with this `wait(2)` status. Always the last event.
    Ended(i32),
    /// The custom executor was killed for this breach. `Ended` follows.
    Exceeded(Limitation),
}

/// The identity of the supervisor that claimed a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SupervisorIdentity {
    /// The supervisor's protocol version.
    pub(crate) version: u32,
    /// The supervisor's pid, which is also the session id of its tasks.
    pub(crate) pid: u32,
    /// The supervisor's start time in clock ticks since boot, to detect pid reuse.
    pub(crate) started: u64,
    /// The host's boot id.
    pub(crate) boot_id: String,
}

/// The content of a claim file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A supervisor was first.
    Supervisor(SupervisorIdentity),
    /// An agent was first: nothing was started.
    Void,
}

impl Claim {
    /// Durably claims the run for this supervisor. Returns false if an agent has voided it.
    pub(crate) fn acquire(run_dir: &Path, identity: &SupervisorIdentity) -> io::Result<bool> {
        let text = serde_json::to_string(identity).map_err(io::Error::other)?;
        write_claim(run_dir, &text)
    }

    /// Reads the claim of a run. If there is none, voids the run so that it can never start.
    pub(crate) fn read_or_void(run_dir: &Path) -> io::Result<Self> {
        make_run_directory(run_dir)?;
        match fs::read_to_string(run_dir.join(CLAIM_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if write_claim(run_dir, VOID)? {
                    return Ok(Self::Void);
                }
                Self::parse(&fs::read_to_string(run_dir.join(CLAIM_FILE))?)
            }
            text => Self::parse(&text?),
        }
    }

    /// Returns the supervisor of a run, if it is running.
    pub(crate) fn running(run_dir: &Path) -> Option<SupervisorIdentity> {
        match Self::parse(&fs::read_to_string(run_dir.join(CLAIM_FILE)).ok()?).ok()? {
            Self::Supervisor(it) if process::start_time(it.pid) == Some(it.started) => {
                process::is_alive(it.pid).then_some(it)
            }
            Self::Supervisor(_) | Self::Void => None,
        }
    }

    /// Returns whether a run was claimed, and has no supervisor now.
    pub(crate) fn has_ended(run_dir: &Path) -> bool {
        run_dir.join(CLAIM_FILE).exists() && Self::running(run_dir).is_none()
    }

    fn parse(text: &str) -> io::Result<Self> {
        if text == VOID {
            return Ok(Self::Void);
        }
        serde_json::from_str(text).map(Self::Supervisor).map_err(io::Error::other)
    }
}

/// Makes the directory of a run, closed to other users: its socket takes orders.
pub(crate) fn make_run_directory(run_dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(run_dir)
}

/// Syncs a temporary file and links it as the claim. Returns false if a claim already exists.
fn write_claim(run_dir: &Path, text: &str) -> io::Result<bool> {
    let temp_path = run_dir.join(format!("{CLAIM_FILE}.{}", std::process::id()));
    let mut file = File::create(&temp_path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    let linked = fs::hard_link(&temp_path, run_dir.join(CLAIM_FILE));
    fs::remove_file(&temp_path)?;
    match linked {
        Ok(()) => {
            File::open(run_dir)?.sync_all()?;
            Ok(true)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

/// Serializes a value with a length prefix.
pub(crate) fn encode_frame<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    msgpack::try_append(&mut body, value).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend_from_slice(&body);
    Ok(frame)
}

/// Reads the next frame. Returns `None` at the end of the stream.
pub(crate) fn read_frame<T: DeserializeOwned>(stream: &mut impl Read) -> io::Result<Option<T>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("frame of {length} bytes exceeds {FRAME_BYTES_MAX}")));
    }
    let mut body = vec![0; length];
    match stream.read_exact(&mut body) {
        // The record is still being written.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    msgpack::decode(&body).map(Some).map_err(io::Error::other)
}

/// Replaces a file in a run directory with one value. It is not synced, because it describes
/// processes, which do not survive a crash of the host.
pub(crate) fn write_file<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, encode_frame(value)?)?;
    fs::rename(&temp_path, path)
}

/// Reads the value that [`write_file`] has stored, if there is one.
pub(crate) fn read_file<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => read_frame(&mut file?),
    }
}

/// Returns the complete records with a number above `last_event`.
pub(crate) fn events_after(run_dir: &Path, last_event: u64) -> io::Result<Vec<Record>> {
    let mut file = match File::open(run_dir.join(EVENT_LOG_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => io::BufReader::new(file?),
    };
    let mut records = Vec::new();
    while let Some(record) = read_frame::<Record>(&mut file)? {
        if record.number > last_event {
            records.push(record);
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_claim_wins() {
        let identity =
            SupervisorIdentity { version: 1, pid: 7, started: 8, boot_id: "b".to_owned() };
        let run_dir = tempfile::tempdir().unwrap();
        assert!(Claim::acquire(run_dir.path(), &identity).unwrap());
        assert_eq!(
            Claim::read_or_void(run_dir.path()).unwrap(),
            Claim::Supervisor(identity.clone())
        );
        let run_dir = tempfile::tempdir().unwrap();
        assert_eq!(Claim::read_or_void(run_dir.path()).unwrap(), Claim::Void);
        assert!(!Claim::acquire(run_dir.path(), &identity).unwrap());
        assert_eq!(Claim::read_or_void(run_dir.path()).unwrap(), Claim::Void);
        assert_eq!(fs::read_dir(run_dir.path()).unwrap().count(), 1, "no draft stays");
    }

    #[test]
    fn partial_record_is_ignored() {
        let run_dir = tempfile::tempdir().unwrap();
        let record = |number| Record { number, at: 5, kind: EventKind::Ended(256) };
        let mut bytes = encode_frame(&record(1)).unwrap();
        bytes.extend(encode_frame(&record(2)).unwrap());
        for length in 0..=bytes.len() {
            fs::write(run_dir.path().join(EVENT_LOG_FILE), &bytes[..length]).unwrap();
            let records = events_after(run_dir.path(), 0).unwrap();
            assert_eq!(records.len(), 2 * length / bytes.len(), "{length}");
        }
        assert_eq!(events_after(run_dir.path(), 1).unwrap(), [record(2)]);
    }
}
