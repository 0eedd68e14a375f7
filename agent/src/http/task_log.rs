//! `GET /files/log`: a task's `stdout` or `stderr` as one stream of bytes, across rotated files.
//!
//! Rotated files are numbered from 1, and the current file counts as the next number. A position
//! is a file number and an offset from the start of that file, which may reach into later files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use edge::auth::{Action, Viewer};
use edge::files::{Attachment, FileError, Files};
use edge::form;
use resources::types::id::{ExecutorId, FrameworkId, TaskId};
use resources::types::role::Role;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::access::{self, Users};
use super::api::bad_request;
use super::{Server, plain, ready_driver, recovering};
use crate::core::tasks::row::TaskName;
use crate::driver::{Handle, View};
use crate::exec::extras::log_prefix;
use crate::exec::logs;
use crate::exec::protocol::TASKS;
use crate::exec::runner::plan::runs_directory;

/// The response header with the position of the first byte, as `FILE:OFFSET`.
const POSITION: HeaderName = HeaderName::from_static("holdfast-log-position");
const CHUNK_BYTES: usize = 64 << 10;
/// Time between looks for new output.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time between checks whether a silent task has ended. Each copies the agent's state.
const STATE_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of open log streams.
const STREAMS_MAX: usize = 128;
static STREAMS: Semaphore = Semaphore::const_new(STREAMS_MAX);

struct Query {
    task: TaskName,
    executor_id: ExecutorId,
    /// The executor's container, or `latest`.
    container: ExecutorId,
    stream: &'static str,
    sidecar: Option<String>,
    follow: bool,
    start: Start,
}

#[derive(Debug, Clone, Copy)]
enum Start {
    Oldest,
    /// This many lines before the end.
    Tail(u64),
    At(Position),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Position {
    file: u64,
    offset: u64,
}

impl Query {
    fn parse(uri: &Uri) -> Result<Self, String> {
        fn value<T: FromStr>(name: &str, text: Option<String>) -> Result<Option<T>, String> {
            let parse = |text: String| text.parse().map_err(|_| format!("Invalid {name} '{text}'"));
            text.map(parse).transpose()
        }
        let mut query: BTreeMap<String, String> =
            form::parse(uri.query().unwrap_or_default()).map_err(|error| error.to_string())?;
        let mut take = |name: &str| query.remove(name);
        let missing = |name| format!("Expecting '{name}' in the query");
        let framework_id: FrameworkId =
            value("framework_id", take("framework_id"))?.ok_or_else(|| missing("framework_id"))?;
        let task_id: TaskId =
            value("task_id", take("task_id"))?.ok_or_else(|| missing("task_id"))?;
        let id = |name: &str, text: Option<String>, default: &str| {
            ExecutorId::parse(text.as_deref().unwrap_or(default))
                .map_err(|error| format!("Invalid {name}: {error}"))
        };
        let parsed = Self {
            executor_id: id("executor_id", take("executor_id"), task_id.as_str())?,
            container: id("container_id", take("container_id"), "latest")?,
            stream: match take("stream").as_deref() {
                None | Some("stdout") => "stdout",
                Some("stderr") => "stderr",
                Some(other) => return Err(format!("Expecting stdout or stderr, found '{other}'")),
            },
            sidecar: take("sidecar"),
            follow: value("follow", take("follow"))?.unwrap_or(false),
            start: match (value("tail", take("tail"))?, take("position")) {
                (None, None) => Start::Oldest,
                (Some(lines), None) => Start::Tail(lines),
                (None, Some(text)) => {
                    let numbers = text.split_once(':');
                    let numbers = numbers.and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
                    let (file, offset) = numbers.ok_or("Expecting 'position' as FILE:OFFSET")?;
                    Start::At(Position { file, offset })
                }
                (Some(_), Some(_)) => return Err("Expecting 'tail' or 'position'".to_owned()),
            },
            task: TaskName { framework_id, task_id },
        };
        query.keys().next().map_or(Ok(parsed), |name| Err(format!("Unknown parameter '{name}'")))
    }
}

/// Handles the route.
pub(super) async fn serve(server: &Server, uri: &Uri, viewer: &Viewer<'_>) -> Response {
    open(server, uri, viewer).await.unwrap_or_else(|rejection| *rejection)
}

async fn open(server: &Server, uri: &Uri, viewer: &Viewer<'_>) -> Result<Response, Box<Response>> {
    let query = Query::parse(uri).map_err(bad_request)?;
    let driver = ready_driver(server).ok_or_else(recovering)?;
    let view = driver.view().await.ok_or_else(recovering)?;
    let permit = STREAMS.try_acquire().map_err(|_| {
        let text = format!("{STREAMS_MAX} logs are being read, which is the limit");
        plain(StatusCode::TOO_MANY_REQUESTS, text)
    })?;
    let (log, user, role) = locate(server, &view, &query).await?;
    if !viewer.may_in(Action::AccessSandbox, user.as_deref(), role.as_ref()) {
        return Err(access::forbidden("read this task's sandbox").into());
    }
    if let Some(name) = &query.sidecar
        && (name.contains('/') || !log.sandbox.join(&log.name).exists())
    {
        let text = format!("Task {} has started no sidecar '{name}'", query.task.task_id);
        return Err(plain(StatusCode::NOT_FOUND, text).into());
    }
    let (start, follow) = (query.start, query.follow);
    let reader = blocking(move || Reader::open(log, start, follow)).await.map_err(|error| {
        let is_gone = error.kind() == io::ErrorKind::NotFound;
        plain(if is_gone { StatusCode::GONE } else { StatusCode::BAD_REQUEST }, error.to_string())
    })?;
    let position = format!("{}:{}", reader.position.file, reader.position.offset);
    let follower = Follower { driver, task: query.task, follow, checked_at: None, _permit: permit };
    let chunks = futures::stream::try_unfold((follower, reader), |(mut follower, reader)| async {
        let (chunk, reader) = follower.next(reader).await?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, (follower, reader))))
    });
    let headers = [(CONTENT_TYPE, "application/octet-stream".to_owned()), (POSITION, position)];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Returns the log with the user and role of its sandbox. The agent forgets ended tasks before
