//! Write.

pub(super) mod admission;
pub(super) mod audit_buffer;
pub(super) mod disk_full;
pub(super) mod dry_run;
pub(super) mod execute;
pub(super) mod force_destroy;
pub(super) mod rules;
