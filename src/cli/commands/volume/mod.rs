//! `holdfast volume`: lists, inspects, destroys and resizes volumes.
//!
//! - `backup.rs`: `volume export` and `volume import`
//! - `compression.rs`: compresses and decompresses their archives
//! - `create.rs`: `volume create`
//! - `record.rs`: `volume inspect`, `volume forget` and `volume note-backup`
//! - `safeguard.rs`: protection and the trash

pub(super) mod backup;
mod compression;
mod create;
pub(crate) mod moves;
mod record;
mod safeguard;

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use proto::mesos::v1::value::Scalar;
use resources::resource::Resource;
use resources::resource::value::Value as Amount;
use schema::{
    AgentState, Operation, SafeguardChange, TransactionRequest, Volume, VolumeUsage, WithAbsence,
    WithUid, routes,
};

use crate::cli::client::Client;
use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::commands::quota;
use crate::cli::listing::ListFlags;
use crate::cli::mutation::{IfVersion, Mutation, duration};
use crate::cli::output::{Output, cell, human, row};
use crate::cli::resolve::agent::describe_absence;
use crate::cli::resolve::volume::VolumeSelector;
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
    #[command(after_help = "Example: holdfast volume list --field agent=S0 --sort-by mib")]
    List {
        #[command(flatten)]
        fields: Fields,
        #[command(flatten)]
        labels: Labels,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one volume and its copies
    #[command(
        after_help = "A volume can also be named by its uid, or as ROLE/ID. Only these forms \
                            show a lost volume.\n\nExample: holdfast volume inspect v1"
    )]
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
    /// Confirm that a lost volume's data is gone, so that its name may start empty
    #[command(after_help = "Example: holdfast volume forget ads/v1")]
    Forget(record::Forget),
    /// Note that a volume has just been backed up, so that `doctor` can advise that backup
    #[command(after_help = "Example: holdfast volume note-backup S0/ads/v1 --uid 5c1e09af3f7e4ab5")]
    NoteBackup(record::NoteBackup),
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
    /// Allow a protected volume to be destroyed again
    #[command(after_help = "Example: holdfast volume unprotect v1")]
    Unprotect(SafeguardArgs),
    /// Grow a volume with disk of its reservation; its data is kept
    #[command(after_help = "Example: holdfast volume grow v1 --by 128")]
    Grow(Grow),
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
    /// Also destroy an unavailable volume (directory missing or replaced), and leave its files
    #[arg(long)]
    force: bool,
    /// Like --force, but refuse a volume that is not unavailable, so that a repeat is safe
    #[arg(long)]
    lost: bool,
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
    /// Size change in MiB, or with a unit such as 10G
    #[arg(long, value_name = "SIZE")]
    by: String,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `volume grow`.
