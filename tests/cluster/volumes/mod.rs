//! End-to-end tests of volumes in daily use.
//!
//! - `desired.rs`: the desired state of volumes and reservations
//! - `usage.rs`: bytes and inodes in use
//! - `hard_sizes.rs`: volumes on ext4 images
//! - `project_quotas.rs`: volumes with XFS project quotas
//! - `naming.rs`: how commands name volumes and reservations
//! - `backup.rs`: export and import
//! - `moves.rs`: moves between agents
//! - `records.rs`: a volume's uid, copies and loss in the commands, the web UI and a cache

mod backup;
mod desired;
mod hard_sizes;
mod moves;
mod naming;
mod project_quotas;
mod records;
mod usage;
