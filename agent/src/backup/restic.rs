//! Runs restic with only the job's credentials, stops it when it stalls or outgrows its memory, and
//! turns its failures into messages with a remedy.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use agent_protocol::backup::{Repository, WorkStatus};
use agent_protocol::usage::MEGABYTE;
use procfs::FromRead as _;
use procfs::process::Io;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;
use tracing::warn;

use super::job::Job;
use super::space::{Scratch, Space};
use super::target::{Place, Target, squash_advice};
use super::{fail, keys};
use crate::exec::helper::{Tool, null};
use crate::exec::system::process;
use crate::secrets::SecretValues;

const VERSION_MIN: (u32, u32) = (0, 18);
const INSTALL: &str = "install restic 0.18 or later on the agent, or name it with --restic";
/// The agent's variables that restic gets: those that find programs, certificates and proxies.
const INHERITED: &str = "PATH SSL_CERT_FILE SSL_CERT_DIR HTTP_PROXY HTTPS_PROXY NO_PROXY \
                         http_proxy https_proxy no_proxy";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for restic to remove its lock after SIGTERM.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// Reads and writes that count as progress. Status lines and retried requests stay below it.
const PROGRESS_BYTES: u64 = 64 << 10;
/// The multiple of the timeout for which a service's command may be silent. `pg_basebackup` first
/// waits for a checkpoint, which takes minutes.
const COMMAND_PATIENCE: u32 = 30;
/// Limit for output that is held in memory.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;
const MESSAGE_CHARS_MAX: usize = 300;
/// Failed requests in a row after which data that still flows no longer counts as progress.
const RETRIES_MAX: u32 = 3;
/// The directory below the work directory in which restic keeps indexes and trees, encrypted.
const CACHE: &str = "restic-cache";
/// Parts of restic's errors about data that is missing or corrupt. It has no exit code for them.
const DAMAGE_SIGNS: [&str; 8] = [
    // From `init`, if only the repository's config is missing.
    "repository already contains keys",
    "repository already contains snapshots",
    "ciphertext verification failed",
    "invalid data returned",
    "not found in repository",
    "not found in index",
    "does not exist",
    "no such file or directory",
];

/// A usable restic, set up for one repository.
pub(super) struct Restic<'a> {
    pub(super) job: &'a Job,
    pub(super) target: Target,
    /// Checked while restic runs.
    pub(super) space: Space<'a>,
    /// Holds its temporary files.
    pub(super) home: Scratch,
    pub(super) repository: Repository,
    pub(super) secrets: &'a SecretValues,
    environment: BTreeMap<String, String>,
}

/// One invocation.
#[derive(Default)]
pub(super) struct Call<'a> {
    pub(super) arguments: Vec<OsString>,
    pub(super) directory: Option<&'a Path>,
    pub(super) input: Option<&'a OwnedFd>,
    /// Whether a service's command is at the other end of its input or output.
    pub(super) has_command: bool,
}

impl Call<'_> {
    pub(super) fn new(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        Self { arguments: arguments.into_iter().map(Into::into).collect(), ..Self::default() }
    }
}

impl<'a> Restic<'a> {
    pub(super) async fn new(
        job: &'a Job,
        repository: &Repository,
        secrets: &'a SecretValues,
    ) -> io::Result<Self> {
        let (config, password) = (&job.host().config, secrets.text(&repository.password));
        let password = password.or_else(fail)?;
        let target = Target::open(job, repository, secrets).await?;
        let home = Scratch::new(job.host(), &job.host().context.work_dir)?;
        let inherited = INHERITED.split(' ').filter_map(|it| Some((it, std::env::var(it).ok()?)));
        let own = [
            ("HOME", home.0.display().to_string()),
            ("TMPDIR", home.0.display().to_string()),
            ("TZ", "UTC".to_owned()),
            // Go collects garbage to stay below this, so only live data can reach the limit.
            ("GOMEMLIMIT", (config.memory / 4 * 3).to_string()),
            ("RESTIC_PROGRESS_FPS", "1".to_owned()),
            ("RESTIC_CACHE_DIR", job.host().context.work_dir.join(CACHE).display().to_string()),
        ];
        let environment = inherited.chain(own).chain(target.variables());
        let environment = environment.map(|(name, value)| (name.to_owned(), value)).collect();
        let (space, repository) = (Space::new(&job.shared), repository.clone());
        let mut restic = Self { job, target, space, home, repository, secrets, environment };
        check_version(&restic.output(&Call::new(["version"])).await?)?;
        keys::choose(&mut restic, password).await?;
        Ok(restic)
    }

