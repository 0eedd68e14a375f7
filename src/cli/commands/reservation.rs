//! `holdfast reservation list|create|renew|move|delete`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use resources::resource::lease::{TTL_LABEL, TTL_MIN};
use resources::resource::stable_id::ReservationId;
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::Principal;
use resources::types::role::Role;
use schema::{OperatorCall, RenewReservations, StartMove, build, routes};

use super::quota;
use super::volume::moves;
use crate::cli::client::Client;
use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::listing::ListFlags;
use crate::cli::mutation::{IfVersion, Mutation};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, cell, join, row, yes_no};
use crate::cli::resolve::agent;
use crate::cli::selection::{Fields, Labels};
use crate::cli::{mutation, resolve, resource};
use crate::exit::Failure;

const COLUMNS: &str = "ID, AGENT, ROLE, TYPE, PRINCIPAL, RESOURCES \
                       | LABELS, VOLUMES, REFINES, CONFIRMED, FRAMEWORK, EXPIRES IN";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List reservations with their agent and role
    #[command(after_help = "Example: holdfast reservation list --field role=ads --label env=prod")]
    List {
        #[command(flatten)]
        fields: Fields,
        #[command(flatten)]
        labels: Labels,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Reserve unreserved resources of an agent for a role
    #[command(after_help = "Example: holdfast reservation create --agent S0 --role ads \
                            --resources 'cpus:1;disk:1024'")]
    Create(Create),
    /// Renew a reservation's lease, restarting its time to live
    #[command(after_help = "Example: holdfast reservation renew rsv-3fa4")]
    Renew {
        /// Reservation id or id prefix (see: reservation list)
        id: String,
        #[command(flatten)]
        version: IfVersion,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Move an unused, labelled reservation with all its volumes to another agent
    #[command(after_help = "Example: holdfast reservation move rsv-3fa4 --to S1 --wait")]
    Move(Move),
    /// Unreserve resources
    #[command(after_help = "Example: holdfast reservation delete --agent S0 --role ads \
                            --resources cpus:1")]
    Delete(Delete),
}

/// Flags of `reservation create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Agent (id, id suffix or hostname)
    #[arg(long)]
    agent: String,
    #[command(flatten)]
    wanted: ReservationSpec,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// The resources and role of a new reservation.
#[derive(Debug, Args)]
pub(crate) struct ReservationSpec {
    /// Role to reserve for
    #[arg(long, value_parser = resource::role)]
    role: Role,
    /// Resources to reserve, such as `cpus:1;mem:128`
    #[arg(long, value_name = "TEXT")]
    resources: String,
    /// A label of the reservation; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = resource::label)]
    label: Vec<Label>,
    /// Unreserve after this time, unless it is renewed or holds a volume [default: never]
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    ttl: Option<Label>,
}

/// Converts a time to live into its reservation label.
fn ttl(text: &str) -> Result<Label, String> {
    let ttl = mutation::duration(text)?;
    if ttl < TTL_MIN {
        return Err(format!("expected {TTL_MIN:?} or more"));
    }
    // The masters read the label as one number with one unit.
    let text = match resources::format::parse::stored_duration(text) {
        Some(_) => text.to_owned(),
        None => format!("{}secs", ttl.as_secs_f64()),
    };
    Ok(Label { key: TTL_LABEL.into(), value: Some(text.as_str().into()) })
}

impl ReservationSpec {
    /// The resources as they are once the caller has reserved them.
    pub(crate) fn reserved(&self, principal: Option<&str>) -> Result<Vec<Resource>, Failure> {
        let reservation = Reservation {
            kind: ReservationKind::Dynamic,
            role: self.role.clone(),
            principal: principal.map(Principal::new),
            labels: resource::labels(&[&self.label, self.ttl.as_slice()].concat()),
        };
        let wanted = resource::parse("--resources", &self.resources)?.into_iter();
        Ok(wanted.map(|wanted| wanted.push_reservation(reservation.clone())).collect())
    }
}

/// Flags of `reservation move`.
#[derive(Debug, Args)]
pub(crate) struct Move {
    /// Reservation id or id prefix (see: reservation list)
    id: String,
    #[command(flatten)]
    start: moves::Start,
}

/// Flags of `reservation delete`.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Reservation id or id prefix (see: reservation list); or use --agent and --role
    #[arg(conflicts_with_all = ["agent", "role", "label"])]
    #[arg(required_unless_present_all = ["agent", "role"])]
    id: Option<String>,
    /// Agent (id, id suffix or hostname)
    #[arg(long, requires = "role")]
    agent: Option<String>,
    /// Role of the reservation
    #[arg(long, value_parser = resource::role, requires = "agent")]
    role: Option<Role>,
    /// Resources to unreserve, such as `cpus:1;mem:128` [default: all except volumes]
    #[arg(long, value_name = "TEXT")]
    resources: Option<String>,
    /// Label that selects one of several reservations; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = resource::label)]
    label: Vec<Label>,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List { fields, labels, view } => {
            let list = fields.filter(client, routes::list_reservations(), &labels).await?;
            view.show_list(client, output, list, COLUMNS, cells).await
        }
        Command::Create(create) => {
            let found =
                agent::find(&agent::all(client).await?, &create.agent).map(|it| it.id.clone());
            let agent_id = agent_id(&client.recall("agent", found).await?);
            let (role, agent) = (&create.wanted.role, shorten(&agent_id.value));
            let done = format!("resources reserved for role {role} on agent {agent}");
            let wanted = create.wanted.reserved(principal)?;
            let (resources, source) = (wanted.iter().map(resource::to_wire).collect(), Vec::new());
            let call =
                mesos_call!(reserve_resources, ReserveResources { agent_id, resources, source });
            create.mutation.send(client, output, call, create.version.if_version, &done).await?;
            if !create.mutation.is_dry_run() {
                quota::warn_above_limits(client, &[create.wanted.role.as_str()]).await;
            }
            Ok(())
        }
        Command::Renew { id, version, mutation } => {
            let found = find(client, &id)
                .await
                .map(|it| (it.agent_id, Vec::from_iter(it.resources.into_iter().take(1))));
            let (agent_id, resources) = client.recall("reservation", found).await?;
            let renew_reservations =
                RenewReservations { agent_id: agent_id.as_str().into(), resources };
            let call =
                routes::operator_call(&OperatorCall::RenewReservations { renew_reservations });
            let done = format!("reservation {id} renewed");
            mutation.send(client, output, call, version.if_version, &done).await
        }
        Command::Move(Move { id, start }) => {
            // A reservation that has moved may not be listed, but `--key` still finds its move.
            let is_full = ReservationId::parse(id.as_str()).is_ok();
            let found =
                if is_full { Ok(id) } else { find(client, &id).await.map(|it| it.reservation_id) };
            let id = client.recall("reservation", found).await?;
            let body = build!(StartMove { reservation_id: Some(id) });
            start.run(client, output, body, false).await
        }
        Command::Delete(delete) => {
            let found = delete.select(client, principal).await;
            let (agent, released) = client.recall("resources", found).await?;
            let done = format!("resources unreserved on agent {}", shorten(&agent));
            let agent_id = agent_id(&agent);
            let resources = released.iter().map(resource::to_wire).collect();
            let call = mesos_call!(unreserve_resources, UnreserveResources { agent_id, resources });
            delete.mutation.send(client, output, call, delete.version.if_version, &done).await
        }
    }
}

