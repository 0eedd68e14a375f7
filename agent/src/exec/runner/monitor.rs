//! Monitors one executor: starts or recovers its supervisor, forwards orders to it, and forwards
//! its events to the core. The events are in a file, so an agent restart loses none.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tracing::{debug, error, info, warn};

use proto::mesos::v1;
use resources::task::labels::StatusLabels;
use resources::task::{ExecutorName, StatusReason, StatusSource, TaskState, TaskStatus};
use resources::types::id::TaskId;
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use super::events::EventSender;
use super::launch_failure;
use super::survivors::{self, Session};
use crate::core::tasks::event::{
    ExecutorRecovery, SupervisorEvent, SupervisorEventKind, TaskEvent,
};
use crate::core::tasks::row::ExecutorRow;
use crate::exec::extras::remove_secrets;
use crate::exec::frame::encode_frame;
use crate::exec::program::SupervisorCommand;
use crate::exec::protocol::{
    self, ALIVE, Job, JobOrder, Probe, ProbeResult, SUPERVISOR_VERSION, TaskPlan,
};
use crate::exec::records::{self, Record};
use crate::exec::run_dir::{Claim, SupervisorIdentity, connect, make_run_directory, work_dir_of};
use crate::exec::system::process;
use crate::names::HostAddresses;
use crate::secrets::{SecretValues, Secrets};
use crate::storage::failpoint;
use crate::watchdog::{Subject, Watch, Watchdog};

/// Pause after a thread could not be started.
const THREAD_RETRY: Duration = Duration::from_secs(1);

/// The supervisor of an earlier run of the agent, according to its run directory.
enum Found {
    /// It runs, and has this protocol version.
    Connected(UnixStream, u32),
    /// It has exited or cannot be reached.
    Lost(Option<Session>),
    Unclaimed,
}

/// The state of an event log after its readable records.
#[derive(PartialEq, Eq)]
enum LogState {
    Open,
    Ended,
    /// The record with this number and all later ones cannot be read.
    Damaged(u64),
}

/// The async task that monitors one executor.
pub(super) struct ExecutorMonitor {
    pub(super) name: ExecutorName,
    pub(super) row: ExecutorRow,
    /// The run directory.
    pub(super) run_dir: PathBuf,
    pub(super) boot_id: String,
    pub(super) program: SupervisorCommand,
    /// `host:port` of the agent.
    pub(super) endpoint: String,
    pub(super) addresses: Arc<HostAddresses>,
    /// The number of the last event forwarded to the core.
    pub(super) last_event: u64,
    pub(super) orders: mpsc::UnboundedReceiver<JobOrder>,
    pub(super) events: EventSender,
    pub(super) watchdog: Arc<Watchdog>,
}

impl ExecutorMonitor {
    /// Starts the supervisor and monitors it until it exits.
    pub(super) async fn launch(
        mut self,
        mut job: Job,
        with_secrets: Option<TaskId>,
        secrets: Secrets,
    ) {
        if let Some(task_id) = with_secrets {
            let Some(values) = Box::pin(self.fetch_secrets(&task_id, &secrets)).await else {
                return;
            };
            job.secrets = values;
        }
        Box::pin(self.add_own_address(&mut job)).await;
        let (run_dir, program) = (self.run_dir.clone(), self.program.clone());
        let spawned = spawn_blocking(move || spawn_supervisor(&run_dir, &program, job)).await;
        let spawned = spawned.unwrap_or_else(|error| Err(io::Error::other(error)));
        match spawned {
            Ok((child, stream)) => {
                debug!(executor = %self.name, container = self.row.container, "executor started");
                self.monitor(stream, Some(child), SUPERVISOR_VERSION).await;
            }
            Err(error) => {
                let reason = format!("cannot start the supervisor: {error}");
                warn!(executor = %self.name, reason, "launch failed");
                self.events.send(TaskEvent::LaunchFailed(self.name, reason)).await;
            }
        }
    }

    /// Sets `HOLDFAST_IP` in the processes of an instance, whose checks and commands inherit it.
    async fn add_own_address(&self, job: &mut Job) {
        let instance = job.tasks.iter().find(|it| it.is_service);
        let host = instance.and_then(|it| it.process.environment.get("HOLDFAST_HOST"));
        let Some(host) = host else { return };
        let Some(address) = self.addresses.of(host).await else { return };
        for TaskPlan { process, extras, .. } in job.tasks.iter_mut().chain(&mut job.restart) {
            let companions = extras.init.iter_mut().chain(&mut extras.sidecars);
            for process in companions.map(|it| &mut it.process).chain([process]) {
                // Files of earlier releases may set this variable themselves.
                process.environment.entry("HOLDFAST_IP".to_owned()).or_insert(address.to_string());
            }
        }
    }

