//! `holdfast snapshot save|keys|inspect|verify|restore`: the masters' backups. Only `save`, `keys`
//! and `inspect --agents` need a running cluster.
//!
//! A master holds the backup in memory while it sends it, so `save` works on a full disk. If the
//! state is too new for this release to read, `save` and `verify` check only the checksums.
//!
//! - `restore.rs`: restores one master
//! - `choice.rs`: finds the backup to restore
//! - `plan.rs`: the steps that a restore shares with its rehearsal

pub(super) mod choice;
pub(super) mod plan;
pub(super) mod restore;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use master::offline::backup::{AgentSummary, Backup, BackupError, Summary};
use schema::mesos::AgentState;
use schema::routes;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::commands::init::join::master::restore_alike;
use crate::cli::output::human::count;
use crate::cli::output::{Output, print, print_data, print_result, row, table};
use crate::exit::{self, Failure};
use crate::progress::Progress;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Save the committed cluster state to a file and verify it
    #[command(after_help = "Example: holdfast snapshot save monday.snap")]
    Save {
        /// Output file; an existing file is replaced
        file: PathBuf,
    },
    /// Show the contents of a snapshot file
    #[command(after_help = "Example: holdfast snapshot inspect monday.snap --agents")]
    Inspect {
        /// Snapshot file
        file: PathBuf,
        /// Also query the agents and show which are ahead of or behind the snapshot
        #[arg(long)]
        agents: bool,
    },
    /// Verify the integrity of a snapshot file
    #[command(after_help = "Example: holdfast snapshot verify monday.snap")]
    Verify {
        /// Snapshot file
        file: PathBuf,
    },
    /// Save the keys and files that a restore on new machines needs; they give full control
    #[command(after_help = "Example: holdfast snapshot keys cluster.keys")]
    Keys {
        /// Output file; an existing file with other contents is kept as FILE.1, FILE.2 and so on
        file: PathBuf,
    },
    /// Restore the master on this host from a backup; the other masters then join it
    #[command(after_help = "Example: holdfast snapshot restore /mnt/master-backups --config \
                            /etc/holdfast/master.toml")]
    Restore(restore::Restore),
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Save { file } => {
            let progress = Progress::start("waiting for the leader's snapshot");
            let bytes = client.download(&routes::get_snapshot().path, &progress).await?;
            progress.set_text(|| format!("writing and verifying {}", file.display()));
            save(output, &file, &bytes)
        }
        Command::Inspect { file, agents } => {
            let summary = read(&file)?.summary();
            let found = if agents { Some(compare(client, &summary.agents).await) } else { None };
            inspect(output, &summary, found.as_deref())
        }
        Command::Verify { file } => report(output, "is valid:", &file, verify(&file)?),
        Command::Keys { file } => {
            let keys = client.get(routes::export_keys()).await?;
            let changed = !read_keys(&file).is_some_and(|old| restore_alike(&old, &keys));
            if changed {
                save_keys(&file, &format!("{:#}\n", keys.json()))
                    .map_err(|error| Failure::Refused(format!("{}: {error}", file.display())))?;
            }
            let text = format!("keys saved to {}; keep the file private", file.display());
            print_result(output, &json!({"file": file, "changed": changed}), &text)
        }
        Command::Restore(flags) => Box::pin(restore::run(output, flags)).await,
    }
}

