//! The endpoints of services and drains. See docs/services/services.md.
//!
//! - `read.rs`, `write.rs`, `definitions.rs`: `/api/v1/services`
//! - `warnings.rs`: the warnings in their responses
//! - `old_clients.rs`: protects the keys that a released client does not know
//! - `activity.rs`: usage, events and targets for Prometheus
//! - `backups/`: backups and their jobs
//! - `draft.rs`: dry runs
//! - `drains.rs`: `/api/v1/drains`
//! - `secrets.rs`: `/api/v1/secrets` and `/api/v1/secret-keys`

pub(super) mod activity;
pub(super) mod backups;
pub(super) mod definitions;
mod draft;
pub(super) mod drains;
mod old_clients;
pub(super) mod read;
pub(super) mod secrets;
mod warnings;
pub(super) mod write;
