//! Flags for the garbage collection of absent agents.

use std::time::Duration;

use super::flags::{duration, duration_text};
use crate::leader::AgentGcPolicy;

/// Garbage collection of absent agents.
#[derive(Debug, Clone, clap::Args)]
pub struct AgentGcFlags {
    /// Time between garbage collections of absent agents; gone agents and agents with reservations,
    /// volumes, orders or tasks are always kept
    #[arg(long, value_name = "DURATION", default_value = "15mins", value_parser = duration)]
    pub registry_gc_interval: Duration,
    /// Absence after which an empty agent is removed; it can still re-register under its id
    #[arg(long, value_name = "DURATION", default_value = "2weeks", value_parser = duration)]
    pub registry_max_agent_age: Duration,
    /// Number of absent agents above which the longest absent empty ones are removed
    #[arg(long, value_name = "N", default_value_t = 102_400)]
    pub registry_max_agent_count: usize,
}

impl AgentGcFlags {
    pub(super) const fn policy(&self) -> AgentGcPolicy {
        AgentGcPolicy {
            interval: self.registry_gc_interval,
            age_max: self.registry_max_agent_age,
            count_max: self.registry_max_agent_count,
        }
    }
    /// Returns these flags under their Mesos names.
    pub(super) fn values(&self) -> [(&'static str, String); 3] {
        [
            ("registry_gc_interval", duration_text(self.registry_gc_interval)),
            ("registry_max_agent_age", duration_text(self.registry_max_agent_age)),
            ("registry_max_agent_count", self.registry_max_agent_count.to_string()),
        ]
    }
}