#[derive(Debug, Args)]
pub(crate) struct Grow {
    #[command(flatten)]
    resize: Resize,
    /// Add the disk to the volume's reservation in the same transaction, whoever made that
    #[arg(long)]
    reserve: bool,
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
            let list = fields.filter(client, routes::list_volumes(), &labels).await?;
            view.show_list(client, output, list.returning(), COLUMNS, cells).await
        }
        Command::Inspect(which) => record::inspect(client, output, &which).await,
        Command::Forget(forget) => forget.run(client, output).await,
        Command::NoteBackup(note) => note.run(client, output).await,
        Command::Create(create) => create.run(client, output, principal).await,
        Command::Export(export) => export.run(client, output).await,
        Command::Import(import) => import.run(client, output).await,
        Command::Restore(care) => care.send(client, output, SafeguardChange::Restore).await,
        Command::Move(command) => command.run(client, output).await,
        Command::Protect(care) => care.send(client, output, SafeguardChange::Protect).await,
        Command::Unprotect(care) => care.send(client, output, SafeguardChange::Unprotect).await,
        Command::Destroy(Destroy { which, yes, grace, force, lost, version, mutation }) => {
            let volume = which.find_to_give_up(client).await?;
            let call = if grace.is_some() {
                safeguard::call(&volume, SafeguardChange::Trash, grace)
            } else {
                let (agent, disk) = (&volume.agent_id, resource::read(&volume.resource)?);
                let name = human::describe(&disk.to_unreserved());
                mutation
                    .confirm(yes, &format!("Destroy {name} on agent {agent} with its data?"))?;
                let volumes = vec![resource::to_wire(&disk)];
                mesos_call!(destroy_volumes, DestroyVolumes { agent_id: agent_id(agent), volumes })
            };
            let done = match grace {
                Some(_) => safeguard::confirmation(&volume, SafeguardChange::Trash),
                None => format!("volume {} destroyed", volume.id),
            };
            // Masters of earlier releases know only `force`.
            let call = call.flag("force", force || lost).query(lost.then_some(("lost", "")));
            mutation.send(client, output, call, version.if_version, &done).await
        }
        Command::Grow(grow) => grow.run(client, output).await,
        Command::Shrink(Shrink { resize: Resize { which, by, version, mutation }, force }) => {
            let entry = which.find_to_give_up(client).await?;
            let value = megabytes("--by", &by)?.as_scalar().map_or(0.0, |it| it.to_f64());
            if !force {
                check_fits(&entry, value)?;
            }
            let (agent_id, subtract) = (Some(agent_id(&entry.agent_id)), Scalar { value });
            let volume = resource::to_wire(&resource::read(&entry.resource)?);
            let call = mesos_call!(shrink_volume, ShrinkVolume { agent_id, volume, subtract });
            let done = format!("volume {} shrunk", entry.id);
            let sent = mutation.send(client, output, call, version.if_version, &done).await;
            sent.map_err(|failure| name_service(failure, &entry))
        }
    }
}

impl Grow {
    async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let Resize { which, by, version, mutation } = &self.resize;
        let entry = which.find(client).await?;
        let disk = resource::read(&entry.resource)?;
        let more = addition(&disk, by)?;
        let call = if self.reserve {
            let [volume, more] = [&disk, &more].map(resource::to_schema);
            let steps = [Operation::reserve([more.clone()]), Operation::grow(volume, more)];
            let body = TransactionRequest::default().on(&entry.agent_id, steps);
            routes::apply_transaction(&body).returning::<schema::Empty>()
        } else {
            let agent_id = Some(agent_id(&entry.agent_id));
            let [volume, addition] = [&disk, &more].map(resource::to_wire);
            mesos_call!(grow_volume, GrowVolume { agent_id, volume, addition })
        };
        let done = format!("volume {} grown", entry.id);
        let sent = mutation.send(client, output, call, version.if_version, &done).await;
        sent.map_err(|failure| name_service(failure, &entry))?;
        if self.reserve && !mutation.is_dry_run() {
            quota::warn_above_limits(client, &[entry.role.as_str()]).await;
        }
        Ok(())
    }
}

/// Returns the plain disk that makes a volume larger by `by` MiB.
fn addition(volume: &Resource, by: &str) -> Result<Resource, Failure> {
    let mut addition = volume.clone();
    addition.value = megabytes("--by", by)?;
    addition.shared = false;
    if let Some(disk) = addition.disk.as_mut().map(Arc::make_mut) {
        (disk.persistence, disk.volume) = (None, None);
    }
    addition.disk = addition.disk.filter(|disk| disk.source.is_some());
    Ok(addition)
}

/// Replaces the hint of a refused resize if the volume belongs to a service.
fn name_service(failure: Failure, volume: &Volume) -> Failure {
    match (failure, volume.labels.iter().find(|label| label.key == "holdfast.service")) {
        (Failure::Conflict(message), Some(label)) => Failure::Conflict(format!(
            "{}\n{DETAIL_INDENT}next: The volume belongs to service {:?}; change its size in the \
             service file and run: holdfast service apply",
            message.lines().next().unwrap_or_default(),
            cell(&label.value)
        )),
        (failure, _) => failure,
    }
}

