//! What must hold whatever breaks, each with its reason. Next: `../monitor.rs`.

/// One of them. In the order of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// Answers fit one order.
    Linearizable,
    /// Transfers are whole.
    TransfersWhole,
    /// A key has one answer.
    KeysAnswerOnce,
    /// Nothing acknowledged is lost.
    RecordsStand,
    /// One end for each operation.
    OneFinalStatus,
    /// One leader a term.
    OneLeader,
    /// Masters hold the same.
    MastersAgree,
    /// Agents hold what the leader has.
    AgentsAgree,
    /// Volumes keep their data.
    VolumesKeepData,
    /// Lists agree with each other.
    ListsAgree,
    /// Metrics agree with the lists.
    MetricsAgree,
    /// Counters never fall.
    CountersRise,
    /// Everything heals by itself.
    Heals,
    /// Nothing ends by itself.
    NobodyEnds,
    /// No process logs an error.
    NoErrors,
}

impl Invariant {
    /// All of them.
    pub const ALL: [Self; 15] = [
        Self::Linearizable,
        Self::TransfersWhole,
        Self::KeysAnswerOnce,
        Self::RecordsStand,
        Self::OneFinalStatus,
        Self::OneLeader,
        Self::MastersAgree,
        Self::AgentsAgree,
        Self::VolumesKeepData,
        Self::ListsAgree,
        Self::MetricsAgree,
        Self::CountersRise,
        Self::Heals,
        Self::NobodyEnds,
        Self::NoErrors,
    ];

    /// What must hold.
    #[must_use]
    pub const fn claim(self) -> &'static str {
        match self {
            Self::Linearizable => "All answers about an account fit one order of its calls",
            Self::TransfersWhole => "A transfer between agents is made whole or not at all",
            Self::KeysAnswerOnce => "The same call under the same key has the same answer",
            Self::RecordsStand => "What was acknowledged is on record, and nothing else is",
            Self::OneFinalStatus => "Each accepted operation has one final status, which stays",
            Self::OneLeader => "A term has one leader",
            Self::MastersAgree => "Masters that applied the same index hold the same state",
            Self::AgentsAgree => "Agents hold what the leader has for them",
            Self::VolumesKeepData => {
                "Each volume has its directory with its data, and no other is there"
            }
            Self::ListsAgree => "Every list of the API says the same",
            Self::MetricsAgree => "Metrics agree with the lists",
            Self::CountersRise => "No counter falls while its process runs",
            Self::Heals => "Once nothing is broken, everything is in order again by itself",
            Self::NobodyEnds => "No process ends that nobody ended",
            Self::NoErrors => "No process logs an error",
        }
    }

    /// Why it matters, or what one check is.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Linearizable => {
                "Reserve, unreserve, create, destroy, grow, shrink and reads of many clients on \
                 the same disk; one check is one call. Lost, doubled and stale answers break it."
            }
            Self::TransfersWhole => {
                "Disk moves from agent to agent in one transaction; the sum in every read of all \
                 agents stays the same."
            }
            Self::KeysAnswerOnce => {
                "A client that asks again after a failover must not do it twice."
            }
            Self::RecordsStand => "One check is one reservation or volume, at the leader.",
            Self::OneFinalStatus => "Clients wait for it, and build on it.",
            Self::OneLeader => "Two of them could both acknowledge.",
            Self::MastersAgree => {
                "Each hashes every entry with its answers; one check compares all running masters."
            }
            Self::AgentsAgree => "One check is one reservation or volume, on the agent's own disk.",
            Self::VolumesKeepData => "One check is one directory; a marker in it must be whole.",
            Self::ListsAgree => {
                "Reservations and volumes in /slaves, GET_AGENTS, /api/v1/agents, \
                 /api/v1/reservations and /api/v1/volumes."
            }
            Self::MetricsAgree => "Alarms are built on them.",
            Self::CountersRise => "A rate over a counter that falls is nonsense.",
            Self::Heals => {
                "A leader serves, all agents are back under their ids, nothing is pending; nobody \
                 restarts anything by hand."
            }
            Self::NobodyEnds => "A crash that a supervisor would hide is a crash.",
            Self::NoErrors => "An error in a log asks an operator to look.",
        }
    }
}
