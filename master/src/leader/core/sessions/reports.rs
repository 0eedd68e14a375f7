//! What agents reported of their orders, on its way into the log. Next: `registering.rs`.

use std::collections::{BTreeMap, BTreeSet};

use resources::types::id::{AgentId, Seq};

use super::Sessions;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::State;
use crate::state::command::Response;

/// Reports that may be proposed and not decided. What comes meanwhile from an agent that waits
/// for its turn goes with it, in one command.
const PROPOSED_MAX: usize = 4_096;

/// What agents reported and the state does not hold yet.
#[derive(Debug, Default)]
pub(super) struct Reports {
    by_agent: BTreeMap<AgentId, Report>,
    /// To be proposed with the next batch.
    waiting: BTreeSet<AgentId>,
    /// Not decided: to be proposed again after the next tick.
    lost: BTreeSet<AgentId>,
    /// How many proposals are not decided.
    proposed: usize,
}

/// What an agent reported and the state does not hold yet. Kept until it does: a proposal may
/// get lost, and a silent agent reports nothing twice.
#[derive(Debug, Default)]
struct Report {
    upto: Seq,
    exceptions: BTreeMap<Seq, String>,
}

impl Sessions {
    /// Whether something that an agent reported is not in the log yet.
    pub(crate) fn is_reporting(&self, agent_id: &AgentId) -> bool {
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
        self.reports.lost.remove(&agent_id);
        self.reports.waiting.insert(agent_id);
    }

    /// One command for each agent that reported since the last batch, as many as may be under
    /// way.
    pub(crate) fn flush_reports(&mut self) -> Vec<Action> {
        let reports = &mut self.reports;
        let mut proposals = Vec::new();
        while reports.proposed < PROPOSED_MAX
            && let Some(agent_id) = reports.waiting.pop_first()
        {
            let Some(report) = reports.by_agent.get(&agent_id) else { continue };
            reports.proposed += 1;
            let (upto, exceptions) = (report.upto, report.exceptions.clone());
            let origin = Origin::Report(agent_id.clone());
            let proposal = Proposal::Confirm { agent_id, upto, exceptions };
            proposals.push(Action::Propose(origin, proposal));
        }
        proposals
    }

    /// A report was decided by the log. What came in since stays; what the state holds, or can
    /// never take, goes.
    pub(crate) fn report_decided(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        response: &Response,
    ) {
        let reports = &mut self.reports;
        reports.proposed = reports.proposed.saturating_sub(1);
        let Some(report) = reports.by_agent.get_mut(agent_id) else { return };
        let confirmed = state.agent(agent_id).map(|agent| agent.confirmed_seq);
        let is_refused = matches!(response, Response::Rejected(_));
        match confirmed.filter(|confirmed| report.upto > *confirmed && !is_refused) {
            Some(confirmed) => report.exceptions.retain(|seq, _| *seq > confirmed),
            None if is_refused && reports.waiting.contains(agent_id) => {}
            None => {
                reports.by_agent.remove(agent_id);
                reports.waiting.remove(agent_id);
                reports.lost.remove(agent_id);
            }
        }
    }

    /// A report's proposal was lost. Nobody else knows of it.
    pub(crate) fn report_undecided(&mut self, agent_id: &AgentId) {
        let reports = &mut self.reports;
        reports.proposed = reports.proposed.saturating_sub(1);
        if reports.by_agent.contains_key(agent_id) && !reports.waiting.contains(agent_id) {
            reports.lost.insert(agent_id.clone());
        }
    }

    /// Time has passed: lost reports are proposed again.
    pub(crate) fn retry_reports(&mut self) {
        self.reports.waiting.append(&mut self.reports.lost);
    }
}
