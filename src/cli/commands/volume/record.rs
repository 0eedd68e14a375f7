//! `holdfast volume inspect|forget|note-backup`: the commands on a volume's record, which has its
//! copies, its loss and the time of its last backup.

use clap::Args;
use client::Reply;
use resources::types::id::VolumeUid;
use schema::mesos::Raw;
use schema::{
    ForgetVolume, NoteVolumeBackup, Volume, VolumeCopy, VolumeCopyState, VolumeRecord, WithAbsence,
    WithUid, build, routes,
};
use serde_json::{Value, json};

use super::{COLUMNS, cells};
use crate::cli::client::Client;
use crate::cli::listing::Listing;
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, cell, print, print_data, print_result, row, table, time};
use crate::cli::resolve::agent;
use crate::cli::resolve::volume::{self, VolumeSelector};
use crate::exit::Failure;

const COPY_COLUMNS: [&str; 5] = ["COPY ON", "HOST", "STATE", "REPLACED", "NOTE"];

/// Flags of `volume forget`.
#[derive(Debug, Args)]
pub(crate) struct Forget {
    /// The lost volume, as ROLE/ID or by its uid
    #[arg(value_name = "VOLUME")]
    lost: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `volume note-backup`.
#[derive(Debug, Args)]
pub(crate) struct NoteBackup {
    #[command(flatten)]
    which: VolumeSelector,
    /// The uid that the volume had before the backup began (see: volume list -o wide)
    #[arg(long, value_parser = uid)]
    uid: VolumeUid,
    #[command(flatten)]
    mutation: Mutation,
}

fn uid(text: &str) -> Result<VolumeUid, String> {
    text.parse().map_err(|_| "expected 16 lower-case hex digits".to_owned())
}

async fn read(
    client: &mut Client,
    query: &[(&str, &str)],
) -> Result<Option<Reply<VolumeRecord>>, Failure> {
    client.find(routes::get_volume_record().query(query.iter().copied())).await
}

impl Forget {
    pub(super) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let name = self.lost.as_str();
        let (mut query, given) = match name.rsplit_once('/') {
            Some((role, id)) => (vec![("role", role), ("id", id)], None),
            None if uid(name).is_ok() => (vec![("uid", name)], Some(name.to_owned())),
            None => {
                let text = format!("'{name}': expected ROLE/ID, or a uid of 16 hex digits");
                return Err(Failure::Usage(text));
            }
        };
        query.push(("lost", "true"));
        // A repeat with the same key must not take a later volume of this name.
        let found = read(client, &query).await.map(|it| it.map(|reply| reply.value));
        let record = client.recall("volume", found).await?;
        let Some(uid) = record.as_ref().and_then(|it| it.uid.clone()).or(given) else {
            let line = format!("found no lost volume {name}; nothing was changed");
            return print_result(
                output,
                &json!({"operation_id": null, "state": "committed"}),
                &line,
            );
        };
        let (subject, done) = match &record {
            Some(it) => {
                let subject = format!("{}/{} ({uid})", it.role, it.id);
                let done = format!("volume {subject} forgotten");
                (subject, done)
            }
            None => (uid.clone(), format!("no loss of volume {uid} is on record")),
        };
        let remains = record.as_ref().map(remains).unwrap_or_default();
        let question = format!(
            "Give up the data of the lost volume {subject}?{remains} A file or a service may then \
             start it empty."
        );
        self.mutation.confirm(self.yes, &question)?;
        let call = routes::forget_volume(&build!(ForgetVolume { uid }));
        self.mutation.send(client, output, call, None, &done).await
    }
}

/// Names what could still bring a lost volume back.
fn remains(record: &VolumeRecord) -> String {
    let copies = record.copies.iter().filter(|it| it.state != VolumeCopyState::Lost);
    let copies = copies.map(|it| format!(" Agent {} has an old copy.", it.agent_id));
    let backup = record.saved_at.map(|at| format!(" It has a backup of {}.", time::date(at)));
    copies.chain(backup).collect()
}

impl NoteBackup {
    pub(super) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let Volume { agent_id, role, id, .. } = self.which.find(client).await?.value;
        let done = format!("backup of volume {id} noted");
        let body = build!(NoteVolumeBackup { agent_id, role, id, uid: self.uid.to_string() });
        self.mutation.send(client, output, routes::note_volume_backup(&body), None, &done).await
    }
}

