//! The way back of an instance to the copy from before its move, once its current copy is lost.

use std::collections::BTreeSet;

use master_leader::state::command::moves::MoveCommand;
use master_leader::state::command::{CommandKind, level};
use master_leader::state::reservations::safeguards::SafeguardAction;
use master_leader::state::reservations::volumes::VolumeCopy;
use master_services::instance::Context;
use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeId};
use schema::{Action, Step};

use super::copies::names;
use super::losses::{if_unreadable, losing_writes};
use super::moves;
use super::rescue::by_hand;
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
    pub(super) fn return_to(&self, index: u32, copy: &VolumeCopy<'a>, is_best: bool) -> Step {
        let name = names((copy.agent, copy.volume)).join("/");
        let goal = format!("go back to {name}, without the writes since its move");
        let manual = || {
            Action::Manual.step(format!(
                "{goal}: remove its lost agent or all its volumes there, and take each old copy \
                 back with `holdfast volume restore`"
            ))
        };
        let step = self.step_back(index, copy, &goal).unwrap_or_else(manual);
        losing_writes(if is_best { step } else { by_hand(step) }, copy.replaced_at)
    }

    /// Returns the step for an instance that has different volumes on two agents, as after the
    /// return of only one old copy. Two copies of one volume have a remedy of their own.
    pub(super) fn join_homes(&self, index: u32, agents: [&AgentId; 2]) -> Option<Step> {
        let Context { state, service, holdings, .. } = *self.context;
        let mut sites = service.sites(holdings, index);
        sites.retain(|it| agents.contains(&&it.agent_id));
        let mut seen = BTreeSet::new();
        let mut volumes = sites.iter().flat_map(|it| service.volumes(state, it));
        volumes.all(|(name, _)| seen.insert(name)).then_some(())?;
        // The site with the CPUs and the memory is the better target, so its volumes come last.
        sites.sort_by_key(|it| it.plain().any(|it| it.name != "disk"));
        let copies = sites.iter().flat_map(|site| {
            let agent = state.agent(&site.agent_id);
            let volumes = service.volumes(state, site).into_iter();
            volumes.filter_map(move |it| Some(state.copy_of(agent?, it.1)))
        });
        let copies = Vec::from_iter(copies);
        if let Some(step) = copies.iter().find_map(if_unreadable) {
            return Some(step);
        }
        let (name, target) = copies.iter().find_map(|copy| {
            let target = agents.into_iter().find(|it| **it != copy.agent.id)?;
            let name = names((copy.agent, copy.volume)).join("/");
            self.try_move(copy, target).map(|()| (name, target))
        })?;
        Some(Action::Manual.step(format!(
            "its volumes are from different times; if it can use them together, join them with \
             `holdfast volume move {name} --to {target}`, and otherwise restore a backup"
        )))
    }

    fn try_move(&self, copy: &VolumeCopy<'_>, target: &AgentId) -> Option<()> {
        let request = moves::request(copy, target)?;
        self.adviser.trial(CommandKind::Move(MoveCommand::Start(Box::new(request)))).ok().map(drop)
    }

    fn step_back(&self, index: u32, copy: &VolumeCopy<'a>, goal: &str) -> Option<Step> {
        let Context { state, service, is_connected, .. } = *self.context;
        let home = self.home(index).filter(|it| it.agent_id != copy.agent.id);
        let home = home.and_then(|site| Some((state.agent(&site.agent_id)?, site)));
        let current = home.into_iter().flat_map(|(agent, site)| {
            service.volumes(state, site).into_iter().map(|it| state.copy_of(agent, it.1))
        });
        // Only the newest old copy can be restored, and a later move may have left a lost one.
        let copies = state.record_of(copy.agent, copy.volume).copies.into_iter();
        let later = copies.take_while(|it| it.agent.id != copy.agent.id);
        let mut newer = current.chain(later.filter(VolumeCopy::is_left_by_move));
        let Some(lost) = newer.find(|it| !it.is_available || !is_connected(&it.agent.id)) else {
            let (agent_id, volumes) = (copy.agent.id.clone(), vec![copy.volume.clone()]);
            let kind =
                CommandKind::Safeguard { agent_id, volumes, action: SafeguardAction::Restore };
            let [agent, role, volume] = names((copy.agent, copy.volume));
            return self
                .adviser
                .checked(kind, Action::RestoreVolume { agent, role, volume }.step(goal));
        };
        if !is_connected(&lost.agent.id) {
            let is_alone =
                state.only_copies(lost.agent).into_iter().all(|it| self.is_used_by(index, it));
            let action = Action::MarkGone { agent: lost.agent.id.to_string() };
            let step = action.step(format!("remove the lost agent, and then {goal}"));
            return is_alone.then(|| step.guarded(None, None));
        }
        let [agent, role, volume] = names((lost.agent, lost.volume));
        let text = format!("remove the lost volume {volume}, and then {goal}");
        let step = Action::ForgetVolume { agent, role, volume }.step(text);
        // Without a record of the loss, the instance would start empty in between.
        (state.level() >= level::VOLUME_RECORDS).then_some(step)
    }
}
