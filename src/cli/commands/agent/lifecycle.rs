//! `holdfast agent deactivate|reactivate|gone|set-principal`: commands about a whole agent.

use std::collections::BTreeSet;

use clap::Args;
use schema::filters::ONLY_COPY;
use schema::routes::{self, Endpoint};
use schema::{Agent, AgentPrincipal, DryRun, Empty, Reservation, ReservationType, Volume};
use serde_json::json;

use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::client::{Client, decode};
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::human::count;
use crate::cli::output::{Output, join, print_line, print_result, print_warnings};
use crate::cli::resolve::agent;
use crate::cli::resource;
use crate::exit::Failure;

/// Reservations that get a warning each, and volumes that one sentence names.
const WARNINGS_MAX: usize = 10;

/// Flags of every command about an agent.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Agent (id, id suffix or hostname)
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
    /// Proceed only while `holdfast doctor` advises this
    #[arg(long)]
    lost: bool,
    /// Proceed only if it has no task and no volume's only copy; succeeds if it is gone already
    #[arg(long)]
    if_empty: bool,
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
    let agents = client.list(routes::list_agents()).await?;
    // A forgotten agent is not listed, but keeps its binding: it goes by its full id.
    let id = match agent::find_entry(&agents, &name) {
        Err(_) if name.contains("-S") => Ok(name.clone()),
        found => found.map(|it| it.id.clone()),
    };
    let id = client.recall("agent", id).await?;
    let call = routes::set_agent_principal(&id, &AgentPrincipal { principal: principal.clone() });
    let response = mutation.submit(client, call).await?;
    if mutation.is_dry_run() {
        return show_dry_run(&decode(response)?, output);
    }
    let data = json!({"agent_id": id, "principal": principal});
    let owner = principal.map_or("no principal".to_owned(), |name| format!("principal {name}"));
    print_result(output, &data, &format!("agent {id} belongs to {owner}"))
}

impl Gone {
    pub(super) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let name = &self.change.agent;
        let agent = match agent::entry(client, name).await {
            Err(unknown @ Failure::Refused(_)) if self.if_empty => {
                let gone = agent::gone(client, name).await?.pop().ok_or(unknown)?;
                return show(output, &gone.id, ("gone", false));
            }
            found => found?,
        };
        let only_copies = if self.if_empty {
            check_empty(client, &agent).await.map(|()| String::new())?
        } else {
            warn_of_only_copies(client, &agent).await
        };
        warn_of_reservations(client, &agent, Fate::Lost, false).await;
        let (id, host, loss) = (&agent.id, &agent.hostname, describe_loss(&agent));
        if !agent.connected {
            print_warnings(&[format!("make sure that {host} is off, or its tasks may run twice")]);
        }
        let question = format!("{only_copies}Permanently remove agent {id} on {host}, {loss}?");
        self.change.mutation.confirm(self.yes, &question)?;
        let call = mesos_call!(mark_agent_gone, MarkAgentGone { agent_id: agent_id(&agent.id) });
        let call = call.query(self.lost.then_some(("lost", ""))).flag("if_empty", self.if_empty);
        self.change.execute(client, output, call, id, ("gone", true)).await
    }
}

/// Names what keeps an agent from being empty. The masters check too, with the volumes that the
/// caller may not view, but those of release 0.6.0 ignore `if_empty`.
async fn check_empty(client: &mut Client, agent: &Agent) -> Result<(), Failure> {
    let on_agent = routes::list_volumes().query([("agent_id", agent.id.as_str())]);
    let volumes = client.list(on_agent.flag(ONLY_COPY, true)).await?;
    let names = volumes.iter().take(WARNINGS_MAX).map(|it| format!("{}/{}", it.role, it.id));
    let held = match (volumes.len(), agent.tasks) {
        (0, 0) => return Ok(()),
        (0, tasks) => count(tasks, "task"),
        (total, _) => {
            format!("the only copy of {} ({})", count(total, "volume"), join(names, ", "))
        }
    };
    let (id, host) = (shorten(&agent.id), &agent.hostname);
    Err(Failure::Conflict(format!(
        "agent {id} on {host} has {held}; run `holdfast agent drain {id} --move-all`, and restore \
         or destroy any volume that stays"
    )))
}

impl Change {
    /// Sends the call, and prints the agent's new state.
    pub(super) async fn execute(
        &self,
        client: &mut Client,
        output: Output,
        call: Endpoint<Empty>,
        id: &str,
        outcome: Outcome<'_>,
    ) -> Result<(), Failure> {
        let response = self.mutation.submit(client, call).await?;
        if !self.mutation.is_dry_run() {
            return show(output, id, outcome);
        }
        let plan = decode::<DryRun>(response)?;
        if let Some(tasks @ 1..) = plan.tasks.filter(|_| !output.is_data()) {
            print_line(&format!("{} would end", count(tasks, "task")))?;
        }
        show_dry_run(&plan, output)
    }
}

/// An agent's state after a command, and whether the command has changed anything.
type Outcome<'a> = (&'a str, bool);

pub(super) fn show(output: Output, id: &str, (state, changed): Outcome<'_>) -> Result<(), Failure> {
    let data = json!({"agent_id": id, "state": state, "changed": changed});
    print_result(output, &data, &format!("agent {id} is {state}"))
}

