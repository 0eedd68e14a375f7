//! Dry runs and early checks. They run the same code as `apply` on copies and change nothing.

use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{AgentId, LogIndex, Principal};
use resources::types::shared_str::SharedStr;

use super::OrderContext;
use super::checks::check_form;
use super::transactions::{Draft, check_size, extended_stack, member_rejection, placeholder_id};
use crate::command::audit::AuditDiff;
use crate::command::rejection::Rejection;
use crate::command::{Command, CommandKind, Response, SourceAddr};
use crate::values::Rule;
use crate::{Moment, State};

/// A request to check before it is proposed.
#[derive(Debug, Clone)]
pub struct OperationRequest<'a> {
    /// The caller.
    pub principal: Option<&'a Principal>,
    /// Precondition: the resource version that each listed agent must have.
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The operations with their agents, in order.
    pub operations: Vec<(&'a AgentId, &'a Operation)>,
    /// Whether the operations form a transaction.
    pub kind: RequestKind,
}

/// Distinguishes a single operation from a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// A single operation.
    Single,
    /// A transaction, even if it has only one operation.
    Transaction,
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

impl OperationRequest<'_> {
    fn extended_at(&self, position: usize) -> Option<&Stack> {
        extended_stack(self.operations[position..].iter().copied())
    }

    /// Runs the validation that does not depend on the state.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_form(&self) -> Result<(), Rejection> {
        if self.kind == RequestKind::Transaction {
            check_size(self.operations.len())?;
        }
        for (position, (agent_id, operation)) in self.operations.iter().enumerate() {
            let named = self.principal.filter(|_| self.extended_at(position).is_none());
            check_form(named, agent_id, operation).map_err(|rejection| match self.kind {
                RequestKind::Single => rejection,
                RequestKind::Transaction => member_rejection(position, rejection),
            })?;
        }
        Ok(())
    }
}

impl State {
    /// Returns the changes that a rule would make. The diff is empty if it would be rejected.
    #[must_use]
    pub fn dry_run_rule(&self, rule: &Rule) -> AuditDiff {
        let outcome = self.clone().set_rule(self.dry_run_context(None).now, rule);
        let Ok((Response::Amended(diff), _)) = outcome else { return AuditDiff::default() };
        diff
    }

    /// Checks a request before it is proposed. `apply` repeats the check.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn check(&self, request: &OperationRequest<'_>) -> Result<(), Rejection> {
        self.check_versions(&request.if_versions)?;
        self.check_team_quota(request.principal, request.operations.iter().map(|it| it.1))?;
        if let (RequestKind::Single, [(agent_id, operation)]) =
            (request.kind, request.operations.as_slice())
        {
            let checked = self.known_agent(agent_id)?.check(request.principal, operation);
            return checked.map_err(|rejection| self.with_blocking_tasks(rejection));
        }
        check_size(request.operations.len())?;
        let mut draft = Draft::new(self);
        let context = self.dry_run_context(request.principal);
        for (position, (agent_id, operation)) in request.operations.iter().enumerate() {
            let operation_id = placeholder_id(position);
            draft
                .run(&context, agent_id, &operation_id, operation, request.extended_at(position))
                .map_err(|rejection| draft.wrap_rejection(position, rejection))?;
        }
        Ok(())
    }

    /// Returns all failed checks of a request, or else its changes. Later operations are tried as
    /// if a failed one were absent.
    #[must_use]
    pub fn dry_run(&self, request: &OperationRequest<'_>) -> DryRun {
        let mut failing = Vec::new();
        for (agent_id, wanted) in &request.if_versions {
            if let Err(rejection) = self.check_version(agent_id, *wanted) {
                failing.push(FailedCheck { position: None, rejection });
            }
        }
        if request.kind == RequestKind::Transaction
            && let Err(rejection) = check_size(request.operations.len())
        {
            failing.push(FailedCheck { position: None, rejection });
            return DryRun { changes: Vec::new(), failing };
        }
        let operations = request.operations.iter().map(|it| it.1);
        if let Err(rejection) = self.check_team_quota(request.principal, operations) {
            failing.push(FailedCheck { position: None, rejection });
        }
        let mut draft = Draft::new(self);
        let context = self.dry_run_context(request.principal);
        for (position, (agent_id, operation)) in request.operations.iter().enumerate() {
            let operation_id = placeholder_id(position);
            let stack = request.extended_at(position);
            if let Err(rejection) = draft.run(&context, agent_id, &operation_id, operation, stack) {
                let rejection = self.with_blocking_tasks(rejection);
                failing.push(FailedCheck { position: Some(position), rejection });
            }
        }
        let changes = if failing.is_empty() { self.changes(request, &draft) } else { Vec::new() };
        DryRun { changes, failing }
    }

    /// Diffs each agent of the draft against the state, on only the entries that the operations
    /// touch.
    fn changes(&self, request: &OperationRequest<'_>, draft: &Draft<'_>) -> Vec<AgentChange> {
        let changes = draft.agents().filter_map(|after| {
            let before = self.agent(&after.id)?;
            let operations =
                request.operations.iter().filter(|(agent_id, _)| **agent_id == after.id);
            let touched: BTreeSet<Resource> = operations
                .flat_map(|(_, operation)| operation.conversions())
                .flat_map(|conversion| conversion.consumed.into_iter().chain(conversion.converted))
                .collect();
            let (old, new) = (before.total.subset(&touched), after.total.subset(&touched));
            Some(AgentChange {
                agent_id: after.id.clone(),
                resource_version: before.resource_version,
                removed: difference(&old, &new),
                added: difference(&new, &old),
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
    ) -> Result<(Option<AgentChange>, AuditDiff), Rejection> {
        let mut after = self.clone();
        let command = Command {
            principal: None,
            source: SourceAddr(SharedStr::default()),
            key: None,
            if_versions: if_versions.clone(),
            kind: kind.clone(),
            details: None,
        };
        let (response, _) = after.apply(self.dry_run_context(None).now, &command);
        if let Response::Rejected(rejection) = response {
            return Err(rejection);
        }
        let diff = if let Response::Amended(it) = response { it } else { AuditDiff::default() };
        Ok((kind.agent_id().and_then(|id| self.agent_change(&after, id)), diff))
    }

    fn agent_change(&self, after: &Self, agent_id: &AgentId) -> Option<AgentChange> {
        let (before, empty) = (self.agent(agent_id)?, Resources::new());
        let total = after.agent(agent_id).map_or(&empty, |agent| &agent.total);
        let (removed, added) = (difference(&before.total, total), difference(total, &before.total));
        let (agent_id, resource_version) = (agent_id.clone(), before.resource_version);
        let is_change = !(removed.is_empty() && added.is_empty());
        is_change.then_some(AgentChange { agent_id, resource_version, removed, added })
    }

    fn dry_run_context<'a>(&self, principal: Option<&'a Principal>) -> OrderContext<'a> {
        // A dry run is never stored, so it needs no real log index.
        let now = Moment { index: LogIndex(0), clock: self.clock, wall: self.clock };
        OrderContext { now, level: self.level, principal, transaction_id: None, framework: None }
    }
}

fn difference(left: &Resources, right: &Resources) -> Vec<Resource> {
    let mut rest = left.clone();
    rest.subtract_all(right);
    rest.iter().cloned().collect()
}
