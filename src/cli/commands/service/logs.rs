//! `service logs`: finds the task of each instance, and prints its output as `task logs` does.
//!
//! With `--follow`, it does not continue with the tasks that replace those of the instances.

use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, stream};
use schema::InstanceStatus;
use schema::mesos::{Raw, Task};

use crate::cli::client::Client;
use crate::cli::client::agent::AgentClient;
use crate::cli::commands::task::logs::{LogFlags, Stream};
use crate::cli::commands::task::{find, has_ended};
use crate::cli::output::{Pipe, human, print_warnings};
use crate::exit::{Failure, with_code};

/// Maximum number of followed instances: half of the streams that an agent serves.
const FOLLOWED_MAX: usize = 64;
/// A longer line is split if it needs a prefix.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The arguments of `service logs`.
#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// Name of the service or of one instance
    #[arg(value_parser = super::name, value_name = "NAME")]
    service: String,
    #[command(flatten)]
    flags: LogFlags,
}

/// The log of one instance.
struct Source {
    task: Raw<Task>,
    agent: Result<AgentClient, Failure>,
    has_prefix: bool,
}

impl Logs {
    pub(super) async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let read = async |client: &mut Client| self.sources(client).await;
        let sources = Box::pin(client.read_or_stale(read)).await.0?;
        let (name, count) = (&self.service, sources.len());
        let concurrent = if self.flags.query().follow { count } else { 1 };
        if concurrent > FOLLOWED_MAX {
            return Err(Failure::Usage(format!(
                "service {name} has {count} instances, and --follow reads at most \
                 {FOLLOWED_MAX}; name one instance"
            )));
        }
        let logs = sources.iter().map(async |it| (&it.task.name, self.print(it).await));
        let mut logs = stream::iter(logs).buffer_unordered(concurrent);
        let mut has_failed = false;
        while let Some((instance, result)) = logs.next().await {
            match result {
                Ok(Pipe::Open) => {}
                Ok(Pipe::Closed) => break,
                // An unreachable agent must not hide the output of the other instances.
                Err(failure) => {
                    Failure::Refused(format!("{instance}: {}", failure.text())).report();
                    has_failed = true;
                }
            }
        }
        with_code(has_failed.into())
    }

    /// Returns at least one log. Instances that have no task are left out.
    async fn sources(&self, client: &mut Client) -> Result<Vec<Source>, Failure> {
        let name = &self.service;
        let mut service = super::show::find(client, name).await?.value;
        service.instances.retain(|it| service.name == *name || it.name == *name);
        let query = [("limit", "-1"), ("order", "asc"), ("framework_id", &service.framework_id)];
        let tasks = find::fetch(client, &query).await?;
        let (mut sources, has_prefix) = (Vec::new(), service.instances.len() > 1);
        for task in service.instances.iter().filter_map(|it| self.task_of(it, &tasks)) {
            let agent = match client.agent(&task.slave_id).await {
                Err(failure @ Failure::NoLeader(_)) => return Err(failure),
                agent => agent,
            };
            sources.push(Source { task: task.clone(), agent, has_prefix });
        }
        if sources.is_empty() {
            let verb = if self.flags.previous { "ended" } else { "run" };
            return Err(Failure::Refused(format!(
                "no task of {name} has {verb} recently; see: holdfast service inspect {name}"
            )));
        }
        Ok(sources)
    }

    /// Chooses the instance's current task, or else its latest. `tasks` are sorted oldest first.
    fn task_of<'a>(
        &self,
        instance: &InstanceStatus,
        tasks: &'a [Raw<Task>],
    ) -> Option<&'a Raw<Task>> {
        let mut own = tasks.iter().filter(|it| it.name == instance.name);
        let ended = own.clone().rfind(|it| has_ended(it));
        if self.flags.previous {
            return ended;
        }
        let current = own.find(|it| Some(&it.id) == instance.task_id.as_ref());
        // In a crash loop, a task that is being launched has no output yet.
        let is_empty = current.is_some_and(|it| it.state == "TASK_STAGING");
        if is_empty && !self.flags.query().follow { ended.or(current) } else { current.or(ended) }
    }

    async fn print(&self, Source { task, agent, has_prefix }: &Source) -> Result<Pipe, Failure> {
        let (agent, query) = (agent.clone()?, self.flags.query());
        if has_ended(task) && !self.flags.previous {
            let hint = match query.stream {
                Stream::Stdout => "; --stderr prints its standard error",
                Stream::Stderr => "",
            };
            let state = human::state(&task.state);
            print_warnings(&[format!("task {} has ended ({state}){hint}", task.id)]);
        }
        if !has_prefix {
            return query.print(&agent, task, Stream::Stdout).await;
        }
        let mut lines = Lines { instance: &task.name, partial: Vec::new() };
        let result = query.print_with(&agent, task, Stream::Stdout, |it| lines.push(&it)).await;
        if !lines.partial.is_empty() {
            Stream::Stdout.write(lines.push(b"\n")).await?;
        }
        result
    }
}

/// Buffers an instance's output into whole lines, so that those of two instances do not mix.
struct Lines<'a> {
    instance: &'a str,
    partial: Vec<u8>,
}

impl Lines<'_> {
    /// Returns the lines that `chunk` completes, each after the name of the instance.
    fn push(&mut self, chunk: &[u8]) -> Bytes {
        let mut lines = Vec::new();
        for &byte in chunk {
            if byte == b'\n' || self.partial.len() == LINE_BYTES_MAX {
                lines.extend([self.instance.as_bytes(), b" | ", &self.partial, b"\n"].concat());
                self.partial.clear();
            }
            if byte != b'\n' {
                self.partial.push(byte);
            }
        }
        lines.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole_and_bounded() {
        let mut lines = Lines { instance: "s-0", partial: Vec::new() };
        assert_eq!(lines.push(b"a\n\nb"), "s-0 | a\ns-0 | \n");
        assert_eq!(lines.push(b"c\n"), "s-0 | bc\n");
        let long = "x".repeat(LINE_BYTES_MAX);
        assert_eq!(lines.push(long.as_bytes()), "");
        assert_eq!(lines.push(b"y\n"), format!("s-0 | {long}\ns-0 | y\n"));
    }
}
