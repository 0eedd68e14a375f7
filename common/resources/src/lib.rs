//! Holdfast's shared domain types and resource arithmetic. The replicated state machine depends on
//! this crate, so it is deterministic: no clock, randomness, hash map, lock, thread or I/O, and
//! floats only at the wire boundary. Many error messages end up in the replicated state and its
//! digest, and must not change without a feature level.
//!
//! - `types`: ids, roles, timestamps and shared strings
//! - `resource`: a single resource, its value and its reservations
//! - `set`: sets of resources and their arithmetic
//! - `operation`: operations such as RESERVE and CREATE, their validation and effects
//! - `task`: frameworks, tasks and statuses
//! - `cluster`: quota, weights, maintenance, membership, attributes and capabilities
//! - `format`: Mesos' wire formats and the text formats of flags
//! - `containers`: persistent collections with cheap clones
//!
//! See `docs/reference/resources.md` and `docs/reference/operations.md` for the semantics.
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