/// their sandboxes are deleted; the directory's owner and the framework's role count then.
async fn locate(
    server: &Server,
    view: &View,
    query: &Query,
) -> Result<(Log, Option<String>, Option<Role>), Box<Response>> {
    let TaskName { framework_id, task_id } = &query.task;
    let mut executors = view.executors.iter().chain(view.completed_executors.iter().rev());
    let executor = executors.find(|executor| {
        executor.name.framework_id == *framework_id
            && executor.name.executor_id == query.executor_id
            && [executor.row.container.as_str(), "latest"].contains(&query.container.as_str())
    });
    let agent_id = view.agent_id.as_ref().map_or("", |id| id.as_str());
    let runs = runs_directory(
        &server.work_dir,
        agent_id,
        framework_id.as_str(),
        query.executor_id.as_str(),
    );
    let sandbox =
        executor.map_or_else(|| runs.join(query.container.as_str()), |it| it.directory.clone());
    let prefix = query.sidecar.as_deref().map(log_prefix).unwrap_or_default();
    let (in_group, name) = (format!("{TASKS}/{task_id}/"), format!("{prefix}{}", query.stream));
    let find = move || {
        // Only the agent can create the `tasks` directory of a task group's executor.
        let is_agents = |found: fs::Metadata| found.uid() == rustix::process::geteuid().as_raw();
        let is_group = fs::symlink_metadata(sandbox.join(TASKS)).is_ok_and(is_agents)
            && sandbox.join(&in_group).is_dir();
        let folder = if is_group { in_group } else { String::new() };
        let owner = fs::metadata(sandbox.join(&folder)).ok();
        let owner = owner.map(|directory| uzers::get_user_by_uid(directory.uid()));
        let owner = owner.map(|user| user.map(|it| it.name().to_string_lossy().into_owned()));
        Ok((Log { sandbox, folder, name }, owner))
    };
    let (log, owner) = blocking(find).await.map_err(|error| bad_request(error.to_string()))?;
    let Some(owner) = owner else {
        let text = format!("Task {task_id} has no sandbox: it has not started, or was cleaned up");
        return Err(plain(StatusCode::NOT_FOUND, text).into());
    };
    let task_id = (!log.folder.is_empty()).then_some(task_id.as_str());
    let user = executor.and_then(|executor| Users::of(view).process(view, executor, task_id));
    let of_framework = || access::only_role(framework_id, view.frameworks.get(framework_id)?);
    Ok((log, user.or(owner), executor.map(|it| it.row.role.clone()).or_else(of_framework)))
}

