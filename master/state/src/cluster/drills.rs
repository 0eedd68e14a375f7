//! The lease of the live drill. It is replicated so that it excludes a second drill across the
//! failovers of the first. Its end purges the canaries, because the expiry of a reservation's own
//! lease never destroys a volume.

use std::sync::Arc;
use std::time::Duration;

use resources::resource::Label;
use resources::types::id::Principal;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::command::rejection::Rejection;
use crate::command::{Effect, Response, level};
use crate::values::{DrillCommand, DrillOutcome, DrillRefusal, DrillStep, ElectionCause, Scope};
use crate::{Moment, State};

/// A drill ends after this much cluster time without a step.
const LEASE: Duration = Duration::from_secs(15);
/// The label of canary reservations. Its value is the drill's id.
const CANARY_LABEL: &str = "holdfast.drill";
/// The name and the role of the canary framework.
const CANARY_FRAMEWORK: &str = "holdfast-drill";

/// The running drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// The number that the drill has chosen for itself.
    pub id: u32,
    /// The principal that started it.
    pub principal: Option<Principal>,
    /// Cluster time at which its lease runs out.
    pub until: Timestamp,
    /// The number of its steps so far.
    pub steps: u64,
}

impl State {
    /// Returns the running drill.
    #[must_use]
    pub const fn drill(&self) -> Option<&Drill> {
        self.cluster.drill.as_ref()
    }

    /// Checks a step before it is proposed. `apply` repeats the check.
    ///
    /// # Errors
    /// Returns the reason for which `apply` would refuse it now.
    pub fn check_drill(&self, DrillCommand { id, step }: DrillCommand) -> Result<(), DrillRefusal> {
        match (step, &self.cluster.drill) {
            (DrillStep::End | DrillStep::Expire, _) => Ok(()),
            (_, Some(other)) if other.id != id => {
                Err(DrillRefusal::Running { id: other.id, principal: other.principal.clone() })
            }
            (_, None) if step != DrillStep::Start => Err(DrillRefusal::NotRunning(id)),
            (DrillStep::Renew, _) => Ok(()),
            // Otherwise a repeated request would take down the next leader too.
            (DrillStep::Transfer(term) | DrillStep::Isolate(term, _), _)
                if self.leader.as_ref().is_none_or(|leader| leader.term != term) =>
            {
                Err(DrillRefusal::OtherTerm(term))
            }
            _ if self.may_be_outdated() => Err(DrillRefusal::RestoreOpen),
            _ if self.member_operations_pending().next().is_some() => {
                Err(DrillRefusal::MembersChange)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn apply_drill(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        command: DrillCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        self.check_drill(command).map_err(|refusal| Rejection::Drill { refusal })?;
        let id = command.id;
        let is_due = self.drill().is_some_and(|it| it.id == id && it.until <= now.clock);
        let until = match command.step {
            DrillStep::Expire if !is_due => return Ok((Response::Done, Vec::new())),
            DrillStep::Expire => {
                return Ok(self.end_drill(now, principal, id, DrillOutcome::Expired));
            }
            DrillStep::End => {
                return Ok(self.end_drill(now, principal, id, DrillOutcome::Unreported));
            }
            DrillStep::Start | DrillStep::Renew | DrillStep::Transfer(_) => now.clock + LEASE,
            // The drill may be unable to renew until the isolation is over.
            DrillStep::Isolate(_, time) => now.clock + time + LEASE,
        };
        if let DrillStep::Transfer(term) | DrillStep::Isolate(term, _) = command.step {
            self.plan_election(term, ElectionCause::Drill);
        }
        if self.cluster.drill.is_none() && self.level >= level::DRILL_RESULTS {
            Arc::make_mut(&mut self.cluster.drill_log).start(id, principal, now.wall);
        }
        let new = Drill { id, principal: principal.cloned(), until, steps: 0 };
        let drill = self.cluster.drill.get_or_insert(new);
        drill.until = drill.until.max(until);
        drill.steps += 1;
        Ok((Response::Done, Vec::new()))
    }

    fn end_drill(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        id: u32,
        outcome: DrillOutcome,
    ) -> (Response, Vec<Effect>) {
        let ended = self.cluster.drill.take_if(|it| it.id == id);
        if ended.is_some() {
            Arc::make_mut(&mut self.cluster.drill_log).end(outcome, now.wall);
        }
        let starter = ended.and_then(|it| it.principal);
        // Unless another drill runs, this includes canaries that restored masters have adopted.
        let value = self.cluster.drill.is_some().then(|| id.to_string().into());
        let scope = Scope::Labels(vec![Label { key: CANARY_LABEL.into(), value }]);
        let (response, mut effects) = self.start_purge(now, principal.or(starter.as_ref()), &scope);
        // After a failover, a framework would otherwise stay for minutes, whatever its own timeout.
        let canaries = self.frameworks().filter(|it| {
            self.cluster.drill.is_none()
                && it.info.name == CANARY_FRAMEWORK
                && it.info.roles.iter().all(|role| role.as_str() == CANARY_FRAMEWORK)
                && it.tasks.is_empty()
                && !self.is_service_framework(&it.id)
        });
        for id in canaries.map(|it| it.id.clone()).collect::<Vec<_>>() {
            effects.extend(self.remove_framework(now, &id, None).1);
        }
        (response, effects)
    }
}
