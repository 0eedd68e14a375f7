//! One turn of the loop: what was taken in becomes actions, and they are carried out. Long turns
//! are cut, because consensus waits for the apply lock and for this thread, and a leader that
//! works must go on to be heard. Must not decide what is done. Next: `office.rs`.

use std::collections::VecDeque;
use std::time::Duration;

use resources::cluster::message::Fence;
use resources::types::id::Term;
use tokio::time::Instant;

use crate::leader::types::event::{Action, Event};
use crate::leader::{Job, Leader};
use crate::state::State;

/// How long a slice of a turn keeps the lock and the thread before others have theirs.
const SLICE_TIME_MAX: Duration = Duration::from_millis(5);

impl Leader {
    /// Lets the core act on events, and carries out what it says until nothing follows. Much of
    /// it is cut into slices.
    pub(crate) async fn act(&mut self, mut events: Vec<Event>) {
        events.push(Event::InboxDrained);
        let mut events = VecDeque::from(events);
        while !events.is_empty() {
            let begun = Instant::now();
            let now = self.proposer.now();
            let core = &mut self.core;
            let has_tick = events.iter().any(|event| matches!(event, Event::Ticked { .. }));
            let mut decide = |state: &State| {
                let is_over = || begun.elapsed() >= SLICE_TIME_MAX;
                let actions = slice(&mut events, is_over, |event| core.step(state, event, now));
                (actions, fence(state, core.term()))
            };
            // A tick cannot be cut, and may offer every agent there is: it works on an image.
            let (actions, fence) = match has_tick {
                true => decide(&self.node.read(|replica| replica.state().clone())),
                false => self.node.read(|replica| decide(replica.state())),
            };
            for action in actions {
                events.extend(self.carry_out(action, fence.as_ref()));
            }
            if begun.elapsed() >= SLICE_TIME_MAX {
                self.send_flights();
                tokio::task::yield_now().await;
            }
        }
        self.send_flights();
        if self.sessions_revision != self.core.sessions_revision() {
            self.sessions_revision = self.core.sessions_revision();
            self.sessions.send_replace(self.core.session_views());
        }
        self.publish();
    }

    /// Batches that may leave do.
    fn send_flights(&mut self) {
        while let Some(flight) = self.proposer.next_flight() {
            let node = self.node.clone();
            self.jobs.spawn(async move { Job::Landed(flight.fly(node).await) });
        }
    }

    /// Carries out one action; says what it led to at once.
    fn carry_out(&mut self, action: Action, fence: Option<&Fence>) -> Option<Event> {
        match action {
            Action::Propose(origin, proposal) => {
                match self.proposer.add(origin.clone(), proposal) {
                    Ok(operation_id) => self.waiting.proposed(&origin, operation_id),
                    Err(event) => return Some(*event),
                }
            }
            Action::Answer(call_id, answer) => self.waiting.answer(call_id, answer),
            Action::AnswerWait(waiter_id, answer) => self.waiting.answer_wait(waiter_id, *answer),
            Action::Send(session_id, message) => {
                let is_sent =
                    fence.is_some_and(|fence| self.outboxes.send(session_id, fence, message));
                if !is_sent {
                    self.outboxes.close(session_id);
                    return Some(Event::SessionClosed { session_id });
                }
            }
            Action::Close(session_id) => self.outboxes.close(session_id),
            Action::AnswerAsk(ask_id, answer) => self.waiting.answer_ask(ask_id, answer),
            Action::AnswerQuestion(ask_id, findings) => {
                self.waiting.answer_question(ask_id, findings);
            }
            Action::Say(stream_id, event) => {
                if !self.streams.say(&stream_id, *event) {
                    return Some(Event::StreamEnded { stream_id });
                }
            }
            Action::EndStream(stream_id) => self.streams.end(&stream_id),
            Action::StartBarrier => {
                let node = self.node.clone();
                self.jobs.spawn(async move { Job::Barrier(node.read_barrier().await.map(|_| ())) });
            }
        }
        None
    }
}

/// Takes events until it is over, at least one. What is left waits for the next slice.
fn slice(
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

    /// A leader once kept the lock for a whole turn: with much to do it was not heard of for
    /// longer than an election timeout, and lost its office by working.
    #[test]
    fn long_turn_is_cut_and_loses_nothing() {
        let closed = |id| Event::SessionClosed { session_id: SessionId(id) };
        let mut events: VecDeque<Event> = (0..5).map(closed).collect();
        let step = |event| match event {
            Event::SessionClosed { session_id } => vec![Action::Close(session_id)],
            other => panic!("nobody said {other:?}"),
        };
        let mut slices = Vec::new();
        while !events.is_empty() {
            slices.push(slice(&mut events, || true, step));
        }
        let close = |id| vec![Action::Close(SessionId(id))];
        assert_eq!(slices, (0..5).map(close).collect::<Vec<_>>(), "one a slice when time is up");

        let mut events: VecDeque<Event> = (0..5).map(closed).collect();
        assert_eq!(slice(&mut events, || false, step), slices.concat(), "all of them otherwise");
        assert!(events.is_empty());
    }
}
