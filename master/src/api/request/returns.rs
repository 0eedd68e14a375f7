//! Remembers which gone agents have called this master, so that `doctor` can name their volumes.
//! Their certificates may be revoked, so a call changes nothing in the replicated state.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use resources::types::id::CheckpointId;
use schema::{Action, Remedy, RemedyTopic, Step};
use tokio::time::Instant;

use crate::auth::Viewer;
use crate::state::State;
use crate::state::agents::gone::GoneAgent;
use crate::state::reservations::safeguards::volume_name;

/// A service manager restarts a refused agent far more often.
const RETENTION: Duration = Duration::from_secs(600);
/// Maximum number of reported agents, and of the volumes named for each.
const LISTED_MAX: usize = 20;

/// The time of each last call. It has at most one entry for each gone agent.
#[derive(Debug, Default)]
pub(crate) struct Returns(Mutex<BTreeMap<CheckpointId, Instant>>);

impl Returns {
    pub(crate) fn record(&self, id: &CheckpointId, is_gone: bool) {
        let mut calls = self.0.lock();
        calls.remove(id);
        calls.extend(is_gone.then(|| (id.clone(), Instant::now())));
    }

    /// Returns the step that takes a gone agent back, if it has called recently.
    pub(crate) fn step(&self, gone: &GoneAgent) -> Option<Step> {
        let at = *self.0.lock().get(&gone.checkpoint_id)?;
        (at.elapsed() < RETENTION).then(|| adopt(gone))
    }

    pub(crate) fn remedies(&self, state: &State, viewer: &Viewer<'_>) -> Vec<Remedy> {
        let mut calls = self.0.lock();
        calls.retain(|_, at| at.elapsed() < RETENTION);
        let remedies = calls.keys().filter_map(|id| {
            let gone = state.gone_agent_by_checkpoint(id)?;
            let volumes = gone.kept_volumes().filter(|it| viewer.can_view(it));
            let mut names =
                volumes.filter_map(volume_name).map(|(role, id)| format!("{role}/{id}"));
            let first: Vec<String> = names.by_ref().take(LISTED_MAX).collect();
            first.first()?;
            let more = if names.next().is_some() { " and more" } else { "" };
            let (id, host) = (&gone.agent_id, &gone.info.hostname);
            let detail = format!("{host}, and had the volumes {}{more}", first.join(", "));
            Some(Remedy::new(RemedyTopic::Other, id, vec![adopt(gone)]).because(detail))
        });
        remedies.take(LISTED_MAX).collect()
    }
}

/// The step is manual, because a script must not readmit a host that an operator has removed.
fn adopt(gone: &GoneAgent) -> Step {
    let (id, host) = (&gone.agent_id, &gone.info.hostname);
    Action::Manual.step(format!(
        "if you trust {host}, run `holdfast agent adopt {id}` and start its agent; otherwise \
         disable that agent"
    ))
}
