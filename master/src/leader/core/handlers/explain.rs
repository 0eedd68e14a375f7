//! Asks the allocator why a framework gets no offers, agent by agent. Allocates nothing.

use resources::types::id::{AgentId, FrameworkId};
use resources::types::time::Timestamp;

use crate::allocator::obstacle::Finding;
use crate::leader::core::{Core, RETRY_AFTER};
use crate::leader::types::event::{Action, RequestId};
use crate::leader::types::request::ProposeFailure;
use crate::state::State;

/// Maximum number of agents per request, since the event loop answers it between other events.
pub(crate) const AGENTS_PER_EXPLAIN_MAX: usize = 256;

/// A request to explain why a framework gets no offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainRequest {
    /// The framework to check.
    pub framework_id: FrameworkId,
    /// The agents to check.
    pub agents: Vec<AgentId>,
}

/// The allocator's findings, or the reason why this master cannot answer.
pub type Findings = Result<Vec<Finding>, ProposeFailure>;

impl Core {
    pub(crate) fn explain_arrived(
        &mut self,
        state: &State,
        (request_id, request): (RequestId, Box<ExplainRequest>),
        now: Timestamp,
    ) -> Action {
        let findings = if self.term().is_none() {
            Err(ProposeFailure::NotLeader)
        } else if self.is_rebuilding() {
            Err(ProposeFailure::Overloaded { retry_after: RETRY_AFTER })
        } else {
            Ok(self.offers.explain(state, &request, now))
        };
        Action::AnswerExplain(request_id, findings)
    }
}