    async fn add_member_address(&self, order: &mut JobOrder) {
        if let JobOrder::RunMemberCommand(command) = order
            && let Some(host) = command.environment.get("HOLDFAST_MEMBER_HOST")
            && let Some(address) = self.addresses.of(host).await
        {
            let variable = command.environment.entry("HOLDFAST_MEMBER_IP".to_owned());
            variable.or_insert(address.to_string());
        }
    }

    /// Waits for the secrets of a task. Reports its end if they are refused or it is killed first.
    async fn fetch_secrets(&mut self, task_id: &TaskId, secrets: &Secrets) -> Option<SecretValues> {
        let end = tokio::select! {
            values = secrets.of_task(&self.name.framework_id, task_id) => match values {
                Ok(values) => return Some(values),
                Err(reason) => TaskEvent::LaunchFailed(self.name.clone(), reason),
            },
            // Every order for a command task ends it. Without one, the agent is stopping.
            order = self.orders.recv() => order.map(|_| self.killed_early(task_id))?,
        };
        self.events.send(end).await;
        None
    }

    fn killed_early(&self, task_id: &TaskId) -> TaskEvent {
        let status = TaskStatus {
            state: TaskState::Killed,
            reason: Some(StatusReason::TaskKilledDuringLaunch),
            ..super::failed_status(task_id.clone(), "killed before it was started")
        };
        let kinds = [SupervisorEventKind::Status(Box::new(status)), SupervisorEventKind::Ended(0)];
        let events = (1..).zip(kinds).map(|(number, kind)| SupervisorEvent { number, kind });
        TaskEvent::SupervisorEvents(self.name.clone(), events.collect())
    }

    /// Adopts an executor of an earlier run of the agent, or else stops what is left of it.
    pub(super) async fn recover(mut self) {
        let (run_dir, boot_id) = (self.run_dir.clone(), self.boot_id.clone());
        let found = spawn_blocking(move || {
            Ok(match Claim::read_or_void(&run_dir)? {
                Claim::Supervisor(it) if it.boot_id == boot_id => match reconnect(&run_dir, &it) {
                    Some(stream) => Found::Connected(stream, it.version),
                    None => Found::Lost(Some((it.pid, Some(it.started)))),
                },
                Claim::Supervisor(_) => Found::Lost(None),
                Claim::Void => Found::Unclaimed,
            })
        });
        let found = found.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let found = found.unwrap_or_else(|error| {
            error!(executor = %self.name, %error, "cannot read the executor's run directory");
            Found::Lost(None)
        });
        let (session, outcome) = match found {
            Found::Connected(stream, version) => {
                self.forward_events().await;
                let alive = TaskEvent::ExecutorRecovery(self.name.clone(), ExecutorRecovery::Alive);
                self.events.send(alive).await;
                info!(executor = %self.name, "executor recovered");
                return self.monitor(stream, None, version).await;
            }
            Found::Lost(session) => {
                if self.forward_events().await == LogState::Ended {
                    return drop(spawn_blocking(move || remove_secrets(&self.run_dir)).await);
                }
                (session, ExecutorRecovery::Vanished)
            }
            // Only the first event precedes the claim, so this run directory was lost.
            Found::Unclaimed if self.last_event > 1 => (None, ExecutorRecovery::Vanished),
            Found::Unclaimed => (None, ExecutorRecovery::NeverStarted),
        };
        // The files may be wrong, and reporting the end frees the volumes for other tasks.
        self.stop_run(session).await;
        self.events.send(TaskEvent::ExecutorRecovery(self.name, outcome)).await;
    }

