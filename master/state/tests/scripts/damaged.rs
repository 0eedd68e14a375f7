//! Fuzzes decoding with corrupted log entries and snapshots. None may cause a panic or unbounded
//! allocation, and any state that decodes must survive a snapshot round trip.

use std::fs;
use std::path::Path;

use master_state::codec;
use master_state::command::Command;
use master_state::{Moment, State};
use proptest::prelude::*;
use resources::types::id::LogIndex;
use resources::types::time::Timestamp;
use test_support::damage::{PeakAlloc, bounded, config, damaged};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Reads the golden files whose names start with `series`.
fn golden(series: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts/compat");
    let mut paths: Vec<_> =
        fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    let is_wanted = |path: &Path| path.file_name().unwrap().to_str().unwrap().starts_with(series);
    paths.into_iter().filter(|path| is_wanted(path)).map(|path| fs::read(path).unwrap()).collect()
}

fn state() -> State {
    codec::from_chunks(std::iter::once(golden("snapshot-1-frameworks").remove(0))).unwrap()
}

proptest! {
    #![proptest_config(config())]

    /// Any command that decodes can be applied, and the resulting state survives a snapshot.
    #[test]
    fn commands(bytes in damaged(golden("command-"))) {
        bounded(|| {
            let Ok(command) = msgpack::decode::<Command>(&bytes) else { return };
            let mut state = state();
            let at = Timestamp::from_nanos(90_000_000_000);
            state.apply(Moment { index: LogIndex(90), clock: at, wall: at }, &command);
            let snapshot = state.snapshot();
            let chunks = codec::chunks(&snapshot);
            assert_eq!(codec::from_chunks(chunks).unwrap(), state);
        });
    }

    #[test]
    fn snapshots(bytes in damaged(golden("snapshot-"))) {
        bounded(|| {
            let Ok(state) = codec::from_chunks(std::iter::once(bytes)) else { return };
            assert_eq!(codec::from_chunks(codec::chunks(&state.snapshot())).unwrap(), state);
        });
    }
}
