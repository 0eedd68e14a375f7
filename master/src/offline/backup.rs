//! Reads and verifies a backup file, summarizes it, and restores work directories from it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use raft::{Archive, ArchiveError, DirectorySummary, RestoreTarget, StartError};
use resources::types::id::{AgentId, ClusterId, Incarnation, LogIndex, MasterId, Seq, Term};
use resources::types::time::Timestamp;
use serde::Serialize;
use thiserror::Error;

use super::keys::{Comparison, Keys};
use super::owner::as_owner;
use crate::config::Address;
use crate::machine::Replica;
use crate::state::State;
use crate::state::codec::{self, SnapshotError};
use crate::state::services::Lifecycle;

/// The reason why a backup cannot be read or restored.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The file is missing or unreadable.
    #[error("{}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt or incomplete.
    #[error("{}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The defect in the archive.
        #[source]
        source: ArchiveError,
    },
    /// The checksums match, but a later release has written the state.
    #[error("{0}")]
    TooNew(SnapshotError, Box<Archive>),
    /// The work directory cannot be created.
    #[error(transparent)]
    Directory(#[from] StartError),
}

/// A fully read and verified backup.
#[derive(Debug)]
pub struct Backup {
    archive: Archive,
    replica: Replica,
}

/// A summary of a backup's contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// The cluster's id, if it had one.
    pub cluster_id: Option<ClusterId>,
    /// The cluster's incarnation, which increases with each restore.
    pub incarnation: Incarnation,
    /// Index of the last entry.
    pub index: LogIndex,
    /// Term of the last entry.
    pub term: Term,
    /// Wall time of the last election before the backup.
    pub elected_at: Option<Timestamp>,
    /// The Unix time in seconds at which the backup was taken, if it was recorded.
    pub saved_at: Option<u64>,
    /// Size of the state in bytes.
    pub bytes: u64,
    /// Peer addresses by master id.
    pub masters: BTreeMap<u64, String>,
    /// The known agents.
    pub agents: Vec<AgentSummary>,
    /// Number of frameworks, excluding removed ones.
    pub frameworks: usize,
    /// Number of tasks of those frameworks.
    pub tasks: usize,
    /// Number of unconfirmed operations.
    pub pending: usize,
    /// Number of services, excluding deleted ones.
    pub services: usize,
    /// Number of secrets.
    pub secrets: usize,
}

/// A summary of one agent in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AgentSummary {
    /// The agent's id.
    pub id: AgentId,
    /// The agent's HTTP address.
    pub address: String,
    /// Sequence number of the agent's last order.
    pub last_seq: Seq,
    /// Number of reserved resources, including volumes.
    pub reserved: usize,
    /// Number of persistent volumes.
    pub volumes: usize,
}

impl Backup {
    /// Reads a backup and verifies all of it, including every row of the state.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let corrupt = |source| BackupError::Corrupt { path: path.to_owned(), source };
        let file = as_owner(path, |it| File::open(it))
            .map_err(|source| BackupError::File { path: path.to_owned(), source })?;
        let archive = Archive::read(BufReader::new(file)).map_err(corrupt)?;
        match archive.to_machine::<Replica>() {
            Ok(replica) => Ok(Self { archive, replica }),
            Err(error) => Err(match codec::from_chunks(archive.chunks()) {
                Err(new @ SnapshotError::TooNew { .. }) => BackupError::TooNew(new, archive.into()),
                Ok(_) | Err(_) => corrupt(error),
            }),
        }
    }

    /// Summarizes the backup's contents.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let state = self.replica.state();
        let members = self.archive.members().into_iter();
        Summary {
            cluster_id: state.cluster_id().cloned(),
            incarnation: state.incarnation(),
            index: self.archive.index(),
            term: self.archive.term(),
            elected_at: state.leader().map(|leader| leader.elected_at),
            saved_at: self.archive.saved_at(),
            bytes: self.archive.bytes(),
            masters: members.map(|(id, address)| (id.0, address)).collect(),
            agents: agents(state),
            frameworks: state.frameworks().count(),
            tasks: state.frameworks().map(|framework| framework.tasks.len()).sum(),
            pending: state.agents().map(|agent| agent.pending.len()).sum(),
            services: state.services().filter(|it| it.lifecycle != Lifecycle::Deleted).count(),
            secrets: state.secrets().current().count(),
        }
    }

    /// Compares the backup with the `own` keys of the master that will serve it, after taking the
    /// missing and newer ones from `offered`. Nothing is written.
    ///
    /// # Errors
    /// Fails if the key file for secrets would have too many keys.
    pub fn compare(&self, own: Keys, offered: &[Keys]) -> Result<Comparison, String> {
        Comparison::new(self.replica.state(), self.archive.saved_at(), own, offered)
    }

    /// Returns the public address of the master with this Raft address, if the backup shows it.
    #[must_use]
    pub fn public_address(&self, peer: &str) -> Option<String> {
        let (state, members) = (self.replica.state(), self.archive.members());
        let known = members.iter().filter_map(|(id, own)| {
            Some((own.parse().ok()?, state.advertised_address(*id)?.parse().ok()?))
        });
        public_address(&peer.parse().ok()?, &known.collect::<Vec<_>>()).map(|it| it.to_string())
    }

    /// Creates the work directory for one master of the restored cluster. Directories restored from
    /// the same file with the same members hold identical state.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub async fn restore(
        self,
        id: MasterId,
        peers: BTreeMap<MasterId, String>,
        work_dir: PathBuf,
    ) -> Result<(), BackupError> {
        let restored = self.replica.restored();
        let cluster_id = restored.cluster_id().map(ToString::to_string);
        let archive = self.archive.with_state::<Replica>(&restored.snapshot());
        let target = RestoreTarget { id, peers, work_dir, cluster_id };
        Ok(raft::restore::<Replica>(&archive, target).await?)
    }
}

/// Summarizes a work directory, unless that is empty or damaged.
pub async fn summary_of(work_dir: &Path) -> Option<DirectorySummary> {
    let offline = raft::Offline::<Replica>::open(work_dir).await.ok()?;
    let summary = offline.summary();
    offline.close().await.ok().map(|()| summary)
}

/// Only masters that have led are `known`, by their Raft and public addresses. Another master with
/// the same Raft port is taken to have the same public port too.
fn public_address(peer: &Address, known: &[(Address, Address)]) -> Option<Address> {
    if let Some((_, public)) = known.iter().find(|(own, _)| own == peer) {
        return Some(public.clone());
    }
    let alike = known.iter().find(|(own, public)| own.port == peer.port && own.host == public.host);
    alike.map(|(_, public)| peer.with_port(public.port))
}

fn agents(state: &State) -> Vec<AgentSummary> {
    let agents = state.agents().map(|agent| AgentSummary {
        id: agent.id.clone(),
        address: Address { host: agent.info.host.clone(), port: agent.info.port }.to_string(),
        last_seq: agent.last_issued(),
        reserved: agent.total.iter().filter(|resource| resource.is_reserved()).count(),
        volumes: agent.total.iter().filter(|resource| resource.volume_id().is_some()).count(),
    });
    agents.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_address_is_derived_only_from_the_same_layout() {
        let parse = |text: &str| text.parse::<Address>().unwrap();
        let known = [["a:6050", "a:5050"], ["b:7000", "front:443"]].map(|it| it.map(parse).into());
        for (peer, expected) in [
            ("b:7000", Some("front:443")),
            ("c:6050", Some("c:5050")),
            ("c:7000", None),
            ("a:6051", None),
        ] {
            assert_eq!(public_address(&parse(peer), &known), expected.map(parse), "{peer}");
        }
    }
}