/// An earlier file may have the only key for the secrets in an earlier backup.
fn save_keys(file: &Path, text: &str) -> std::io::Result<()> {
    match std::fs::read(file) {
        Ok(old) if old != text.as_bytes() => {
            let mut names = (1..=u32::MAX).map(|it| file.with_added_extension(it.to_string()));
            let free = names.find(|it| !it.exists()).ok_or(std::io::ErrorKind::AlreadyExists)?;
            durable::write(&free, old, 0o600)?;
            anstream::eprintln!("kept {}, which older backups may need", free.display());
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        Ok(_) | Err(_) => {}
    }
    durable::write(file, text, 0o600)
}

/// An intact backup.
enum Verified {
    Whole(Box<Summary>),
    /// A later release has written the state.
    Checksums(Box<raft::Archive>),
}

/// A timer on a host that is upgraded after the masters must go on saving and verifying.
fn verify(file: &Path) -> Result<Verified, Failure> {
    match Backup::read(file) {
        Err(BackupError::TooNew(_, archive)) => Ok(Verified::Checksums(archive)),
        read => Ok(Verified::Whole(read.map_err(refused)?.summary().into())),
    }
}

fn read(file: &Path) -> Result<Backup, Failure> {
    Backup::read(file).map_err(refused)
}

fn refused(error: impl std::error::Error) -> Failure {
    Failure::Refused(exit::error_chain(error))
}

/// Writes to a temporary file, verifies it, then renames it into place.
fn save(output: Output, file: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::Refused(format!("{}: {error}", file.display()));
    if read_keys(file).is_some() {
        let text = "is a keys file, which a restore needs; save the backup under another name";
        return Err(Failure::Refused(format!("{} {text}", file.display())));
    }
    // A snapshot holds data that ACLs restrict, so only the owner may read it.
    let draft = durable::Draft::create(file, 0o600).map_err(failed)?;
    draft.file().write_all(bytes).map_err(failed)?;
    let verified = verify(draft.temporary_path())?;
    draft.commit().map_err(failed)?;
    report(output, "saved to", file, verified)
}

/// Reads a file if it is from `snapshot keys`. For a backup, this reads only the first bytes.
fn read_keys(file: &Path) -> Option<schema::MasterFiles> {
    let opened = file.is_file().then(|| std::fs::File::open(file).ok()).flatten();
    let read = |it| serde_json::from_reader::<_, schema::MasterFiles>(std::io::BufReader::new(it));
    read(opened?).ok().filter(|it| !it.files.is_empty())
}

fn report(output: Output, verb: &str, file: &Path, verified: Verified) -> Result<(), Failure> {
    let archive = match verified {
        Verified::Whole(summary) => return print_summary(output, verb, file, &summary),
        Verified::Checksums(archive) => archive,
    };
    anstream::eprintln!("warning: only the checksums were verified; upgrade this command line");
    let (index, term, bytes) = (archive.index(), archive.term(), archive.bytes());
    if output.is_data() {
        return print_data(output, &json!({"index": index, "term": term, "bytes": bytes}));
    }
    print(&format!("snapshot {verb} {}: entry {index}\n", file.display()))
}

fn print_summary(output: Output, verb: &str, at: &Path, summary: &Summary) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, &json!(summary));
    }
    let (index, agents) = (summary.index, count(summary.agents.len(), "agent"));
    let volumes = count(summary.agents.iter().map(|agent| agent.volumes).sum(), "volume");
    print(&format!(
        "snapshot {verb} {}: entry {index}, {agents}, {volumes}, {}\n",
        at.display(),
        count(summary.frameworks, "framework")
    ))
}

/// An agent's live state next to its state in the snapshot.
struct AgentComparison {
    agent: AgentSummary,
    /// The last order that the agent applied, or the error of the query.
    applied: Result<u64, String>,
}

impl AgentComparison {
    /// Describes how the agent differs from the snapshot.
    fn verdict(&self) -> String {
        let known = self.agent.last_seq.0;
        match &self.applied {
            Ok(applied) if *applied > known => format!("{} orders newer", applied - known),
            Ok(applied) if *applied < known => format!("{} orders behind", known - applied),
            Ok(_) => "the same".to_owned(),
            Err(reason) => reason.clone(),
        }
    }
}

async fn compare(client: &Client, agents: &[AgentSummary]) -> Vec<AgentComparison> {
    let mut compared = Vec::new();
    for agent in agents {
        let state = client.get_at::<AgentState>(&agent.address, AgentState::PATH).await;
        let applied = state.and_then(|state| {
            let is_same_agent = state.id.as_deref() == Some(agent.id.as_str());
            let applied = state.applied_seq.filter(|_| is_same_agent);
            applied.ok_or_else(|| "a different agent is at this address".to_owned())
        });
        compared.push(AgentComparison { agent: agent.clone(), applied });
    }
    compared
}

