//! The way back of an instance to the copy from before its move, once its current copy is lost.

use std::collections::BTreeSet;

use master_leader::state::command::{CommandKind, level};
use master_leader::state::reservations::safeguards::SafeguardAction;
use master_leader::state::reservations::volumes::{CopyState, VolumeCopy};
use master_services::instance::Context;
use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeId};
use schema::{Action, Step};

use super::copies::names;
use super::losses::losing_writes;
use super::service::ServiceScope;

impl<'a> ServiceScope<'a> {
    fn is_used_by(&self, index: u32, volume: &Resource) -> bool {
        let user = self.context.state.user_of(volume);
        user.is_some_and(|it| it.service == self.context.service.name() && it.index == index)
    }

    /// Returns the newest copy that a move has left of a volume that the instance cannot use.
    /// Visits every agent.
    pub(super) fn copy_before_move(&self, index: u32) -> Option<VolumeCopy<'a>> {
        let Context { state, service, is_connected, .. } = *self.context;
        let prefix = VolumeId::parse(format!("{}-", self.name(index))).ok()?;
        let copies = state.agents().filter(|it| is_connected(&it.id)).flat_map(|agent| {
            let named = agent.total.volumes_starting_with(&service.definition.role, &prefix);
            named.filter(|it| self.is_used_by(index, it)).map(move |it| state.copy_of(agent, it))
        });
        let kept = copies.filter(|it| {
            it.is_left_by_move()
                && it.is_available
                && state.successor_fault(it.agent, it.volume, is_connected).is_some()
        });
        kept.max_by_key(|it| (it.replaced_at, it.agent.job_of(it.volume)))
    }

    /// Returns the next step back to such a copy. Its successor must first be removed.
    pub(super) fn return_to(&self, index: u32, copy: &VolumeCopy<'_>, is_best: bool) -> Step {
        let name = names((copy.agent, copy.volume)).join("/");
        let goal = format!("go back to {name}, without the writes since its move");
        let manual = || {
            Action::Manual.step(format!(
                "{goal}: remove its lost agent or all its volumes there, and take each old \
                 copy back as with `holdfast volume restore {name}`"
            ))
        };
        let step = is_best.then(|| self.step_back(index, copy, &goal)).flatten();
        losing_writes(step.unwrap_or_else(manual), copy.replaced_at)
    }

    /// Returns the step for an instance that has different volumes on two agents, as after the
    /// return of only one old copy. Two copies of one volume have a remedy of their own.
    pub(super) fn join_homes(&self, index: u32, agents: [&AgentId; 2]) -> Option<Step> {
        let Context { state, service, holdings, .. } = *self.context;
        let sites = service.sites(holdings, index).into_iter();
        let sites = sites.filter(|it| agents.contains(&&it.agent_id));
        let mut names = sites.flat_map(|it| service.volumes(state, it)).map(|(name, _)| name);
        let mut seen = BTreeSet::new();
        names.all(|name| seen.insert(name)).then(|| {
            let [one, other] = agents;
            let text = format!(
                "it needs all its volumes on {one} or on {other}: export and destroy those on one \
                 agent, and take their old copies on the other back with `holdfast volume restore`"
            );
            losing_writes(Action::Manual.step(text), None)
        })
    }

    fn step_back(&self, index: u32, copy: &VolumeCopy<'_>, goal: &str) -> Option<Step> {
        let Context { state, service, is_connected, .. } = *self.context;
        let home = self.home(index).filter(|it| it.agent_id != copy.agent.id);
        let home = home.and_then(|site| Some((state.agent(&site.agent_id)?, site)));
        let home = home.map(|(agent, site)| (agent, service.volumes(state, site)));
        let Some((agent, volumes)) = home.filter(|(_, volumes)| !volumes.is_empty()) else {
            let (agent_id, volumes) = (copy.agent.id.clone(), vec![copy.volume.clone()]);
            let kind =
                CommandKind::Safeguard { agent_id, volumes, action: SafeguardAction::Restore };
            let [agent, role, volume] = names((copy.agent, copy.volume));
            return self
                .adviser
                .checked(kind, Action::RestoreVolume { agent, role, volume }.step(goal));
        };
        if !is_connected(&agent.id) {
            let is_alone =
                state.only_copies(agent).into_iter().all(|it| self.is_used_by(index, it));
            let action = Action::MarkGone { agent: agent.id.to_string() };
            let step = action.step(format!("remove the lost agent, and then {goal}"));
            return is_alone.then(|| step.guarded(None, None));
        }
        // Without a record of the loss, the instance would start empty in between.
        let is_all_lost = volumes.iter().all(|it| state.copy_state(agent, it.1) == CopyState::Lost);
        let [agent, role, volume] = names((agent, volumes.first()?.1));
        let text = format!("remove the lost volume {volume}, and then {goal}");
        let step = Action::ForgetVolume { agent, role, volume }.step(text);
        (is_all_lost && state.level() >= level::VOLUME_RECORDS).then_some(step)
    }
}
