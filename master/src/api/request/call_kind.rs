//! Classifies the call types of the v1 operator API.

use proto::mesos::v1::master::call::Type;

/// The handler category of a call type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// An operation on resources.
    Mutating,
    Teardown,
    /// A rule for the whole cluster.
    Rule,
    /// A command about a whole agent.
    Agent,
    /// A change to volume protection or the trash.
    Safeguard,
    /// A lease renewal.
    Renew,
    /// The stream of events.
    Subscribe,
    /// An EXPLAIN query.
    Explain,
    /// Files of this process.
    Files,
    /// A change of this process's log level.
    Logging,
    /// The UNKNOWN call type.
    Unknown,
}

/// Whether a call of this type is an operation on resources.
pub(crate) fn is_mutating(kind: Type) -> bool {
    kind_of(kind) == Kind::Mutating
}

/// Whether a call of this type changes nothing.
pub(crate) fn is_read(kind: Type) -> bool {
    matches!(kind_of(kind), Kind::Read | Kind::Subscribe | Kind::Explain | Kind::Files)
}

/// Returns the category of a call type.
pub(crate) fn kind_of(kind: Type) -> Kind {
    match kind {
        Type::GetHealth
        | Type::GetFlags
        | Type::GetVersion
        | Type::GetMetrics
        | Type::GetLoggingLevel
        | Type::GetState
        | Type::GetAgents
        | Type::GetOperations
        | Type::GetFrameworks
        | Type::GetExecutors
        | Type::GetTasks
        | Type::GetRoles
        | Type::GetQuota
        | Type::GetWeights
        | Type::GetMaintenanceSchedule
        | Type::GetMaintenanceStatus
        | Type::GetMaster => Kind::Read,
        Type::Teardown => Kind::Teardown,
        Type::UpdateQuota
        | Type::SetQuota
        | Type::RemoveQuota
        | Type::UpdateWeights
        | Type::GuardRole
        | Type::UpdateMaintenanceSchedule
        | Type::StartMaintenance
        | Type::StopMaintenance => Kind::Rule,
        Type::MarkAgentGone | Type::DrainAgent | Type::DeactivateAgent | Type::ReactivateAgent => {
            Kind::Agent
        }
        Type::SafeguardVolumes => Kind::Safeguard,
        Type::RenewReservations => Kind::Renew,
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => Kind::Mutating,
        Type::Explain => Kind::Explain,
        Type::ListFiles | Type::ReadFile => Kind::Files,
        Type::SetLoggingLevel => Kind::Logging,
        Type::Unknown => Kind::Unknown,
        Type::Subscribe => Kind::Subscribe,
    }
}