    /// Forwards orders and events until the supervisor exits. Cancel-safe: a byte on the socket
    /// only signals progress or new events, and each order is written whole.
    async fn monitor(&mut self, stream: UnixStream, child: Option<Child>, version: u32) {
        let session = child.as_ref().and_then(Child::id);
        let (mut reader, mut writer) = stream.into_split();
        let mut bytes = [0; 64];
        let mut log = LogState::Open;
        let subject = Subject::Supervisor(self.name.clone());
        let watch = (version >= 4).then(|| self.watchdog.watch(subject));
        while log == LogState::Open {
            tokio::select! {
                read = reader.read(&mut bytes) => {
                    watch.iter().for_each(Watch::renew);
                    let has_no_events = |count| bytes[..count].iter().all(|it| *it == ALIVE);
                    if matches!(read, Ok(count @ 1..) if has_no_events(count)) {
                        continue;
                    }
                    log = self.forward_events().await;
                    if !matches!(read, Ok(1..)) {
                        break;
                    }
                }
                order = self.orders.recv() => {
                    // The agent is stopping; the executor keeps running.
                    let Some(mut order) = order else { return };
                    self.add_member_address(&mut order).await;
                    if let JobOrder::Add(plans) = &order
                        && self.reject_if_too_old(plans, version).await
                    {
                        continue;
                    }
                    let Ok(frame) = encode_frame(&order) else { continue };
                    if writer.write_all(&frame).await.is_err() {
                        debug!(executor = %self.name, "cannot send an order to the supervisor");
                    }
                }
            }
        }
        drop((reader, writer, watch));
        if let LogState::Damaged(record) = log {
            error!(
                executor = %self.name, run = %self.run_dir.display(), record,
                "the supervisor's event log is damaged; stopping its tasks, whose state is unknown"
            );
            self.stop_run(None).await;
        }
        if let Some(mut child) = child
            && let Err(error) = child.wait().await
        {
            debug!(%error, "cannot wait for the supervisor");
        }
        // An event may have been logged between the last read and the exit.
        if log != LogState::Ended && self.forward_events().await != LogState::Ended {
            let run_dir = self.run_dir.clone();
            let supervisor = match spawn_blocking(move || Claim::read_or_void(&run_dir)).await {
                Ok(Ok(Claim::Supervisor(identity))) => Some((identity.pid, Some(identity.started))),
                _ => session.map(|session| (session, None)),
            };
            self.stop_run(supervisor).await;
            self.events.send(TaskEvent::SupervisorLost(self.name.clone())).await;
        }
    }

    /// Fails a group that a supervisor of this version would run wrongly; true if it did.
    async fn reject_if_too_old(&self, plans: &[TaskPlan], version: u32) -> bool {
        let is_run_as_root = || {
            let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
            let is_safe = |plan: &TaskPlan| is_safe_in_version_1(&plan.process, &passwd);
            rustix::process::geteuid().is_root() && !plans.iter().all(is_safe)
        };
        let lacks = if version < 2 && is_run_as_root() {
            "no URIs, no reused task id and no user outside /etc/passwd"
        } else if version < 3 && !plans.iter().all(is_known_to_version_2) {
            "no images, limits, downloads, HTTPS checks or volumes other than links"
        } else {
            return false;
        };
        let reason = &format!(
            "its executor was started by an older agent, and supports {lacks}; launch the group on \
             a new executor"
        );
        for task_id in plans.iter().filter_map(|plan| TaskId::parse(plan.task_id.as_str()).ok()) {
            self.events.send(launch_failure(&self.name, task_id, reason)).await;
        }
        true
    }

    /// Stops all processes of the executor, and waits until they are gone.
    async fn stop_run(&self, claimed: Option<Session>) {
        loop {
            let run_dir = self.run_dir.clone();
            if run_detached(move || survivors::stop_run(&run_dir, claimed)).await {
                return;
            }
            warn!(executor = %self.name, "cannot start a thread to kill its processes; retrying");
            tokio::time::sleep(THREAD_RETRY).await;
        }
    }

    /// Forwards new events to the core.
    async fn forward_events(&mut self) -> LogState {
        let (run_dir, last_event) = (self.run_dir.clone(), self.last_event);
        let read = spawn_blocking(move || records::read_after(&run_dir, last_event)).await;
        // The runtime is shutting down, which says nothing about the executor.
        let Ok(read) = read else { return std::future::pending().await };
        let (records, state) = match read {
            Ok(log) => (log.records, log.damaged.map_or(LogState::Open, LogState::Damaged)),
            Err(error) => {
                error!(executor = %self.name, %error, "cannot read the supervisor's event log");
                return LogState::Open;
            }
        };
        let Some(last) = records.last() else { return state };
        self.last_event = last.number;
        let (mut events, mut failure, mut is_last) = (Vec::new(), None, false);
        for Record { number, at, kind, .. } in records {
            let kind = match kind {
                protocol::EventKind::Failed(reason) => {
                    failure = Some(reason);
                    continue;
                }
                protocol::EventKind::Ended(status) => {
                    is_last = true;
                    SupervisorEventKind::Ended(status)
                }
                protocol::EventKind::Exceeded(limitation) => {
                    let wire = v1::TaskStatus {
                        limitation: Some(limitation.to_wire()),
                        ..Default::default()
                    };
                    let wire = RawMessage::from(wire.encode_to_vec());
                    SupervisorEventKind::Exceeded(limitation.reason(), limitation.message, wire)
                }
                protocol::EventKind::Accepted(tasks) => {
                    let ids = tasks.into_iter().filter_map(|id| TaskId::parse(id).ok());
                    SupervisorEventKind::Accepted(ids.collect())
                }
                kind @ protocol::EventKind::Status { crash, .. } => {
                    match (self.status(at, kind).map(Box::new), crash) {
                        (Some(status), Some(crash)) => SupervisorEventKind::Crashed(status, crash),
                        (Some(status), None) => SupervisorEventKind::Status(status),
                        (None, _) => continue,
                    }
                }
            };
            events.push(SupervisorEvent { number, kind });
        }
        failpoint::pass("words are read");
        if !events.is_empty() {
            self.events.send(TaskEvent::SupervisorEvents(self.name.clone(), events)).await;
        }
        let has_ended = is_last || failure.is_some();
        if let Some(reason) = failure {
            self.events.send(TaskEvent::LaunchFailed(self.name.clone(), reason)).await;
        }
        if has_ended { LogState::Ended } else { state }
    }

