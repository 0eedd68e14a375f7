//! Flags that say when absent agents are forgotten. Must not decide which may be. Next:
//! `dormant.rs`.

use std::time::Duration;

use super::flags::{duration, duration_text};
use crate::leader::Forgetting;

/// When absent agents are forgotten.
#[derive(Debug, Clone, clap::Args)]
pub struct ForgettingFlags {
    /// Time between looks for absent agents to forget; one that holds a reservation, a volume, an
    /// order or a task never is, nor a gone one
    #[arg(long, value_name = "DURATION", default_value = "15mins", value_parser = duration)]
    pub registry_gc_interval: Duration,
    /// Absence after which an agent that holds nothing is forgotten; it comes back under its id
    #[arg(long, value_name = "DURATION", default_value = "2weeks", value_parser = duration)]
    pub registry_max_agent_age: Duration,
    /// Absent agents beyond which the longest absent that hold nothing are forgotten
    #[arg(long, value_name = "N", default_value_t = 102_400)]
    pub registry_max_agent_count: usize,
}

impl ForgettingFlags {
    pub(super) const fn forgetting(&self) -> Forgetting {
        Forgetting {
            interval: self.registry_gc_interval,
            age_max: self.registry_max_agent_age,
            count_max: self.registry_max_agent_count,
        }
    }
    /// These flags in Mesos' spelling.
    pub(super) fn values(&self) -> [(&'static str, String); 3] {
        [
            ("registry_gc_interval", duration_text(self.registry_gc_interval)),
            ("registry_max_agent_age", duration_text(self.registry_max_agent_age)),
            ("registry_max_agent_count", self.registry_max_agent_count.to_string()),
        ]
    }
}
