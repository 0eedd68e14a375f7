//! What must hold: in every moment (`always.rs`), and when everything is quiet again
//! (`at_rest.rs`). Each promise is a function of its own that says why. Promises about single
//! agents and answers stand where they are heard of, in `notes.rs`, `operator.rs` and
//! `processes.rs`.

mod always;
mod quiescent;

pub(crate) use always::Watch;
pub(crate) use quiescent::{Rest, hold, is_all_free, is_quiet, masters_are_equal};

/// A promise that was broken.
pub(crate) type Broken = String;
