//! `holdfast task logs`. The agent joins the rotated files and follows the current one.
//!
//! After a broken connection, the command retries and continues at the same byte. If output is
//! rotated away before it is read, the command fails instead of skipping that output.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use client::query;
use futures::{StreamExt as _, stream};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use schema::mesos::Task;

use super::find::{Locator, fetch};
use crate::cli::client::Client;
use crate::cli::client::agent::AgentClient;
use crate::cli::output::{Pipe, cell};
use crate::exit::Failure;

/// Time for an agent to come back while its log is being read.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timeout of [`last_lines`].
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of bytes that [`last_lines`] keeps.
const LAST_LINES_BYTES_MAX: usize = 16 << 10;

/// Flags of `task logs`.
#[derive(Debug, Args)]
pub(crate) struct Logs {
    #[command(flatten)]
    task: Locator,
    #[command(flatten)]
    flags: LogFlags,
    /// Print standard output and standard error, each to the same stream of this command
    #[arg(long, conflicts_with = "stderr")]
    both: bool,
}

/// The flags that `task logs` and `service logs` share.
#[derive(Debug, Args)]
pub(crate) struct LogFlags {
    /// Keep printing new output until the task ends
    #[arg(short, long)]
    follow: bool,
    /// Print standard error instead of standard output
    #[arg(long)]
    stderr: bool,
    /// Print the output of this sidecar of an instance
    #[arg(long, value_name = "NAME")]
    sidecar: Option<String>,
    /// Start with the last LINES lines
    #[arg(short = 'n', long, value_name = "LINES")]
    tail: Option<u64>,
    /// Use the latest task of this name that has ended
    #[arg(short, long)]
    pub(crate) previous: bool,
}

impl LogFlags {
    pub(crate) fn query(&self) -> LogQuery<'_> {
        let stream = if self.stderr { Stream::Stderr } else { Stream::Stdout };
        LogQuery { sidecar: self.sidecar.as_deref(), stream, follow: self.follow, tail: self.tail }
    }
}

/// One of a process's two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Writes a task's output, unchanged, to this stream of the command. A slow reader blocks
    /// another thread, so that signals and heartbeats are still handled.
    pub(crate) async fn write(self, bytes: Bytes) -> Result<Pipe, Failure> {
        let write = move || match self {
            Self::Stdout => io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush()),
            Self::Stderr => io::stderr().write_all(&bytes),
        };
        match tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => Ok(Pipe::Open),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Pipe::Closed),
            Err(error) => Err(Failure::Refused(format!("cannot write the output: {error}"))),
        }
    }
}

/// A request for a task's output.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogQuery<'a> {
    pub(crate) sidecar: Option<&'a str>,
    pub(crate) stream: Stream,
    pub(crate) follow: bool,
    pub(crate) tail: Option<u64>,
}