/// Waits for more output while the task runs.
struct Follower {
    driver: Handle,
    task: TaskName,
    follow: bool,
    checked_at: Option<Instant>,
    _permit: SemaphorePermit<'static>,
}

impl Follower {
    async fn next(&mut self, mut reader: Reader) -> io::Result<(Option<Bytes>, Reader)> {
        loop {
            let chunk;
            (chunk, reader) = blocking(move || Ok((reader.read()?, reader))).await?;
            if chunk.is_some() || !self.follow {
                return Ok((chunk, reader));
            }
            if self.checked_at.is_some_and(|at| at.elapsed() < STATE_INTERVAL) {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let view = self.driver.view().await.ok_or_else(|| io::Error::other("agent stops"))?;
            // After the end, the loop reads once more for the last output.
            let mut tasks = view.tasks.iter();
            self.follow = tasks.any(|it| it.name == self.task && !it.status.state.is_terminal());
            self.checked_at = Some(Instant::now());
        }
    }
}

/// The files of one stream.
struct Log {
    sandbox: PathBuf,
    /// The task's directory in the sandbox: empty, or ending with a slash.
    folder: String,
    name: String,
}

impl Log {
    /// Opens a rotated file or the current one. The task controls the directory, so this goes
    /// through the checks of the file API.
    fn open(&self, number: Option<u64>) -> io::Result<Option<File>> {
        let sandbox = Attachment {
            name: String::new(),
            path: self.sandbox.join(&self.folder),
            link_targets: Vec::new(),
            is_permitted: true,
        };
        let suffix = number.map(|number| format!(".{number}")).unwrap_or_default();
        let path = format!("/{}{suffix}", self.name);
        match (Files { attachments: vec![sandbox] }).open(&path) {
            Ok((file, _)) => Ok(Some(file)),
            Err(FileError::NotFound) => Ok(None),
            Err(error) => Err(io::Error::other(format!("{}{suffix}: {error}", self.name))),
        }
    }

    /// Returns the numbers of the files, up to the current one.
    fn numbers(&self) -> io::Result<RangeInclusive<u64>> {
        let numbers = logs::rotated(&self.sandbox.join(&self.folder), &self.name)?;
        let current = numbers.last().map_or(1, |newest| newest + 1);
        let rotated = numbers.iter().rev().zip((1..current).rev()).take_while(|(a, b)| *a == b);
        Ok(rotated.last().map_or(current, |(_, oldest)| oldest)..=current)
    }

    /// Opens a file by number. Returns `None` if it has not been created yet.
    fn open_number(&self, number: u64) -> io::Result<Option<File>> {
        // Opened first: if the listing then shows no rotation, this is the file with that number.
        let current = self.open(None)?;
        if number >= *self.numbers()?.end() {
            return Ok(current);
        }
        let text = format!("{}.{number} has been deleted by log rotation", self.name);
        self.open(Some(number))?.map(Some).ok_or(io::Error::new(io::ErrorKind::NotFound, text))
    }

    /// Returns the position of the last `lines` lines, or of the oldest output if there are fewer.
    fn tail(&self, numbers: RangeInclusive<u64>, mut lines: u64) -> io::Result<Position> {
        let (mut buffer, mut is_last_byte) = (vec![0; CHUNK_BYTES], true);
        for number in numbers.clone().rev() {
            let Some(file) = self.open_number(number)? else { continue };
            let mut end = file.metadata()?.len();
            if lines == 0 {
                return Ok(Position { file: number, offset: end });
            }
            while end > 0 {
                let length = usize::try_from(end).map_or(CHUNK_BYTES, |end| end.min(CHUNK_BYTES));
                file.read_exact_at(&mut buffer[..length], end - length as u64)?;
                for byte in buffer[..length].iter().rev() {
                    // The newline at the very end does not start a line.
                    lines -= u64::from(!std::mem::take(&mut is_last_byte) && *byte == b'\n');
                    if lines == 0 {
                        return Ok(Position { file: number, offset: end });
                    }
                    end -= 1;
                }
            }
        }
        Ok(Position { file: *numbers.start(), offset: 0 })
    }
}

/// Reads a log from a position.
struct Reader {
    log: Log,
    position: Position,
    /// The file at the position, once it exists.
    file: Option<File>,
    /// The number of the last file to read.
    last: u64,
}

impl Reader {
    fn open(log: Log, start: Start, follow: bool) -> io::Result<Self> {
        let numbers = log.numbers()?;
        let last = if follow { u64::MAX } else { *numbers.end() };
        let position = match start {
            Start::Oldest => Position { file: *numbers.start(), offset: 0 },
            Start::Tail(lines) => log.tail(numbers, lines)?,
            Start::At(position) => position,
        };
        Ok(Self { file: log.open_number(position.file)?, log, position, last })
    }

