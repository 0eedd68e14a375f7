//! The calls that wait for the event loop, in weighted fair order.
//!
//! The loop works on a limited window of calls, which leaves room in the log for agents' commands.
//! Callers take turns at entering it, so a flood delays another caller by about one window. A full
//! backlog refuses the call that it would serve last, which is one of the flood.
//!
//! A caller is a principal, a principal's frameworks, or a service. Without authentication, hosts
//! take the place of principals. A call's weight grows with its resources, operations or tasks.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use resources::operation::Operation;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::leader::core::RETRY_AFTER;
use crate::leader::types::request::{Mutation, ProposeFailure, Request, RequestError};
use crate::leader::types::scheduler::{
    SchedulerCall, SchedulerError, SchedulerEvent, SchedulerRequest, SubscribeRequest,
};
use crate::state::command::Response;

/// Maximum number of waiting calls.
pub(crate) const CALLS_MAX: usize = 16_384;
/// Maximum total weight of the calls that the loop has not answered. It fills two batches.
const WINDOW: usize = 2_048;
/// Maximum weight of a call, so that the largest ones still overlap.
const WEIGHT_MAX: u32 = 512;
/// A call that has waited longer is refused, because its caller may have given up.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The result of SUBSCRIBE: the scheduler's event stream.
pub(crate) type SubscribeResult = Result<mpsc::Receiver<SchedulerEvent>, SchedulerError>;

/// A call with its reply channel.
pub(crate) enum Call {
    Operator(Box<Request>, oneshot::Sender<Result<Response, RequestError>>),
    Scheduler(Box<SchedulerCall>, oneshot::Sender<Result<(), SchedulerError>>),
    /// Queued here so that it cannot overtake the calls on the framework's previous stream.
    Subscribe(Box<SubscribeRequest>, oneshot::Sender<SubscribeResult>),
}

/// A call's part of the window. The loop holds it until it answers, even if the caller has left.
pub(super) type Slot = OwnedSemaphorePermit;

/// A hash of the caller's identity. Callers that collide only share their turns.
type CallerId = u64;

impl Call {
    /// Identifies the caller by its principal, or without one by its host. Frameworks and the
    /// master's own components do not queue behind the operator calls of their principal.
    fn caller(&self) -> CallerId {
        let (principal, source) = match self {
            Self::Operator(request, _) => (&request.caller.principal, &request.caller.source),
            Self::Scheduler(call, _) => (&call.principal, &call.source),
            Self::Subscribe(request, _) => (&request.principal, &request.source),
        };
        let source: &str = &source.0;
        let is_component = source.starts_with(char::is_alphabetic);
        let origin = match source.rsplit_once(':').filter(|_| !is_component) {
            Some(_) if principal.is_some() => None,
            // Only the last address of a forwarded call is verified.
            Some((hosts, _port)) => hosts.rsplit(' ').next(),
            None => Some(source),
        };
        let identity = (matches!(self, Self::Operator(..)), principal, origin);
        BuildHasherDefault::<DefaultHasher>::new().hash_one(identity)
    }

    /// Estimates the work by the number of resources or steps.
    fn weight(&self) -> u32 {
        let count = match self {
            Self::Operator(request, _) => match &request.kind {
                Mutation::Operate(_, operation) => resource_count(operation),
                Mutation::Transact(all) | Mutation::Declare(all, _) => {
                    all.iter().map(|(_, it)| resource_count(it)).sum()
                }
                Mutation::SetRule(_) | Mutation::Admin(_) => 1,
            },
            Self::Scheduler(call, _) => match &call.request {
                SchedulerRequest::Accept { steps, .. } => steps.len(),
                SchedulerRequest::Reconcile(tasks) => tasks.len(),
                _ => 1,
            },
            Self::Subscribe(..) => 1,
        };
        u32::try_from(count).unwrap_or(WEIGHT_MAX).clamp(1, WEIGHT_MAX)
    }

    fn refuse(self) {
        let failure = ProposeFailure::Overloaded { retry_after: RETRY_AFTER };
        match self {
            Self::Operator(_, reply) => drop(reply.send(Err(RequestError::Propose(failure)))),
            Self::Scheduler(_, reply) => drop(reply.send(Err(SchedulerError::Propose(failure)))),
            Self::Subscribe(_, reply) => drop(reply.send(Err(SchedulerError::Propose(failure)))),
        }
    }
}

fn resource_count(operation: &Operation) -> usize {
    match operation {
        Operation::Reserve { resources, .. } | Operation::Unreserve { resources } => {
            resources.len()
        }
        Operation::Create { volumes } | Operation::Destroy { volumes } => volumes.len(),
        Operation::Grow { .. } | Operation::Shrink { .. } | Operation::Launch(_) => 1,
    }
}

struct Waiting {
    call: Call,
    weight: u32,
    since: Instant,
}

/// Self-clocked fair queuing. A call's virtual finish time is its weight after that of its caller's
/// previous call, or after that of the call served last if its caller has none waiting.
#[derive(Default)]
struct Queue {
    by_finish: BTreeMap<(u64, CallerId), Waiting>,
    /// The latest finish time and the number of each caller's waiting calls.
    callers: BTreeMap<CallerId, (u64, usize)>,
    served: u64,
}

impl Queue {
    fn push(&mut self, caller: CallerId, waiting: Waiting) {
        let (finish, count) = self.callers.entry(caller).or_insert((self.served, 0));
        *finish += u64::from(waiting.weight);
        *count += 1;
        self.by_finish.insert((*finish, caller), waiting);
    }

