//! Generic collections. The persistent ones share structure between clones, which makes snapshots
//! of the state cheap.
//!
//! - `persistent`: an ordered map and a copy-on-write wrapper
//! - `trie`: an ordered map with byte keys, for large and frequently changed maps
//! - `small_list`: an immutable list that stores a single element inline

pub mod persistent;
pub(crate) mod small_list;
pub mod trie;
