//! Generates corrupted input and measures a decoder's memory use. Set `PROPTEST_CASES` for a longer
//! run.
//!
//! A test binary that calls [`bounded`] must install [`PeakAlloc`] as its `#[global_allocator]`.
//! This crate cannot do so, because other test binaries have their own allocator.

pub use peak_alloc::PeakAlloc;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Far more than a small input and concurrent tests need, but far less than a trusted bogus length.
const BYTES_MAX: usize = 512 << 20;

/// Cases of a usual run.
const CASES: u32 = 2_000;

/// Returns a configuration that tries at least `CASES` cases.
pub fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    ProptestConfig { cases: config.cases.max(CASES), ..config }
}

/// One mutation of valid bytes.
#[derive(Debug, Clone)]
enum Edit {
    /// Replaces a byte.
    Flip(Index, u8),
    /// Truncates the input.
    Truncate(Index),
    /// Deletes a few bytes.
    Remove(Index, usize),
    /// Inserts bytes.
    Insert(Index, Vec<u8>),
    /// Replaces a byte with the largest varint.
    MaxVarint(Index),
    /// Duplicates a range.
    Repeat(Index, usize),
}

impl Edit {
    fn apply(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        let offset = |index: &Index| index.index(bytes.len() + 1);
        match self {
            Self::Flip(pos, mask) => {
                let pos = offset(pos);
                if let Some(byte) = bytes.get_mut(pos) {
                    *byte ^= mask;
                }
            }
            Self::Truncate(pos) => bytes.truncate(offset(pos)),
            Self::Remove(pos, count) => {
                let (begin, end) = (offset(pos), bytes.len());
                bytes.drain(begin..(begin + count).min(end));
            }
            Self::Insert(pos, data) => {
                let pos = offset(pos);
                bytes.splice(pos..pos, data.iter().copied());
            }
            Self::MaxVarint(pos) => {
                let (begin, end) = (offset(pos), bytes.len());
                let largest = [[0xFF; 9].as_slice(), &[1]].concat();
                bytes.splice(begin..(begin + 1).min(end), largest);
            }
            Self::Repeat(pos, count) => {
                let (begin, end) = (offset(pos), bytes.len());
                let piece = bytes[begin..(begin + count).min(end)].to_vec();
                bytes.splice(begin..begin, piece);
            }
        }
        bytes
    }
}

fn edit() -> impl Strategy<Value = Edit> {
    let pos = any::<Index>;
    prop_oneof![
        4 => (pos(), 1..=u8::MAX).prop_map(|(pos, mask)| Edit::Flip(pos, mask)),
        1 => pos().prop_map(Edit::Truncate),
        1 => (pos(), 1..12_usize).prop_map(|(pos, count)| Edit::Remove(pos, count)),
        1 => (pos(), vec(any::<u8>(), 1..12)).prop_map(|(pos, data)| Edit::Insert(pos, data)),
        2 => pos().prop_map(Edit::MaxVarint),
        1 => (pos(), 1..60_usize).prop_map(|(pos, count)| Edit::Repeat(pos, count)),
    ]
}

/// Generates valid bytes with a few mutations, or occasionally pure noise.
pub fn damaged(valid: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changed = (select(valid), vec(edit(), 1..5))
        .prop_map(|(bytes, edits)| edits.iter().fold(bytes, |bytes, edit| edit.apply(bytes)));
    prop_oneof![9 => changed, 1 => vec(any::<u8>(), 0..300)]
}

/// Runs a decoder, and fails if it uses disproportionate memory.
pub fn bounded<T>(decode: impl FnOnce() -> T) -> T {
    let before = PeakAlloc.current_usage();
    assert!(before > 0, "the test binary must install PeakAlloc as its global allocator");
    PeakAlloc.reset_peak_usage();
    let decoded = decode();
    let used = PeakAlloc.peak_usage().saturating_sub(before);
    assert!(used < BYTES_MAX, "{used} bytes of memory");
    decoded
}
