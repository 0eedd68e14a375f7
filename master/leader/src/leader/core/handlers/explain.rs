//! Asks the allocator why a framework gets no offers, agent by agent. Allocates nothing.

use resources::types::time::Timestamp;

use crate::leader::core::{Core, RETRY_AFTER};
use crate::leader::types::event::{Action, RequestId};
use crate::leader::types::request::ProposeFailure;
use crate::leader::types::scheduler::ExplainRequest;
use crate::state::State;

/// Maximum number of agents per request, since the event loop answers it between other events.
pub const AGENTS_PER_EXPLAIN_MAX: usize = 256;

impl Core {
    pub(crate) fn explain_arrived(
        &mut self,
        state: &State,
        request_id: RequestId,
        request: Box<ExplainRequest>,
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