/// A number of MiB as the amount of a disk.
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
    let left = volume.size - subtract;
    match volume.usage.used_mb {
        Some(used) if left > 0.0 && left < used => Err(Failure::Conflict(format!(
            "volume '{}' of role '{}' holds {used} MiB, and would have {} MiB; delete some of its \
             data, shrink it by less, or add --force",
            volume.id,
            volume.role,
            (left * 1000.0).round() / 1000.0
        ))),
        Some(_) | None => Ok(()),
    }
}

const COLUMNS: &str = "ID, ROLE, AGENT, MiB, USED, USE%, PATH, STATE, ABSENCE | \
                       INODES, ENFORCEMENT, CREATOR, DISK, LABELS, UID";

/// Formats the used MiB and the percentage of a listed volume. Both are empty if unknown, and a
/// lower bound ends in `+`.
pub(super) fn usage_cells(usage: &VolumeUsage) -> [String; 2] {
    let more = if usage.usage_partial == Some(true) { "+" } else { "" };
    let used = usage.used_mb.map(|used| format!("{}{more}", used.ceil()));
    let percent = usage.used_percent.map(|percent| format!("{percent}%{more}"));
    [used, percent].map(Option::unwrap_or_default)
}

fn cells(volume: &WithUid<WithAbsence<Volume>>) -> Vec<String> {
    let source = volume.resource.disk.as_ref().and_then(|disk| disk.source.as_ref());
    let root = source.and_then(|it| it.path.as_ref().or(it.mount.as_ref())?.root.as_ref());
    let [used, percent] = usage_cells(&volume.usage);
    let state = match &volume.base.base {
        Volume { unavailable: true, .. } => "unavailable",
        Volume { restorable_for: Some(_), .. } => "trash",
        Volume { superseded: true, .. } => "superseded",
        Volume { incoming: true, .. } => "incoming",
        Volume { move_id: Some(_), .. } => "moving",
        Volume { confirmed: false, .. } => "pending",
        Volume { protected: true, .. } => "protected",
        // Masters of release 0.5.0 send only `agent_state`.
        Volume { agent_state: AgentState::Registered, .. } if volume.absence.is_none() => "ready",
        _ => "absent",
    };
    row![
        volume.id,
        volume.role,
        volume.agent_id,
        volume.size,
        used,
        percent,
        cell(&volume.container_path),
        state,
        cell(&volume.absence.as_ref().map(describe_absence)),
        cell(&volume.usage.used_inodes),
        cell(&volume.usage.enforcement),
        cell(&volume.creator),
        format!("{} {}", volume.disk_type, cell(&root)).trim_end(),
        resource::listed_labels(&volume.labels),
        cell(&volume.uid)
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_row() {
        let volume = json!({"id": "v1", "role": "ads", "agent_id": "c-S0", "size": 512.0,
            "used_mb": 99.2, "used_percent": 19, "used_inodes": 7, "enforcement": "none",
            "container_path": "data", "creator": null, "disk_type": "PATH", "unavailable": false,
            "confirmed": false, "labels": [{"key": "env", "value": "prod"}, {"key": "team"}],
            "volume": "", "hostname": "", "agent_state": "registered", "reservation_id": "",
            "uid": "00000000000000a1",
            "shared": false, "protected": false, "resource": {"name": "disk", "type": "SCALAR",
                "disk": {"source": {"type": "PATH", "path": {"root": "/ssd"}}}}});
        let expected = "v1|ads|c-S0|512|100|19%|data|pending||7|none||PATH /ssd|env=prod team|\
                        00000000000000a1";
        assert_eq!(cells(&parsed(volume)).join("|"), expected);
    }
}
