//! The invariants that must hold under every fault, with their descriptions for the report.

/// An invariant, in the order of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// Responses are linearizable.
    Linearizable,
    /// Transfers between agents are atomic.
    TransfersAtomic,
    /// An idempotency key always gets the same response.
    IdempotentKeys,
    /// Nothing acknowledged is lost.
    NoLostWrites,
    /// Each operation has exactly one final status.
    OneFinalStatus,
    /// Each term has at most one leader.
    OneLeader,
    /// Masters have the same state at the same index.
    MastersAgree,
    /// Agents' checkpoints match the leader's state.
    AgentsAgree,
    /// Volumes keep their data.
    VolumesKeepData,
    /// Lists agree with each other.
    ListsAgree,
    /// Metrics agree with the lists.
    MetricsAgree,
    /// Counters never decrease.
    CountersMonotonic,
    /// The cluster recovers without intervention.
    Heals,
    /// Writes resume during a fault that a majority survives.
    MajorityWrites,
    /// Full disks stop only the calls that add data.
    FullDisks,
    /// A failover restarts no instance.
    NoRestarts,
    /// No process exits unexpectedly.
    NoCrashes,
    /// No process logs an error.
    NoErrors,
}

impl Invariant {
    /// All invariants.
    pub const ALL: [Self; 18] = [
        Self::Linearizable,
        Self::TransfersAtomic,
        Self::IdempotentKeys,
        Self::NoLostWrites,
        Self::OneFinalStatus,
        Self::OneLeader,
        Self::MastersAgree,
        Self::AgentsAgree,
        Self::VolumesKeepData,
        Self::ListsAgree,
        Self::MetricsAgree,
        Self::CountersMonotonic,
        Self::Heals,
        Self::MajorityWrites,
        Self::FullDisks,
        Self::NoRestarts,
        Self::NoCrashes,
        Self::NoErrors,
    ];

    /// Returns the statement of the invariant.
    #[must_use]
    pub const fn statement(self) -> &'static str {
        match self {
            Self::Linearizable => "The responses for each account are linearizable",
            Self::TransfersAtomic => "A transfer between agents is atomic",
            Self::IdempotentKeys => "A call repeated with the same key gets the same response",
            Self::NoLostWrites => "The state has every acknowledged write and nothing unrequested",
            Self::OneFinalStatus => {
                "Each accepted operation gets one final status, which never changes"
            }
            Self::OneLeader => "A term has one leader",
            Self::MastersAgree => "Masters that applied the same index hold the same state",
            Self::AgentsAgree => "Agents' checkpoints match the leader's state",
            Self::VolumesKeepData => {
                "Each volume has its directory with its data, and no stray directory exists"
            }
            Self::ListsAgree => "All list endpoints agree",
            Self::MetricsAgree => "Metrics agree with the lists",
            Self::CountersMonotonic => "No counter decreases while its process runs",
            Self::Heals => "The cluster recovers by itself once the faults end",
            Self::MajorityWrites => "The cluster takes writes whenever a majority can",
            Self::FullDisks => "Full disks stop only the calls that add data",
            Self::NoRestarts => "A failover restarts no instance of a service",
            Self::NoCrashes => "No process exits unexpectedly",
            Self::NoErrors => "No process logs an error",
        }
    }

    /// Explains why the invariant matters, or what counts as one check.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Linearizable => {
                "Reserve, unreserve, create, destroy, grow, shrink and reads of many clients on \
                 the same disk; one check is one call. Lost, duplicated or stale results violate \
                 it."
            }
            Self::TransfersAtomic => {
                "Disk moves from agent to agent in one transaction; the sum in every read of all \
                 agents stays the same."
            }
            Self::IdempotentKeys => "A retry after a failover must not execute the call twice.",
            Self::NoLostWrites => "One check is one reservation or volume, at the leader.",
            Self::OneFinalStatus => "Clients wait for the status and rely on it.",
            Self::OneLeader => "Two leaders could acknowledge conflicting writes.",
            Self::MastersAgree => {
                "Each master hashes every entry and its result; one check compares all running \
                 masters."
            }
            Self::AgentsAgree => "One check is one reservation or volume, on the agent's own disk.",
            Self::VolumesKeepData => "One check is one directory; its marker must be intact.",
            Self::ListsAgree => {
                "Reservations and volumes in /slaves, GET_AGENTS, /api/v1/agents, \
                 /api/v1/reservations and /api/v1/volumes."
            }
            Self::MetricsAgree => "Alerts depend on them.",
            Self::CountersMonotonic => "A decreasing counter yields wrong rates.",
            Self::Heals => {
                "A leader serves, all agents are back under their ids, and nothing is pending, \
                 without manual intervention."
            }
            Self::MajorityWrites => "One check is one fault that lasts until writes resume.",
            Self::FullDisks => {
                "Those calls get 507 if no majority has space. One check is one set of full disks, \
                 with a restart on one of them."
            }
            Self::NoRestarts => "One check is one running instance after one failover.",
            Self::NoCrashes => "A service manager's restart would hide such a crash.",
            Self::NoErrors => "An ERROR line means that an operator must act.",
        }
    }
}
