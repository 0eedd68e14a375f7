//! `holdfast volume list|inspect|create|destroy|grow|shrink`. Protection and the trash are in
//! `safeguard.rs`.

mod safeguard;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use resources::resource::value::Value as Amount;
use resources::resource::{Persistence, Resource, VolumeMode, VolumeMount};
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;
use serde_json::{Value, json};

use super::agent;
use crate::cli::client::Client;
use crate::cli::client::call::query;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{IfVersion, Mutation, confirm, duration};
use crate::cli::output::{Output, print, print_data, table, text};
use crate::cli::resource;
use crate::cli::resource::ReservedResource;
use crate::cli::selection::{Fields, Labels};
use crate::exit::Failure;

use self::safeguard::SafeguardArgs;

const PATH: &str = "/api/v1/volumes";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the persistent volumes
    #[command(after_help = "Example: holdfast volume list --field agent_id=S0 --sort-by mb")]
    List {
        #[command(flatten)]
        fields: Fields,
        #[command(flatten)]
        labels: Labels,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one volume
    #[command(after_help = "Example: holdfast volume inspect v1")]
    Inspect(Inspect),
    /// Create a volume from disk that is reserved for its role
    #[command(after_help = "Example: holdfast volume create --agent S0 --role ads --id v1 \
                            --size 512 --path data")]
    Create(Create),
    /// Destroy a volume with its data; the disk stays reserved
    #[command(after_help = "Example: holdfast volume destroy --agent S0 --role ads --id v1 \
                            --grace 24h")]
    Destroy(Destroy),
    /// Restore a volume that was destroyed with --grace, before the grace period ends
    #[command(after_help = "Example: holdfast volume restore --agent S0 --role ads --id v1")]
    Restore(SafeguardArgs),
    /// Protect a volume from being destroyed
    #[command(after_help = "Example: holdfast volume protect --agent S0 --role ads --id v1")]
    Protect(SafeguardArgs),
    /// Remove a volume's protection
    #[command(after_help = "Example: holdfast volume unprotect --agent S0 --role ads --id v1")]
    Unprotect(SafeguardArgs),
    /// Grow a volume with reserved disk; its data is kept
    #[command(after_help = "Example: holdfast volume grow --agent S0 --role ads --id v1 --by 128")]
    Grow(Resize),
    /// Shrink a volume; its data is kept
    #[command(after_help = "Example: holdfast volume shrink --agent S0 --role ads --id v1 \
                            --by 128")]
    Shrink(Resize),
}

/// Flags of `volume inspect`.
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Id of the volume
    id: String,
    /// Agent, if several have a volume with this id
    #[arg(long)]
    agent: Option<String>,
    /// Role, if several have a volume with this id
    #[arg(long)]
    role: Option<String>,
}

/// Flags of `volume create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Agent id, id suffix (such as S0) or hostname
    #[arg(long)]
    agent: String,
    #[command(flatten)]
    wanted: VolumeSpec,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// The volume to create and the disk to create it from.
#[derive(Debug, Args)]
pub(crate) struct VolumeSpec {
    /// Role that the disk is reserved for
    #[arg(long, value_parser = resource::role)]
    role: Role,
    /// Id of the volume: unique per role on the agent
    #[arg(long, value_parser = volume_id)]
    id: VolumeId,
    /// Size in MB
    #[arg(long, value_name = "MB")]
    size: String,
    /// Path at which tasks see the volume: a single name in their sandbox
    #[arg(long, value_name = "NAME")]
    path: String,
    /// Root of a PATH or MOUNT disk [default: the disk of the work directory]
    #[arg(long, value_name = "DIR")]
    root: Option<String>,
    /// Allow several tasks to use the volume at once
    #[arg(long)]
    shared: bool,
}

/// Flags that identify a volume.
#[derive(Debug, Args)]
struct VolumeSelector {
    /// Agent id, id suffix (such as S0) or hostname
    #[arg(long)]
    agent: String,
    /// Role of the volume
    #[arg(long)]
    role: String,
    /// Id of the volume
    #[arg(long)]
    id: String,
}

impl VolumeSelector {
    /// The agent's id, and the volume.
    async fn find(&self, client: &mut Client) -> Result<(String, ReservedResource), Failure> {
        let agents = agent::all(client).await?;
        let agent = agent::find(&agents, &self.agent)?;
        let reserved = resource::reserved(agent)?;
        let agent = agent::id(agent)?;
        let is_match = |reserved: &ReservedResource| {
            reserved.volume_id.as_ref() == Some(&self.id) && reserved.role == self.role
        };
        let volume = reserved.into_iter().find(is_match).ok_or_else(|| {
            let (id, role) = (&self.id, &self.role);
            Failure::Refused(format!("agent {agent} has no volume '{id}' of role '{role}'"))
        })?;
        Ok((agent.to_owned(), volume))
    }
}

