//! The shared vocabulary of Holdfast and its arithmetic. Pure: no clock, randomness, hash map,
//! float arithmetic, lock, thread, `async` or I/O.
//!
//! Reading order: [`text`], [`id`], [`time`], [`role`], [`value`] (`ranges.rs`, `items.rs`),
//! `short.rs`, [`stack`], [`resource`] (text: `display.rs`), [`form`] (the three wire formats; in
//! by `upgrade.rs`, out by `downgrade.rs`, leniency in `lenient.rs`), [`opaque`], [`framework`],
//! [`task`], [`status_view`], [`task_head`], [`kill_policy`], [`operation`], [`validate`] (the
//! rules: `rules.rs`, [`framework_rules`], [`task_rules`], [`capability`]; quotes in messages:
//! [`brief`]), [`collection`] (key: `identity.rs`, `encode.rs`; hash: [`digest`]), [`trie`] and
//! [`persistent`] (the trees that all stands in), [`conversion`] (entries: `exchange.rs`),
//! [`earlier`], [`conflict`], [`stable`] (names of reservations and volumes), [`lease`], [`parse`],
//! [`quantity`], [`quota`], [`weight`], [`compatibility`], [`volume_path`], [`machine`],
//! [`members`], [`message`] (what master and agent tell each other).
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

pub mod cluster;
pub mod containers;
pub mod format;
pub mod operation;
pub mod resource;
pub mod set;
pub mod task;
pub mod types;
