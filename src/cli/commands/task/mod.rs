//! `holdfast task list|inspect|kill|logs|exec`. The last two talk to the task's agent.
//!
//! - `find.rs`: finds a task by id or name
//! - `logs.rs`: prints and follows its output
//! - `exec.rs`: runs a command inside it

mod exec;
mod find;
pub(super) mod logs;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::find::Selector;
use crate::cli::client::Client;
use crate::cli::client::call::query;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{self, Mutation};
use crate::cli::output::{Output, Screen, print, print_data, print_line, table, text, time};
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

/// Returns whether a task or a status has a terminal state.
pub(crate) fn has_ended(task: &Value) -> bool {
    TERMINAL_STATES.contains(&task["state"].as_str().unwrap_or_default())
}

/// Replaces the answers that an agent of the previous release gives to logs and exec.
fn explain_old_agent(failure: Failure) -> Failure {
    if failure.text() == "Not Found (404)" || failure.text().ends_with("is not supported (501)") {
        return Failure::Refused("the task's agent is too old for this; upgrade it".to_owned());
    }
    failure
}

async fn kill(client: &mut Client, output: Output, flags: &Kill) -> Result<(), Failure> {
    let task = flags.task.find(client).await?;
    let (id, framework_id) = (text(&task["id"]), text(&task["framework_id"]));
    if has_ended(&task) {
        return Err(Failure::Conflict(format!("task {id} is already {}", state(&task))));
    }
    let grace = flags.grace.map(|grace| format!("{}ms", grace.as_millis()));
    let body = json!({"framework_id": framework_id, "task_id": id, "grace": grace});
    client.execute(&flags.mutation.call("/api/v1/tasks/kill", &body)).await?;
    let state = match flags.mutation.wait_timeout() {
        _ if flags.mutation.is_dry_run() => "would be killed",
        None => "is being killed",
        Some(timeout) => {
            wait_for_end(client, &framework_id, &id, timeout).await?;
            "has ended"
        }
    };
    if output.is_data() {
        print_data(output, &json!({"framework_id": framework_id, "task_id": id, "state": state}))
    } else {
        print_line(&format!("task {id} {state}"))
    }
}

async fn wait_for_end(
    client: &mut Client,
    framework_id: &str,
    id: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let path = query("/tasks", [("framework_id", framework_id), ("task_id", id)]);
    let start = Instant::now();
    while client.get(&path).await?["tasks"].as_array().is_some_and(|all| !all.iter().all(has_ended))
    {
        if start.elapsed() >= timeout {
            return Err(Failure::Unknown(format!(
                "task {id} has not ended within {timeout:?}; the kill is repeated until it does"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn inspect(client: &mut Client, output: Output, task: &Selector) -> Result<(), Failure> {
    let mut task = task.find(client).await?;
    // Only the v1 API has the reason and message of a status.
    let response = client.read_call(&json!({"type": "GET_TASKS"})).await?;
    let lists = response["get_tasks"].as_object().into_iter().flat_map(|lists| lists.values());
    let found = lists.filter_map(Value::as_array).flatten().rfind(|other| {
        other["task_id"]["value"] == task["id"]
            && other["framework_id"]["value"] == task["framework_id"]
            && other["state"] == task["state"]
    });
    let found = found.unwrap_or(&Value::Null);
    for key in ["reason", "message"] {
        task[key] = found["statuses"][0][key].clone();
    }
    let resources = found["resources"].as_array().into_iter().flatten();
    let volumes = resources.filter(|resource| resource["disk"]["persistence"].is_object());
    task["volumes"] = volumes
        .map(|volume| {
            let disk = &volume["disk"];
            json!({"id": disk["persistence"]["id"], "path": disk["volume"]["container_path"]})
        })
        .collect();
    if output.is_data() {
        return print_data(output, &task);
    }
    print(&table::render_fields(&fields(&task), Screen::of_output()))
}

/// Returns the fields of `task inspect` that have a value.
fn fields(task: &Value) -> Vec<[String; 2]> {
    let (status, container) = (&task["statuses"][0], &task["container"]);
    let names = HEADERS.iter().map(|header| header.to_lowercase());
    let mut fields: Vec<[String; 2]> = names.zip(cells(task)).map(Into::into).collect();
    let others = [
        ("healthy", &status["healthy"]),
        ("reason", &task["reason"]),
        ("message", &task["message"]),
        ("container", &status["container_status"]["container_id"]["value"]),
        ("image", &container["docker"]["image"]),
        ("image", &container["mesos"]["image"]["docker"]["name"]),
    ];
    fields.extend(others.map(|(name, value)| [name.to_owned(), text(value)]));
    fields.push(["limits".to_owned(), resource::summary(&task["limits"])]);
    for volume in task["volumes"].as_array().into_iter().flatten() {
        let place = format!("{} at {}", text(&volume["id"]), text(&volume["path"]));
        fields.push(["volume".to_owned(), place]);
    }
    for label in task["labels"].as_array().into_iter().flatten() {
        let pair = format!("{}={}", text(&label["key"]), text(&label["value"]));
        fields.push(["label".to_owned(), pair]);
    }
    fields.retain(|[_, value]| !value.is_empty());
    fields
}

/// `TASK_RUNNING` as `RUNNING`.
fn state(task: &Value) -> &str {
    let state = task["state"].as_str().unwrap_or_default();
    state.strip_prefix("TASK_").unwrap_or(state)
}

const HEADERS: [&str; 10] =
    ["ID", "STATE", "FRAMEWORK", "AGENT", "RESOURCES", "NAME", "ROLE", "EXECUTOR", "USER", "SINCE"];

fn cells(task: &Value) -> Vec<String> {
    vec![
        text(&task["id"]),
        state(task).to_owned(),
        text(&task["framework_id"]),
        text(&task["slave_id"]),
        resource::summary(&task["resources"]),
        text(&task["name"]),
        text(&task["role"]),
        text(&task["executor_id"]),
        text(&task["user"]),
        time::date(&task["statuses"][0]["timestamp"]),
    ]
}

fn list(tasks: &[Value]) -> Listing {
    let rows = tasks.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 5, rows, json: json!(tasks) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row() {
        let task = json!({"id": "t1", "state": "TASK_RUNNING", "framework_id": "c-0001",
            "slave_id": "c-S0", "resources": {"cpus": 1.0, "disk": 0.0}, "statuses": []});
        let listing = list(&[task]);
        assert_eq!(listing.rows[0][..5], ["t1", "RUNNING", "c-0001", "c-S0", "cpus 1"]);
        assert_eq!(listing.rows[0].len(), HEADERS.len());
        assert_eq!(listing.rows[0][9], "");
    }
}
