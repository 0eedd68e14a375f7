//! Batches agents' order confirmations and proposes them to the log. Remembers the disks on which
//! a CREATE has failed.

use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::types::id::{AgentId, Seq};
use resources::types::time::Timestamp;

use super::Sessions;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::command::Response;
use crate::state::placement::disks::root_of;
use crate::state::{OperationRecord, OperationState, State};

/// Maximum number of reports in flight. Reports from an agent that has to wait are merged into one
/// command.
const IN_FLIGHT_MAX: usize = 4_096;

/// Reports that are not yet applied.
#[derive(Debug, Default)]
pub(super) struct Reports {
    by_agent: BTreeMap<AgentId, Report>,
    /// Agents to propose in the next batch.
    waiting: BTreeSet<AgentId>,
    /// Agents whose proposal was lost. They are retried after the next tick.
    to_retry: BTreeSet<AgentId>,
    /// Number of proposals in flight.
    in_flight: usize,
}

/// An agent's merged report. It is kept until it is applied, because a proposal may be lost and an
/// idle agent does not report again.
#[derive(Debug, Default)]
struct Report {
    upto: Seq,
    exceptions: BTreeMap<Seq, String>,
}

impl Sessions {
    /// Returns whether the agent has a report that is not yet applied.
    pub(crate) fn has_pending_report(&self, agent_id: &AgentId) -> bool {
        self.reports.by_agent.contains_key(agent_id)
    }

    pub(super) fn report(
        &mut self,
        agent_id: AgentId,
        upto: Seq,
        exceptions: BTreeMap<Seq, String>,
    ) {
        let report = self.reports.by_agent.entry(agent_id.clone()).or_default();
        report.upto = report.upto.max(upto);
        report.exceptions.extend(exceptions);
        self.reports.to_retry.remove(&agent_id);
        self.reports.waiting.insert(agent_id);
    }

    /// Proposes one command per waiting agent, up to the in-flight limit.
    pub(crate) fn flush_reports(&mut self) -> Vec<Action> {
        let reports = &mut self.reports;
        let mut proposals = Vec::new();
        while reports.in_flight < IN_FLIGHT_MAX
            && let Some(agent_id) = reports.waiting.pop_first()
        {
            let Some(report) = reports.by_agent.get(&agent_id) else { continue };
            reports.in_flight += 1;
            let (upto, exceptions) = (report.upto, report.exceptions.clone());
            let origin = Origin::Report(agent_id.clone());
            let proposal = Proposal::Confirm { agent_id, upto, exceptions };
            proposals.push(Action::Propose(origin, proposal));
        }
        proposals
    }

    /// Drops the part of a report that was applied or rejected, and keeps what arrived since.
    pub(crate) fn report_decided(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        response: &Response,
    ) {
        let reports = &mut self.reports;
        reports.in_flight = reports.in_flight.saturating_sub(1);
        let Some(report) = reports.by_agent.get_mut(agent_id) else { return };
        let confirmed = state.agent(agent_id).map(|agent| agent.confirmed_seq);
        let is_rejected = matches!(response, Response::Rejected(_));
        match confirmed.filter(|confirmed| report.upto > *confirmed && !is_rejected) {
            Some(confirmed) => report.exceptions.retain(|seq, _| *seq > confirmed),
            None if is_rejected && reports.waiting.contains(agent_id) => {}
            None => {
                reports.by_agent.remove(agent_id);
                reports.waiting.remove(agent_id);
                reports.to_retry.remove(agent_id);
            }
        }
    }

    /// Keeps the report of a lost proposal for a retry.
    pub(crate) fn report_undecided(&mut self, agent_id: &AgentId) {
        let reports = &mut self.reports;
        reports.in_flight = reports.in_flight.saturating_sub(1);
        if reports.by_agent.contains_key(agent_id) && !reports.waiting.contains(agent_id) {
            reports.to_retry.insert(agent_id.clone());
        }
    }

    /// Takes note of the outcome of a CREATE, so that the next volumes avoid a disk that fails.
    pub(crate) fn operation_settled(&mut self, record: &OperationRecord, now: Timestamp) {
        let Operation::Create { volumes } = &record.operation else { return };
        let has_failed = record.state == OperationState::Failed;
        // A write copies a part of the shared view, which the usual success must not cause.
        let known = self.views.live.get(&record.agent_id);
        if !has_failed && known.is_none_or(|it| it.failed_creates.is_empty()) {
            return;
        }
        let Some(view) = self.views.live.get_mut(&record.agent_id) else { return };
        for root in volumes.iter().map(root_of) {
            view.failed_creates.retain(|(known, _)| known.as_deref() != root);
            view.failed_creates.extend(has_failed.then(|| (root.map(str::to_owned), now)));
        }
        self.revision += 1;
    }

    /// Requeues lost reports. Runs on each tick.
    pub(crate) fn retry_reports(&mut self) {
        self.reports.waiting.append(&mut self.reports.to_retry);
    }
}