    /// Returns the next chunk, or `None` at the current end.
    fn read(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if self.file.is_none() {
                self.file = self.log.open_number(self.position.file)?;
            }
            let Some(file) = &self.file else { return Ok(None) };
            // Checked before the size, which is then final for a rotated file.
            let inode = file.metadata()?.ino();
            let current = self.log.open(None)?.map(|current| current.metadata()).transpose()?;
            let is_rotated = current.is_some_and(|current| current.ino() != inode);
            let size = file.metadata()?.len();
            if self.position.offset < size {
                let mut chunk = vec![0; CHUNK_BYTES];
                let length = file.read_at(&mut chunk, self.position.offset)?;
                chunk.truncate(length);
                self.position.offset += length as u64;
                return Ok(Some(chunk.into()));
            }
            if is_rotated && self.position.file < self.last {
                let Position { file, offset } = self.position;
                self.position = Position { file: file + 1, offset: offset - size };
                self.file = None;
            } else if !is_rotated && self.position.offset > size {
                // The task has truncated the file.
                self.position.offset = 0;
            } else {
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn sandbox(files: &[(&str, &str)]) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        folder
    }

    fn reader(sandbox: &TempDir, start: Start) -> io::Result<Reader> {
        let log = Log {
            sandbox: sandbox.path().to_owned(),
            folder: String::new(),
            name: "stdout".to_owned(),
        };
        Reader::open(log, start, true)
    }

    fn rest(reader: &mut Reader) -> String {
        let chunks: Vec<Bytes> = std::iter::from_fn(|| reader.read().unwrap()).collect();
        String::from_utf8(chunks.concat()).unwrap()
    }

    #[test]
    fn every_start_reads_across_rotated_files() {
        let folder = sandbox(&[("stdout.9", "a\nb"), ("stdout.10", "b\nc\n"), ("stdout", "d\n")]);
        for (start, expected) in [
            (Start::Oldest, "a\nbb\nc\nd\n"),
            (Start::Tail(0), ""),
            (Start::Tail(1), "d\n"),
            (Start::Tail(3), "bb\nc\nd\n"),
            (Start::Tail(99), "a\nbb\nc\nd\n"),
            (Start::At(Position { file: 9, offset: 5 }), "c\nd\n"),
        ] {
            assert_eq!(rest(&mut reader(&folder, start).unwrap()), expected, "{start:?}");
        }
        let deleted = reader(&folder, Start::At(Position { file: 8, offset: 0 }));
        assert_eq!(deleted.err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_follower_misses_nothing_in_a_rotation_and_reports_a_gap() {
        let folder = sandbox(&[("stdout", "a")]);
        let rotate = |number: u64, last: &str, first: &str| {
            let current = folder.path().join("stdout");
            fs::write(&current, last).unwrap();
            fs::rename(&current, current.with_extension(number.to_string())).unwrap();
            fs::write(&current, first).unwrap();
        };
        let mut reader = reader(&folder, Start::Oldest).unwrap();
        assert_eq!(rest(&mut reader), "a");
        rotate(1, "ab", "c");
        rotate(2, "cd", "e");
        assert_eq!(rest(&mut reader), "bcde");
        (3..6).for_each(|number| rotate(number, "e", "e"));
        fs::remove_file(folder.path().join("stdout.4")).unwrap();
        assert!(reader.read().unwrap_err().to_string().contains("stdout.4 has been deleted"));
    }

    #[test]
    fn a_link_out_of_the_sandbox_is_not_followed() {
        let (folder, other) = (sandbox(&[]), sandbox(&[("secret", "x")]));
        std::os::unix::fs::symlink(other.path().join("secret"), folder.path().join("stdout"))
            .unwrap();
        assert_eq!(rest(&mut reader(&folder, Start::Oldest).unwrap()), "");
    }
}
