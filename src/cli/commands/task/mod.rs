//! `holdfast task list|inspect|kill|logs|exec`. The last two talk to the task's agent.
//!
//! - `find.rs`: finds a task by id or name
//! - `logs.rs`: prints and follows its output
//! - `exec.rs`: runs a command inside it

mod exec;
pub(super) mod find;
pub(super) mod logs;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use prost::Message as _;
use proto::mesos::v1;
use proto::mesos::v1::master::{Call, Response, call::Type};
use schema::mesos::{Raw, Task};
use schema::{KillTask, routes};
use serde_json::json;

use self::find::Selector;
use crate::cli::client::Client;
use crate::cli::client::call;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{self, Mutation};
use crate::cli::output::{
    Output, Screen, cell, human, print, print_data, print_result, row, table, time,
};
use crate::cli::resource;
use crate::exit::Failure;

/// Time between checks of `task kill --wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The terminal task states.
const TERMINAL_STATES: [&str; 8] = [
    "TASK_FINISHED",
    "TASK_FAILED",
    "TASK_KILLED",
    "TASK_ERROR",
    "TASK_LOST",
    "TASK_DROPPED",
    "TASK_GONE",
    "TASK_GONE_BY_OPERATOR",
];

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the tasks
    #[command(after_help = "Example: holdfast task list --framework 0001")]
    List {
        /// Only tasks of this framework (id, id suffix or name)
        #[arg(long)]
        framework: Option<String>,
        /// Include recently completed tasks
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one task with its volumes and latest status
    #[command(after_help = "Example: holdfast task inspect cache-0")]
    Inspect(Selector),
    /// Print a task's output, including rotated files
    #[command(after_help = "Example: holdfast task logs -f cache-0")]
    Logs(logs::Logs),
    /// Run a command inside a running task, and exit with its exit code
    #[command(after_help = "Example: holdfast task exec -it cache-0 -- sh")]
    Exec(exec::Exec),
    /// Kill a task of any framework; with --wait, wait until it has ended
    #[command(after_help = "Example: holdfast task kill cache-0 --wait")]
    Kill(Kill),
}

/// Flags of `task kill`.
#[derive(Debug, Args)]
pub(crate) struct Kill {
    #[command(flatten)]
    task: Selector,
    /// Time between SIGTERM and SIGKILL [default: the task's kill policy]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    grace: Option<Duration>,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List { framework, all, view } => {
            let fetch = async |client: &mut Client| {
                let mut tasks = find::all(client, framework.as_deref()).await?;
                tasks.retain(|task| all || !has_ended(task));
                Ok(list(&tasks))
            };
            view.show(client, output, fetch).await
        }
        Command::Inspect(task) => inspect(client, output, &task).await,
        Command::Logs(logs) => logs::run(client, logs).await,
        Command::Exec(exec) => exec::run(client, exec).await,
        Command::Kill(flags) => kill(client, output, &flags).await,
    }
}

pub(super) fn has_ended(task: &Task) -> bool {
    TERMINAL_STATES.contains(&task.state.as_str())
}

/// Replaces the answers that an agent of the previous release gives to logs and exec.
fn explain_old_agent(failure: Failure) -> Failure {
    if failure.text() == "Not Found (404)" || failure.text().ends_with("is not supported (501)") {
        return Failure::Refused("the task's agent is too old for this; upgrade it".to_owned());
    }
    failure
}

async fn kill(client: &mut Client, output: Output, flags: &Kill) -> Result<(), Failure> {
    let found = flags.task.find(client).await.and_then(|task| {
        if has_ended(&task) {
            let state = human::state(&task.state);
            return Err(Failure::Conflict(format!("task {} is already {state}", task.id)));
        }
        Ok((task.value.framework_id, task.value.id))
    });
    let (framework_id, id) = client.recall("task", found).await?;
    let grace = flags.grace.map(mutation::millis);
    let body = KillTask { framework_id: framework_id.clone(), task_id: id.clone(), grace };
    flags.mutation.submit(client, routes::kill_task(&body)).await?;
    let state = match flags.mutation.wait_timeout() {
        _ if flags.mutation.is_dry_run() => "would be killed",
        None => "is being killed",
        Some(timeout) => {
            wait_for_end(client, &framework_id, &id, timeout).await?;
            "has ended"
        }
    };
    let data = json!({"framework_id": framework_id, "task_id": id, "state": state});
    print_result(output, &data, &format!("task {id} {state}"))
}

