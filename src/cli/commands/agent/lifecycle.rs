//! `holdfast agent drain|deactivate|reactivate|gone|set-principal`: commands about a whole agent.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{PATH, find, id, registry_entries};
use crate::cli::client::Client;
use crate::cli::client::call::{Key, MutatingCall};
use crate::cli::commands::volume::moves;
use crate::cli::mutation::{Mutation, confirm, duration, show_dry_run};
use crate::cli::output::{Output, print_data, print_line, text};
use crate::cli::resource;
use crate::exit::Failure;
use crate::progress::Progress;

/// Polling interval while waiting for a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Flags of every command about an agent.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Agent id, id suffix (such as S0) or hostname
    agent: String,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `agent gone`.
#[derive(Debug, Args)]
pub(crate) struct Gone {
    #[command(flatten)]
    change: Change,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Flags of `agent drain`.
#[derive(Debug, Args)]
#[command(mut_arg("wait", |wait| {
    wait.help("With a bare --wait, wait until the agent is drained")
        .hide_possible_values(true)
        .hide_default_value(true)
}))]
#[command(mut_arg("timeout", |timeout| timeout.default_value("10mins")))]
pub(crate) struct Drain {
    #[command(flatten)]
    change: Change,
    /// Upper limit for each task's kill grace period [default: the task's kill policy]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_grace_period: Option<Duration>,
    /// First move the instances of services to other agents, one at a time, with their volumes
    #[arg(long)]
    move_volumes: bool,
    #[command(flatten)]
    copy: moves::CopyFlags,
    /// Permanently remove the agent once it is drained
    #[arg(long)]
    mark_gone: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Flags of `agent set-principal`.
#[derive(Debug, Args)]
pub(crate) struct SetPrincipal {
    #[command(flatten)]
    change: Change,
    /// The principal in the agent's new --credential
    #[arg(required_unless_present = "none")]
    principal: Option<String>,
    /// Remove the binding; the agent is bound again when it next authenticates
    #[arg(long, conflicts_with = "principal")]
    none: bool,
}

pub(super) async fn set_principal(
    client: &mut Client,
    output: Output,
    command: SetPrincipal,
) -> Result<(), Failure> {
    let SetPrincipal { change: Change { agent: name, mutation }, principal, none: _ } = command;
    let agents = registry_entries(client).await?;
    // A forgotten agent is not listed, but keeps its binding: it goes by its full id.
    let id = match find(&agents, &name) {
        Err(_) if name.contains("-S") => name.as_str(),
        found => id(found?)?,
    };
    let (path, body) = (format!("{PATH}/{id}/principal"), json!({"principal": principal}));
    let call = MutatingCall { wait: Duration::ZERO, ..mutation.call(&path, &body) };
    let accepted = client.execute(&call).await?;
    match (mutation.is_dry_run(), output.is_data(), &principal) {
        (true, _, _) => show_dry_run(&accepted.body.unwrap_or_default(), output),
        (false, true, _) => print_data(output, &json!({"agent_id": id, "principal": principal})),
        (false, false, Some(name)) => {
            print_line(&format!("agent {id} belongs to principal {name}"))
        }
        (false, false, None) => print_line(&format!("agent {id} belongs to no principal")),
    }
}

pub(super) async fn gone(
    client: &mut Client,
    output: Output,
    command: Gone,
) -> Result<(), Failure> {
    let agent = find_agent(client, &command.change.agent).await?;
    if !(command.yes || command.change.mutation.is_dry_run()) {
        confirm(&format!(
            "Permanently remove agent {}, {}?",
            text(&agent["id"]),
            describe_loss(&agent)?
        ))?;
    }
    command
        .change
        .execute(client, Some(output), &agent, "MARK_AGENT_GONE", agent_id_body(&agent), "gone")
        .await
}

pub(super) async fn deactivate(
    client: &mut Client,
    output: Output,
    change: Change,
) -> Result<(), Failure> {
    let agent = find_agent(client, &change.agent).await?;
    let body = agent_id_body(&agent);
    change.execute(client, Some(output), &agent, "DEACTIVATE_AGENT", body, "deactivated").await
}

pub(super) async fn reactivate(
    client: &mut Client,
    output: Output,
    change: Change,
) -> Result<(), Failure> {
    let agent = find_agent(client, &change.agent).await?;
    let body = agent_id_body(&agent);
    change.execute(client, Some(output), &agent, "REACTIVATE_AGENT", body, "active").await
}

pub(super) async fn drain(
    client: &mut Client,
    output: Output,
    command: Drain,
) -> Result<(), Failure> {
    if command.copy.is_given() && !command.move_volumes {
        let text = "--rate-limit and --keep-source apply only with --move-volumes";
        return Err(Failure::Usage(text.to_owned()));
    }
    let agent = find_agent(client, &command.change.agent).await?;
    if !(command.yes || command.change.mutation.is_dry_run()) {
        let (id, tasks) = (text(&agent["id"]), &agent["tasks"]);
        confirm(&if command.mark_gone {
            format!("Drain agent {id} and permanently remove it, {}?", describe_loss(&agent)?)
        } else if command.move_volumes {
            format!("Move the services off agent {id}, then drain it and kill its other tasks?")
        } else {
            format!("Drain agent {id} and kill its {tasks} tasks?")
        })?;
    }
    if command.move_volumes {
        move_instances(client, output, &agent, &command).await?;
    }
    let mut body = agent_id_body(&agent);
    body["mark_gone"] = json!(command.mark_gone);
    if let Some(grace) = command.max_grace_period {
        let (seconds, nanos) = (grace.as_secs(), grace.subsec_nanos());
        body["max_grace_period"] = json!({"seconds": seconds, "nanos": nanos});
    }
    let mutation = &command.change.mutation;
    let timeout = mutation.wait_timeout().filter(|_| !mutation.is_dry_run());
    let shown = timeout.is_none().then_some(output);
    command.change.execute(client, shown, &agent, "DRAIN_AGENT", body, "draining").await?;
    if let Some(timeout) = timeout {
        let id = id(&agent)?;
        let state = wait_until_drained(client, id, timeout).await?;
        return show(output, id, state);
    }
    Ok(())
}

/// Moves the instances off an agent, which is deactivated so that no new one is placed on it.
async fn move_instances(
    client: &mut Client,
    output: Output,
    agent: &Value,
    command: &Drain,
) -> Result<(), Failure> {
    let mutation = &command.change.mutation;
    let toggles = agent["activation"] == "ACTIVE" && !mutation.is_dry_run();
    let send = async |client: &mut Client, kind: &str| {
        let body = json!({"type": kind, kind.to_lowercase(): agent_id_body(agent)});
        let key = Key::Generated(format!("cli-{:032x}", rand::random::<u128>()));
        let call = MutatingCall { wait: Duration::ZERO, key, ..mutation.call("/api/v1", &body) };
        client.execute(&call).await.map(drop)
    };
    if toggles {
        send(client, "DEACTIVATE_AGENT").await?;
    }
    let moved = moves::evacuate(client, output, id(agent)?, &command.copy, mutation.is_dry_run());
    let moved = moved.await;
    // An instance that a failed move has stopped can only restart on an active agent.
    if toggles && matches!(moved, Err(Failure::Refused(_) | Failure::Conflict(_))) {
        send(client, "REACTIVATE_AGENT").await?;
    }
    moved
}

/// Builds the `agent_id` part of a call.
fn agent_id_body(agent: &Value) -> Value {
    json!({"agent_id": {"value": agent["id"]}})
}

impl Change {
    /// Sends the call and, if `output` is given, prints the agent's new state.
    async fn execute(
        &self,
        client: &mut Client,
        output: Option<Output>,
        agent: &Value,
        kind: &str,
        body: Value,
        state: &str,
    ) -> Result<(), Failure> {
        let body = json!({"type": kind, kind.to_lowercase(): body});
        // The master never waits for the agent on these calls.
        let call = MutatingCall { wait: Duration::ZERO, ..self.mutation.call("/api/v1", &body) };
        let accepted = client.execute(&call).await?;
        match output {
            None => Ok(()),
            Some(output) if self.mutation.is_dry_run() => {
                let response = accepted.body.unwrap_or_default();
                let tasks = response["tasks"].as_u64().unwrap_or_default();
                if tasks > 0 && !output.is_data() {
                    print_line(&format!("{tasks} tasks would end"))?;
                }
                show_dry_run(&response, output)
            }
            Some(output) => show(output, id(agent)?, state),
        }
    }
}

fn show(output: Output, id: &str, state: &str) -> Result<(), Failure> {
    if output.is_data() {
        print_data(output, &json!({"agent_id": id, "state": state}))
    } else {
        print_line(&format!("agent {id} is {state}"))
    }
}

/// Finds an agent in the registry, connected or not.
async fn find_agent(client: &mut Client, name: &str) -> Result<Value, Failure> {
    let agents = registry_entries(client).await?;
    find(&agents, name).cloned()
}

/// Describes what is lost if the agent is marked gone.
fn describe_loss(agent: &Value) -> Result<String, Failure> {
    let entries = agent["total"].as_array().into_iter().flatten();
    let held: Vec<_> = entries.map(resource::parse_reserved).collect::<Result<_, _>>()?;
    let volumes = held.iter().filter(|held| held.volume_id.is_some()).count();
    let reserved = held.iter().filter(|held| !held.role.is_empty()).count() - volumes;
    Ok(format!("with {} tasks, {reserved} reservations and {volumes} volumes", agent["tasks"]))
}

/// Waits until an agent is drained, and returns its final state.
async fn wait_until_drained(
    client: &mut Client,
    id: &str,
    timeout: Duration,
) -> Result<&'static str, Failure> {
    let deadline = Instant::now() + timeout;
    let progress = Progress::start(format!("agent {id} is draining"));
    loop {
        let agents = registry_entries(client).await?;
        let agent = agents.iter().find(|agent| agent["id"] == id);
        let remaining = match agent {
            None => return Ok("gone"),
            Some(agent) => match agent["activation"].as_str() {
                Some("DRAINING") => format!(
                    "{} tasks and {} operations are left, and it is {}",
                    agent["tasks"],
                    agent["pending"],
                    text(&agent["presence"])
                ),
                Some("DRAINED") => return Ok("drained"),
                _ => {
                    let text = format!("agent {id} was reactivated before it was drained");
                    return Err(Failure::Refused(text));
                }
            },
        };
        progress.set_text(|| format!("agent {id} is draining: {remaining}"));
        if Instant::now() >= deadline {
            let text = format!("agent {id} is still draining after {timeout:?}: {remaining}");
            return Err(Failure::Unknown(text));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