    /// Returns a restic for another repository of the same step.
    pub(super) async fn open(&self, repository: &Repository) -> io::Result<Self> {
        Self::new(self.job, repository, self.secrets).await
    }

    pub(super) fn set_password(&mut self, password: &str) {
        self.environment.insert("RESTIC_PASSWORD".to_owned(), password.to_owned());
    }

    /// Runs restic while `read` takes its output. The error is `NotFound` if there is no
    /// repository, `ResourceBusy` if it is locked, `PermissionDenied` for a wrong password, and
    /// `InvalidData` for damage.
    pub(super) async fn run<T>(
        &self,
        call: &Call<'_>,
        read: impl AsyncFnOnce(Receiver) -> io::Result<T>,
    ) -> io::Result<T> {
        let program = &self.job.host().config.restic;
        let tool = Tool {
            program: program.clone(),
            arguments: call.arguments.clone(),
            environment: self.environment.clone(),
            directory: call.directory.unwrap_or(&self.home.0).to_owned(),
        };
        let (output, stdout) = io::pipe()?;
        let receiver = Receiver::from_owned_fd(output.try_clone()?.into())?;
        // Not a pipe: after the agent's death, SIGPIPE would keep restic from removing its lock.
        let stderr = memfd_create("restic", MemfdFlags::CLOEXEC)?;
        let stdin = call.input.map_or_else(null, OwnedFd::try_clone)?;
        let child =
            tool.spawn(&self.job.host().helper, [stdin, stdout.into(), stderr.try_clone()?]);
        let child = child
            .or_else(|it| fail(format!("cannot run {}: {it}; {INSTALL}", program.display())))?;
        let mut process = Process { child, _output: output };
        // The output is read to its end even after a failure, because it may name a snapshot.
        let watched = self.watch(&mut process.child, stderr.into(), call.has_command);
        let ((status, log), value) = tokio::try_join!(watched, read(receiver))?;
        if log.has_unusable_cache {
            remove_damaged_caches(&self.job.host().context.work_dir.join(CACHE));
        }
        if status.success() { Ok(value) } else { Err(self.explain(status, &log)) }
    }

    pub(super) async fn output(&self, call: &Call<'_>) -> io::Result<String> {
        let read = async |output: Receiver| {
            let mut text = String::new();
            if output.take(OUTPUT_BYTES_MAX).read_to_string(&mut text).await? as u64
                == OUTPUT_BYTES_MAX
            {
                return fail("the output of restic exceeds 32 MiB");
            }
            Ok(text)
        };
        self.run(call, read).await
    }

    /// Runs a backup or restore, counts its progress, and passes on each of its messages.
    pub(super) async fn follow(&self, call: &Call<'_>, each: impl Fn(Value)) -> io::Result<()> {
        let read = async |output: Receiver| {
            let (mut lines, mut counted) = (BufReader::new(output).lines(), 0);
            while let Some(line) = lines.next_line().await? {
                let message: Value = serde_json::from_str(&line).unwrap_or_default();
                let keys = ["bytes_done", "bytes_restored", "total_bytes_processed"];
                let done =
                    keys.iter().find_map(|key| message[key].as_u64()).unwrap_or(0).max(counted);
                self.job.advance(done - std::mem::replace(&mut counted, done));
                each(message);
            }
            Ok(())
        };
        self.run(call, read).await
    }

