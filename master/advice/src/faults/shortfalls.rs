//! Finds the agents whose machine has less than is reserved or in use.

use edge::auth::Viewer;
use master_leader::state::State;
use schema::{Action, Remedy, RemedyTopic};

use super::REMEDIES_MAX;

pub(crate) fn all(state: &State, viewer: &Viewer<'_>) -> Vec<Remedy> {
    let agents = state.agents().filter(|it| !it.info.shortfall.is_empty() && !viewer.is_confined());
    let remedies = agents.filter_map(|agent| {
        let (excess, host) = (agent.overcommitted(), &agent.info.hostname);
        let amounts = excess.iter().filter(|it| viewer.can_view(it));
        let amounts = Vec::from_iter(amounts.map(|it| it.human().mib().to_string())).join(" and ");
        let steps = vec![
            Action::Manual.step(format!("enlarge {host}, and restart its agent")),
            Action::Manual.step("or move, shrink or release some of its instances or reservations"),
        ];
        let remedy = Remedy::new(RemedyTopic::Other, agent.id.to_string(), steps);
        (!amounts.is_empty()).then(|| remedy.because(format!("{host} lacks {amounts}")))
    });
    remedies.take(REMEDIES_MAX).collect()
}
