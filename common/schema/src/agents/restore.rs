//! What waits after a restore of the masters, and the decisions that end it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advice::{Step, Steps};

versioned! {
    mod released_restore {}

    /// What waits after a restore or recovery of the masters.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    open struct RestoreStatus {
        /// Whether a restore has yet to be finished.
        pub open: bool,
        /// The agents that the masters have not caught up with.
        pub agents: Vec<HeldAgent>,
        /// The volumes whose current copy an operator must choose.
        pub conflicts: Vec<CopyConflict>,
        /// The deletions that resume when the restore is finished.
        pub deletions: Vec<HeldDeletion>,
    } + {
        /// The volumes of `conflicts`, and then those that the stamps have decided.
        #[serde(default)]
        pub volumes: Vec<VolumeCopies>,
        /// The next steps: take the first one that is possible, and then look again.
        #[serde(default)]
        #[schema(value_type = Vec<Step>)]
        pub steps: Steps,
    }
}

/// The copies of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct VolumeCopies {
    /// Why an operator must choose. Without it, the first copy is current and the others are in the
    /// trash.
    pub doubt: Option<CopyDoubt>,
    /// The copies, the likely current one first.
    pub copies: Vec<CopyEvidence>,
    /// The choices that are possible now.
    #[schema(value_type = Vec<Step>)]
    pub steps: Steps,
}

impl VolumeCopies {
    /// Creates an entry.
    #[must_use]
    pub const fn new(doubt: Option<CopyDoubt>, copies: Vec<CopyEvidence>, steps: Steps) -> Self {
        Self { doubt, copies, steps }
    }
}

string_enum! {
    /// Why restored masters do not choose the current copy of a volume.
    CopyDoubt {
        Unreported = "unreported",
        Diverged = "diverged",
        StampMissing = "stamp_missing",
        StampDamaged = "stamp_damaged",
        StampDuplicated = "stamp_duplicated",
        Unusable = "unusable",
        Leftover = "leftover",
        Deferred = "deferred",
    } else Diverged
}

impl CopyDoubt {
    /// Returns the cause as a clause.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Unreported => "the agent of a copy has not connected",
            Self::Diverged => "each copy may have writes that the others lack",
            Self::StampMissing => "the stamp of a copy is missing",
            Self::StampDamaged => "the stamp of a copy is damaged",
            Self::StampDuplicated => "the stamp of a copy is a duplicate of another directory's",
            Self::Unusable => "the newest copy is incomplete or unavailable",
            Self::Leftover => "every copy was given up, but one may have been used since",
            Self::Deferred => {
                "the first copy is current, but the others cannot go to the trash yet"
            }
        }
    }
}

string_enum! {
    /// What an agent has reported about a copy's directory and stamp.
    CopyCondition {
        Intact = "intact",
        Unreported = "unreported",
        Incomplete = "incomplete",
        Unavailable = "unavailable",
        StampMissing = "stamp_missing",
        StampDamaged = "stamp_damaged",
        StampDuplicated = "stamp_duplicated",
    } else Unreported
}

/// What is known about one copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct CopyEvidence {
    /// Its place, and what the masters' records say.
    #[serde(flatten)]
    pub copy: CandidateCopy,
    /// The state of its directory and stamp.
    pub condition: CopyCondition,
    /// The masters' incarnation and log index at the last start on it.
    #[schema(examples("1/57"))]
    pub generation: Option<String>,
    /// The copies in whose place it was started, the latest first.
    pub parents: Vec<String>,
    /// When a task last ran on it, in Unix seconds, as of its agent's registration.
    pub last_used: Option<u64>,
    /// Whether a task that the masters know runs on it.
    pub in_use: bool,
}

impl CopyEvidence {
    /// Creates the evidence of a copy without a history.
    #[must_use]
    pub const fn new(copy: CandidateCopy, condition: CopyCondition) -> Self {
        Self {
            copy,
            condition,
            generation: None,
            parents: Vec::new(),
            last_used: None,
            in_use: false,
        }
    }

    /// Returns `ROLE/ID on AGENT`.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}/{} on {}", self.copy.role, self.copy.volume_id, self.copy.agent_id)
    }

    /// Returns the evidence in words. `time` formats Unix seconds.
    pub fn describe(&self, time: impl Fn(u64) -> String) -> String {
        let condition = match self.condition {
            CopyCondition::Intact => self.generation.is_none().then_some("no start on record"),
            CopyCondition::Unreported => Some("its agent has not connected"),
            CopyCondition::Incomplete => Some("incomplete"),
            CopyCondition::Unavailable => Some("unavailable"),
            CopyCondition::StampMissing => Some("no stamp"),
            CopyCondition::StampDamaged => Some("damaged stamp"),
            CopyCondition::StampDuplicated => Some("duplicated stamp"),
        };
        let last_use = self.last_used.map(|it| format!("last used {}", time(it)));
        let parts = [
            condition.map(str::to_owned),
            self.generation.as_ref().map(|it| format!("generation {it}")),
            (!self.parents.is_empty()).then(|| format!("replaced {}", self.parents.join(" and "))),
            if self.in_use { Some("in use".to_owned()) } else { last_use },
            self.copy.has_instance.then(|| "has the instance's CPUs and memory".to_owned()),
            self.copy.in_trash.then(|| "recorded as given up".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

string_enum! {
    /// Whether an agent has yet to connect, or to be reconciled.
    HeldAgentState {
        Awaited = "awaited",
        Unreconciled = "unreconciled",
    } else Awaited
}

/// An agent that the restored masters have not caught up with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldAgent {
    /// The agent's id.
    pub agent_id: String,
    /// The step that is missing.
    pub state: HeldAgentState,
    /// The tasks and executors that its reconciliation stops.
    pub stops: Vec<String>,
}

/// A volume whose current copy is in doubt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyConflict {
    /// The copies that may be current.
    pub copies: Vec<CandidateCopy>,
}

/// A copy that may be the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CandidateCopy {
    /// The agent that has it.
    pub agent_id: String,
    /// Its role.
    pub role: String,
    /// Its id.
    pub volume_id: String,
    /// Whether the masters have it in the trash, which may be outdated.
    pub in_trash: bool,
    /// Whether the agent has the CPUs and memory of the volume's instance.
    pub has_instance: bool,
}

/// A deletion that waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldDeletion {
    /// The agent's id.
    pub agent_id: String,
    /// What would be deleted, and why.
    pub description: String,
}

/// A decision after a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RestoreDecision {
    /// Make one copy of a volume the current one, and move the others to the trash.
    Keep {
        /// The agent that has the copy.
        agent_id: String,
        /// The copy's role.
        role: String,
        /// The copy's id.
        volume_id: String,
    },
    /// Confirm that all agents are back, and resume the deletions.
    Finish {
        /// Go on without absent agents, and keep all volumes outside services that share an id.
        #[serde(default)]
        force: bool,
    },
}