impl Delete {
    /// Returns the agent's id and the resources to unreserve.
    async fn select(
        &self,
        client: &mut Client,
        principal: Option<&str>,
    ) -> Result<(String, Vec<Resource>), Failure> {
        let (agent_id, reserved) = if let Some(id) = &self.id {
            let found = find(client, id).await?;
            (found.agent_id, found.resources.iter().map(resource::read).collect())
        } else {
            let agents = agent::all(client).await?;
            let agent = agent::find(&agents, self.agent.as_deref().unwrap_or_default())?;
            (agent.id.clone(), resource::reserved(agent))
        };
        Ok((agent_id, to_unreserve(reserved?, principal, self)?))
    }
}

async fn find(client: &mut Client, id: &str) -> Result<schema::Reservation, Failure> {
    let all = client.list(routes::list_reservations()).await?;
    let matches = |it: &schema::Reservation| resolve::is_reservation(&it.reservation_id, id);
    resolve::unique("reservation", &all, id, |it| &it.reservation_id, matches).cloned()
}

/// Returns the resources to unreserve. Without an id, the role, principal and labels must select
/// exactly one reservation stack on the agent.
fn to_unreserve(
    mut matching: Vec<Resource>,
    principal: Option<&str>,
    delete: &Delete,
) -> Result<Vec<Resource>, Failure> {
    let (labels, is_named) = (resource::labels(&delete.label), delete.id.is_some());
    matching.retain(|it| {
        it.volume_id().is_none()
            && it.is_dynamically_reserved()
            && delete.role.as_ref().is_none_or(|role| it.reservation_role() == Some(role))
            && (is_named || principal.is_none() || resource::principal(it) == principal)
            && (labels.is_empty() || it.reservations.last().is_some_and(|top| top.labels == labels))
    });
    let stacks: BTreeSet<&[Reservation]> = matching.iter().map(|it| &*it.reservations).collect();
    let mut stacks = stacks.into_iter();
    let (Some(stack), None) = (stacks.next(), stacks.next()) else {
        return Err(if matching.is_empty() {
            Failure::Refused(
                "no matching dynamic reservation has resources outside volumes".to_owned(),
            )
        } else {
            Failure::Usage(
                "several reservations of that role differ by principal or labels; select one by \
                 its id (see: holdfast reservation list)"
                    .to_owned(),
            )
        });
    };
    let Some(text) = &delete.resources else { return Ok(matching.clone()) };
    let mut to_release = resource::parse("--resources", text)?;
    for resource in &mut to_release {
        resource.reservations = stack.to_vec().into();
    }
    Ok(to_release)
}

fn cells(it: &schema::Reservation) -> Vec<String> {
    let stack = it.resources.first().into_iter().flat_map(|first| &first.reservations);
    // The quantities only count ports and the items of sets.
    let mut amounts: serde_json::Map<_, _> =
        it.quantities.iter().map(|(name, amount)| (name.clone(), (*amount).into())).collect();
    let listed = it.resources.iter().filter(|part| part.scalar.is_none());
    for part in listed.filter_map(|part| resource::read(part).ok()) {
        amounts.insert(part.name.to_string(), part.value.to_string().into());
    }
    row![
        it.reservation_id,
        it.agent_id,
        it.role,
        it.kind,
        cell(&it.principal),
        resource::summary(&amounts),
        resource::listed_labels(&it.labels),
        it.volumes.join(" "),
        join(stack.rev().skip(1).map(|refined| cell(&refined.role)), " < "),
        yes_no(it.confirmed),
        cell(&it.framework_id),
        cell(&it.expires_in.map(|seconds| format!("{seconds:.0}s")))
    ]
}
