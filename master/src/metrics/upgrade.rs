//! Metrics of an unfinished upgrade, and of the hosts that run an earlier release.

use edge::version::HOLDFAST_VERSION;
use schema::OutdatedAgent;

use super::{Sample, flag, number};
use crate::state::LEVEL;
use crate::state::command::level;

/// Only this many agents are named, which bounds the size of a scrape.
const NAMED_MAX: usize = 1_000;

/// Every master exports these, because the leader is the last one to be upgraded.
pub(crate) fn samples(active: u32) -> [Sample; 3] {
    // A new cluster leaves the first level by itself.
    let is_unfinished = active > level::FIRST && active < LEVEL;
    let help = "Whether this master supports a higher feature level than the active one.";
    [
        Sample::gauge("master_upgrade_unfinished", help, flag(is_unfinished)),
        Sample::gauge("master_feature_level", "The active feature level.", active.into()),
        Sample::gauge("master_build_info", "The release of this master.", 1.0)
            .label("version", HOLDFAST_VERSION),
    ]
}

pub(crate) fn outdated(agents: Vec<OutdatedAgent>) -> Vec<Sample> {
    let help = "Connected agents that run an earlier release than the leader.";
    let total = Sample::gauge("master_agents_outdated", help, number(agents.len()));
    let named = agents.into_iter().take(NAMED_MAX).map(|it| {
        Sample::gauge("master_agent_outdated_info", "An agent on an earlier release.", 1.0)
            .label("agent", it.agent_id)
            .label("host", it.hostname)
            .label("version", it.release)
    });
    named.chain([total]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_level_that_awaits_an_operator_is_unfinished() {
        for (active, expected) in [(level::FIRST, 0), (LEVEL - 1, 1), (LEVEL, 0)] {
            let text = crate::metrics::prometheus(&samples(active));
            assert!(text.contains(&format!("\nmaster_upgrade_unfinished {expected}\n")), "{text}");
        }
    }
}
