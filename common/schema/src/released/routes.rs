//! The routes with the types of release 0.4.0.

pub use super::basic;
use super::{
    Backup, BackupHealth, CreatePrincipal, Diagnostics, DrainPreview, DrainStatus, DryRun,
    Election, Empty, MovePreview, MoveStatus, PrincipalStatus, RestoreDecision, RestoreStatus,
    ServiceDefinition, ServiceList, ServiceResponse, ServiceStatus, StartBackupJob, StartDrain,
    StartMove, StartedBackupJobs,
};
pub use crate::routes::*;

/// Defines functions whose argument goes to the method of `Endpoint` with the same name.
macro_rules! requests {
    ($($route:ident: $name:ident($($part:ident: $type:ty)?) -> $($result:ty),+;)+) => {$(
        /// Like the current function of this name, with the types of 0.4.0.
        pub fn $name($($part: $type)?) -> Endpoint<$($result),+> {
            Endpoint::new(Route::$route)$(.$part(&$part))?
        }
    )+};
}

requests! {
    GetRestore: get_restore() -> RestoreStatus;
    DecideRestore: decide_restore(json: &RestoreDecision) -> RestoreStatus, RestoreStatus;
    GetDiagnostics: get_diagnostics() -> Diagnostics;
    ListElections: list_elections() -> Vec<Election>;
    ListMoves: list_moves() -> Vec<MoveStatus>;
    StartMove: start_move(json: &StartMove) -> MoveStatus, MovePreview;
    GetMove: get_move(id: u64) -> MoveStatus;
    CancelMove: cancel_move(id: u64) -> MoveStatus, MoveStatus;
    StartDrain: start_drain(json: &StartDrain) -> DrainStatus, DrainPreview;
    ListBackups: list_backups() -> Vec<Backup>;
    ListBackupHealth: list_backup_health() -> Vec<BackupHealth>;
    StartBackupJob: start_backup_job(json: &StartBackupJob) -> StartedBackupJobs, StartedBackupJobs;
    ListPrincipals: list_principals() -> Vec<PrincipalStatus>;
    CreatePrincipal: create_principal(json: &CreatePrincipal) -> Empty, DryRun;
    ListServices: list_services() -> ServiceList;
    ApplyService: apply_service(json: &ServiceDefinition) -> ServiceResponse, ServiceResponse;
    GetService: get_service(id: &str) -> ServiceStatus;
}
