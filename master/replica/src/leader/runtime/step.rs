//! One pass of the event loop: runs the core on the collected events and executes its actions. Long
//! passes are split into slices, so that committed entries can be applied and calls can arrive in
//! between.

use std::collections::VecDeque;
use std::time::Duration;

use agent_protocol::message::Fence;
use resources::types::id::Term;
use resources::types::time::Timestamp;
use tokio::time::Instant;

use super::event_loop::{Job, Leader};
use crate::leader::core::Core;
use crate::leader::types::event::{Action, Event};
use crate::state::State;

/// Time for which one slice may hold the apply lock and the thread.
const SLICE_TIME_MAX: Duration = Duration::from_millis(5);

impl Leader {
    /// Runs the core on the events and executes its actions, until no follow-up event remains.
    pub(crate) async fn step(&mut self, mut events: Vec<Event>) {
        events.push(Event::InboxDrained);
        let mut events = VecDeque::from(events);
        while !events.is_empty() {
            self.pulse.beat();
            let started = Instant::now();
            let now = self.proposer.now();
            let core = &mut self.core;
            let has_tick = events.iter().any(|event| matches!(event, Event::Tick { .. }));
            let mut decide = |state: &State| {
                let is_over = || started.elapsed() >= SLICE_TIME_MAX;
                let actions =
                    run_slice(&mut events, is_over, |event| timed_step(core, state, event, now));
                (actions, fence(state, core.term()))
            };
            // A tick cannot be split and may offer every agent, so it runs on a copy of the state,
            // without the lock.
            let (actions, fence) = if has_tick {
                decide(&self.node.read(|replica| replica.state().clone()))
            } else {
                self.node.read(|replica| decide(replica.state()))
            };
            // After a stall the state may have a successor's orders. They need its fence.
            let fence = fence.filter(|it| it.term >= self.raft.borrow().term());
            for action in actions {
                events.extend(self.execute(action, fence.as_ref()));
            }
            // A new cluster has no fence yet. Its id and feature level must share a batch.
            if started.elapsed() >= SLICE_TIME_MAX && fence.is_some() {
                self.propose_batches();
                tokio::task::yield_now().await;
            }
        }
        self.propose_batches();
        let is_due = self.outboxes.flush_time().is_some_and(|time| time <= Instant::now());
        if is_due || !self.core.waiters.is_empty() {
            self.outboxes.flush();
        }
        if self.sessions_revision != self.core.sessions_revision() {
            self.sessions_revision = self.core.sessions_revision();
            self.sessions.send_replace(self.core.session_views());
        }
        self.publish();
    }

    /// Proposes as many batches as the in-flight limit allows.
    fn propose_batches(&mut self) {
        while let Some(batch) = self.proposer.next_batch() {
            let node = self.node.clone();
            self.jobs.spawn(async move { Job::BatchDone(batch.propose(node).await) });
        }
    }

    /// Executes one action and returns the event that it causes immediately, if any.
    fn execute(&mut self, action: Action, fence: Option<&Fence>) -> Option<Event> {
        match action {
            Action::Propose(origin, proposal) => {
                match self.proposer.add(origin.clone(), proposal) {
                    Ok(operation_id) => self.waiters.proposed(&origin, operation_id),
                    Err(event) => return Some(*event),
                }
            }
            Action::Answer(call_id, answer) => self.waiters.answer(call_id, answer),
            Action::AnswerWait(waiter_id, answer) => self.waiters.answer_wait(waiter_id, *answer),
            Action::Send(session_id, message) => {
                let is_sent =
                    fence.is_some_and(|fence| self.outboxes.send(session_id, fence, message));
                if !is_sent {
                    self.outboxes.close(session_id);
                    return Some(Event::SessionClosed { session_id });
                }
            }
            Action::RaiseFence(session_id, term) => self.outboxes.raise_fence(session_id, term),
            Action::Close(session_id) => self.outboxes.close(session_id),
            Action::AnswerScheduler(request_id, answer) => {
                self.waiters.answer_scheduler(request_id, answer)
            }
            Action::AnswerExplain(request_id, findings) => {
                self.waiters.answer_explain(request_id, findings);
            }
            Action::SendEvent(stream_id, event) => {
                if !self.streams.send(&stream_id, *event) {
                    return Some(Event::StreamEnded { stream_id });
                }
            }
            Action::EndStream(stream_id) => self.streams.end(&stream_id),
            Action::Warn(text) => tracing::warn!("{text}"),
            Action::StartBarrier => {
                let node = self.node.clone();
                self.jobs.spawn(async move { Job::Barrier(node.read_barrier().await.map(|_| ())) });
            }
        }
        None
    }
}

/// Steps the core, and records the duration of a tick that runs an allocation cycle.
fn timed_step(core: &mut Core, state: &State, event: Event, now: Timestamp) -> Vec<Action> {
    let started = matches!(event, Event::Tick { .. }).then(Instant::now);
    let runs = core.counts.cycles.runs;
    let actions = core.step(state, event, now);
    if let Some(started) = started.filter(|_| core.counts.cycles.runs > runs) {
        core.counts.cycles.times.record(started.elapsed());
    }
    actions
}

/// Processes at least one event, then more until `is_over`. The rest stay queued for the next
/// slice.
fn run_slice(
    events: &mut VecDeque<Event>,
    is_over: impl Fn() -> bool,
    mut step: impl FnMut(Event) -> Vec<Action>,
) -> Vec<Action> {
    let mut actions = Vec::new();
    while let Some(event) = events.pop_front() {
        actions.extend(step(event));
        if is_over() {
            break;
        }
    }
    actions
}

fn fence(state: &State, term: Option<Term>) -> Option<Fence> {
    let cluster_id = state.cluster_id()?.clone();
    Some(Fence { cluster_id, incarnation: state.incarnation(), term: term? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::types::event::SessionId;

    #[test]
    fn long_pass_is_sliced_without_losing_events() {
        let closed = |id| Event::SessionClosed { session_id: SessionId(id) };
        let mut events: VecDeque<Event> = (0..5).map(closed).collect();
        let step = |event| match event {
            Event::SessionClosed { session_id } => vec![Action::Close(session_id)],
            other => panic!("unexpected event {other:?}"),
        };
        let mut slices = Vec::new();
        while !events.is_empty() {
            slices.push(run_slice(&mut events, || true, step));
        }
        let close = |id| vec![Action::Close(SessionId(id))];
        assert_eq!(slices, (0..5).map(close).collect::<Vec<_>>(), "one event per expired slice");

        let mut events: VecDeque<Event> = (0..5).map(closed).collect();
        assert_eq!(
            run_slice(&mut events, || false, step),
            slices.concat(),
            "all events in one slice"
        );
        assert!(events.is_empty());
    }
}
