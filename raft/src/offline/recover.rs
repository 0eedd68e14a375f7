//! The way back after the loss of the majority: what one master has becomes the whole cluster,
//! with this master as its only member. Everything in its log is kept, also entries that it did
//! not know to be committed: some of them may have been acknowledged, and nobody is left who
//! could say which. Whoever was a member before is of another lineage, and refused when it comes
//! back. Must not know the machine's state. Next: `types.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use openraft::storage::RaftLogStorage;
use proto::holdfast::raft as wire;
use redb::Durability;
use resources::types::id::LogIndex;

use crate::adapter::env::{Disk, Environment, OpenError};
use crate::adapter::runtime;
use crate::adapter::types::{LogId, Membership, Peer, StoredMembership, Vote};
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::journal::Segments;
use crate::log::store::LogStore;
use crate::log::{database, rows};
use crate::machine::Machine;
use crate::membership::peers::Stores;
use crate::offline::{Offline, is_initialised};
use crate::snapshot::store::{Coverage, SnapshotStore};

/// Stands in a directory from the first change of a recovery to its last.
const MARK: &str = "recovery";

impl<M: Machine> Offline<M> {
    /// Makes this directory the only member of its cluster, with `state` in the place of what was
    /// replayed. When it breaks off the directory starts no master until it was done again.
    ///
    /// # Errors
    /// [`StartError`], in one line.
    pub async fn recover(self, state: &M::Frozen) -> Result<(), StartError> {
        let environment = Environment::os();
        let covers = self.sole_member()?;
        let mark = self.work_dir.join(MARK);
        write_mark(environment.disk.as_ref(), &mark)
            .map_err(|source| StartError::Io { path: mark.clone(), source })?;
        let (term, last) = (self.term(), covers.last);
        let peers = covers.membership.membership().nodes().map(|(id, peer)| wire::Member {
            node: *id,
            address: peer.addr.clone(),
            store: 0,
        });
        let identity = wire::Identity {
            peers: peers.collect(),
            lineage: runtime::random().max(1),
            ..self.identity.clone()
        };
        replace::<M>(&self.snapshots, covers, state)
            .map_err(|source| StartError::Io { path: self.files.snapshot.clone(), source })?;
        let written = rewrite(self.log.clone(), identity, term.0, last).await;
        let closed = self.log.close().await.and_then(|()| self.snapshots.close());
        written
            .and(closed)
            .and_then(|()| environment.disk.remove(&mark))
            .map_err(|source| StartError::Io { path: self.work_dir.clone(), source })
    }

    /// The position of the replayed state with its owner as the only voter.
    fn sole_member(&self) -> Result<Coverage, StartError> {
        let id = self.identity.node;
        let membership = self.membership();
        let peer = membership.as_ref().and_then(|membership| membership.get_node(&id));
        let Some(peer) = peer else {
            return Err(StartError::Removed { dir: self.work_dir.clone(), id: self.facts().id });
        };
        let nodes = BTreeMap::from([(id, Peer { addr: peer.addr.clone(), store: 0 })]);
        let membership = Membership::new(vec![BTreeSet::from([id])], nodes)
            .map_err(|error| StartError::Config { reason: error.to_string() })?;
        let covers = self.covers();
        Ok(Coverage { membership: StoredMembership::new(covers.last, membership), ..covers })
    }

    /// Gives the directory a snapshot of the replayed position that holds another state. For tests
    /// of what finds that.
    ///
    /// # Errors
    /// [`StartError`], in one line.
    #[doc(hidden)]
    pub async fn falsify(self, state: &M::Frozen) -> Result<(), StartError> {
        replace::<M>(&self.snapshots, self.covers(), state)
            .map_err(|source| StartError::Io { path: self.files.snapshot.clone(), source })?;
        self.close().await
    }

    /// Where the log ends, for those who replay all of it.
    #[must_use]
    pub fn end(&self) -> LogIndex {
        LogIndex(self.last().map_or(0, |last| last.index))
    }
}

/// Gives up what stands behind damage in the journal of a directory, so that it can be recovered;
/// says what the damage was, if there was any. From then on the directory starts no master until it
/// is recovered: it has lost promises.
///
/// # Errors
/// [`StartError`], in one line; also for damage of another kind.
pub fn cut_journal(work_dir: &Path) -> Result<Option<String>, StartError> {
    if !is_initialised(work_dir) {
        return Err(StartError::Empty { dir: work_dir.to_owned() });
    }
    let (disk, path) = (Environment::os().disk, Files::of(work_dir).log);
    let database = database::open(disk.as_ref(), &path)?;
    let Some(mut mark) = rows::mark(&database, &path)? else { return Ok(None) };
    let segments = Segments::open(disk.as_ref(), &path, Limits::default().journal_bytes)?;
    let tail = segments.up_to_damage(&mark)?;
    let Some(damage) = tail.damage else { return Ok(None) };
    mark.applied = tail.last;
    mark.renew();
    write_mark(disk.as_ref(), &work_dir.join(MARK))
        .and_then(|()| rows::apply(&database, &tail.records, &mark, Durability::Immediate))
        .and_then(|()| segments.extend())
        .map_err(|source| StartError::Io { path, source })?;
    Ok(Some(damage.to_string()))
}

fn replace<M: Machine>(
    snapshots: &SnapshotStore,
    covers: Coverage,
    state: &M::Frozen,
) -> io::Result<()> {
    snapshots.replace(covers, M::chunks(state)).map(drop)
}

/// The log begins anew behind the snapshot. Its owner keeps all its votes, and is known by
/// another number from now on, also to members of a program that knows no lineage.
async fn rewrite<M: Machine>(
    mut log: LogStore<M>,
    identity: wire::Identity,
    term: u64,
    last: Option<LogId>,
) -> io::Result<()> {
    let id = identity.node;
    log.save_vote(&Vote::new(term + 1, id)).await?;
    if let Some(last) = last {
        log.purge(last).await?;
    }
    let store = runtime::random().max(1);
    log.set_store(store).await?;
    log.set_stores(&Stores::from([(id, store)])).await?;
    log.set_identity(identity).await
}

fn write_mark(disk: &dyn Disk, mark: &Path) -> io::Result<()> {
    let file = disk.open(mark).map_err(|error| match error {
        OpenError::InUse => io::Error::from(io::ErrorKind::ResourceBusy),
        OpenError::Io(error) => error,
    })?;
    file.write(0, b"holdfast recovery 1\n")?;
    file.sync_data()
}

/// Refuses a directory whose recovery broke off.
pub(crate) fn check(disk: &dyn Disk, work_dir: &Path) -> Result<(), StartError> {
    let mark = work_dir.join(MARK);
    match disk.holds_data(&mark) {
        Ok(false) => Ok(()),
        Ok(true) => Err(StartError::HalfRecovered { dir: work_dir.to_owned() }),
        Err(source) => Err(StartError::Io { path: mark, source }),
    }
}
