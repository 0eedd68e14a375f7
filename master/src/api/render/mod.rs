//! Builds response bodies from a snapshot of the state, filtered by the caller's permissions.
//! Nothing here changes the state.
//!
//! - `read_context.rs`, `offers.rs`: the inputs of a read
//! - `usage.rs`, `roles.rs`: resource totals by framework and by role
//! - `v1_messages/`: v1 operator API messages
//! - `v1_state/`: the large v1 responses, streamed
//! - `unversioned/`: the JSON objects of the unversioned endpoints
//! - `streamed_body/`, `lists.rs`: parallel rendering of large bodies
//! - `pacing.rs`: lets other tasks run between large reads
//! - `respond.rs`: JSON and JSONP responses
//! - `selection.rs`: filtering and pagination of lists
//! - `feed/`: the encoded events that all subscribers share
//! - `records.rs`: RecordIO records and their responses
//! - `task_contents.rs`: the files and variables of a service's tasks
//! - `capabilities.rs`: the capabilities of masters and agents

pub(super) mod capabilities;
pub(super) mod feed;
pub(super) mod lists;
pub(super) mod offers;
pub(super) mod pacing;
pub(super) mod read_context;
pub(super) mod records;
pub(super) mod respond;
pub(super) mod roles;
pub(super) mod selection;
pub(super) mod streamed_body;
pub(crate) mod task_contents;
pub(super) mod unversioned;
pub(super) mod usage;
pub(super) mod v1_messages;
pub(super) mod v1_state;

pub(super) use resources::format::downgrade as typed;
