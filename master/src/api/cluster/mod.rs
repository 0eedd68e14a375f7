//! The endpoints that administer the cluster itself. See docs/api/http-api.md.
//!
//! - `status.rs`: this master's status
//! - `servers.rs`: cluster membership, and the fitness of members to lead
//! - `settings.rs`: the settings that all masters should share
//! - `snapshot.rs`: backups and restores of the masters
//! - `upgrade.rs`: finishes an upgrade
//! - `acls/`, `audit.rs`: access control lists, principals and the audit log
//! - `overview.rs`: a fixed-size cluster summary

pub(crate) mod acls;
pub(crate) mod audit;
pub(crate) mod overview;
pub(crate) mod servers;
pub(crate) mod settings;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod upgrade;