async fn wait_for_end(
    client: &mut Client,
    framework_id: &str,
    id: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let start = Instant::now();
    let query = [("task_id", id), ("framework_id", framework_id)];
    while !find::fetch(client, &query).await?.iter().all(|it| has_ended(it)) {
        if start.elapsed() >= timeout {
            return Err(Failure::Unknown(format!(
                "task {id} has not ended within {timeout:?}; the kill is repeated until it does"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns a task as the v1 API has it, with its volumes and the reason and message of its status.
async fn details(client: &mut Client, task: &Task) -> Result<v1::Task, Failure> {
    let call = call::encode(Type::GetTasks, Call::default());
    let request = client::Request::from(call).read_only().header("accept", exec::PROTOBUF);
    let response = Response::decode(client.execute(request).await?.body)
        .map_err(|error| Failure::Refused(format!("cannot decode the tasks: {error}")))?;
    let all = response.get_tasks.unwrap_or_default();
    let found =
        [all.completed_tasks, all.tasks, all.unreachable_tasks].into_iter().flatten().rfind(|it| {
            it.task_id.value == task.id
                && it.framework_id.value == task.framework_id
                && it.state().as_str_name() == task.state
        });
    Ok(found.unwrap_or_default())
}

async fn inspect(client: &mut Client, output: Output, task: &Selector) -> Result<(), Failure> {
    let mut task = task.find(client).await?;
    let v1::Task { statuses, resources, container, .. } = details(client, &task).await?;
    let status = statuses.into_iter().next().unwrap_or_default();
    let reason = status
        .reason
        .and_then(|it| Some(v1::task_status::Reason::try_from(it).ok()?.as_str_name()));
    let disks = resources.into_iter().filter_map(|it| it.disk);
    let volumes = disks.filter_map(|it| Some((it.persistence?.id, it.volume?.container_path)));
    if output.is_data() {
        (task.json["reason"], task.json["message"]) = (json!(reason), json!(status.message));
        task.json["volumes"] = volumes.map(|(id, path)| json!({"id": id, "path": path})).collect();
        return print_data(output, &task.json);
    }
    let v1::ContainerInfo { docker, mesos, .. } = container.unwrap_or_default();
    let image = docker.map(|it| it.image).or_else(|| Some(mesos?.image?.docker?.name));
    let mut more = vec![
        ("healthy", cell(&task.statuses.first().and_then(|it| it.healthy))),
        ("reason", cell(&reason)),
        ("message", human::list(&status.message)),
        ("container", cell(&task.container_id().map(|it| &it.value))),
        ("image", cell(&image)),
        ("limits", resource::summary(&task.limits)),
    ];
    more.extend(volumes.map(|(id, path)| ("volume", format!("{id} at {path}"))));
    more.extend(task.labels.iter().map(|it| ("label", format!("{}={}", it.key, cell(&it.value)))));
    let mut fields = list(&[task]).fields();
    fields.extend(more.into_iter().map(|(name, value)| [name.to_owned(), value]));
    fields.retain(|[_, value]| !value.is_empty());
    print(&table::render_fields(&fields, Screen::of_output()))
}

fn list(tasks: &[Raw<Task>]) -> Listing {
    let rows = tasks.iter().map(|it| {
        let Task { id, framework_id, slave_id, name, role, executor_id, user, .. } = &it.value;
        let resources = resource::summary(&it.resources);
        let since = time::date(it.statuses.first().map(|status| status.timestamp));
        row![id, it.state, framework_id, slave_id, resources, name, role, executor_id, user, since]
    });
    let columns = "ID, STATE, FRAMEWORK, AGENT, RESOURCES | NAME, ROLE, EXECUTOR, USER, SINCE";
    Listing::new(columns, rows, json!(tasks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_row() {
        let task = json!({"id": "t1", "state": "TASK_RUNNING", "framework_id": "c-0001",
            "slave_id": "c-S0", "resources": {"cpus": 1.0, "disk": 0.0}, "statuses": []});
        let listing = list(&[parsed(task)]);
        assert_eq!(listing.rows[0][..5], ["t1", "running", "c-0001", "c-S0", "cpus 1"]);
        assert_eq!(listing.rows[0].len(), listing.headers.len());
        assert_eq!(listing.rows[0][9], "");
    }
}