/// Describes what is lost if the agent is marked gone.
pub(super) fn describe_loss(agent: &Agent) -> String {
    let volumes = resource::count_volumes(&agent.total);
    let reserved = agent.total.iter().filter(|it| !it.reservations.is_empty()).count() - volumes;
    let (tasks, reserved) = (count(agent.tasks, "task"), count(reserved, "reservation"));
    format!("with {tasks}, {reserved} and {}", count(volumes, "volume"))
}

/// Warns of each volume that has no usable copy elsewhere, those of services first. Returns a
/// sentence for the start of the prompt, or nothing if there is no such volume.
pub(super) async fn warn_of_only_copies(client: &mut Client, agent: &Agent) -> String {
    if agent.discrepancy.is_some() {
        let (id, host) = (shorten(&agent.id), &agent.hostname);
        print_warnings(&[format!(
            "{host} may have volumes that the masters do not know; see `holdfast agent reconcile \
             {id}`"
        )]);
    }
    let all = routes::list_volumes().query([("agent_id", agent.id.as_str())]);
    let (verb, mut volumes) = if let Ok(it) = client.list(all.clone().flag(ONLY_COPY, true)).await {
        ("has", it.value)
    } else {
        // Masters of release 0.5.0 refuse the filter.
        let volumes = client.list(all).await.into_iter().flat_map(|it| it.value);
        ("may have", volumes.filter(is_current).collect())
    };
    volumes.sort_by_key(|it| service(it).is_none());
    let start = format!("{} {verb} the only copy of", agent.hostname);
    print_warnings(&Vec::from_iter(volumes.iter().map(|it| {
        let mark = if it.protected { "protected " } else { "" };
        let owner = service(it).map(|name| format!("service {name}, ")).unwrap_or_default();
        format!("{start} {mark}volume {} ({owner}role {})", it.id, it.role)
    })));
    let names = join(volumes.iter().take(WARNINGS_MAX).map(|it| it.id.clone()), ", ");
    match volumes.len() {
        0 => String::new(),
        1..=WARNINGS_MAX => format!("{start} {names}. "),
        total => format!("{start} {names} and {} more. ", total - WARNINGS_MAX),
    }
}

pub(super) fn is_current(volume: &Volume) -> bool {
    volume.restorable_for.is_none() && !volume.incoming
}

fn service(volume: &Volume) -> Option<&str> {
    volume.labels.iter().find(|label| label.key == "holdfast.service")?.value.as_deref()
}

/// Lists the volumes that a drain cannot copy.
pub(super) async fn warn_of_unavailable(client: &mut Client, id: &str) {
    let Ok(volumes) = client.list(routes::list_volumes().query([("agent_id", id)])).await else {
        return;
    };
    let left = volumes.iter().filter(|it| it.unavailable && is_current(it));
    print_warnings(&Vec::from_iter(left.map(|it| {
        format!(
            "volume {}/{} is unavailable, and stays on agent {} with its {}; see: holdfast doctor",
            it.role,
            it.id,
            shorten(id),
            if service(it).is_some() { "instance" } else { "reservation" }
        )
    })));
}

/// The effect of a command on the reservations that it does not move.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    Stays,
    Lost,
}

/// Warns of an agent's reservations outside services, whose frameworks may wait for them for ever.
pub(super) async fn warn_of_reservations(
    client: &mut Client,
    agent: &Agent,
    fate: Fate,
    moves_labelled: bool,
) {
    let on_agent = [("agent_id", agent.id.as_str())];
    let volumes = client.list(routes::list_volumes().query(on_agent)).await;
    let reservations = client.list(routes::list_reservations().query(on_agent)).await;
    let (Ok(volumes), Ok(reservations)) = (volumes, reservations) else {
        print_warnings(&["the agent's reservations could not be listed".to_owned()]);
        return;
    };
    let current = volumes.iter().filter(|it| is_current(it));
    let with_data: BTreeSet<_> = current.map(|it| &it.reservation_id).collect();
    let verb = match fate {
        Fate::Stays => "stays on",
        Fate::Lost => "is lost with",
    };
    let describe = |it: &Reservation| {
        let is_movable = it.kind == ReservationType::Dynamic && !it.labels.is_empty();
        // A finished move leaves only disk.
        let is_needed = with_data.contains(&it.reservation_id)
            || is_movable && it.resources.iter().any(|part| part.name != "disk");
        let is_service = it.labels.iter().any(|label| label.key == "holdfast.service");
        if !is_needed || is_service || is_movable && moves_labelled {
            return None;
        }
        let (id, amounts) = (shorten(&it.reservation_id), resource::summary(&it.quantities));
        let own = volumes.iter().filter(|volume| volume.reservation_id == it.reservation_id);
        let amounts = own.take(WARNINGS_MAX).fold(amounts, |text, volume| {
            let mark = if volume.protected { "protected " } else { "" };
            format!("{text}, {mark}volume {}", volume.id)
        });
        let (role, host) = (&it.role, shorten(&agent.id));
        let advice = if !agent.connected {
            "if it was moved here, `holdfast volume list` may show a copy in the trash".to_owned()
        } else if is_movable {
            format!("`holdfast agent drain {host} --move-reservations` moves it")
        } else {
            "`holdfast volume move` moves its volumes".to_owned()
        };
        Some(format!("reservation {id} of role {role} ({amounts}) {verb} agent {host}; {advice}"))
    };
    let mut warnings = Vec::from_iter(reservations.iter().filter_map(describe));
    if let more @ 1.. = warnings.len().saturating_sub(WARNINGS_MAX) {
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("and {more} more; see: holdfast reservation list"));
    }
    print_warnings(&warnings);
}
