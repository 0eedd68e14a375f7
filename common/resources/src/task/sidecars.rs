//! The failures of an instance's sidecars, which a label of its status reports.

use serde::{Deserialize, Serialize};

use super::labels::StatusLabels;

const KEY: &str = "holdfast.sidecars";

/// The condition of a task's worst sidecar. An exit with status 0 is no failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SidecarFault {
    /// It has failed, and has not stayed up since. It may only be waiting for the server.
    Restarting,
    /// It keeps failing although the instance passes its checks.
    Failing,
}

impl SidecarFault {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Restarting => "restarting",
            Self::Failing => "failing",
        }
    }

    /// Reads an encoded `TaskStatus`.
    #[must_use]
    pub fn of(status: &[u8]) -> Option<Self> {
        let labels = StatusLabels::of(status);
        [Self::Restarting, Self::Failing]
            .into_iter()
            .find(|it| labels.get(KEY) == Some(it.as_str()))
    }

    /// Adds the label that reports it.
    pub fn add_to(self, labels: &mut StatusLabels) {
        labels.add(KEY, self.as_str().to_owned());
    }
}
