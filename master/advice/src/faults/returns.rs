//! Names the volumes of the agents that were marked gone, and have called since.

use master_leader::state::State;
use master_leader::state::agents::gone::GoneAgent;
use master_leader::state::reservations::safeguards::volume_name;
use schema::{Action, Remedy, RemedyTopic, Step};

use crate::facts::Facts;

/// Maximum number of reported agents, and of the volumes named for each.
const LISTED_MAX: usize = 20;

pub(crate) fn all(facts: &Facts<'_>) -> Vec<Remedy> {
    let remedies = facts.returned.iter().filter_map(|id| {
        let gone = facts.view.state.gone_agent_by_checkpoint(id)?;
        let volumes = gone.kept_volumes().filter(|it| facts.viewer.can_view(it));
        let mut names = volumes.filter_map(volume_name).map(|(role, id)| format!("{role}/{id}"));
        let first: Vec<String> = names.by_ref().take(LISTED_MAX).collect();
        first.first()?;
        let more = if names.next().is_some() { " and more" } else { "" };
        let (id, host) = (&gone.agent_id, &gone.info.hostname);
        let detail = format!("{host}, and had the volumes {}{more}", first.join(", "));
        let steps = vec![adopt(&facts.view.state, gone)];
        Some(Remedy::new(RemedyTopic::Other, id, steps).because(detail))
    });
    remedies.take(LISTED_MAX).collect()
}

/// The step is manual, because a script must not readmit a host that an operator has removed.
pub(crate) fn adopt(state: &State, gone: &GoneAgent) -> Step {
    let (id, host) = (&gone.agent_id, &gone.info.hostname);
    let first = if state.is_restore_unfinished() { "finish the restore, then " } else { "" };
    Action::Manual.step(format!(
        "if you trust {host}, {first}run `holdfast agent adopt {id}` and start its agent; \
         otherwise disable that agent"
    ))
}