    fn pop_first(&mut self) -> Option<Waiting> {
        let ((finish, caller), waiting) = self.by_finish.pop_first()?;
        self.served = finish;
        self.count_removal(caller, 0);
        Some(waiting)
    }

    fn pop_last(&mut self) -> Option<Waiting> {
        let ((_, caller), waiting) = self.by_finish.pop_last()?;
        self.count_removal(caller, waiting.weight);
        Some(waiting)
    }

    fn count_removal(&mut self, caller: CallerId, unused_weight: u32) {
        let (finish, count) = self.callers.get_mut(&caller).expect("it had a waiting call");
        *finish -= u64::from(unused_weight);
        *count -= 1;
        if *count == 0 {
            self.callers.remove(&caller);
        }
    }
}

/// The queue between all handles and the loop.
pub(crate) struct Backlog {
    /// `None` once the loop has exited.
    queue: Mutex<Option<Queue>>,
    window: Arc<Semaphore>,
    arrived: Notify,
}

impl Backlog {
    pub(super) fn new() -> Self {
        let (queue, window) = (Some(Queue::default()), Arc::new(Semaphore::new(WINDOW)));
        Self { queue: Mutex::new(queue), window, arrived: Notify::new() }
    }

    /// Queues a call, or drops it if the loop has exited.
    pub(crate) fn push(&self, call: Call) {
        let (caller, weight, since) = (call.caller(), call.weight(), Instant::now());
        if let Some(queue) = &mut *self.queue.lock() {
            queue.push(caller, Waiting { call, weight, since });
            if queue.by_finish.len() > CALLS_MAX
                && let Some(last) = queue.pop_last()
            {
                last.call.refuse();
            }
        }
        self.arrived.notify_one();
    }

    /// Takes the next call if the window has room for it.
    pub(super) fn take(&self) -> Option<(Call, Slot)> {
        let mut queue = self.queue.lock();
        let queue = queue.as_mut()?;
        loop {
            let (_, first) = queue.by_finish.first_key_value()?;
            if first.since.elapsed() <= WAIT_MAX {
                let slot = Arc::clone(&self.window).try_acquire_many_owned(first.weight).ok()?;
                return Some((queue.pop_first()?.call, slot));
            }
            queue.pop_first()?.call.refuse();
        }
    }

    /// Waits for the next call. It does not watch the window, which only the loop itself frees.
    pub(super) async fn next(&self) -> (Call, Slot) {
        loop {
            if let Some(next) = self.take() {
                return next;
            }
            self.arrived.notified().await;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.queue.lock().as_ref().map_or(0, |queue| queue.by_finish.len())
    }

    /// Drops the waiting calls.
    pub(crate) fn clear(&self) {
        self.queue.lock().as_mut().map(std::mem::take);
    }

    /// Drops all present and future calls.
    pub(super) fn close(&self) {
        *self.queue.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use resources::types::id::Principal;

    use super::*;
    use crate::leader::Caller;
    use crate::state::command::SourceAddr;

    fn call(principal: Option<&str>, source: &str) -> Call {
        let (principal, source) = (principal.map(Principal::new), SourceAddr(source.into()));
        let caller = Caller { principal, source, key: None, details: None };
        let request = Request::new(caller, Mutation::Transact(Vec::new()));
        Call::Operator(Box::new(request), oneshot::channel().0)
    }

    #[test]
    fn a_caller_is_a_principal_a_verified_host_or_a_component() {
        let id = |principal, source| call(principal, source).caller();
        assert_eq!(id(Some("a"), "192.0.2.1:1"), id(Some("a"), "192.0.2.2:2"));
        assert_ne!(id(Some("a"), "192.0.2.1:1"), id(Some("b"), "192.0.2.1:1"));
        assert_ne!(id(Some("a"), "192.0.2.1:1"), id(Some("a"), "service:db"));
        assert_eq!(id(None, "192.0.2.1:1"), id(None, "192.0.2.9 via 192.0.2.1:2"));
        assert_ne!(id(None, "192.0.2.1:1"), id(None, "192.0.2.2:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_room_in_the_window_but_not_forever() {
        let backlog = Backlog::new();
        for _ in 0..WINDOW + 2 {
            backlog.push(call(None, "a"));
        }
        let mut taken: Vec<_> = std::iter::from_fn(|| backlog.take()).collect();
        assert_eq!(taken.len(), WINDOW);
        taken.pop();
        taken.extend(std::iter::from_fn(|| backlog.take()));
        assert_eq!((taken.len(), backlog.len()), (WINDOW, 1));
        tokio::time::advance(WAIT_MAX * 2).await;
        assert_eq!((backlog.take().is_none(), backlog.len()), (true, 0));
    }

    proptest! {
        #[test]
        fn the_callers_match_a_full_count(steps in vec((0..6_u64, 1..5_u32), 0..80)) {
            let mut queue = Queue::default();
            for (step, weight) in steps {
                let (call, since) = (call(None, "a"), Instant::now());
                match step {
                    0 => drop(queue.pop_first()),
                    1 => drop(queue.pop_last()),
                    caller => queue.push(caller, Waiting { call, weight, since }),
                }
                let mut counted = BTreeMap::<CallerId, (u64, usize)>::new();
                for (finish, caller) in queue.by_finish.keys() {
                    prop_assert!(*finish >= queue.served);
                    let entry = counted.entry(*caller).or_default();
                    *entry = (*finish, entry.1 + 1);
                }
                prop_assert_eq!(&counted, &queue.callers);
            }
        }
    }
}
