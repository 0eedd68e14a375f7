//! The reasons for which an instance waits rather than start on an outdated or empty volume.

use super::RestorePhase;
use crate::state::State;
use crate::state::frameworks::tasks::Process;
use crate::state::reservations::safeguards::volume_name;
use crate::state::services::Service;
use crate::state::services::holdings::{Holdings, Part, Site};

impl State {
    /// Returns why an instance must neither start nor change its reservations, because its data may
    /// be somewhere else.
    #[must_use]
    pub fn start_hold(&self, service: &Service, holdings: &Holdings, index: u32) -> Option<String> {
        if index >= service.desired() {
            return None;
        }
        let reason = self.restore.and_then(|_| self.restore_hold(service, holdings, index));
        reason
            .map(|it| format!("the masters were restored, and {it}; see `holdfast restore status`"))
            .or_else(|| self.passed_over(service, holdings, index).map(|it| it.to_string()))
            .or_else(|| self.clone_hold(service, holdings, index))
    }

    fn clone_hold(&self, service: &Service, holdings: &Holdings, index: u32) -> Option<String> {
        let waits = service.unfilled.contains(&index)
            && self.restore_of(service, index).is_none()
            && !self.lacking_volumes(service, holdings, index).is_empty();
        waits.then(|| {
            let name = service.definition.instance_name(index);
            format!(
                "its data was not restored (see `holdfast backup jobs`); use `holdfast service \
                 restore {name} --backup ID`, or start it empty with `holdfast service replace \
                 {name}`"
            )
        })
    }

    fn restore_hold(&self, service: &Service, holdings: &Holdings, index: u32) -> Option<String> {
        let (_, definition) = service.target(index);
        let home = service.home(self, holdings, index).site();
        let has_left =
            home.is_none_or(|it| it.parts.iter().all(|(part, _)| *part != Part::Amounts));
        let is_withheld = service.sites(holdings, index).into_iter().any(|it| self.withholds(it));
        if self.restore == Some(RestorePhase::Collecting) && (is_withheld || has_left) {
            let id = self.agents().find(|agent| agent.is_unreported()).map(|it| it.id.as_str());
            let id = id.unwrap_or("another agent");
            return Some(format!("it may have moved to {id}, which has not reported its volumes"));
        }
        if is_withheld {
            return Some(
                "you must choose its current copy with `holdfast restore keep`".to_owned(),
            );
        }
        if definition.volumes.is_empty() {
            let prefix = format!("{}.", definition.instance_name(index));
            let is_own = |it: &Process| match it {
                Process::Task(name) => name.task_id.as_str().starts_with(&prefix),
                Process::Executor(_) => false,
            };
            let mut agents = self.agents().take_while(|_| has_left);
            let agent = agents.find(|agent| agent.spared_processes().any(is_own))?;
            return Some(format!("it runs on {} until that agent is reconciled", agent.id));
        }
        if !has_left && self.lacking_volumes(service, holdings, index).is_empty() {
            return None;
        }
        Some(match self.agents().find(|agent| agent.is_unreconciled()) {
            Some(agent) => format!("its data may be on {}, which is not reconciled", agent.id),
            None => "its data may be on an agent that they do not know; once all agents are back, \
                     run `holdfast restore finish`"
                .to_owned(),
        })
    }

    pub(crate) fn withholds(&self, site: &Site) -> bool {
        let mut names = site.parts.iter().filter_map(|(_, resource)| volume_name(resource));
        let holds = self.agent(&site.agent_id).map(|agent| &agent.ownership.holds);
        holds.is_some_and(|holds| names.any(|name| holds.withheld.contains_key(&name)))
    }
}
