//! Finds a task by id or name.

use clap::Args;
use serde_json::Value;

use super::has_ended;
use crate::cli::client::Client;
use crate::cli::commands::framework;
use crate::cli::output::text;
use crate::exit::Failure;

/// Maximum number of tasks that an error lists.
const LISTED_MAX: usize = 5;

/// The arguments that name one task.
#[derive(Debug, Args)]
pub(crate) struct Selector {
    /// Task id or name, such as a service instance; a name means its live task, else its latest
    task: String,
    /// Look only in this framework (id, id suffix or name)
    #[arg(long)]
    framework: Option<String>,
}

impl Selector {
    /// Returns the task's entry in `/tasks`.
    pub(super) async fn find(&self, client: &mut Client) -> Result<Value, Failure> {
        choose(&all(client, self.framework.as_deref()).await?, &self.task).cloned()
    }

    /// Like `find`, but considers only tasks that have ended.
    pub(super) async fn find_ended(&self, client: &mut Client) -> Result<Value, Failure> {
        let mut tasks = all(client, self.framework.as_deref()).await?;
        choose(&tasks, &self.task).map(drop).or_else(|failure| match failure {
            Failure::Usage(_) => Ok(()),
            unknown => Err(unknown),
        })?;
        tasks.retain(has_ended);
        let none = |_| Failure::Refused(format!("no task '{}' has ended recently", self.task));
        choose(&tasks, &self.task).cloned().map_err(none)
    }
}

/// Returns the live and recently completed tasks of one framework or of all, oldest first.
pub(super) async fn all(client: &mut Client, owner: Option<&str>) -> Result<Vec<Value>, Failure> {
    let mut path = "/tasks?limit=-1&order=asc".to_owned();
    if let Some(name) = owner {
        let frameworks = framework::all(client).await?;
        let id = text(&framework::find(&frameworks, name)?["id"]);
        path = crate::cli::client::call::query(&path, [("framework_id", id.as_str())]);
    }
    let mut response = client.get(&path).await?;
    Ok(response["tasks"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

/// Chooses among tasks that are sorted oldest first. An id takes precedence over a name.
fn choose<'a>(tasks: &'a [Value], name: &str) -> Result<&'a Value, Failure> {
    let key = if tasks.iter().any(|task| task["id"] == name) { "id" } else { "name" };
    let matching = || tasks.iter().filter(|task| task[key] == name);
    let is_running = |task: &&Value| !has_ended(task) && task["state"] != "TASK_UNREACHABLE";
    let running: Vec<&Value> = matching().filter(is_running).collect();
    match running.as_slice() {
        [task] => Ok(task),
        [] => matching().next_back().ok_or_else(|| {
            Failure::Refused(format!("no task matches '{name}'; see: holdfast task list --all"))
        }),
        several => {
            let describe = |task: &&Value| {
                format!("{} of framework {}", text(&task["id"]), text(&task["framework_id"]))
            };
            let listed: Vec<String> = several.iter().take(LISTED_MAX).map(describe).collect();
            Err(Failure::Usage(format!(
                "'{name}' matches {} live tasks, such as {}; give an id or --framework",
                several.len(),
                listed.join(", ")
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_means_the_live_task_or_else_the_latest() {
        let tasks = [
            ("a.1", "a", "TASK_UNREACHABLE"),
            ("a.2", "a", "TASK_RUNNING"),
            ("a.3", "a", "TASK_FAILED"),
            ("b.1", "b", "TASK_FAILED"),
            ("b.2", "b", "TASK_KILLED"),
            ("c.1", "c", "TASK_RUNNING"),
            ("c.2", "c", "TASK_STAGING"),
            ("d.1", "b.1", "TASK_RUNNING"),
        ]
        .map(|(id, name, state)| json!({"id": id, "name": name, "state": state}));
        let found = |name| choose(&tasks, name).map(|task| text(&task["id"]));
        for (name, id) in [("a", "a.2"), ("a.3", "a.3"), ("b", "b.2"), ("b.1", "b.1")] {
            assert_eq!(found(name).unwrap(), id, "{name}");
        }
        assert!(matches!(found("c"), Err(Failure::Usage(text)) if text.contains("2 live tasks")));
        assert!(matches!(found("e"), Err(Failure::Refused(_))));
    }
}