fn inspect(
    output: Output,
    summary: &Summary,
    found: Option<&[AgentComparison]>,
) -> Result<(), Failure> {
    if output.is_data() {
        let mut shown = json!(summary);
        if let Some(found) = found {
            shown["compared"] = found.iter().map(comparison).collect();
        }
        return print_data(output, &shown);
    }
    let id = summary.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default();
    let masters = summary.masters.iter().map(|(id, at)| format!("{id}={at}"));
    let fields = [
        ["cluster", &id],
        ["incarnation", &summary.incarnation.to_string()],
        ["entry", &format!("{} of term {}", summary.index, summary.term)],
        ["bytes", &summary.bytes.to_string()],
        ["masters", &masters.collect::<Vec<_>>().join(",")],
        ["frameworks", &summary.frameworks.to_string()],
        ["tasks", &summary.tasks.to_string()],
        ["pending", &summary.pending.to_string()],
    ];
    let fields: Vec<[String; 2]> = fields.map(|fact| fact.map(str::to_owned)).into();
    print(&table::render(&["FIELD", "VALUE"], &fields))?;
    let mut headers = vec!["AGENT", "ADDRESS", "LAST", "RESERVED", "VOLUMES"];
    let mut rows: Vec<Vec<String>> = summary.agents.iter().map(cells).collect();
    if let Some(found) = found {
        headers.push("THE AGENT ITSELF");
        for (row, found) in rows.iter_mut().zip(found) {
            row.push(found.verdict());
        }
    }
    print(&format!("\n{}", table::render(&headers, &rows)))
}

fn cells(agent: &AgentSummary) -> Vec<String> {
    row![agent.id, agent.address, agent.last_seq, agent.reserved, agent.volumes]
}

fn comparison(compared: &AgentComparison) -> Value {
    let applied = compared.applied.as_ref();
    json!({
        "agent_id": compared.agent.id.as_str(),
        "last_seq": compared.agent.last_seq.0,
        "applied_seq": applied.ok(),
        "found": compared.verdict(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use master::state::command::{Command, CommandKind, SourceAddr};
    use master::state::{LEVEL, Moment, State, codec};
    use prost::Message as _;
    use proto::holdfast::raft::{SnapshotChunk, SnapshotHead};
    use resources::types::id::LogIndex;
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// Returns a file with one chunk and correct checksums.
    fn archive(data: Vec<u8>) -> Vec<u8> {
        let hash = |bytes: &[u8]| Sha256::digest(bytes).to_vec();
        let part =
            |it: Vec<u8>| [&u32::try_from(it.len()).unwrap().to_be_bytes(), &it[..]].concat();
        let chunk = SnapshotChunk { number: 0, checksum: hash(&data).into(), data: data.into() };
        let head = SnapshotHead {
            version: 1,
            digest: hash(b"").into(),
            chunks: 1,
            checksum: hash(&chunk.checksum).into(),
            ..SnapshotHead::default()
        };
        let mut file = b"holdfast snapshot 1\n".to_vec();
        file.extend([head.encode_to_vec(), chunk.encode_to_vec()].map(part).concat());
        file.extend(part(hash(&file)));
        file
    }

    #[test]
    fn a_newer_snapshot_is_saved_and_a_damaged_one_is_not() {
        let (mut state, kind) = (State::default(), CommandKind::RaiseLevel { level: LEVEL + 1 });
        let (source, if_versions) = (SourceAddr("test".into()), BTreeMap::new());
        let now = Moment { index: LogIndex(1), clock: state.clock(), wall: state.clock() };
        state.apply(
            now,
            &Command { principal: None, source, key: None, if_versions, kind, details: None },
        );
        let newer = archive(codec::chunks(&state.snapshot()).flatten().collect());
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("saved");
        save(Output::Json, &file, &newer).unwrap();
        assert!(matches!(verify(&file), Ok(Verified::Checksums(_))));
        for damaged in [&newer[..newer.len() - 1], &archive(b"no state".to_vec())] {
            assert!(save(Output::Json, &file, damaged).is_err());
            assert_eq!(std::fs::read(&file).unwrap(), newer);
        }
    }
}
