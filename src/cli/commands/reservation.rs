//! `holdfast reservation list|create|renew|delete`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use resources::resource::lease::{TTL_LABEL, TTL_MIN};
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::Principal;
use resources::types::role::Role;
use serde_json::Value;

use super::{agent, quota};
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{IfVersion, Mutation};
use crate::cli::output::{Output, text};
use crate::cli::resource::ReservedResource;
use crate::cli::selection::{Fields, Labels};
use crate::cli::{mutation, resolve, resource};
use crate::exit::Failure;

const PATH: &str = "/api/v1/reservations";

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
    /// Unreserve resources
    #[command(after_help = "Example: holdfast reservation delete --agent S0 --role ads \
                            --resources cpus:1")]
    Delete(Delete),
}

/// Flags of `reservation create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Agent id, id suffix (such as S0) or hostname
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

/// Flags of `reservation delete`.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Reservation id or id prefix (see: reservation list); or use --agent and --role
    #[arg(conflicts_with_all = ["agent", "role", "label"])]
    #[arg(required_unless_present_all = ["agent", "role"])]
    id: Option<String>,
    /// Agent id, id suffix (such as S0) or hostname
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
            let path = fields.path_with(client, PATH, &labels).await?;
            let fetch = async |client: &mut Client| list(client.list(&path).await?);
            view.show(client, output, fetch).await
        }
        Command::Create(create) => {
            let agents = agent::all(client).await?;
            let agent = agent::id(agent::find(&agents, &create.agent)?)?;
            let wanted = create.wanted.reserved(principal)?;
            let body = resource::body(agent, "resources", &resource::to_json(&wanted)?);
            let (version, kind) = (&create.version, "RESERVE_RESOURCES");
            create.mutation.execute(client, output, version, kind, body).await?;
            if !create.mutation.is_dry_run() {
                quota::warn_above_limits(client, &[create.wanted.role.as_str()]).await;
            }
            Ok(())
        }
        Command::Renew { id, version, mutation } => {
            let (agent, reserved) = find_by_id(client, &id).await?;
            let any: Vec<Value> =
                reserved.into_iter().take(1).map(|reserved| reserved.json).collect();
            let body = resource::body(&agent, "resources", &any);
            mutation.execute(client, output, &version, "RENEW_RESERVATIONS", body).await
        }
        Command::Delete(delete) => {
            let (agent, reserved) = find_target(client, &delete).await?;
            let body =
                resource::body(&agent, "resources", &to_unreserve(&reserved, principal, &delete)?);
            let (version, kind) = (&delete.version, "UNRESERVE_RESOURCES");
            delete.mutation.execute(client, output, version, kind, body).await
        }
    }
}

/// Returns the agent that `reservation delete` targets and its reserved resources, limited to one
/// reservation if an id was given.
async fn find_target(
    client: &mut Client,
    delete: &Delete,
) -> Result<(String, Vec<ReservedResource>), Failure> {
    let Some(id) = &delete.id else {
        let agents = agent::all(client).await?;
        let agent = agent::find(&agents, delete.agent.as_deref().unwrap_or_default())?;
        return Ok((agent::id(agent)?.to_owned(), resource::reserved(agent)?));
    };
    find_by_id(client, id).await
}

/// The agent of a reservation, and what the reservation holds.
async fn find_by_id(
    client: &mut Client,
    id: &str,
) -> Result<(String, Vec<ReservedResource>), Failure> {
    let all = client.list(PATH).await?;
    let matches = |full_id: &str, _: &Value| resolve::is_reservation(full_id, id);
    let entry = resolve::unique("reservation", &all, "reservation_id", id, matches)?;
    let agent = entry["agent_id"].as_str().unwrap_or_default().to_owned();
    let resources = entry["resources"].as_array().into_iter().flatten();
    Ok((agent, resources.map(resource::parse_reserved).collect::<Result<_, _>>()?))
}

/// Returns the resources to unreserve. Without an id, the role, principal and labels must select
/// exactly one reservation stack on the agent.
fn to_unreserve(
    reserved: &[ReservedResource],
    principal: Option<&str>,
    delete: &Delete,
) -> Result<Vec<Value>, Failure> {
    let (labels, is_named) = (resource::labels(&delete.label), delete.id.is_some());
    let matching: Vec<&ReservedResource> = reserved
        .iter()
        .filter(|reserved| reserved.volume_id.is_none())
        .filter(|reserved| delete.role.as_ref().is_none_or(|role| reserved.role == role.as_str()))
        .filter(|reserved| reserved.resource.is_dynamically_reserved())
        .filter(|reserved| is_named || principal.is_none_or(|name| reserved.principal() == name))
        .filter(|reserved| {
            labels.is_empty() || reserved.top().is_some_and(|top| top.labels == labels)
        })
        .collect();
    let stacks: BTreeSet<&[Reservation]> =
        matching.iter().map(|reserved| &*reserved.resource.reservations).collect();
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
    let Some(text) = &delete.resources else {
        return Ok(matching.iter().map(|reserved| reserved.json.clone()).collect());
    };
    let mut to_release = resource::parse("--resources", text)?;
    for resource in &mut to_release {
        resource.reservations = stack.to_vec().into();
    }
    resource::to_json(&to_release)
}

const HEADERS: [&str; 12] = [
    "ID",
    "AGENT",
    "ROLE",
    "TYPE",
    "PRINCIPAL",
    "RESOURCES",
    "LABELS",
    "VOLUMES",
    "REFINES",
    "CONFIRMED",
    "FRAMEWORK",
    "EXPIRES IN",
];

fn list(all: Vec<Value>) -> Result<Listing, Failure> {
    let mut rows = Vec::new();
    for entry in &all {
        let volumes = entry["volumes"].as_array().into_iter().flatten().map(text);
        rows.push(vec![
            text(&entry["reservation_id"]),
            text(&entry["agent_id"]),
            text(&entry["role"]),
            text(&entry["type"]),
            text(&entry["principal"]),
            resource::summary(&entry["quantities"]),
            resource::listed_labels(&entry["labels"]),
            volumes.collect::<Vec<_>>().join(" "),
            refined_roles(&entry["resources"][0])?,
            if entry["confirmed"] == true { "yes" } else { "no" }.to_owned(),
            text(&entry["framework_id"]),
            entry["expires_in"]
                .as_f64()
                .map(|seconds| format!("{seconds:.0}s"))
                .unwrap_or_default(),
        ]);
    }
    Ok(Listing { headers: HEADERS.to_vec(), default_columns: 6, rows, json: Value::Array(all) })
}

/// The roles that the reservation of this resource refines.
fn refined_roles(resource: &Value) -> Result<String, Failure> {
    let stack = resource::read(resource)?.reservations;
    let parent = stack.iter().rev().skip(1).map(|parent| parent.role.to_string());
    Ok(parent.collect::<Vec<_>>().join(" < "))
}