    fn status(&self, at: u64, kind: protocol::EventKind) -> Option<TaskStatus> {
        let protocol::EventKind::Status {
            task_id,
            state,
            reason,
            message,
            pid,
            healthy,
            finding: result,
            is_unchecked,
            nested,
            limitation,
            restarted,
            sidecar_fault,
            membership,
            ..
        } = kind
        else {
            return None;
        };
        let mut container = container_status(&self.row.container, &self.endpoint, pid);
        if let Some(value) = nested {
            let parent = container.container_id.take().map(Box::new);
            container.container_id = Some(v1::ContainerId { value, parent });
        }
        let source =
            if limitation.is_some() { StatusSource::Agent } else { StatusSource::Executor };
        let wire = v1::TaskStatus {
            container_status: Some(container),
            check_status: result.map(|result| check_status(&result, is_unchecked)),
            limitation: limitation.map(|limitation| limitation.to_wire()),
            ..Default::default()
        };
        let mut labels = StatusLabels::default();
        restarted.into_iter().for_each(|it| it.add_to(&mut labels));
        sidecar_fault.into_iter().for_each(|it| it.add_to(&mut labels));
        membership.add_to(&mut labels);
        Some(TaskStatus {
            task_id: TaskId::parse(task_id).ok()?,
            state,
            agent_id: None,
            executor_id: None,
            source,
            reason,
            message,
            uuid: None,
            at: Timestamp::from_nanos(at),
            unreachable_at: None,
            healthy,
            data: RawMessage::default(),
            wire: RawMessage::from([labels.into_field(), wire.encode_to_vec()].concat()),
        })
    }
}

/// Builds the container status, whose address is used for service discovery.
pub(super) fn container_status(
    container: &str,
    endpoint: &str,
    pid: Option<u32>,
) -> v1::ContainerStatus {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let address =
        v1::network_info::IpAddress { ip_address: Some(host.to_owned()), ..Default::default() };
    v1::ContainerStatus {
        network_infos: vec![v1::NetworkInfo { ip_addresses: vec![address], ..Default::default() }],
        executor_pid: pid,
        container_id: Some(v1::ContainerId { value: container.to_owned(), parent: None }),
    }
}

fn check_status(result: &ProbeResult, is_unchecked: bool) -> v1::CheckStatusInfo {
    use v1::check_status_info::{Command, Http, Tcp};
    let of_type = |kind: v1::check_info::Type| v1::CheckStatusInfo {
        r#type: Some(kind.into()),
        ..Default::default()
    };
    match result {
        ProbeResult::Command(exit_code) => v1::CheckStatusInfo {
            command: Some(Command { exit_code: *exit_code }),
            ..of_type(v1::check_info::Type::Command)
        },
        ProbeResult::Tcp(is_open) => v1::CheckStatusInfo {
            tcp: Some(Tcp { succeeded: (!is_unchecked).then_some(*is_open) }),
            ..of_type(v1::check_info::Type::Tcp)
        },
        ProbeResult::Http(status_code) => v1::CheckStatusInfo {
            http: Some(Http { status_code: *status_code }),
            ..of_type(v1::check_info::Type::Http)
        },
    }
}

