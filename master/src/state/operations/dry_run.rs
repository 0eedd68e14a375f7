//! Dry runs and early checks. They run the same code as `apply` on copies and change nothing.

use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, LogIndex, Principal};
use resources::types::shared_str::Text;

use super::Stamp;
use super::checks::check_form;
use super::transactions::{Draft, check_size, member, place};
use crate::state::agents::usage::part;
use crate::state::cluster::rules::Rule;
use crate::state::command::audit_diff::Amendment;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Command, CommandKind, Response, SourceAddr};
use crate::state::{Moment, State};

/// A request to check before it is proposed.
#[derive(Debug, Clone)]
pub struct Asked<'a> {
    /// The caller.
    pub principal: Option<&'a Principal>,
    /// Precondition: the resource version that each listed agent must have.
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The operations with their agents, in order.
    pub operations: Vec<(&'a AgentId, &'a Operation)>,
    /// Whether the operations form a transaction.
    pub together: Together,
}

/// Distinguishes a single operation from a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Together {
    /// A single operation.
    No,
    /// A transaction, even if it has only one operation.
    Yes,
}

/// The result of a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DryRun {
    /// The changes by agent. Empty if any check fails.
    pub changes: Vec<AgentChange>,
    /// The failed checks, in request order.
    pub failing: Vec<FailedCheck>,
}

/// The change that a request would make to one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentChange {
    /// The affected agent.
    pub agent_id: AgentId,
    /// The agent's current resource version, for use in `If-Match`.
    pub resource_version: u64,
    /// The resources that would be removed.
    pub removed: Vec<Resource>,
    /// The resources that would be added.
    pub added: Vec<Resource>,
}

/// A check that failed in a dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCheck {
    /// Position of the operation, from 0. `None` if the check concerns the whole request.
    pub position: Option<usize>,
    /// The reason for the failure.
    pub rejection: Rejection,
}

impl Asked<'_> {
    /// Runs the validation that does not depend on the state.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_form(&self) -> Result<(), Rejection> {
        if self.together == Together::Yes {
            check_size(self.operations.len())?;
        }
        for (position, (agent_id, operation)) in self.operations.iter().enumerate() {
            check_form(self.principal, agent_id, operation).map_err(|rejection| {
                match self.together {
                    Together::No => rejection,
                    Together::Yes => member(position, rejection),
                }
            })?;
        }
        Ok(())
    }
}

impl State {
    /// Returns the changes that a rule would make. The diff is empty if it would be rejected.
    #[must_use]
    pub fn dry_run_amendment(&self, rule: &Rule) -> Amendment {
        let outcome = self.clone().set_rule(self.trial(None).now, rule);
        let Ok((Response::Amended(amendment), _)) = outcome else { return Amendment::default() };
        amendment
    }

    /// Checks a request before it is proposed. `apply` repeats the check.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn check(&self, asked: &Asked<'_>) -> Result<(), Rejection> {
        self.check_versions(&asked.if_versions)?;
        if let (Together::No, [(agent_id, operation)]) =
            (asked.together, asked.operations.as_slice())
        {
            let checked = self.known_agent(agent_id)?.check(asked.principal, operation);
            return checked.map_err(|rejection| self.naming_tasks(rejection));
        }
        check_size(asked.operations.len())?;
        let mut draft = Draft::new(self);
        let stamp = self.trial(asked.principal);
        for (position, (agent_id, operation)) in asked.operations.iter().enumerate() {
            let operation_id = place(position);
            draft
                .run(&stamp, agent_id, (&operation_id, operation))
                .map_err(|rejection| draft.refuse(position, rejection))?;
        }
        Ok(())
    }

    /// Returns all failed checks of a request, or else its changes. Later operations are tried as
    /// if a failed one were absent.
    #[must_use]
    pub fn dry_run(&self, asked: &Asked<'_>) -> DryRun {
        let mut failing = Vec::new();
        for (agent_id, wanted) in &asked.if_versions {
            if let Err(rejection) = self.check_version(agent_id, *wanted) {
                failing.push(FailedCheck { position: None, rejection });
            }
        }
        if asked.together == Together::Yes
            && let Err(rejection) = check_size(asked.operations.len())
        {
            failing.push(FailedCheck { position: None, rejection });
            return DryRun { changes: Vec::new(), failing };
        }
        let mut draft = Draft::new(self);
        let stamp = self.trial(asked.principal);
        for (position, (agent_id, operation)) in asked.operations.iter().enumerate() {
            let operation_id = place(position);
            if let Err(rejection) = draft.run(&stamp, agent_id, (&operation_id, operation)) {
                let rejection = self.naming_tasks(rejection);
                failing.push(FailedCheck { position: Some(position), rejection });
            }
        }
        let changes = if failing.is_empty() { self.changes(asked, &draft) } else { Vec::new() };
        DryRun { changes, failing }
    }

    /// Diffs each agent of the draft against the state, on only the entries that the operations
    /// touch.
    fn changes(&self, asked: &Asked<'_>, draft: &Draft<'_>) -> Vec<AgentChange> {
        let changes = draft.agents().filter_map(|after| {
            let before = self.agent(&after.id)?;
            let own = asked.operations.iter().filter(|(agent_id, _)| **agent_id == after.id);
            let touched: BTreeSet<Resource> = own
                .flat_map(|(_, operation)| operation.conversions())
                .flat_map(|conversion| conversion.consumed.into_iter().chain(conversion.converted))
                .collect();
            let (had, has) = (part(&before.total, &touched), part(&after.total, &touched));
            Some(AgentChange {
                agent_id: after.id.clone(),
                resource_version: before.resource_version,
                removed: beyond(&had, &has),
                added: beyond(&has, &had),
            })
        });
        changes.collect()
    }

    /// Dry-runs a command on one agent. Returns its resource change, if any, and its audit diff.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn dry_run_command(
        &self,
        if_versions: &BTreeMap<AgentId, u64>,
        kind: &CommandKind,
    ) -> Result<(Option<AgentChange>, Amendment), Rejection> {
        let mut after = self.clone();
        let command = Command {
            principal: None,
            source: SourceAddr(Text::default()),
            key: None,
            if_versions: if_versions.clone(),
            kind: kind.clone(),
        };
        let (response, _) = after.apply(self.trial(None).now, &command);
        if let Response::Rejected(rejection) = response {
            return Err(rejection);
        }
        let amendment =
            if let Response::Amended(it) = response { it } else { Amendment::default() };
        Ok((kind.agent_id().and_then(|id| self.agent_change(&after, id)), amendment))
    }

    fn agent_change(&self, after: &Self, agent_id: &AgentId) -> Option<AgentChange> {
        let (before, nothing) = (self.agent(agent_id)?, Resources::new());
        let total = after.agent(agent_id).map_or(&nothing, |agent| &agent.total);
        let (removed, added) = (beyond(&before.total, total), beyond(total, &before.total));
        let (agent_id, resource_version) = (agent_id.clone(), before.resource_version);
        let is_change = !(removed.is_empty() && added.is_empty());
        is_change.then_some(AgentChange { agent_id, resource_version, removed, added })
    }

    fn trial<'a>(&self, principal: Option<&'a Principal>) -> Stamp<'a> {
        // A dry run is never stored, so it needs no real log index.
        let now = Moment { index: LogIndex(0), clock: self.clock, wall: self.clock };
        Stamp { now, level: self.level, principal, transaction_id: None, framework: None }
    }
}

fn beyond(these: &Resources, those: &Resources) -> Vec<Resource> {
    let mut rest = these.clone();
    rest.subtract_all(those);
    rest.iter().cloned().collect()
}
