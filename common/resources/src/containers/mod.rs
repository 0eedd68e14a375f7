//! Containers.

pub mod persistent;
pub(crate) mod small_list;
pub mod trie;