/// Creates the run directory, starts the supervisor and sends it the job.
pub(crate) fn spawn_supervisor(
    run_dir: &Path,
    program: &SupervisorCommand,
    job: Job,
) -> io::Result<(Child, UnixStream)> {
    use std::io::Write as _;
    make_run_directory(run_dir)?;
    failpoint::pass("the directory of a run is made");
    let (mut agent_end, child_end) = std::os::unix::net::UnixStream::pair()?;
    let mut command = Command::new(&program.path);
    command.arg0(survivors::PROGRAM_NAME).args(&program.arguments);
    command.envs(survivors::owner(work_dir_of(run_dir)).map(|it| (survivors::OWNER_VARIABLE, it)));
    command.stdin(Stdio::from(OwnedFd::from(child_end)));
    command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(false);
    // The supervisor outlives the agent and must not keep inherited descriptors open. The agent's
    // own files are already close-on-exec, and the child's standard streams are set up afterwards.
    close_fds::set_fds_cloexec_threadsafe(3, &[]);
    let child = command.spawn()?;
    // Without its job it starts no process, so all of them inherit the cgroup.
    if let Some(pid) = child.id() {
        job.isolation.supervisors.add(pid);
    }
    failpoint::pass("a supervisor is started");
    agent_end.write_all(&encode_frame(&JobOrder::Begin(Box::new(job)))?)?;
    agent_end.set_nonblocking(true)?;
    Ok((child, UnixStream::from_std(agent_end)?))
}

/// Connects to the process that has claimed a run, unless it has exited or its pid was reused.
fn reconnect(run_dir: &Path, identity: &SupervisorIdentity) -> Option<UnixStream> {
    process::start_time(identity.pid).filter(|it| *it == identity.started)?;
    let stream = connect(run_dir).ok()??;
    stream.set_nonblocking(true).ok()?;
    UnixStream::from_std(stream).ok()
}

fn is_safe_in_version_1(process: &protocol::ProcessPlan, passwd: &str) -> bool {
    let user = process.user.as_deref();
    let is_listed = passwd.lines().any(|line| line.split(':').next() == user);
    // It would open the logs in the directory of an earlier task as root, and follow links.
    let is_new = !process.directory.exists();
    is_listed && is_new && (process.files.is_empty() || user == Some("root"))
}

/// A supervisor skips the fields that it does not know.
fn is_known_to_version_2(plan: &TaskPlan) -> bool {
    let (process, limits) = (&plan.process, &plan.allocation.limits);
    let has_tls = plan.checks.iter().any(|it| matches!(it.probe, Probe::Http { is_tls: true, .. }));
    process.container.is_none()
        && process.mounts.is_empty()
        && process.rlimits.is_empty()
        && process.files.iter().all(|file| file.is_plain_copy())
        && !(has_tls || limits.has_cpu_limit || limits.has_memory_limit)
}

/// Runs blocking work on a detached thread, which runtime shutdown does not wait for. Returns false
/// if the thread could not start or panicked.
async fn run_detached(work: impl FnOnce() + Send + 'static) -> bool {
    let (done_tx, done) = oneshot::channel();
    let spawned = std::thread::Builder::new().spawn(move || {
        work();
        // An error means that the agent is stopping.
        let _ignored = done_tx.send(());
    });
    spawned.is_ok() && done.await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::fetch::FilePlan;
    use crate::exec::program::Program;
    use crate::exec::protocol::ProcessPlan;

    #[test]
    fn version_1_supervisor_gets_no_plan_that_would_run_as_root() {
        let passwd = "root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/:/bin/sh\n";
        let file =
            r#"{"source": "/x", "name": "x", "is_executable": false, "is_extracted": false}"#;
        let file: FilePlan = serde_json::from_str(file).unwrap();
        let used = tempfile::tempdir().unwrap();
        for (user, fetches, is_safe) in [
            (Some("ann"), false, true),
            (Some("root"), true, true),
            (Some("ann"), true, false),
            (Some("from-ldap"), false, false),
            (None, false, false),
        ] {
            let plan = ProcessPlan {
                program: Program::Shell("true".to_owned()),
                environment: std::collections::BTreeMap::new(),
                directory: used.path().join("new"),
                user: user.map(str::to_owned),
                foreign_users: Vec::new(),
                master_dirs: Vec::new(),
                volumes: Vec::new(),
                files: fetches.then(|| file.clone()).into_iter().collect(),
                mounts: Vec::new(),
                rlimits: Vec::new(),
                container: None,
                extras: Default::default(),
            };
            assert_eq!(is_safe_in_version_1(&plan, passwd), is_safe, "{user:?} {fetches}");
            let reused = ProcessPlan { directory: used.path().to_owned(), ..plan };
            assert!(!is_safe_in_version_1(&reused, passwd));
        }
    }
}