impl LogQuery<'_> {
    fn request(self, agent: &AgentClient, task: &Task, from: Option<Position>) -> RequestBuilder {
        let stream = if self.stream == Stream::Stderr { "stderr" } else { "stdout" };
        let (from, start) = match (from, self.tail) {
            (Some((file, offset)), _) => ("position", format!("{file}:{offset}")),
            (None, lines) => ("tail", cell(&lines)),
        };
        let follow = self.follow.to_string();
        let options = [("stream", stream), ("follow", &follow), (from, &start)];
        let pairs = task
            .log_query()
            .into_iter()
            .chain(options)
            .chain(self.sidecar.map(|name| ("sidecar", name)));
        let path = query(Task::LOG_PATH, pairs.filter(|(_, value)| !value.is_empty()));
        agent.request(Method::GET, &path)
    }

    async fn open(self, agent: &AgentClient, task: &Task) -> Result<Response, Failure> {
        agent.send(self.request(agent, task, None)).await.map_err(super::explain_old_agent)
    }

    /// Prints the output until it ends or the reader goes away. Resumes after an agent restart.
    pub(crate) async fn print(
        self,
        agent: &AgentClient,
        task: &Task,
        to: Stream,
    ) -> Result<Pipe, Failure> {
        self.print_with(agent, task, to, |chunk| chunk).await
    }

    /// Like [`Self::print`], and passes each chunk through `format`.
    pub(crate) async fn print_with(
        self,
        agent: &AgentClient,
        task: &Task,
        to: Stream,
        mut format: impl FnMut(Bytes) -> Bytes,
    ) -> Result<Pipe, Failure> {
        let mut response = self.open(agent, task).await?;
        let (file, mut offset) = position(&response)
            .ok_or_else(|| Failure::Refused("the agent sends no log position".to_owned()))?;
        let mut broke_at = None;
        loop {
            let error = match response.chunk().await {
                Ok(None) => return Ok(Pipe::Open),
                Ok(Some(chunk)) => {
                    (offset, broke_at) = (offset + chunk.len() as u64, None);
                    if to.write(format(chunk)).await? == Pipe::Closed {
                        return Ok(Pipe::Closed);
                    }
                    continue;
                }
                Err(error) => error,
            };
            let incomplete = |cause: Failure| {
                Failure::Refused(format!("the output is incomplete: {}", cause.text()))
            };
            let start = *broke_at.get_or_insert_with(Instant::now);
            response = loop {
                if start.elapsed() >= RESUME_TIMEOUT {
                    return Err(incomplete(agent.failure(&error)));
                }
                tokio::time::sleep(RETRY_DELAY).await;
                match self.request(agent, task, Some((file, offset))).send().await {
                    Ok(answer) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => {
                        break agent.check(answer).await.map_err(incomplete)?;
                    }
                    Ok(_) | Err(_) => {}
                }
            };
            // A silent task gives no other sign that the new stream works.
            broke_at = broke_at.filter(|_| !self.follow);
        }
    }
}

/// The number of a log file, and an offset from its start.
type Position = (u64, u64);

fn position(response: &Response) -> Option<Position> {
    let header = response.headers().get("holdfast-log-position")?.to_str().ok()?;
    let (file, offset) = header.split_once(':')?;
    file.parse().ok().zip(offset.parse().ok())
}

/// Runs `task logs`.
pub(super) async fn run(client: &mut Client, logs: Logs) -> Result<(), Failure> {
    let (task, agent) = logs.task.locate(client, logs.flags.previous).await.0?;
    let query = logs.flags.query();
    let errors =
        logs.both.then_some((LogQuery { stream: Stream::Stderr, ..query }, Stream::Stderr));
    let all = [(query, Stream::Stdout)].into_iter().chain(errors);
    let all = all.map(|(query, to)| query.print(&agent, &task, to));
    // Without --follow, standard error comes last, where a long output cannot push it out of sight.
    let mut all = stream::iter(all).buffer_unordered(if query.follow { 2 } else { 1 });
    while all.next().await.transpose()? == Some(Pipe::Open) {}
    Ok(())
}

/// Returns the last lines of a task's output, unescaped.
pub(crate) async fn last_lines(
    client: &mut Client,
    task_id: &str,
    stream: Stream,
    lines: u64,
) -> Result<Vec<String>, Failure> {
    let Some(task) = fetch(client, &[("task_id", task_id)]).await?.into_iter().next() else {
        return Err(Failure::Refused(format!("the masters no longer know task {task_id}")));
    };
    let agent = client.agent(&task.slave_id).await?;
    let read = async {
        let request = LogQuery { sidecar: None, stream, follow: false, tail: Some(lines) };
        let mut response = request.open(&agent, &task).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| agent.failure(&error))? {
            bytes.extend_from_slice(&chunk);
            bytes.drain(..bytes.len().saturating_sub(LAST_LINES_BYTES_MAX));
        }
        Ok(String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect())
    };
    tokio::time::timeout(LAST_LINES_TIMEOUT, read).await.unwrap_or_else(|_| {
        let seconds = LAST_LINES_TIMEOUT.as_secs();
        Err(Failure::Refused(format!("the agent did not send the log within {seconds} s")))
    })
}
