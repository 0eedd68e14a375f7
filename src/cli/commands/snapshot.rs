//! `holdfast snapshot save|inspect|verify|restore`: backups. Only `save` and `inspect --agents`
//! need a running cluster.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use master::offline::backup::{AgentSummary, Backup, BackupError, Summary};
use resources::types::id::MasterId;
use schema::mesos::AgentState;
use schema::routes;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::output::human::count;
use crate::cli::output::{Output, print, print_data, row, table};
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
    /// Create a master's work directory from a snapshot; run for each master with the same --peers
    #[command(after_help = "Example: holdfast snapshot restore monday.snap --id 1 --work-dir m1 \
                            --peers 1=10.0.0.1:6050")]
    Restore(Restore),
}

/// Flags of `snapshot restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Snapshot file
    file: PathBuf,
    /// Id of this master
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// Ids and peer addresses of all masters of the restored cluster
    #[arg(long, value_name = "1=HOST:PORT,…", value_delimiter = ',', required = true)]
    #[arg(value_parser = peer)]
    peers: Vec<(MasterId, String)>,
    /// Work directory to create; must be empty or missing
    #[arg(long, value_name = "DIR")]
    work_dir: PathBuf,
}

fn peer(text: &str) -> Result<(MasterId, String), String> {
    let parsed = text.split_once('=').and_then(|(id, address)| {
        let id = id.parse::<u64>().ok().filter(|id| *id > 0)?;
        let address: master::config::Address = address.parse().ok()?;
        (!address.is_wildcard()).then(|| (MasterId(id), address.to_string()))
    });
    parsed.ok_or_else(|| "expected id=host:port".to_owned())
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
        Command::Verify { file } => {
            let summary = read(&file)?.summary();
            print_summary(output, "is valid:", &file, &summary)
        }
        Command::Restore(restore) => {
            let peers = distinct(restore.peers)?;
            let progress = Progress::start(format!("verifying {}", restore.file.display()));
            let backup = read(&restore.file)?;
            let summary = backup.summary();
            progress.set_text(|| format!("creating {}", restore.work_dir.display()));
            let restored = backup.restore(MasterId(restore.id), peers, restore.work_dir.clone());
            restored.await.map_err(refused)?;
            print_summary(output, "restored to", &restore.work_dir, &summary)?;
            if output.is_data() {
                return Ok(());
            }
            print("start the masters, then see what waits for you: holdfast restore status\n")
        }
    }
}

fn read(file: &Path) -> Result<Backup, Failure> {
    Backup::read(file).map_err(refused)
}

fn refused(error: impl std::error::Error) -> Failure {
    Failure::Refused(exit::error_chain(error))
}

/// Collects the peers, rejecting duplicate ids and addresses.
fn distinct(given: Vec<(MasterId, String)>) -> Result<BTreeMap<MasterId, String>, Failure> {
    let mut peers = BTreeMap::new();
    for (id, address) in given {
        if peers.iter().any(|(other, at)| *other == id || *at == address) {
            let text = format!("--peers '{id}={address}': the id or address is listed twice");
            return Err(Failure::Usage(text));
        }
        peers.insert(id, address);
    }
    Ok(peers)
}

/// Writes to a temporary file, verifies it, then renames it into place.
fn save(output: Output, file: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::Refused(format!("{}: {error}", file.display()));
    // A snapshot holds data that ACLs restrict, so only the owner may read it.
    let draft = durable::Draft::create(file, 0o600).map_err(failed)?;
    draft.file().write_all(bytes).map_err(failed)?;
    let archive = match Backup::read(draft.temporary_path()) {
        // A timer on a host that is upgraded after the masters must go on saving.
        Err(BackupError::TooNew(_, archive)) => archive,
        read => {
            let summary = read.map_err(refused)?.summary();
            draft.commit().map_err(failed)?;
            return print_summary(output, "saved to", file, &summary);
        }
    };
    draft.commit().map_err(failed)?;
    anstream::eprintln!("warning: only the checksums were verified; upgrade this command line");
    let (index, term, bytes) = (archive.index(), archive.term(), archive.bytes());
    if output.is_data() {
        return print_data(output, &json!({"index": index, "term": term, "bytes": bytes}));
    }
    print(&format!("snapshot saved to {}: entry {index}\n", file.display()))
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
        assert!(matches!(Backup::read(&file), Err(BackupError::TooNew(..))));
        for damaged in [&newer[..newer.len() - 1], &archive(b"no state".to_vec())] {
            assert!(save(Output::Json, &file, damaged).is_err());
            assert_eq!(std::fs::read(&file).unwrap(), newer);
        }
    }

    #[test]
    fn peers_of_a_restore() {
        let with_second =
            |id, at: &str| distinct(vec![(MasterId(1), "a:1".into()), (MasterId(id), at.into())]);
        assert!(
            with_second(2, "b:1").is_ok()
                && with_second(1, "b:1").is_err()
                && with_second(2, "a:1").is_err()
        );
        assert_eq!(peer("2=10.0.0.2:6050"), Ok((MasterId(2), "10.0.0.2:6050".to_owned())));
        for wrong in ["", "2", "0=a:1", "x=a:1", "1=a", "1=0.0.0.0:6050"] {
            assert!(peer(wrong).is_err(), "{wrong}");
        }
    }
}
