//! Runs a service's backup and restore commands as nested containers, which end with the agent. The
//! backup command enters the instance. The restore command enters an idle task that has the
//! instance's image and user and the new volumes, and that the masters do not know.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::fchown;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_protocol::backup::RestoreCommand;
use prost::Message as _;
use proto::holdfast::task::Extras;
use proto::mesos::v1;
use resources::resource::{Disk, Resource, VolumeMode, VolumeMount};
use resources::task::{ExecutorName, TaskInfo};
use resources::types::id::{ExecutorId, FrameworkId, TaskId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use rustix::fs::FileType;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::time::sleep;

use super::job::{Job, Volume};
use super::{Host, fail};
use crate::core::tasks::event::ExecutorLaunch;
use crate::core::tasks::row::{ExecutorKind, ExecutorRow};
use crate::exec::extras::remove_secrets;
use crate::exec::frame::encode_frame;
use crate::exec::isolation::entry::{Entry, MAIN};
use crate::exec::isolation::limits::UNLIMITED;
use crate::exec::nested;
use crate::exec::protocol::{EventKind, JobOrder};
use crate::exec::records::read_after;
use crate::exec::run_dir::{Claim, connect, run_directory};
use crate::exec::runner::monitor::spawn_supervisor;
use crate::exec::runner::plan;
use crate::exec::system::process::{self, Backoff};
use crate::secrets::JobInputs;

/// The framework and task id of a sandbox, and the start of its container id.
const NAME: &str = "restore";
const IDLE: &str = "exec sleep 2147483647";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The end of a command's error output that is quoted.
const ERROR_BYTES_MAX: usize = 600;

/// Waits for the instance's own process. Returns `None` if it has no task.
pub(super) async fn main_process(job: &Job) -> io::Result<Option<Entry>> {
    let started_at = Instant::now();
    while let Some(container) = job.users().first() {
        let run_dir = run_directory(&job.host().context.work_dir, container);
        if let Some(entry) = Entry::read(&run_dir, MAIN)? {
            return Ok(Some(entry));
        }
        if started_at.elapsed() > job.host().config.timeout {
            return fail("backup.command cannot run, because the instance is still starting");
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Wraps a script so that `dump | gzip` fails if `dump` does. Debian 12's `sh` lacks the option.
fn with_pipefail(script: &str) -> String {
    let quoted = script.replace('\'', r"'\''");
    format!(
        r#"set -- '{quoted}'
        for shell in /bin/sh bash; do
          $shell -o pipefail -c : 2>/dev/null && exec $shell -o pipefail -c "$1"
        done
        exec /bin/sh -c "$1""#
    )
}

/// Runs a script inside a task, with this standard input and output.
pub(super) async fn run(
    entry: Entry,
    script: &str,
    environment: BTreeMap<String, String>,
    [stdin, stdout]: [OwnedFd; 2],
) -> io::Result<()> {
    let command = v1::CommandInfo { value: Some(with_pipefail(script)), ..Default::default() };
    let program = plan::program(&command).or_else(fail)?;
    let (errors, stderr) = io::pipe()?;
    let streams = [stdin, stdout, stderr.into()];
    for stream in &streams {
        // Only the owner of a pipe can open it as `/dev/stdin` or `/dev/stdout`.
        if FileType::from_raw_mode(rustix::fs::fstat(stream)?.st_mode) == FileType::Fifo {
            fchown(stream, Some(entry.user.owner().uid), None)?;
        }
    }
    let (mut errors, mut tail) = (Receiver::from_owned_fd(errors.into())?, Vec::new());
    let read_errors = async {
        while errors.read_buf(&mut tail).await? > 0 {
            tail.drain(..tail.len().saturating_sub(ERROR_BYTES_MAX));
        }
        Ok(())
    };
    let (exit, ()) =
        tokio::try_join!(nested::run(entry, program, environment, streams), read_errors)?;
    let status = ExitStatus::from_raw(exit.status);
    if status.success() {
        return Ok(());
    }
    let tail = String::from_utf8_lossy(&tail).split_whitespace().collect::<Vec<_>>().join(" ");
    fail(exit.message.unwrap_or_else(|| format!("it failed ({status}): {tail}")))
}

/// An idle task. Dropping it ends it, and the usual collection of sandboxes removes its files.
pub(super) struct Sandbox {
    pub(super) run_dir: PathBuf,
    supervisor: tokio::process::Child,
    _socket: tokio::net::UnixStream,
}

impl Sandbox {
    pub(super) fn start(
        host: &Host,
        role: &Role,
        command: (&RestoreCommand, &JobInputs),
        volumes: &[Volume],
    ) -> io::Result<Self> {
        Self::running(IDLE, host, role, command, volumes)
    }

    pub(super) fn running(
        script: &str,
        host: &Host,
        role: &Role,
        (command, inputs): (&RestoreCommand, &JobInputs),
        volumes: &[Volume],
    ) -> io::Result<Self> {
        let mut task = task(script, command, volumes);
        if !inputs.files.is_empty() {
            let extras =
                Extras { files: inputs.files.clone(), has_placeholders: true, ..Extras::default() };
            task.wire = extras.appended_to(&task.wire);
        }
        let framework = v1::FrameworkInfo { user: "root".to_owned(), ..Default::default() };
        let container = format!("{NAME}-{:016x}", rand::random::<u64>());
        let launch = ExecutorLaunch {
            name: ExecutorName {
                framework_id: FrameworkId::parse(NAME).expect("letters are an id"),
                executor_id: ExecutorId::parse(container.as_str())
                    .expect("letters and digits are an id"),
            },
            row: ExecutorRow {
                kind: ExecutorKind::Command,
                info: None,
                role: role.clone(),
                container,
                shutdown_grace: None,
                launched_at: Timestamp::default(),
            },
            framework: framework.encode_to_vec().into(),
            unshared: task.resources.clone(),
            tasks: vec![task],
        };
        // The context is from before the registration, so it may lack the agent's id.
        let mut context = host.context.clone();
        NAME.clone_into(&mut context.agent_id);
        let mut job = plan::job(&context, &launch).or_else(fail)?;
        job.secrets = inputs.secrets.clone();
        for task in &mut job.tasks {
            let limits = &mut task.allocation.limits;
            (limits.cpu, limits.cpu_cap, limits.memory_cap) = (1_000, UNLIMITED, UNLIMITED);
            task.kill_grace = Duration::ZERO;
        }
        let run_dir = job.run.clone();
        let (supervisor, socket) = spawn_supervisor(&run_dir, &host.helper, job)?;
        Ok(Self { run_dir, supervisor, _socket: socket })
    }

    /// Waits until the task runs, which may include the pull of its image.
    pub(super) async fn entry(&self) -> io::Result<Entry> {
        while self.supervisor.id().is_some_and(process::is_alive) {
            if let Some(entry) = Entry::read(&self.run_dir, MAIN)? {
                return Ok(entry);
            }
            sleep(POLL_INTERVAL).await;
        }
        let reason =
            read_after(&self.run_dir, 0)?.records.into_iter().rev().find_map(|it| match it.kind {
                EventKind::Failed(reason) => Some(reason),
                EventKind::Status { message, .. } => message,
                _ => None,
            });
        fail(format!("cannot start its sandbox: {}", reason.unwrap_or_default()))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        end(&self.run_dir);
    }
}

fn task(script: &str, command: &RestoreCommand, volumes: &[Volume]) -> TaskInfo {
    let (mut resources, mut mounts) = (Vec::new(), Vec::new());
    for Volume { name, resource, .. } in volumes {
        let mut container_path = command.paths.get(name).unwrap_or(name).clone();
        // As in the instance, a volume with a longer path is mounted there from the sandbox.
        if container_path.contains('/') {
            mounts.push(v1::Volume {
                container_path: std::mem::replace(&mut container_path, format!(".volume-{name}")),
                host_path: Some(container_path.clone()),
                mode: v1::volume::Mode::Rw.into(),
                ..Default::default()
            });
        }
        let volume = Some(VolumeMount { container_path, mode: VolumeMode::Rw });
        let disk = Disk { volume, ..resource.disk.as_deref().cloned().unwrap_or_default() };
        resources.push(Resource { disk: Some(Arc::new(disk)), ..resource.clone() });
    }
    let image = command.image.clone().map(|name| v1::Image {
        r#type: v1::image::Type::Docker.into(),
        docker: Some(v1::image::Docker { name, ..Default::default() }),
        ..Default::default()
    });
    let (value, user) = (Some(script.to_owned()), command.user.clone());
    let wire = v1::TaskInfo {
        command: Some(v1::CommandInfo { value, user, ..Default::default() }),
        container: Some(v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos.into(),
            mesos: image.map(|image| v1::container_info::MesosInfo { image: Some(image.into()) }),
            volumes: mounts,
            ..Default::default()
        }),
        ..Default::default()
    };
    let task_id = TaskId::parse(NAME).expect("letters are an id");
    TaskInfo { task_id, name: NAME.to_owned(), resources, wire: wire.encode_to_vec().into() }
}

/// Ends the sandboxes of a previous agent.
pub(super) fn end_leftovers(work_dir: &Path) {
    for run in fs::read_dir(run_directory(work_dir, "")).into_iter().flatten().flatten() {
        if run.file_name().to_string_lossy().starts_with(NAME) {
            end(&run.path());
        }
    }
}

fn end(run_dir: &Path) {
    // A supervisor that has yet to claim the run then exits by itself.
    let _claim = Claim::read_or_void(run_dir);
    let mut backoff = Backoff::default();
    while Claim::running(run_dir).is_some() {
        if let (Ok(Some(mut socket)), Ok(order)) =
            (connect(run_dir), encode_frame(&JobOrder::Destroy))
        {
            let _exiting = socket.write_all(&order);
        }
        backoff.wait();
    }
    remove_secrets(run_dir);
}
