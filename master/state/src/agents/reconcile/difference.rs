//! Computes and records the objects that differ between an agent's reported total and the log.

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, Seq};

use crate::agents::{Agent, AgentStatus, Divergence, Regression};
use crate::command::rejection::Rejection;
use crate::command::{Code, Effect, Response, level, limits};
pub use crate::values::DiskState;
use crate::values::encoded_bytes;
use crate::{Moment, State};

/// Maximum number of foreign, and of missing, resources that an alarm names.
const ALARM_RESOURCES_MAX: usize = 8;

/// The difference between an agent's reported and confirmed resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The reported disk state.
    pub disk_state: DiskState,
    /// Resources on the agent that the log lacks, truncated if there are many.
    pub foreign: Vec<Resource>,
    /// Resources in the log that the agent lacks, truncated if there are many.
    pub missing: Vec<Resource>,
}

impl AgentStatus {
    /// Returns the recorded difference, once the agent has sent its total.
    #[must_use]
    pub fn difference(&self) -> Option<Difference> {
        let (disk_state, foreign, missing) = match self {
            Self::Registered => return None,
            Self::Regressed(it) => (it.held?, &it.foreign, &it.missing),
            Self::Diverged(it) => (it.held?, &it.foreign, &it.missing),
        };
        Some(Difference { disk_state, foreign: foreign.clone(), missing: missing.clone() })
    }

    /// Returns the same status with another difference.
    pub(super) fn with_difference(&self, difference: Option<Difference>) -> Self {
        let (disk_state, foreign, missing) = match difference {
            None => (None, Vec::new(), Vec::new()),
            Some(Difference { disk_state, foreign, missing }) => {
                (Some(disk_state), foreign, missing)
            }
        };
        match self {
            Self::Registered => Self::Registered,
            Self::Regressed(it) => {
                Self::Regressed(Box::new(Regression { foreign, missing, held: disk_state, ..**it }))
            }
            Self::Diverged(_) => {
                Self::Diverged(Box::new(Divergence { foreign, missing, held: disk_state }))
            }
        }
    }

    /// Returns the status of an agent whose disk was rolled back to `applied_seq`.
    pub(super) fn regressed(applied_seq: Seq) -> Self {
        let (foreign, missing) = (Vec::new(), Vec::new());
        Self::Regressed(Box::new(Regression { applied_seq, foreign, missing, held: None }))
    }

    /// Returns the status of a diverged agent whose differences are not known yet.
    pub(crate) fn diverged() -> Self {
        Self::Diverged(Box::default())
    }
}

impl State {
    /// Compares the total that an agent reports at `applied_seq` with the log, truncating the lists
    /// to fit one record. Returns `None` if no total is expected or the result is already recorded.
    #[must_use]
    pub fn divergence(
        &self,
        agent_id: &AgentId,
        applied_seq: Seq,
        disk_state: &[Resource],
    ) -> Option<Difference> {
        let agent = self.agent(agent_id)?;
        let is_awaited = match &agent.status {
            AgentStatus::Registered => false,
            AgentStatus::Regressed(regression) => regression.applied_seq == applied_seq,
            AgentStatus::Diverged(_) => true,
        };
        let reported: Resources = disk_state.iter().cloned().collect();
        let disk_state = DiskState { applied_seq, digest: reported.digest() };
        let confirmed = agent.confirmed();
        let (foreign, missing) =
            (bounded_difference(&reported, &confirmed), bounded_difference(&confirmed, &reported));
        let difference = Difference { disk_state, foreign, missing };
        let is_changed = agent.status.difference().as_ref() != Some(&difference);
        (is_awaited && is_changed).then_some(difference)
    }

    pub(crate) fn record_divergence(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        foreign: &[Resource],
        missing: &[Resource],
        disk_state: Option<DiskState>,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = self
            .agent_mut(agent_id)
            .ok_or_else(|| Rejection::UnknownAgent { agent_id: agent_id.clone() })?;
        // Since the proposal, the agent may have returned in sync, or regressed to another order.
        let status = match &agent.status {
            AgentStatus::Registered => return Ok((Response::Done, Vec::new())),
            AgentStatus::Regressed(regression) => {
                let Some(disk_state) = disk_state
                    .filter(|disk_state| disk_state.applied_seq == regression.applied_seq)
                else {
                    return Ok((Response::Done, Vec::new()));
                };
                let (foreign, missing) = (foreign.to_vec(), missing.to_vec());
                agent.status.with_difference(Some(Difference { disk_state, foreign, missing }))
            }
            AgentStatus::Diverged(_) => {
                let (foreign, missing) = (foreign.to_vec(), missing.to_vec());
                AgentStatus::Diverged(Box::new(Divergence { foreign, missing, held: disk_state }))
            }
        };
        // A repeated report raises no second alarm.
        if agent.status == status {
            return Ok((Response::Done, Vec::new()));
        }
        agent.status = status;
        let named_max =
            if self.level >= level::HARDENING { ALARM_RESOURCES_MAX } else { usize::MAX };
        let abridge = |all: &[Resource]| {
            let (named, rest) = all.split_at(all.len().min(named_max));
            Code::Resources(named.to_vec(), rest.len()).into()
        };
        let text = Code::Differences(agent_id.clone(), abridge(foreign), abridge(missing));
        Ok((Response::Done, self.raise_alarm(now.index, text)))
    }
}

impl Agent {
    /// Returns whether the lists are truncated, so that reconciliation takes several rounds.
    #[must_use]
    pub fn is_difference_truncated(&self, difference: &Difference) -> bool {
        let mut resolved = self.confirmed();
        difference.missing.iter().for_each(|resource| resolved.subtract(resource));
        difference.foreign.iter().for_each(|resource| resolved.add(resource));
        resolved.digest() != difference.disk_state.digest
    }

    /// Returns whether a differing agent may have such a resource that the log lacks. Without its
    /// whole difference, it may have any.
    pub(crate) fn may_have_foreign(&self, is_wanted: impl Fn(&Resource) -> bool) -> bool {
        self.status.difference().is_none_or(|difference| {
            self.is_difference_truncated(&difference) || difference.foreign.iter().any(is_wanted)
        })
    }

    /// Returns the sequence number to continue from and the accepted digest, while the agent may
    /// not yet know of a reconciliation.
    #[must_use]
    pub fn adoption(&self) -> Option<(Seq, u128)> {
        self.adopted.as_ref().map(|held| (self.confirmed_seq, held.digest))
    }
}

/// Returns `left` minus `right`, one item per share, truncated to the record limits.
fn bounded_difference(left: &Resources, right: &Resources) -> Vec<Resource> {
    let mut rest = left.clone();
    rest.subtract_all(right);
    let mut bytes = 0;
    let fits = |resource: &&Resource| {
        let is_below_limit = bytes < limits::DIVERGING_BYTES_MAX;
        bytes += encoded_bytes(resource);
        is_below_limit
    };
    rest.iter_with_shares().take(limits::DIVERGING_OBJECTS_MAX).take_while(fits).cloned().collect()
}
