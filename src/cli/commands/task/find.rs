//! Finds a task by id or name.

use clap::Args;
use reqwest::Method;
use schema::mesos::{Raw, Task, Tasks};
use schema::routes;
use serde_json::Value;

use super::has_ended;
use crate::cli::client::Client;
use crate::cli::client::agent::AgentClient;
use crate::cli::commands::framework;
use crate::exit::{DETAIL_INDENT, Failure};

/// Maximum number of tasks that an error lists.
const LISTED_MAX: usize = 5;

/// The arguments that name one task.
#[derive(Debug, Args)]
pub(crate) struct Selector {
    /// Task id or name, such as a service instance; a name means its live task, else its latest
    pub(super) task: String,
    /// Look only in this framework (id, id suffix or name)
    #[arg(long)]
    pub(super) framework: Option<String>,
}

impl Selector {
    /// Returns the task's entry in `/tasks`.
    pub(super) async fn find(&self, client: &mut Client) -> Result<Raw<Task>, Failure> {
        choose(&self.candidates(client).await?, &self.task).cloned()
    }

    /// Leaves out the task that a recovered or replaced instance still has on an absent agent.
    async fn candidates(&self, client: &mut Client) -> Result<Vec<Raw<Task>>, Failure> {
        let mut tasks = all(client, self.framework.as_deref()).await?;
        if matches!(choose(&tasks, &self.task), Err(Failure::Usage(_)))
            && let Some((name, _)) = self.task.rsplit_once('-')
            && let Ok(service) = client.get(routes::get_service(name)).await
        {
            let current: Vec<_> = service.instances.iter().flat_map(|it| &it.task_id).collect();
            tasks.retain(|it| {
                it.framework_id != service.framework_id
                    || has_ended(it)
                    || current.contains(&&it.id)
            });
        }
        Ok(tasks)
    }
}

/// The arguments of a command that needs only the task's agent, and so works without a leader.
#[derive(Debug, Args)]
pub(super) struct Locator {
    #[command(flatten)]
    pub(super) selector: Selector,
    /// Ask this agent for the task, which needs no master
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "framework")]
    agent_address: Option<String>,
}

impl Locator {
    /// Returns the task and its agent, and whether that result is not the leader's.
    pub(super) async fn locate(
        &self,
        client: &mut Client,
        only_ended: bool,
    ) -> (Result<(Raw<Task>, AgentClient), Failure>, bool) {
        let name = &self.selector.task;
        let pick = |tasks: Vec<Raw<Task>>| {
            if only_ended { choose_ended(tasks, name) } else { choose(&tasks, name).cloned() }
        };
        if let Some(address) = &self.agent_address {
            if Box::pin(client.is_gone_at(address)).await {
                let text = format!("the agent at {address} is gone, so it gets no credential");
                return (Err(Failure::Refused(text)), true);
            }
            let agent = client.agent_at(address);
            return (of_agent(&agent).await.and_then(pick).map(|task| (task, agent)), true);
        }
        let read = async |client: &mut Client| {
            let task = pick(self.selector.candidates(client).await?)?;
            client.agent(&task.slave_id).await.map(|agent| (task, agent))
        };
        match Box::pin(client.read_or_stale(read)).await {
            (Err(Failure::NoLeader(text)), is_stale) => {
                let hint = "next: name the task's agent with --agent-address HOST:PORT";
                (Err(Failure::NoLeader(format!("{text}\n{DETAIL_INDENT}{hint}"))), is_stale)
            }
            other => other,
        }
    }
}

/// Returns the tasks in an agent's `/state`, the completed ones first.
async fn of_agent(agent: &AgentClient) -> Result<Vec<Raw<Task>>, Failure> {
    fn both<'a>(parent: &'a Value, key: &str) -> Vec<&'a Value> {
        let lists = [&parent[format!("completed_{key}")], &parent[key]];
        lists.into_iter().filter_map(Value::as_array).flatten().collect()
    }
    let body = agent.send(agent.request(Method::GET, "/state")).await?.bytes().await;
    let state = serde_json::from_slice::<Value>(&body.map_err(|error| agent.failure(&error))?);
    let tasks = state.and_then(|state| {
        let executors = both(&state, "frameworks").into_iter().flat_map(|it| both(it, "executors"));
        executors.flat_map(|it| both(it, "tasks")).cloned().map(serde_json::from_value).collect()
    });
    tasks.map_err(|error| Failure::Refused(format!("cannot read the agent's state: {error}")))
}

/// Like `choose`, but considers only tasks that have ended.
fn choose_ended(mut tasks: Vec<Raw<Task>>, name: &str) -> Result<Raw<Task>, Failure> {
    choose(&tasks, name).map(drop).or_else(|failure| match failure {
        Failure::Usage(_) => Ok(()),
        unknown => Err(unknown),
    })?;
    tasks.retain(|task| has_ended(task));
    let none = |_| Failure::Refused(format!("no task '{name}' has ended recently"));
    choose(&tasks, name).cloned().map_err(none)
}

/// Returns the live and recently completed tasks of one framework or of all, oldest first.
pub(super) async fn all(
    client: &mut Client,
    owner: Option<&str>,
) -> Result<Vec<Raw<Task>>, Failure> {
    let owner = match owner {
        Some(name) => Some(framework::id(client, name).await?),
        None => None,
    };
    let owner = owner.as_deref().map(|id| ("framework_id", id));
    fetch(client, &[&[("limit", "-1"), ("order", "asc")][..], owner.as_slice()].concat()).await
}

pub(crate) async fn fetch(
    client: &mut Client,
    query: &[(&str, &str)],
) -> Result<Vec<Raw<Task>>, Failure> {
    Ok(client.get_path::<Tasks>(&client::query(Tasks::PATH, query.iter().copied())).await?.tasks)
}

/// Chooses among tasks that are sorted oldest first. An id takes precedence over a name.
fn choose<'a>(tasks: &'a [Raw<Task>], name: &str) -> Result<&'a Raw<Task>, Failure> {
    let is_id = tasks.iter().any(|task| task.id == name);
    let matching = || tasks.iter().filter(|task| name == if is_id { &task.id } else { &task.name });
    let running: Vec<_> =
        matching().filter(|it| !has_ended(it) && it.state != "TASK_UNREACHABLE").collect();
    match running.as_slice() {
        [task] => Ok(task),
        [] => matching().next_back().ok_or_else(|| {
            Failure::Refused(format!("no task matches '{name}'; see: holdfast task list --all"))
        }),
        several => {
            let describe = |it: &&Raw<Task>| format!("{} of framework {}", it.id, it.framework_id);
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
    use crate::cli::tests::parsed;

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
        .map(|(id, name, state)| parsed(json!({"id": id, "name": name, "state": state})));
        let found = |name| choose(&tasks, name).map(|task| task.id.clone());
        for (name, id) in [("a", "a.2"), ("a.3", "a.3"), ("b", "b.2"), ("b.1", "b.1")] {
            assert_eq!(found(name).unwrap(), id, "{name}");
        }
        assert!(matches!(found("c"), Err(Failure::Usage(text)) if text.contains("2 live tasks")));
        assert!(matches!(found("e"), Err(Failure::Refused(_))));
    }
}
