//! `holdfast volume`: lists, inspects, destroys and resizes volumes.
//!
//! - `backup.rs`: `volume export` and `volume import`
//! - `compression.rs`: compresses and decompresses their archives
//! - `create.rs`: `volume create`
//! - `safeguard.rs`: protection and the trash

mod backup;
mod compression;
mod create;
pub(crate) mod moves;
mod safeguard;

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use resources::resource::value::Value as Amount;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{IfVersion, Mutation, confirm, duration};
use crate::cli::output::{Output, print, print_data, table, text};
use crate::cli::resolve::volume::{PATH, Volume, VolumeSelector};
use crate::cli::resource;
use crate::cli::selection::{Fields, Labels};
use crate::exit::{DETAIL_INDENT, Failure};

use self::create::Create;
pub(crate) use self::create::VolumeSpec;
use self::safeguard::SafeguardArgs;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the persistent volumes and how full they are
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
    Inspect(VolumeSelector),
    /// Create a volume from disk that is reserved for its role
    #[command(after_help = "Example: holdfast volume create v1 --agent S0 --role ads --size 512 \
                            --path data --reserve")]
    Create(Create),
    /// Destroy a volume with its data; the disk stays reserved
    #[command(after_help = "Example: holdfast volume destroy v1 --grace 24h")]
    Destroy(Destroy),
    /// Restore a volume that was destroyed with --grace, before the grace period ends
    #[command(after_help = "Example: holdfast volume restore v1")]
    Restore(SafeguardArgs),
    /// Write a volume's data as a tar archive
    #[command(after_help = "Example: holdfast volume export v1 -f v1.tar --freeze")]
    Export(backup::Export),
    /// Fill an empty, unused volume from a tar archive; all or nothing
    #[command(after_help = "Example: holdfast volume import v1 -f v1.tar")]
    Import(backup::Import),
    /// Move an unused volume with its data to another agent
    #[command(after_help = "Example: holdfast volume move v1 --to S1 --wait")]
    Move(moves::MoveVolume),
    /// Protect a volume from being destroyed
    #[command(after_help = "Example: holdfast volume protect v1")]
    Protect(SafeguardArgs),
    /// Remove a volume's protection
    #[command(after_help = "Example: holdfast volume unprotect v1")]
    Unprotect(SafeguardArgs),
    /// Grow a volume with reserved disk; its data is kept
    #[command(after_help = "Example: holdfast volume grow v1 --by 128")]
    Grow(Resize),
    /// Shrink a volume; its data is kept
    #[command(after_help = "Example: holdfast volume shrink v1 --by 128")]
    Shrink(Shrink),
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
    /// Size change in MB, or with a unit such as 10G
    #[arg(long, value_name = "MB")]
    by: String,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `volume shrink`.
#[derive(Debug, Args)]
pub(crate) struct Shrink {
    #[command(flatten)]
    resize: Resize,
    /// Shrink even if the volume would be smaller than its data
    #[arg(long)]
    force: bool,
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
        Command::Inspect(which) => inspect(output, &which.find(client).await?),
        Command::Create(create) => create.run(client, output, principal).await,
        Command::Export(export) => export.run(client, output).await,
        Command::Import(import) => import.run(client, output).await,
        Command::Restore(care) => care.send(client, output, "RESTORE").await,
        Command::Move(command) => command.run(client, output).await,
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
            let Volume { agent_id: agent, reserved: volume, .. } =
                destroy.which.find(client).await?;
            if !(destroy.yes || destroy.mutation.is_dry_run()) {
                confirm(&format!("Destroy {} on agent {agent} with its data?", volume.text))?;
            }
            let body = resource::body(&agent, "volumes", &[volume.json]);
            let (version, kind) = (&destroy.version, "DESTROY_VOLUMES");
            let mutation = destroy.mutation.forced(destroy.force);
            mutation.execute(client, output, version, kind, body).await
        }
        Command::Grow(grow) => {
            let Volume { agent_id: agent, reserved: volume, entry, .. } =
                grow.which.find(client).await?;
            let addition = addition(&volume, &grow.by)?;
            let body = json!({
                "agent_id": {"value": agent}, "volume": volume.json, "addition": addition,
            });
            let sent = grow.mutation.execute(client, output, &grow.version, "GROW_VOLUME", body);
            sent.await.map_err(|failure| name_service(failure, &entry))
        }
        Command::Shrink(Shrink { resize: shrink, force }) => {
            let volume = shrink.which.find(client).await?;
            let subtract = resource::scalar(&megabytes("--by", &shrink.by)?);
            if !force {
                check_fits(&volume, subtract["value"].as_f64().unwrap_or_default())?;
            }
            let body = json!({
                "agent_id": {"value": volume.agent_id}, "volume": volume.reserved.json,
                "subtract": subtract,
            });
            let sent =
                shrink.mutation.execute(client, output, &shrink.version, "SHRINK_VOLUME", body);
            sent.await.map_err(|failure| name_service(failure, &volume.entry))
        }
    }
}

