//! Checks that the stored snapshot never goes back, in whichever order builds, installations and
//! repairs end.

use openraft::entry::RaftEntry as _;
use openraft::testing::log::StoreBuilder as _;
use tempfile::TempDir;

use super::*;
use crate::health::quarantine::Divergence;
use crate::log::storage_tests::{Stores, Sum, id};
use crate::log::store::LogStore;

const LOCAL: u64 = 1;
const LEADER: u64 = 2;

/// Returns a replica that has this value at this index.
async fn replica(index: u64, value: u64) -> (TempDir, LogStore<Sum>, StateMachine<Sum>) {
    let (dir, log, state) = Stores.build().await.unwrap();
    state.corrupt(|sum| *sum = Sum::from_chunks(Sum::chunks(&value)).unwrap());
    state.shared.apply((Entry::<Sum>::new(id(index), EntryPayload::Blank), None)).unwrap();
    (dir, log, state)
}

async fn from_leader(index: u64) -> SnapshotHandle {
    let (_dir, _, mut state) = replica(index, LEADER).await;
    state.get_snapshot_builder().await.build_snapshot().await.unwrap().snapshot
}

async fn install(state: &mut StateMachine<Sum>, index: u64) {
    let handle = from_leader(index).await;
    state.install_snapshot(&handle.head.meta(), handle).await.unwrap();
}

/// Returns the index and the value in the file.
async fn stored(state: &mut StateMachine<Sum>) -> (u64, u64) {
    let Snapshot { meta, snapshot } = state.get_current_snapshot().await.unwrap().unwrap();
    (index_of(meta.last_log_id).0, decode_snapshot::<Sum>(&snapshot).unwrap().snapshot())
}

#[tokio::test]
async fn a_late_build_keeps_the_installed_snapshot() {
    let (_dir, _, mut state) = replica(5, LOCAL).await;
    let mut builder = state.get_snapshot_builder().await;
    install(&mut state, 9).await;
    assert_eq!(builder.build_snapshot().await.unwrap().meta.last_log_id, Some(id(5)));
    assert_eq!(stored(&mut state).await, (9, LEADER));
}

#[tokio::test]
async fn a_repair_outlasts_the_builds_from_before_the_quarantine() {
    for index in [5, 9] {
        let (_dir, mut log, mut state) = replica(5, LOCAL).await;
        state.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let mut late = state.get_snapshot_builder().await;
        state.enter_quarantine(Divergence::default()).await.unwrap();
        state.rebuild(from_leader(index).await, &mut log).await.unwrap();
        late.build_snapshot().await.unwrap();
        assert_eq!(stored(&mut state).await, (index, LEADER));
    }
}

#[tokio::test]
async fn a_repair_that_a_running_build_would_replace_is_refused() {
    let (_dir, mut log, mut state) = replica(5, LOCAL).await;
    let _running = state.get_snapshot_builder().await;
    state.enter_quarantine(Divergence::default()).await.unwrap();
    state.rebuild(from_leader(4).await, &mut log).await.unwrap_err();
    assert!(state.quarantine().is_active() && state.shared.snapshots.head().is_none());
}

#[tokio::test]
async fn of_a_repair_and_an_installation_the_newer_one_stays() {
    let (_dir, mut log, mut state) = replica(5, LOCAL).await;
    install(&mut state, 9).await;
    state.rebuild(from_leader(7).await, &mut log).await.unwrap_err();
    assert_eq!(stored(&mut state).await, (9, LEADER));
    state.rebuild(from_leader(20).await, &mut log).await.unwrap();
    install(&mut state, 15).await;
    assert_eq!(stored(&mut state).await, (20, LEADER));
}