/// Prints a volume's entry in the list, together with its record.
pub(super) async fn inspect(
    client: &mut Client,
    output: Output,
    which: &VolumeSelector,
) -> Result<(), Failure> {
    let name = which.name();
    let (query, missing) = match name.split_once('/').filter(|(_, id)| !id.contains('/')) {
        Some((role, id)) if which.scope().0.is_none() => {
            let text = format!("there is no such volume '{name}'; see: holdfast volume list");
            (vec![("role", role), ("id", id)], Failure::Refused(text))
        }
        _ => match which.find(client).await {
            Ok(entry) => {
                let record = record_of(client, &entry).await?;
                return show(output, Some(entry), record);
            }
            Err(missing @ Failure::Refused(_)) if uid(name).is_ok() => {
                (Vec::from_iter([("uid", name)].into_iter().chain(role_of(which))), missing)
            }
            Err(Failure::Refused(text)) => return Err(name_loss(client, which, text).await),
            Err(failure) => return Err(failure),
        },
    };
    let agent = match which.scope().1 {
        Some(name) => Some(agent::resolve(client, name).await?),
        None => None,
    };
    let query =
        Vec::from_iter(query.into_iter().chain(agent.as_deref().map(|it| ("agent_id", it))));
    let record = read(client, &query).await?.ok_or(missing)?;
    let current = record.copies.iter().find(|it| it.state == VolumeCopyState::Current);
    let shown = current.or(record.copies.first()).filter(|_| record.loss.is_none());
    let entry = match agent.as_deref().or(shown.map(|it| it.agent_id.as_str())) {
        Some(agent) if record.copies.iter().any(|it| it.agent_id == agent) => {
            Some(volume::find(client, &record.id, Some(agent), Some(&record.role)).await?)
        }
        _ => None,
    };
    show(output, entry, Some(record))
}

fn role_of(which: &VolumeSelector) -> Option<(&str, &str)> {
    which.scope().0.map(|role| ("role", role))
}

/// Returns `None` from masters of release 0.6.0 or earlier.
async fn record_of(
    client: &mut Client,
    entry: &Volume,
) -> Result<Option<Reply<VolumeRecord>>, Failure> {
    let query = [("agent_id", &*entry.agent_id), ("role", &*entry.role), ("id", &*entry.id)];
    match read(client, &query).await {
        // Those before 0.5.0 answer an unknown route with 405.
        Err(Failure::Refused(_)) => Ok(None),
        result => result,
    }
}

/// Points to the record of a lost volume. Scripts take a success under a plain id to mean that the
/// volume exists, so the command still fails.
async fn name_loss(client: &mut Client, which: &VolumeSelector, text: String) -> Failure {
    let id = which.name().rsplit('/').next().unwrap_or_default();
    let query = Vec::from_iter([("id", id), ("lost", "true")].into_iter().chain(role_of(which)));
    let mut failure = Failure::Refused(text);
    if let Ok(Some(lost)) = read(client, &query).await {
        let (role, uid) = (&lost.role, cell(&lost.uid));
        failure
            .add_detail(&format!("next: {role}/{id} is lost; see: holdfast volume inspect {uid}"));
    }
    failure
}

fn show(
    output: Output,
    entry: Option<Raw<Volume>>,
    record: Option<Reply<VolumeRecord>>,
) -> Result<(), Failure> {
    if output.is_data() {
        let parts = [entry.map(|it| it.json), record.map(|it| it.json())].into_iter().flatten();
        let keys = parts.filter_map(|it| it.as_object().cloned()).flatten();
        return print_data(output, &Value::Object(keys.collect()));
    }
    let field = |name: &str, value: String| [name.to_owned(), value];
    let mut fields = match (entry, &record) {
        (Some(Raw { value, json }), _) => {
            let absence = serde_json::from_value(json["absence"].clone()).ok();
            let uid = json["uid"].as_str().map(str::to_owned);
            let row = cells(&WithUid::new(WithAbsence::new(value, absence), uid));
            Listing::new(COLUMNS, [row], json).fields()
        }
        (None, Some(it)) => {
            vec![
                field("id", it.id.clone()),
                field("role", it.role.clone()),
                field("uid", cell(&it.uid)),
            ]
        }
        (None, None) => Vec::new(),
    };
    let Some(record) = record else { return print(&table::render(&["FIELD", "VALUE"], &fields)) };
    let user =
        record.user.as_ref().and_then(|it| it.instance.as_ref().or(it.framework_id.as_ref()));
    fields.extend([field("user", cell(&user)), field("saved", time::date(record.saved_at))]);
    fields.extend(record.loss.as_ref().map(|it| {
        field("lost", format!("{} on {} ({})", time::date(it.time), it.agent_id, it.cause))
    }));
    print(&table::render(&["FIELD", "VALUE"], &fields))?;
    if record.copies.is_empty() {
        return Ok(());
    }
    let rows = Vec::from_iter(record.copies.iter().map(copy_cells));
    print(&format!("\n{}", table::render(&COPY_COLUMNS, &rows)))
}

fn copy_cells(copy: &VolumeCopy) -> Vec<String> {
    let note = match copy {
        VolumeCopy { unavailable: true, .. } => "unavailable",
        VolumeCopy { awaits_import: true, .. } => "awaits an import",
        _ => "",
    };
    row![copy.agent_id, copy.hostname, copy.state, time::date(copy.replaced_at), note]
}