/// Flags of `volume destroy`.
#[derive(Debug, Args)]
pub(crate) struct Destroy {
    #[command(flatten)]
    which: VolumeSelector,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Keep the data for this long, during which `volume restore` can bring it back
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    grace: Option<Duration>,
    /// Destroy an unavailable volume (directory missing or replaced); files at its path are not
    /// deleted
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `volume grow` and `volume shrink`.
#[derive(Debug, Args)]
pub(crate) struct Resize {
    #[command(flatten)]
    which: VolumeSelector,
    /// Size change in MB
    #[arg(long, value_name = "MB")]
    by: String,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

fn volume_id(text: &str) -> Result<VolumeId, String> {
    text.parse().map_err(|error: resources::types::id::InvalidId| error.to_string())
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
            let fetch = async |client: &mut Client| Ok(list(client.list(&path).await?));
            view.show(client, output, fetch).await
        }
        Command::Inspect(args) => inspect(client, output, &args).await,
        Command::Create(create) => {
            let agents = agent::all(client).await?;
            let agent = agent::find(&agents, &create.agent)?;
            let volume = volume(&resource::reserved(agent)?, principal, &create.wanted)?;
            let body = resource::body(agent::id(agent)?, "volumes", &resource::to_json(&[volume])?);
            let (version, kind) = (&create.version, "CREATE_VOLUMES");
            create.mutation.execute(client, output, version, kind, body).await
        }
        Command::Restore(care) => care.send(client, output, "RESTORE").await,
        Command::Protect(care) => care.send(client, output, "PROTECT").await,
        Command::Unprotect(care) => care.send(client, output, "UNPROTECT").await,
        Command::Destroy(Destroy {
            which, grace: Some(grace), force, version, mutation, ..
        }) => {
            let mutation = mutation.forced(force);
            safeguard::trash(client, output, &SafeguardArgs { which, version, mutation }, grace)
                .await
        }
        Command::Destroy(destroy) => {
            let (agent, volume) = destroy.which.find(client).await?;
            if !(destroy.yes || destroy.mutation.is_dry_run()) {
                confirm(&format!("Destroy {} on agent {agent} with its data?", volume.text))?;
            }
            let body = resource::body(&agent, "volumes", &[volume.json]);
            let (version, kind) = (&destroy.version, "DESTROY_VOLUMES");
            let mutation = destroy.mutation.forced(destroy.force);
            mutation.execute(client, output, version, kind, body).await
        }
        Command::Grow(grow) => {
            let (agent, volume) = grow.which.find(client).await?;
            let mut addition = volume.resource.clone();
            addition.value = megabytes("--by", &grow.by)?;
            addition.shared = false;
            if let Some(disk) = addition.disk.as_mut().map(Arc::make_mut) {
                (disk.persistence, disk.volume) = (None, None);
            }
            addition.disk = addition.disk.filter(|disk| disk.source.is_some());
            let addition = &resource::to_json(&[addition])?[0];
            let body = json!({
                "agent_id": {"value": agent}, "volume": volume.json, "addition": addition,
            });
            grow.mutation.execute(client, output, &grow.version, "GROW_VOLUME", body).await
        }
        Command::Shrink(shrink) => {
            let (agent, volume) = shrink.which.find(client).await?;
            let subtract = resource::scalar(&megabytes("--by", &shrink.by)?);
            let body = json!({
                "agent_id": {"value": agent}, "volume": volume.json, "subtract": subtract,
            });
            shrink.mutation.execute(client, output, &shrink.version, "SHRINK_VOLUME", body).await
        }
    }
}

/// A number of MB as the amount of a disk.
fn megabytes(flag: &str, text: &str) -> Result<Amount, Failure> {
    let parsed = resource::parse(flag, &format!("disk:{text}"))?;
    match parsed.as_slice() {
        [disk] => Ok(disk.value.clone()),
        _ => Err(Failure::Usage(format!("{flag} '{text}': expected a number"))),
    }
}

