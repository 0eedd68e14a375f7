//! The reasons for which an instance waits rather than start on an outdated or empty volume.

use std::fmt;
use std::sync::Arc;

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::RestorePhase;
use crate::addons::services::Service;
use crate::addons::services::cycle::StartReason;
use crate::addons::services::holdings::{Holdings, Part, Site, owner};
use crate::command::{Message, level};
use crate::frameworks::tasks::Process;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::{Agent, State};

/// Why an instance must neither start nor change its reservations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartHold {
    /// It may have moved to an agent that has not reported since the restore.
    Unreported(Option<AgentId>),
    /// An operator must choose its current copy.
    CopyInDoubt,
    /// It runs as a task that the restored masters do not know.
    RunsOn(AgentId),
    /// Its data may be on this agent, which is not reconciled.
    Unreconciled(AgentId),
    /// Its data may be on an agent that joined after the backup.
    UnknownAgents,
    /// A volume has the id of the instance's, but not its labels.
    Unlabeled(Message),
    /// The instance of this name must get its data from a backup.
    Unfilled(String),
    /// The instance of this name had left its only known copy, so a backup may be newer.
    LeftCopy(String, AgentId, VolumeName),
    /// One of its volumes is lost, and nobody has confirmed that. The text says how.
    Lost(VolumeName, String),
}

fn has_amounts(site: &Site) -> bool {
    site.parts.iter().any(|(part, _)| *part == Part::Amounts)
}

impl fmt::Display for StartHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self {
            Self::Unreported(id) => {
                let id = id.as_ref().map_or("another agent", |it| it.as_str());
                format!("it may have moved to {id}, which has not reported its volumes")
            }
            Self::CopyInDoubt => {
                "you must choose its current copy with `holdfast restore keep`".to_owned()
            }
            Self::RunsOn(id) => format!("it runs on {id} until that agent is reconciled"),
            Self::Unreconciled(id) => format!("its data may be on {id}, which is not reconciled"),
            Self::UnknownAgents => {
                "its data may be on an agent that they do not know; once all agents are back, run \
                 `holdfast restore finish`"
                    .to_owned()
            }
            Self::LeftCopy(_, agent, _) => {
                return write!(
                    f,
                    "it had left {agent}, and the restored masters found no newer copy"
                );
            }
            Self::Lost((_, id), how) => return write!(f, "its volume {id} {how}"),
            Self::Unlabeled(message) => return write!(f, "{message}"),
            Self::Unfilled(_) => {
                return f.write_str("its data was not restored (see `holdfast backup jobs`)");
            }
        };
        write!(f, "the masters were restored, and {reason}; see `holdfast restore status`")
    }
}

impl State {
    /// Returns why an instance must neither start nor change its reservations, because its data may
    /// be somewhere else.
    #[must_use]
    pub fn start_hold(
        &self,
        service: &Service,
        holdings: &Holdings,
        index: u32,
    ) -> Option<StartHold> {
        if index >= service.desired() {
            return None;
        }
        let reason = self.addons.restore.and_then(|_| self.restore_hold(service, holdings, index));
        reason
            .or_else(|| self.loss_hold(service, holdings, index))
            .or_else(|| self.passed_over(service, holdings, index).map(StartHold::Unlabeled))
            .or_else(|| self.data_hold(service, holdings, index))
    }

    fn loss_hold(&self, service: &Service, holdings: &Holdings, index: u32) -> Option<StartHold> {
        let loss = *self.losses_of_instance(service, holdings, index).first()?;
        // A job that brings the data back holds the instance itself.
        let is_restoring = self.restore_of(service, index).is_some();
        (!is_restoring).then(|| StartHold::Lost(loss.name.clone(), loss.to_string()))
    }

    fn data_hold(&self, service: &Service, holdings: &Holdings, index: u32) -> Option<StartHold> {
        if !service.unfilled.contains(&index) || self.restore_of(service, index).is_some() {
            return None;
        }
        let name = service.definition.instance_name(index);
        if !self.lacking_volumes(service, holdings, index).is_empty() {
            return Some(StartHold::Unfilled(name));
        }
        let home = service.home(self, holdings, index).site();
        let left = home.filter(|it| !has_amounts(it) && self.agent(&it.agent_id).is_some())?;
        let volume = volume_name(service.volumes(self, left).first()?.1)?;
        (self.level >= level::COPY_STATES)
            .then(|| StartHold::LeftCopy(name, left.agent_id.clone(), volume))
    }

