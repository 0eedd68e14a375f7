//! The reason of each error. Programs match on it, so a specific reason never changes. An error
//! without one has the general reason of its status.

use http::StatusCode;
use raft::MembershipError;
use schema::ErrorReason as Reason;

use super::ApiError;
use crate::state::command::backup::JobError;
use crate::state::command::rejection::{
    FrameworkRefusal, QuotaRefusal, ReconcileRefusal, Rejection,
};
use crate::state::command::service::ServiceRefusal;
use crate::state::values::{PrincipalRefusal, SafeguardKind, TeamRefusal};

impl ApiError {
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Refused { reason, .. } => *reason,
            Self::InTransaction { failure, .. } => failure.reason(),
            Self::Rejected(it) => {
                of_rejection(&it.rejection).unwrap_or_else(|| of_status(self.status()))
            }
            Self::Overloaded { .. } | Self::Stalled(_) => Reason::Overloaded,
            Self::NotSettled { .. } => Reason::WaitTimeout,
            Self::AgentFailed { .. } => Reason::AgentFailed,
            Self::Membership(MembershipError::InProgress) => Reason::Busy,
            Self::Membership(MembershipError::AlreadyMember { .. }) => Reason::AlreadyExists,
            _ => of_status(self.status()),
        }
    }
}

fn of_status(status: StatusCode) -> Reason {
    match status.as_u16() {
        307 | 503 => Reason::NoLeader,
        400 => Reason::InvalidRequest,
        401 => Reason::Unauthenticated,
        403 => Reason::PermissionDenied,
        404 => Reason::NotFound,
        405 | 406 | 415 | 501 => Reason::Unsupported,
        409 => Reason::Conflict,
        410 => Reason::CursorExpired,
        412 => Reason::VersionMismatch,
        413 => Reason::TooLarge,
        422 => Reason::KeyReused,
        429 => Reason::Overloaded,
        504 => Reason::OutcomeUnknown,
        507 => Reason::DiskFull,
        _ => Reason::Internal,
    }
}

fn of_rejection(rejection: &Rejection) -> Option<Reason> {
    Some(match rejection.root() {
        Rejection::UnknownAgent { .. } => Reason::AgentNotFound,
        Rejection::Regressed { .. } | Rejection::Diverged { .. } => Reason::AgentDiverged,
        Rejection::VolumeExists { .. } => Reason::VolumeExists,
        Rejection::VolumesNotFound { .. } => Reason::VolumeNotFound,
        Rejection::VolumesInUse { .. } | Rejection::SharesRemain { .. } => Reason::VolumeInUse,
        Rejection::VolumesGuarded { guard: SafeguardKind::Protected, .. } => {
            Reason::VolumeProtected
        }
        Rejection::VolumesGuarded { .. } => Reason::VolumeLocked,
        Rejection::Insufficient { .. }
        | Rejection::Quota { refusal: QuotaRefusal::Overcommitted { .. }, .. } => {
            Reason::InsufficientResources
        }
        Rejection::Team {
            refusal: TeamRefusal::QuotaLimit(..) | TeamRefusal::Guaranteed(..),
            ..
        }
        | Rejection::Quota { refusal: QuotaRefusal::Consumed { .. }, .. } => Reason::QuotaExceeded,
        Rejection::DuplicateOperation { .. }
        | Rejection::Quota { refusal: QuotaRefusal::Exists, .. }
        | Rejection::Principal { refusal: PrincipalRefusal::Exists, .. } => Reason::AlreadyExists,
        Rejection::Framework {
            refusal: FrameworkRefusal::Unknown | FrameworkRefusal::Removed,
            ..
        }
        | Rejection::Quota { refusal: QuotaRefusal::Absent, .. } => Reason::NotFound,
        Rejection::Reconcile { refusal: ReconcileRefusal::Stale { .. }, .. } => {
            Reason::VersionMismatch
        }
        Rejection::Activation { .. } => Reason::Conflict,
        Rejection::Overloaded { .. } => Reason::Overloaded,
        Rejection::Service { refusal, .. } => return of_service(refusal),
        _ => return None,
    })
}

fn of_service(refusal: &ServiceRefusal) -> Option<Reason> {
    use ServiceRefusal::{Budget, Busy, DataLoss, Job, OutdatedEdit, Protected};
    Some(match refusal {
        DataLoss(_) => Reason::DataLoss,
        Budget(_) => Reason::DisruptionBudget,
        OutdatedEdit => Reason::VersionMismatch,
        Protected(_) | Job(JobError::Protected(_)) => Reason::VolumeProtected,
        Busy(_) | Job(JobError::BeingMoved(..) | JobError::BeingRestored(..)) => Reason::Busy,
        Job(JobError::NoAgent | JobError::NoRoom(..)) => Reason::InsufficientResources,
        Job(JobError::Quota(..)) => Reason::QuotaExceeded,
        Job(JobError::NameTaken(_)) => Reason::AlreadyExists,
        _ => return None,
    })
}
