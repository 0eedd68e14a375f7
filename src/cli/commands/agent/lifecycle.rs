//! `holdfast agent deactivate|reactivate|gone|set-principal`: commands about a whole agent.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::{PATH, find, id, registry_entries};
use crate::cli::client::Client;
use crate::cli::client::call::MutatingCall;
use crate::cli::mutation::{Mutation, confirm, show_dry_run};
use crate::cli::output::{Output, print_data, print_line, text};
use crate::cli::resource;
use crate::exit::Failure;

/// Flags of every command about an agent.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Agent id, id suffix (such as S0) or hostname
    pub(super) agent: String,
    #[command(flatten)]
    pub(super) mutation: Mutation,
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

/// Flags of `agent set-principal`.
#[derive(Debug, Args)]
pub(crate) struct SetPrincipal {
    #[command(flatten)]
    change: Change,
    /// The principal in the agent's new --credential
    #[arg(id = "new_principal", value_name = "PRINCIPAL", required_unless_present = "none")]
    principal: Option<String>,
    /// Remove the binding; the agent is bound again when it next authenticates
    #[arg(long, conflicts_with = "new_principal")]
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

/// Builds the `agent_id` part of a call.
pub(super) fn agent_id_body(agent: &Value) -> Value {
    json!({"agent_id": {"value": agent["id"]}})
}

impl Change {
    /// Sends the call and, if `output` is given, prints the agent's new state.
    pub(super) async fn execute(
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

pub(super) fn show(output: Output, id: &str, state: &str) -> Result<(), Failure> {
    if output.is_data() {
        print_data(output, &json!({"agent_id": id, "state": state}))
    } else {
        print_line(&format!("agent {id} is {state}"))
    }
}

/// Finds an agent in the registry, connected or not.
pub(super) async fn find_agent(client: &mut Client, name: &str) -> Result<Value, Failure> {
    let agents = registry_entries(client).await?;
    find(&agents, name).cloned()
}

/// Describes what is lost if the agent is marked gone.
pub(super) fn describe_loss(agent: &Value) -> Result<String, Failure> {
    let entries = agent["total"].as_array().into_iter().flatten();
    let held: Vec<_> = entries.map(resource::parse_reserved).collect::<Result<_, _>>()?;
    let volumes = held.iter().filter(|held| held.volume_id.is_some()).count();
    let reserved = held.iter().filter(|held| !held.role.is_empty()).count() - volumes;
    Ok(format!("with {} tasks, {reserved} reservations and {volumes} volumes", agent["tasks"]))
}
