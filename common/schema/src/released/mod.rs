//! The types and routes as release 0.4.0 had them, which the client crate exports as `schema`. A
//! name that is not listed here is the current item. These types never get another field.
//!
//! - `basic.rs`: the bodies of 0.2.0
//! - `wrappers.rs`: the types that 0.4.0 added to those of 0.3.0
//! - `routes.rs`: the routes whose types have changed

pub mod basic;
pub mod routes;
mod wrappers;

pub use self::wrappers::{
    BackupRecord, BackupStatus, DiagnosticsReport, ExtendedDefinition, RestoreReport,
    ServiceReport, ServiceReportList, ServiceStatusWith, ServiceValue,
};
pub use crate::agents::released_restore::RestoreStatus;
pub use crate::diagnostics::released_diagnostics::Diagnostics;
pub use crate::jobs::released_backups::{Backup, BackupHealth, StartBackupJob};
pub use crate::jobs::released_jobs::{MoveStatus, StartDrain, StartMove};
pub use crate::security::released_principals::{CreatePrincipal, PrincipalStatus};
pub use crate::servers::released_servers::Election;
pub use crate::services::released_definition::{
    BackupKeep, HealthCheck, HttpProbe, MemberCommands, Placement, PrimaryCheck, ReadyCheck,
    SecretReference, ServiceBackup, ServiceDefinition, ServiceFile, ServiceProcess, ServiceProgram,
    ServiceResources, ServiceStop, ServiceUri, ServiceVolume,
};
pub use crate::services::released_services::{
    InstanceExit, InstanceStatus, KeptVolume, ServiceList,
};
pub use crate::*;

/// A service with its instances, with the keys of 0.3.0.
pub type ServiceStatus = ServiceStatusWith<ServiceDefinition>;
