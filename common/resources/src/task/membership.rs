//! The status labels that describe an instance's role in a replicated database.

use serde::{Deserialize, Serialize};

use super::labels::StatusLabels;

const PRIMARY: &str = "holdfast.primary";
const COMMAND: &str = "holdfast.member_command";
const COMMAND_ERROR: &str = "holdfast.member_error";
const STOP_ERROR: &str = "holdfast.stop_error";

/// The report of one task. Each of its statuses repeats it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Whether it passes its `primary` check.
    pub is_primary: bool,
    /// The result of the last `members` command that it has run.
    pub command: Option<CommandResult>,
    /// The failure of its stop command.
    pub stop_error: Option<String>,
}

/// The end of one attempt at a `members` command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandResult {
    /// The number of the attempt.
    pub number: u64,
    /// The cause of its failure, with the last lines of its output.
    pub error: Option<String>,
}

impl Membership {
    /// Reads an encoded `TaskStatus`.
    #[must_use]
    pub fn of(status: &[u8]) -> Self {
        let labels = StatusLabels::of(status);
        let text = |key| labels.get(key).map(str::to_owned);
        let number = labels.get(COMMAND).and_then(|it| it.parse().ok());
        Self {
            is_primary: labels.get(PRIMARY).is_some(),
            command: number.map(|number| CommandResult { number, error: text(COMMAND_ERROR) }),
            stop_error: text(STOP_ERROR),
        }
    }

    /// Adds the labels that report it.
    pub fn add_to(self, labels: &mut StatusLabels) {
        let all = [
            (PRIMARY, self.is_primary.then(|| "true".to_owned())),
            (COMMAND, self.command.as_ref().map(|it| it.number.to_string())),
            (COMMAND_ERROR, self.command.and_then(|it| it.error)),
            (STOP_ERROR, self.stop_error),
        ];
        for (key, value) in all {
            value.into_iter().for_each(|value| labels.add(key, value));
        }
    }
}
