//! The steps of `holdfast heal`. Each is in the audit log with its reason.

use std::fmt;
use std::time::Duration;

use resources::types::id::AgentId;
use serde::{Deserialize, Serialize};

use super::CommandKind;

/// A change of the record of healing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealCommand {
    /// Let one run cycle the power of an agent's machine.
    Claim {
        /// The lost agent, or the drained one of a test.
        agent_id: AgentId,
        /// The number of the run.
        run: u32,
        /// The time for its result.
        timeout: Duration,
        /// Whether it only tests the program.
        is_test: bool,
    },
    /// Record the result of a run's power cycle.
    Finish {
        /// The number of the run.
        run: u32,
        /// The reason of a failure.
        error: Option<String>,
    },
    /// Start an instance of the cycled machine elsewhere.
    Rescue {
        /// The lost agent.
        agent_id: AgentId,
        /// The instance.
        instance: String,
        /// Describes the writes that it gives up.
        loss: Option<String>,
        /// The replacement or recovery.
        command: Box<CommandKind>,
    },
    /// Record the verdict that has ended a run, or that it no longer holds.
    Note(Option<Verdict>),
    /// Do nothing for this long.
    Pause(Duration),
    /// End a pause, and forget the verdict, the losses, a failed power cycle and the counts.
    Resume,
}

/// The reason that healing takes no further step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether an operator must act.
    pub kind: VerdictKind,
    /// The agent with whose return the verdict ends.
    pub agent_id: Option<AgentId>,
    /// The reason. It has no durations that grow, so that it is recorded only once.
    pub text: String,
}

/// The kinds of verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerdictKind {
    /// An operator has planned the absence, or paused healing.
    Skipped,
    /// The next step is not safe, or is left to an operator.
    Refused,
    /// A step or test has failed.
    Failed,
    /// A test has passed.
    Passed,
}

impl HealCommand {
    pub(crate) fn rescue(&self) -> Option<&CommandKind> {
        if let Self::Rescue { command, .. } = self { Some(command) } else { None }
    }
}

impl fmt::Display for HealCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim { agent_id, is_test, .. } => {
                let reason = if *is_test { "a test" } else { "it is lost, and its host is silent" };
                write!(f, "heal cycle {agent_id}: {reason}")
            }
            Self::Finish { error: None, .. } => f.write_str("heal cycle succeeded"),
            Self::Finish { error: Some(error), .. } => write!(f, "heal cycle failed: {error}"),
            Self::Rescue { agent_id, command, .. } => {
                write!(f, "heal {command}: {agent_id} has not returned after its power cycle")
            }
            Self::Note(Some(Verdict { kind, text, .. })) => {
                write!(f, "heal {}: {text}", format!("{kind:?}").to_lowercase())
            }
            Self::Note(None) => f.write_str("heal clear: the last verdict no longer holds"),
            Self::Pause(time) => write!(f, "heal pause for {time:?}"),
            Self::Resume => f.write_str("heal resume"),
        }
    }
}
