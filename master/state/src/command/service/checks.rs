//! The parts of a definition that run in a live instance: checks, and the commands on members.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::level;

/// The default of `members.timeout`.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(60);

/// A readiness check or the check for the primary. Neither ends a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// The test to make.
    pub probe: Probe,
    /// Time between checks. The default is 1 second.
    pub interval_ms: Option<u64>,
    /// Time after which a check has failed. The default is 5 seconds.
    pub timeout_ms: Option<u64>,
    /// Consecutive failures after which a check that has passed no longer does. The default is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

/// A health check. Timings that are `None` take their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The test to make.
    pub probe: Probe,
    /// Time between checks. The default is 1 second.
    pub interval_ms: Option<u64>,
    /// Time after which a check has failed. The default is 5 seconds.
    pub timeout_ms: Option<u64>,
    /// Time after the start in which failures do not count. The default is 60 seconds.
    pub grace_ms: Option<u64>,
    /// Consecutive failures after which the instance is restarted. The default is 10.
    pub failures: Option<u32>,
}

/// The test that a check makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// A TCP connection succeeds.
    Tcp {
        /// One of the service's ports.
        port: String,
    },
    /// An HTTP GET is answered with a status from 200 to 399.
    Http {
        /// One of the service's ports.
        port: String,
        /// The path, which starts with a slash.
        path: String,
    },
    /// A shell command exits with status 0.
    Command(String),
}

/// The shell commands that change the membership of a replicated database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// Adds a member.
    pub join: Option<String>,
    /// Removes a member.
    pub leave: Option<String>,
    /// Time after which an attempt has failed.
    pub timeout_ms: Option<u64>,
}

impl Members {
    /// Returns the time limit of one attempt.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout_ms.map_or(MEMBERS_TIMEOUT, Duration::from_millis)
    }
}

impl Health {
    pub(super) const fn required_level(&self) -> u32 {
        let Self { probe, interval_ms: _, timeout_ms: _, grace_ms: _, failures: _ } = self;
        match probe {
            Probe::Tcp { port: _ } | Probe::Http { port: _, path: _ } | Probe::Command(_) => {
                level::SERVICES
            }
        }
    }
}