/// Returns the plain disk that makes a volume larger by `by` MB.
fn addition(volume: &resource::ReservedResource, by: &str) -> Result<Value, Failure> {
    let mut addition = volume.resource.clone();
    addition.value = megabytes("--by", by)?;
    addition.shared = false;
    if let Some(disk) = addition.disk.as_mut().map(Arc::make_mut) {
        (disk.persistence, disk.volume) = (None, None);
    }
    addition.disk = addition.disk.filter(|disk| disk.source.is_some());
    Ok(resource::to_json(&[addition])?[0].clone())
}

/// Replaces the hint of a refused resize if the volume belongs to a service.
fn name_service(failure: Failure, volume: &Value) -> Failure {
    let mut labels = volume["labels"].as_array().into_iter().flatten();
    match (failure, labels.find(|label| label["key"] == "holdfast.service")) {
        (Failure::Conflict(message), Some(label)) => Failure::Conflict(format!(
            "{}\n{DETAIL_INDENT}next: The volume belongs to service {}; change its size in the \
             service file and run: holdfast service apply",
            message.lines().next().unwrap_or_default(),
            label["value"]
        )),
        (failure, _) => failure,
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

/// Fails if the volume would be smaller than its last measured usage. The master rejects a shrink
/// by the whole size.
fn check_fits(volume: &Volume, subtract: f64) -> Result<(), Failure> {
    let left = volume.entry["size"].as_f64().unwrap_or_default() - subtract;
    match volume.entry["used_mb"].as_f64() {
        Some(used) if left > 0.0 && left < used => Err(Failure::Conflict(format!(
            "volume '{}' of role '{}' holds {used} MB, and would have {} MB; delete some of its \
             data, shrink it by less, or add --force",
            volume.id,
            volume.role,
            (left * 1000.0).round() / 1000.0
        ))),
        Some(_) | None => Ok(()),
    }
}

const HEADERS: [&str; 13] = [
    "ID",
    "ROLE",
    "AGENT",
    "MB",
    "USED",
    "USE%",
    "PATH",
    "STATE",
    "INODES",
    "ENFORCEMENT",
    "CREATOR",
    "DISK",
    "LABELS",
];

/// Formats the used MB and the percentage of a listed volume. Both are empty if unknown, and a
/// lower bound ends in `+`.
pub(super) fn usage_cells(volume: &Value) -> [String; 2] {
    let more = if volume["usage_partial"] == true { "+" } else { "" };
    let used = volume["used_mb"].as_f64().map(|used| format!("{}{more}", used.ceil()));
    let percent = volume["used_percent"].as_u64().map(|percent| format!("{percent}%{more}"));
    [used, percent].map(Option::unwrap_or_default)
}

fn cells(volume: &Value) -> Vec<String> {
    let source = &volume["resource"]["disk"]["source"];
    let root = [&source["path"]["root"], &source["mount"]["root"]];
    let root = root.into_iter().find_map(Value::as_str).unwrap_or_default();
    let [used, percent] = usage_cells(volume);
    vec![
        text(&volume["id"]),
        text(&volume["role"]),
        text(&volume["agent_id"]),
        text(&volume["size"]).trim_end_matches(".0").to_owned(),
        used,
        percent,
        text(&volume["container_path"]),
        match (&volume["unavailable"], &volume["confirmed"]) {
            (Value::Bool(true), _) => "unavailable",
            _ if volume["restorable_for"].is_number() => "trash",
            _ if volume["incoming"] == true => "incoming",
            _ if !volume["move_id"].is_null() => "moving",
            (_, Value::Bool(false)) => "pending",
            _ if volume["protected"] == true => "protected",
            _ => "ready",
        }
        .to_owned(),
        text(&volume["used_inodes"]),
        text(&volume["enforcement"]),
        text(&volume["creator"]),
        format!("{} {root}", text(&volume["disk_type"])).trim_end().to_owned(),
        resource::listed_labels(&volume["labels"]),
    ]
}

fn list(volumes: Vec<Value>) -> Listing {
    let rows = volumes.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 8, rows, json: Value::Array(volumes) }
}

fn inspect(output: Output, Volume { entry: volume, .. }: &Volume) -> Result<(), Failure> {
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
            "used_mb": 99.2, "used_percent": 19, "used_inodes": 7, "enforcement": "none",
            "container_path": "data", "creator": null, "disk_type": "PATH", "unavailable": false,
            "confirmed": false, "labels": [{"key": "env", "value": "prod"}, {"key": "team"}],
            "resource": {"disk": {"source": {"type": "PATH", "path": {"root": "/ssd"}}}}});
        let expected = [
            "v1",
            "ads",
            "c-S0",
            "512",
            "100",
            "19%",
            "data",
            "pending",
            "7",
            "none",
            "",
            "PATH /ssd",
            "env=prod team",
        ];
        assert_eq!(cells(&volume), expected);
    }
}
