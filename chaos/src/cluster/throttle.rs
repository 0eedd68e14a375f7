//! Slows or blocks a part of a running process from outside: its system calls, its CPU time or its
//! standard error. Each fault ends when its value is dropped.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use procfs::process::Process;
use rustix::io::Errno;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};

const CGROUPS: &str = "/sys/fs/cgroup";

/// Bytes that a pipe is read and filled with at once.
const PAGE_BYTES: usize = 4096;

/// Delays system calls with `strace`.
#[derive(Debug)]
pub(crate) struct Delay {
    _tracer: Child,
}

impl Delay {
    /// Delays each sync of the process.
    pub(crate) async fn of_syncs(pid: u32, time: Duration) -> anyhow::Result<Self> {
        Self::attach(&format!("-fp{pid}"), "fsync,fdatasync", time).await
    }

    /// Delays each system call of the process's first thread with that name.
    pub(crate) async fn of_thread(pid: u32, name: &str, time: Duration) -> anyhow::Result<Self> {
        let mut threads = Process::new(pid.try_into()?)?.tasks()?.flatten();
        let thread = threads.find(|it| it.stat().is_ok_and(|stat| stat.comm == name));
        let thread = thread.with_context(|| format!("process {pid} has no thread '{name}'"))?;
        Self::attach(&format!("-p{}", thread.tid), "all", time).await
    }

    async fn attach(target: &str, calls: &str, time: Duration) -> anyhow::Result<Self> {
        // The tracer ends with this process, even if that is killed, but not on Ctrl-C.
        let mut tracer = Command::new("setpriv")
            .args(["--pdeathsig=KILL", "strace", "-o/dev/null", target])
            .arg(format!("-etrace={calls}"))
            .arg(format!("-einject={calls}:delay_enter={}", time.as_micros()))
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("setpriv cannot be started")?;
        let mut line = String::new();
        let errors = tracer.stderr.as_mut().context("strace has no standard error")?;
        BufReader::new(errors).read_line(&mut line).await?;
        ensure!(line.contains(" attached"), "{}", line.trim());
        Ok(Self { _tracer: tracer })
    }
}

/// Keeps a process in a cgroup with a CPU quota.
#[derive(Debug)]
pub(crate) struct CpuLimit {
    pid: u32,
    group: PathBuf,
    origin: PathBuf,
}

impl CpuLimit {
    /// Allows the process `quota` of CPU time in each `period`.
    pub(crate) fn set(pid: u32, quota: Duration, period: Duration) -> anyhow::Result<Self> {
        let groups = Process::new(pid.try_into()?)?.cgroups()?.0;
        let v1 = groups.iter().find(|it| it.controllers.iter().any(|name| name == "cpu"));
        let current = v1.or(groups.iter().find(|it| it.hierarchy == 0)).context("no cgroup")?;
        let (quota, period) = (quota.as_micros().to_string(), period.as_micros().to_string());
        let (root, settings) = match v1 {
            Some(_) => (
                Path::new(CGROUPS).join("cpu"),
                vec![("cpu.cfs_period_us", period), ("cpu.cfs_quota_us", quota)],
            ),
            None => (PathBuf::from(CGROUPS), vec![("cpu.max", format!("{quota} {period}"))]),
        };
        let origin = root.join(current.pathname.trim_start_matches('/'));
        ensure!(origin.is_dir(), "{} does not exist", origin.display());
        let group = root.join(format!("holdfast-drill-{pid}"));
        fs::create_dir(&group).with_context(|| group.display().to_string())?;
        let limit = Self { pid, group, origin };
        for (file, value) in settings.into_iter().chain([("cgroup.procs", pid.to_string())]) {
            let path = limit.group.join(file);
            fs::write(&path, value).with_context(|| path.display().to_string())?;
        }
        Ok(limit)
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        // The process may have exited. Otherwise a failure here also fails the removal.
        let _moved = fs::write(self.origin.join("cgroup.procs"), self.pid.to_string());
        if let Err(error) = fs::remove_dir(&self.group) {
            tracing::warn!(%error, "cannot remove {}", self.group.display());
        }
    }
}

/// A pipe from a process's standard error to its log file.
#[derive(Debug)]
pub(crate) struct LogPipe {
    sender: pipe::Sender,
    /// The pipe is read only under this lock.
    log: Arc<Mutex<File>>,
}

impl LogPipe {
    /// Starts a reader, which ends once this value and the process are gone.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let log = File::options().append(true).create(true).open(path)?;
        let (log, (sender, receiver)) = (Arc::new(Mutex::new(log)), pipe::pipe()?);
        let copied = copy(receiver, Arc::clone(&log));
        tokio::spawn(async move {
            if let Err(error) = copied.await {
                tracing::warn!(%error, "cannot copy a master's log");
            }
        });
        Ok(Self { sender, log })
    }

    /// Returns the command prefix that redirects a program's standard error. It opens the pipe
    /// again, so that the program's end is blocking.
    pub(crate) fn wrapper(&self) -> Vec<String> {
        let (pid, fd) = (std::process::id(), self.sender.as_raw_fd());
        let script = format!("exec \"$@\" 2>/proc/{pid}/fd/{fd}");
        ["/bin/sh", "-c", &script, "sh"].map(str::to_owned).to_vec()
    }

    /// Stops the reader and fills the pipe with zeros, so that the next line blocks.
    pub(crate) async fn block(&self) -> anyhow::Result<OwnedMutexGuard<File>> {
        let guard = Arc::clone(&self.log).lock_owned().await;
        let mut zeros = &[0; PAGE_BYTES][..];
        while !zeros.is_empty() {
            match rustix::io::write(&self.sender, zeros) {
                Ok(_) => {}
                Err(Errno::AGAIN) => zeros = &zeros[..zeros.len() / 2],
                Err(error) => return Err(error).context("cannot fill the log's pipe"),
            }
        }
        Ok(guard)
    }
}

/// Copies everything but zeros.
async fn copy(receiver: pipe::Receiver, log: Arc<Mutex<File>>) -> std::io::Result<()> {
    loop {
        receiver.readable().await?;
        let mut log = log.lock().await;
        let mut bytes = vec![0; PAGE_BYTES];
        match receiver.try_read(&mut bytes) {
            Ok(0) => return Ok(()),
            Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => return Err(error),
            Ok(_) | Err(_) => bytes.retain(|byte| *byte != 0),
        }
        log.write_all(&bytes)?;
    }
}
