//! Mesos' unversioned HTTP endpoints. See docs/mesos/operator-api.md.
//!
//! - `forms.rs`: `/reserve`, `/unreserve`, `/create-volumes` and `/destroy-volumes`
//! - `read/`: `/state`, `/slaves`, metrics and the other reads

pub(super) mod forms;
pub(super) mod read;