    async fn watch(
        &self,
        child: &mut Child,
        stderr: File,
        has_command: bool,
    ) -> io::Result<(ExitStatus, Log)> {
        let (config, repository) = (&self.job.host().config, &self.repository);
        let patience =
            config.timeout.saturating_mul(if has_command { COMMAND_PATIENCE } else { 1 });
        let (mut log, mut last, mut advanced_at) = (Log::default(), (0, 0), Instant::now());
        loop {
            let status = child.try_wait()?;
            if log.read(&stderr)? {
                let retry = log.retry.as_ref().map(|it| WorkStatus::Retrying(it.cause.clone()));
                self.job.set_status(retry.unwrap_or(WorkStatus::Running));
            }
            if let Some(status) = status {
                return Ok((status, log));
            }
            self.space.check()?;
            // restic itself would retry for a quarter of an hour. It reports the success of a
            // repeated request only at its end, so a slow one has time while data flows.
            if let Some(Retry { since, count, cause }) = &log.retry
                && since.elapsed() > config.timeout / 2
                && (*count >= RETRIES_MAX || advanced_at.elapsed() > config.timeout / 2)
            {
                return fail(format!("requests to {repository} keep failing: {cause}"));
            }
            let io = Io::from_file(format!("/proc/{}/io", child.id()));
            let current = (io.map_or(0, |it| it.rchar + it.wchar), self.job.bytes());
            let (waited, moved) = (advanced_at.elapsed(), current.0.saturating_sub(last.0));
            if current.1 != last.1 || moved >= PROGRESS_BYTES * (1 + waited.as_secs() / 30) {
                (last, advanced_at) = (current, Instant::now());
            } else if waited > patience {
                let other = if has_command { " and the service's command" } else { "" };
                return fail(format!(
                    "restic made no progress for {patience:?} (--backup-timeout); check \
                     {repository}{other}"
                ));
            }
            if process::usage(child.id()).is_some_and(|(_, it)| it.resident_bytes > config.memory) {
                let limit = config.memory / MEGABYTE;
                return fail(format!(
                    "restic needs more than {limit} MiB; raise the agent's --backup-memory"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn explain(&self, status: ExitStatus, log: &Log) -> io::Error {
        let (repository, cause) = (&self.repository, log.cause());
        // A scan also reads other repositories, whose damage says nothing about this one.
        if log.has_damage && *repository == self.job.work.repository {
            self.job.note_damage();
        }
        let is_denied = matches!(self.target.place, Place::Directory { .. })
            && cause.contains("permission denied");
        let advice = if is_denied { squash_advice() } else { "" };
        let (kind, message) = match status.code() {
            Some(3) => (ErrorKind::Other, format!("restic could not process every file: {cause}")),
            Some(10) => (ErrorKind::NotFound, format!("there is no repository at {repository}")),
            Some(11) => (
                ErrorKind::ResourceBusy,
                format!(
                    "{repository} is locked: {cause}; if that process has ended, wait 30 minutes \
                     or run 'restic unlock --remove-all'"
                ),
            ),
            Some(12) => (
                ErrorKind::PermissionDenied,
                format!(
                    "wrong password for {repository}; set the secret '{}' to the password that \
                     opens it, or if its backups are obsolete, move it out of the target",
                    repository.password
                ),
            ),
            _ => (
                if log.has_damage { ErrorKind::InvalidData } else { ErrorKind::Other },
                format!("restic failed on {repository} ({status}): {cause}{advice}"),
            ),
        };
        io::Error::new(kind, message)
    }
}

/// Removes each repository's cache whose version is unreadable. restic does not sync that file, and
/// never repairs it.
fn remove_damaged_caches(root: &Path) {
    for path in fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let version = fs::read(path.join("version"));
        if version.is_ok_and(|it| String::from_utf8_lossy(&it).parse::<u32>().is_err()) {
            match fs::remove_dir_all(&path) {
                Ok(()) => warn!(path = %path.display(), "removed a damaged restic cache"),
                Err(error) => warn!(path = %path.display(), %error, "cannot remove a restic cache"),
            }
        }
    }
}

/// Checks output such as `restic 0.18.1 compiled with go1.25.1 on linux/amd64`.
pub(super) fn check_version(output: &str) -> io::Result<()> {
    let version = output.strip_prefix("restic ").and_then(|it| it.split_whitespace().next());
    let version = version.unwrap_or("of an unknown version");
    let mut numbers = version.split('.').map_while(|part| part.parse::<u32>().ok());
    if numbers.next().zip(numbers.next()) >= Some(VERSION_MIN) {
        return Ok(());
    }
    fail(format!("restic {version:.40} is too old; {INSTALL}"))
}

/// Ends the processes that a previous agent started with this home. They have had SIGTERM.
pub(super) fn end_leftovers(home: &Path) {
    let variable = format!("HOME={}", home.display());
    let is_leftover = |pid: &u32| process::has_variable(*pid, &variable);
    process::kill_until_gone(|| process::processes().into_iter().filter(is_leftover).collect());
}

/// Stops restic when it is dropped.
struct Process {
    child: Child,
    /// Stays open, so that restic gets no SIGPIPE while it removes its lock.
    _output: io::PipeReader,
}

impl Drop for Process {
    fn drop(&mut self) {
        let group = Pid::from_child(&self.child);
        let mut is_running = || matches!(self.child.try_wait(), Ok(None));
        if !is_running() {
            return;
        }
        let _ended = kill_process_group(group, Signal::TERM);
        let signalled_at = Instant::now();
        while is_running() {
            if signalled_at.elapsed() > STOP_GRACE {
                let _ended = kill_process_group(group, Signal::KILL);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The relevant parts of restic's error output, which mixes text and JSON.
#[derive(Default)]
struct Log {
    offset: u64,
    first: String,
    last: String,
    retry: Option<Retry>,
    has_damage: bool,
    has_unusable_cache: bool,
}

/// A series of failed requests.
struct Retry {
    since: Instant,
    count: u32,
    /// The latest error.
    cause: String,
}

impl Log {
    /// Reads the complete lines that are new. Returns whether there were any.
    fn read(&mut self, file: &File) -> io::Result<bool> {
        let length = file.metadata()?.len();
        if length > OUTPUT_BYTES_MAX {
            return fail(format!("restic reports too many errors: {}", self.cause()));
        }
        let mut bytes =
            vec![0; usize::try_from(length.saturating_sub(self.offset)).unwrap_or_default()];
        file.read_exact_at(&mut bytes, self.offset)?;
        let Some(end) = bytes.iter().rposition(|byte| *byte == b'\n') else { return Ok(false) };
        self.offset += end as u64 + 1;
        String::from_utf8_lossy(&bytes[..end]).lines().for_each(|line| self.add(line));
        Ok(true)
    }

    fn add(&mut self, line: &str) {
        let json: Value = serde_json::from_str(line).unwrap_or_default();
        let text = json["message"].as_str().or(json["error"]["message"].as_str()).unwrap_or(line);
        let text = text.lines().next().unwrap_or_default().trim_start_matches("Fatal: ");
        let short = |text: &str| {
            text.chars().filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX).collect::<String>()
        };
        // The last two signs also occur for files that are not part of the repository.
        let (certain, general) = DAMAGE_SIGNS.split_at(DAMAGE_SIGNS.len() - 2);
        let has = |signs: &[&str]| signs.iter().any(|sign| text.contains(sign));
        self.has_damage |= has(certain) || text.contains("<data/") && has(general);
        if let Some((_, rest)) = text.split_once(" returned error, retrying after ") {
            let earlier = self.retry.as_ref().map(|it| (it.since, it.count + 1));
            let (since, count) = earlier.unwrap_or((Instant::now(), 1));
            let cause = short(rest.split_once(": ").map_or(rest, |it| it.1));
            self.retry = Some(Retry { since, count, cause });
        } else if text.contains(" operation successful after ") {
            self.retry = None;
        } else if text.starts_with("unable to open cache") {
            self.has_unusable_cache = true;
        } else if self.first.is_empty() {
            self.first = short(text);
        } else if !text.is_empty() {
            self.last = short(text);
        }
    }

    /// The first error is usually the cause, and the last its consequence.
    fn cause(&self) -> String {
        let Self { first, last, .. } = self;
        if last.is_empty() { first.clone() } else { format!("{first}; {last}") }
    }
}
