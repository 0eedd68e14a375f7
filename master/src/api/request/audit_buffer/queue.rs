//! The bounded queue of requests awaiting the audit log. A caller that sends many distinct requests
//! has the excess only counted, so it cannot displace other callers.

use crate::api::request::forward::source::verified;
use crate::state::command::limits::EDGE_REQUESTS_MAX;
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, level};

/// The maximum number of distinct requests recorded in full per caller.
const PER_CALLER_MAX: usize = 32;
/// The maximum number of requests recorded in full for all callers.
const DETAILED_MAX: usize = EDGE_REQUESTS_MAX / 2;
/// Capacity beyond this is reserved for authenticated callers.
const ANONYMOUS_MAX: usize = EDGE_REQUESTS_MAX * 3 / 4;

#[derive(Debug, Default)]
pub(super) struct AuditQueue {
    requests: Vec<EdgeRequest>,
    /// The number of requests dropped because the queue was full.
    omitted: u64,
}

impl AuditQueue {
    pub(super) fn add(&mut self, mut request: EdgeRequest) {
        if self.merge(&request) {
            return;
        }
        let caller_count =
            self.requests.iter().filter(|other| is_same_caller(other, &request)).count();
        if caller_count >= PER_CALLER_MAX || self.requests.len() >= DETAILED_MAX {
            (request.call, request.subject) = ("OTHERS".into(), None);
            request.source.0 = verified(&request.source).into();
            if let EdgeOutcome::Refused { reason, .. } = &mut request.outcome {
                *reason = "too many distinct requests to list each".into();
            }
            if self.merge(&request) {
                return;
            }
        }
        let capacity = if request.principal.is_some() { EDGE_REQUESTS_MAX } else { ANONYMOUS_MAX };
        if self.requests.len() < capacity {
            self.requests.push(request)
        } else {
            self.omitted = self.omitted.saturating_add(request.times.into())
        }
    }

    /// Adds the result of `take`, from this or another master.
    pub(super) fn add_all(&mut self, kind: CommandKind) {
        if let CommandKind::RecordRequests { requests, omitted } = kind {
            requests.into_iter().for_each(|request| self.add(request));
            self.omitted = self.omitted.saturating_add(omitted);
        }
    }

    /// Drains the queue into a command for this feature level, unless it is empty.
    pub(super) fn take(&mut self, level: u32) -> Option<CommandKind> {
        let Self { mut requests, omitted } = std::mem::take(self);
        if level < level::AUDIT_DETAILS {
            requests.iter_mut().for_each(|request| request.subject = None);
        }
        (!requests.is_empty()).then_some(CommandKind::RecordRequests { requests, omitted })
    }

    /// Merges a request into an identical queued one. Returns whether there was one.
    fn merge(&mut self, request: &EdgeRequest) -> bool {
        let equal = self.requests.iter_mut().find(|other| {
            (&other.principal, &other.source) == (&request.principal, &request.source)
                && (&other.call, &other.outcome) == (&request.call, &request.outcome)
                && other.subject == request.subject
        });
        equal.map(|equal| equal.times = equal.times.saturating_add(request.times)).is_some()
    }
}

fn is_same_caller(one: &EdgeRequest, other: &EdgeRequest) -> bool {
    one.principal == other.principal && verified(&one.source) == verified(&other.source)
}

#[cfg(test)]
mod tests {
    use resources::types::id::Principal;
    use resources::types::time::Timestamp;

    use super::*;
    use crate::state::command::SourceAddr;

    fn refused(principal: Option<&str>, host: u32, call: u32) -> EdgeRequest {
        EdgeRequest {
            at: Timestamp::default(),
            principal: principal.map(Principal::new),
            source: SourceAddr(host.to_string().into()),
            call: call.to_string().into(),
            outcome: EdgeOutcome::Refused { status: 403, reason: call.to_string().into() },
            times: 1,
            subject: None,
        }
    }

    #[test]
    fn claimed_addresses_share_the_limit_of_their_connection() {
        let mut queue = AuditQueue::default();
        for host in 0..200 {
            let source = SourceAddr(format!("192.0.2.{host} via 10.0.0.1").into());
            queue.add(EdgeRequest { source, ..refused(None, 0, 0) });
        }
        assert_eq!(queue.requests.len(), PER_CALLER_MAX + 1);
        assert_eq!(queue.requests[PER_CALLER_MAX].source.to_string(), "10.0.0.1");
    }

    #[test]
    fn flood_is_counted_and_displaces_no_other_caller() {
        for (hosts, call_of_eve) in [(1, "7"), (1_000, "OTHERS")] {
            let mut queue = AuditQueue::default();
            (0..1_000).for_each(|call| queue.add(refused(None, call % hosts, call)));
            queue.add(refused(Some("eve"), 0, 7));
            let last = queue.requests.last().unwrap();
            assert_eq!((last.principal.is_some(), last.call.as_str()), (true, call_of_eve));
            let recorded: u32 = queue.requests.iter().map(|request| request.times).sum();
            assert_eq!(u64::from(recorded) + queue.omitted, 1_001);
        }
    }
}
