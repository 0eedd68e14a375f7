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
    Cut(Index),
    /// Deletes a few bytes.
    Remove(Index, usize),
    /// Inserts bytes.
    Insert(Index, Vec<u8>),
    /// Replaces a byte with the largest varint.
    Largest(Index),
    /// Duplicates a range.
    Repeat(Index, usize),
}

impl Edit {
    fn make(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        let at = |index: &Index| index.index(bytes.len() + 1);
        match self {
            Self::Flip(place, with) => {
                let place = at(place);
                if let Some(byte) = bytes.get_mut(place) {
                    *byte ^= with;
                }
            }
            Self::Cut(place) => bytes.truncate(at(place)),
            Self::Remove(place, count) => {
                let (begin, end) = (at(place), bytes.len());
                bytes.drain(begin..(begin + count).min(end));
            }
            Self::Insert(place, more) => {
                let place = at(place);
                bytes.splice(place..place, more.iter().copied());
            }
            Self::Largest(place) => {
                let (begin, end) = (at(place), bytes.len());
                let largest = [[0xFF; 9].as_slice(), &[1]].concat();
                bytes.splice(begin..(begin + 1).min(end), largest);
            }
            Self::Repeat(place, count) => {
                let (begin, end) = (at(place), bytes.len());
                let piece = bytes[begin..(begin + count).min(end)].to_vec();
                bytes.splice(begin..begin, piece);
            }
        }
        bytes
    }
}

fn edit() -> impl Strategy<Value = Edit> {
    let place = any::<Index>;
    prop_oneof![
        4 => (place(), 1..=u8::MAX).prop_map(|(place, with)| Edit::Flip(place, with)),
        1 => place().prop_map(Edit::Cut),
        1 => (place(), 1..12_usize).prop_map(|(place, count)| Edit::Remove(place, count)),
        1 => (place(), vec(any::<u8>(), 1..12)).prop_map(|(place, more)| Edit::Insert(place, more)),
        2 => place().prop_map(Edit::Largest),
        1 => (place(), 1..60_usize).prop_map(|(place, count)| Edit::Repeat(place, count)),
    ]
}

/// Generates valid bytes with a few mutations, or occasionally pure noise.
pub fn damaged(valid: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changed = (select(valid), vec(edit(), 1..5))
        .prop_map(|(bytes, edits)| edits.iter().fold(bytes, |bytes, edit| edit.make(bytes)));
    prop_oneof![9 => changed, 1 => vec(any::<u8>(), 0..300)]
}

/// Runs a decoder, and fails if it uses disproportionate memory.
pub fn bounded<T>(decode: impl FnOnce() -> T) -> T {
    let before = PeakAlloc.current_usage();
    assert!(before > 0, "the test binary must install PeakAlloc as its global allocator");
    PeakAlloc.reset_peak_usage();
    let decoded = decode();
    let taken = PeakAlloc.peak_usage().saturating_sub(before);
    assert!(taken < BYTES_MAX, "{taken} bytes of memory");
    decoded
}
