//! Finds what an operator has taken out of use, and may have forgotten: deactivated agents, and
//! disks that are mounted read-only under writable volumes.

use edge::auth::Viewer;
use master_leader::leader::types::view::View;
use master_leader::state::placement::disks::root_of;
use master_leader::state::{Activation, Agent};
use resources::resource::{Resource, VolumeMode};
use schema::{Action, Remedy, RemedyTopic};

use super::ENTRIES_MAX;

/// Returns the deactivated agents that are connected and in no drain or maintenance. The others are
/// listed as absent.
pub(crate) fn deactivated_agents(view: &View, viewer: &Viewer<'_>) -> Vec<Remedy> {
    let agents = view.state.agents().filter(|it| {
        it.activation == Activation::Deactivated
            && !viewer.is_confined()
            && view.absence(it).is_none()
            && view.state.drain_of(it).is_none()
    });
    let remedies = agents.take(ENTRIES_MAX).map(|agent| {
        let step = Action::ReactivateAgent { agent: agent.id.to_string() };
        let step = step.step(format!("put {} back in service", agent.info.hostname));
        Remedy::new(RemedyTopic::Other, &agent.id, step).because(agent.info.hostname.clone())
    });
    remedies.collect()
}

/// Returns the read-only disks that have a writable volume which the caller may view.
pub(crate) fn read_only_disks(view: &View, viewer: &Viewer<'_>) -> Vec<Remedy> {
    let mut found = Vec::new();
    for (agent_id, report) in view.usage.iter() {
        let Some((agent, host)) = view.state.agent(agent_id).zip(report.host.as_ref()) else {
            continue;
        };
        for disk in host.disks.iter().filter(|it| it.is_read_only) {
            let mut volumes = agent.total.volumes().filter(|it| {
                host.disk(root_of(it)) == Some(disk)
                    && is_writable(agent, it)
                    && viewer.can_view(it)
            });
            let Some(first) = volumes.next().and_then(Resource::volume_id) else { continue };
            let more = match volumes.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let (path, host) = (&disk.path, &agent.info.hostname);
            let text = format!("unless this is intended, remount {path} on {host} as writable");
            let remedy = Remedy::new(RemedyTopic::Other, agent_id, Action::Manual.step(text));
            found.push(remedy.because(format!("{path} is read-only under volume {first}{more}")));
            if found.len() == ENTRIES_MAX {
                return found;
            }
        }
    }
    found
}

/// A volume on a failed disk has a finding of its own, and nobody writes to one in the trash.
fn is_writable(agent: &Agent, volume: &Resource) -> bool {
    let mount = volume.disk.as_ref().and_then(|it| it.volume.as_ref());
    mount.is_some_and(|it| it.mode == VolumeMode::Rw)
        && !agent.is_trashed(volume)
        && !agent.failed_disks.iter().any(|it| it.holds(volume))
}