/// Builds the volume to create, with the reservations and source of the matching reserved disk.
pub(crate) fn volume(
    reserved: &[ReservedResource],
    principal: Option<&str>,
    create: &VolumeSpec,
) -> Result<Resource, Failure> {
    let size = megabytes("--size", &create.size)?;
    let root = |resource: &Resource| resource.disk_source().map(|source| source.root.clone());
    let wanted = create.root.clone().map(Some);
    let mut matching: Vec<&ReservedResource> = reserved
        .iter()
        .filter(|reserved| reserved.resource.name == "disk" && reserved.volume_id.is_none())
        .filter(|reserved| {
            reserved.role == create.role.as_str() && root(&reserved.resource) == wanted
        })
        .collect();
    if matching.iter().any(|reserved| Some(reserved.principal()) == principal) {
        matching.retain(|reserved| Some(reserved.principal()) == principal);
    }
    if matching.iter().any(|reserved| reserved.resource.value.contains(&size)) {
        matching.retain(|reserved| reserved.resource.value.contains(&size));
    }
    let stacks: BTreeSet<_> =
        matching.iter().map(|reserved| &reserved.resource.reservations).collect();
    let (Some(disk), 0 | 1) = (matching.first(), stacks.len()) else {
        let role = &create.role;
        return Err(if matching.is_empty() {
            Failure::Conflict(format!(
                "no matching disk is reserved for '{role}' there; reserve some first: holdfast \
                 reservation create"
            ))
        } else {
            Failure::Usage(format!(
                "several reservations of disk for '{role}' differ by principal or labels; select \
                 one with --principal"
            ))
        });
    };
    let mut volume = disk.resource.clone();
    let reserver = volume.reservations.last().and_then(|top| top.principal.clone());
    volume.value = size;
    volume.shared = create.shared;
    let details = Arc::make_mut(volume.disk.get_or_insert_default());
    details.persistence = Some(Persistence {
        id: create.id.clone(),
        principal: principal.map(Principal::new).or(reserver),
    });
    details.volume =
        Some(VolumeMount { container_path: create.path.clone(), mode: VolumeMode::Rw });
    Ok(volume)
}

const HEADERS: [&str; 9] =
    ["ID", "ROLE", "AGENT", "MB", "PATH", "STATE", "CREATOR", "DISK", "LABELS"];

fn cells(volume: &Value) -> Vec<String> {
    let source = &volume["resource"]["disk"]["source"];
    let root = [&source["path"]["root"], &source["mount"]["root"]];
    let root = root.into_iter().find_map(Value::as_str).unwrap_or_default();
    vec![
        text(&volume["id"]),
        text(&volume["role"]),
        text(&volume["agent_id"]),
        text(&volume["size"]).trim_end_matches(".0").to_owned(),
        text(&volume["container_path"]),
        match (&volume["unavailable"], &volume["confirmed"]) {
            (Value::Bool(true), _) => "unavailable",
            _ if volume["restorable_for"].is_number() => "trash",
            (_, Value::Bool(false)) => "pending",
            _ if volume["protected"] == true => "protected",
            _ => "ready",
        }
        .to_owned(),
        text(&volume["creator"]),
        format!("{} {root}", text(&volume["disk_type"])).trim_end().to_owned(),
        resource::listed_labels(&volume["labels"]),
    ]
}

fn list(volumes: Vec<Value>) -> Listing {
    let rows = volumes.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 6, rows, json: Value::Array(volumes) }
}

async fn inspect(client: &mut Client, output: Output, args: &Inspect) -> Result<(), Failure> {
    let agent = match &args.agent {
        Some(name) => Some(agent::resolve(client, name).await?),
        None => None,
    };
    let filters = [("agent_id", agent.as_deref()), ("role", args.role.as_deref())];
    let filters = filters.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
    let wanted = query(PATH, [("id", args.id.as_str())].into_iter().chain(filters));
    let matching = client.list(&wanted).await?;
    let id = &args.id;
    let [volume] = matching.as_slice() else {
        return Err(match matching.len() {
            0 => Failure::Refused(format!("there is no such volume '{id}'")),
            several => Failure::Usage(format!(
                "{several} volumes have the id '{id}'; select one with --agent and --role"
            )),
        });
    };
    if output.is_data() {
        return print_data(output, volume);
    }
    let fields: Vec<[String; 2]> =
        HEADERS.iter().map(|h| h.to_lowercase()).zip(cells(volume)).map(Into::into).collect();
    print(&table::render(&["FIELD", "VALUE"], &fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row() {
        let volume = json!({"id": "v1", "role": "ads", "agent_id": "c-S0", "size": 512.0,
            "container_path": "data", "creator": null, "disk_type": "PATH", "unavailable": false,
            "confirmed": false, "labels": [{"key": "env", "value": "prod"}, {"key": "team"}],
            "resource": {"disk": {"source": {"type": "PATH", "path": {"root": "/ssd"}}}}});
        let expected =
            ["v1", "ads", "c-S0", "512", "data", "pending", "", "PATH /ssd", "env=prod team"];
        assert_eq!(cells(&volume), expected);
    }
}