    /// At the end of a restore, holds the instances that may have moved to an agent that is missing
    /// or gone. They would start empty or on an old copy, and new backups would displace the good
    /// ones.
    pub(super) fn hold_missing_instances(&mut self, lacks_agents: bool) {
        let before = self.snapshot();
        let may_hold = |it: &&Service| it.definition.backup.is_some() || !it.unfilled.is_empty();
        for old in before.services().filter(may_hold) {
            let (holdings, mut service) = (Holdings::of(&before, old.name()), old.clone());
            for index in (0..old.desired()).filter(|it| !old.target(*it).1.volumes.is_empty()) {
                let sites = old.sites(&holdings, index);
                let is_found = sites.iter().any(|it| has_amounts(it))
                    && sites.iter().any(|it| !old.volumes(&before, it).is_empty());
                if !is_found && lacks_agents && old.start_reason(index) == StartReason::Restart {
                    service.unfilled.insert(index);
                } else if is_found && before.data_hold(old, &holdings, index).is_none() {
                    // Its agent has returned since an earlier finish.
                    service.unfilled.remove(&index);
                }
            }
            if service.unfilled != old.unfilled {
                self.addons.services.insert_mut(old.name().to_owned(), Arc::new(service));
            }
        }
    }

    /// Lifts the hold of an instance that had left this copy, if there is one.
    pub(super) fn accept_left_copy(&mut self, agent_id: &AgentId, name: &VolumeName) -> Option<()> {
        let volume = self.agent(agent_id)?.total.find_volume(&name.0, &name.1)?.clone();
        let owner = owner(&volume)?;
        let (service, holdings) = (self.service(owner.service)?, Holdings::of(self, owner.service));
        let instance = service.definition.instance_name(owner.index);
        let left = StartHold::LeftCopy(instance, agent_id.clone(), name.clone());
        self.start_hold(service, &holdings, owner.index).filter(|it| *it == left)?;
        Arc::make_mut(self.addons.services.get_mut(owner.service)?).unfilled.remove(&owner.index);
        Some(())
    }

    fn restore_hold(
        &self,
        service: &Service,
        holdings: &Holdings,
        index: u32,
    ) -> Option<StartHold> {
        let (_, definition) = service.target(index);
        let home = service.home(self, holdings, index).site();
        let has_left = home.is_none_or(|it| !has_amounts(it));
        let is_withheld = service.sites(holdings, index).into_iter().any(|it| self.withholds(it));
        if self.addons.restore == Some(RestorePhase::Collecting) && (is_withheld || has_left) {
            let agent = self.agents().find(|agent| agent.is_unreported());
            return Some(StartHold::Unreported(agent.map(|it| it.id.clone())));
        }
        if is_withheld {
            return Some(StartHold::CopyInDoubt);
        }
        if !self.is_restore_open() {
            // An unconfirmed claim must not stop an instance that has its place on another agent.
            let is_unplaced = has_left && self.level >= level::CLAIMED_INSTANCES;
            let agent = is_unplaced.then(|| self.agent_ahead_with(service, index))??;
            return Some(StartHold::Unreconciled(agent.id.clone()));
        }
        if definition.volumes.is_empty() {
            let is_own = |it: &Process| match it {
                Process::Task(name) => {
                    service.parse_task_id(&name.task_id).is_some_and(|it| it.0 == index)
                }
                Process::Executor(_) => false,
            };
            let mut agents = self.agents().take_while(|_| has_left);
            let agent = agents.find(|agent| agent.spared_processes().any(is_own))?;
            return Some(StartHold::RunsOn(agent.id.clone()));
        }
        if !has_left && self.lacking_volumes(service, holdings, index).is_empty() {
            return None;
        }
        let agent = self.agents().find(|agent| agent.is_unreconciled());
        Some(agent.map_or(StartHold::UnknownAgents, |it| StartHold::Unreconciled(it.id.clone())))
    }

    /// Returns an agent that is ahead of the masters, and may have resources of an instance.
    #[must_use]
    pub fn agent_ahead_with(&self, service: &Service, index: u32) -> Option<&Agent> {
        let is_own = |it: &Resource| {
            owner(it).is_some_and(|it| it.service == service.name() && it.index == index)
        };
        let mut ahead =
            self.agents().filter(|it| self.is_restore_unfinished() && it.is_unreconciled());
        ahead.find(|it| it.may_have_foreign(is_own))
    }

    pub(crate) fn withholds(&self, site: &Site) -> bool {
        let mut names = site.parts.iter().filter_map(|(_, resource)| volume_name(resource));
        let holds = self.agent(&site.agent_id).map(|agent| &agent.ownership.holds);
        holds.is_some_and(|holds| names.any(|name| holds.withheld.contains_key(&name)))
    }
}
