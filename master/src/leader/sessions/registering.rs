//! How a session goes live: who holds a work directory, what the log says of the agent, and
//! what it is sent first. Next: `../messages.rs`.

use std::cmp::Ordering;

use resources::id::{AgentId, Seq, Term};
use resources::message::{AgentInfo, Fence, MasterMessage, Order, Registration};
use resources::time::Timestamp;

use super::super::event::{Action, Origin, Proposal, SessionId, SessionView};
use super::super::messages::in_messages;
use super::turns::{ADMISSIONS_IN_FLIGHT_MAX, Turn};
use super::{Live, Peer, Sessions};
use crate::state::command::{Response, Standing};
use crate::state::reconcile::{Comparison, compare, for_every_master};
use crate::state::rejection::Rejection;
use crate::state::{Agent, State};

impl Sessions {
    pub(in crate::leader) fn registering(
        &mut self,
        state: &State,
        term: Term,
        (id, registration): (SessionId, Box<Registration>),
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(session) = self.by_id.get_mut(&id) else { return Vec::new() };
        if session.peer.is_some() {
            return vec![self.close(id)];
        }
        // Terms of another incarnation are other terms: a restored cluster begins with lower ones.
        let is_later =
            |fence: &Fence| fence.incarnation == state.incarnation() && fence.term > term;
        if registration.fence.as_ref().is_some_and(is_later) {
            let reason = format!("this master leads term {term}, the agent obeyed a later one");
            return self.refuse(id, reason, Turn::LATER);
        }
        if state.is_restored() {
            // The log ends before what the agent may have done: first it has to say so.
            let reason = "the cluster was restored and begins a new incarnation".to_owned();
            return self.refuse(id, reason, Turn::LATER);
        }
        let peer = Peer::new(&registration);
        if let Some(actions) = self.contend(id, &peer, state) {
            return actions;
        }
        let mut actions = self.take_over(id, peer);
        actions.extend(match compare(state, &registration) {
            Comparison::Unchanged { agent_id, standing } => {
                self.go_live(state, id, (agent_id, standing), now)
            }
            Comparison::Confirm { agent_id, upto, exceptions } => {
                self.report(agent_id.clone(), upto, exceptions);
                self.go_live(state, id, (agent_id, Standing::InStep), now)
            }
            // A refusal too is decided by the log: this master may have been deposed.
            found @ (Comparison::Admit | Comparison::Change(_) | Comparison::Refuse(_)) => {
                let Some(registration) = for_every_master(state, registration, &found) else {
                    let reason = "its large total differs from the log, which can be recorded \
                                  once every master has answered and is upgraded";
                    actions.extend(self.refuse(id, reason.to_owned(), Turn::LATER));
                    return actions;
                };
                let session = self.by_id.get(&id);
                let Some(session) = session else { return actions };
                if self.admitting.len() >= ADMISSIONS_IN_FLIGHT_MAX {
                    let turn = self.turned_away.next(now);
                    let reason = "too many agents register at once".to_owned();
                    actions.extend(self.refuse(id, reason, turn));
                    return actions;
                }
                self.admitting.insert(id);
                let (principal, source) = (session.principal.clone(), session.address.clone());
                let proposal = Proposal::Register { principal, source, registration };
                vec![Action::Propose(Origin::Session(id), proposal)]
            }
        });
        actions
    }

    /// Two sessions on one work directory: the later start of the agent wins. The same start
    /// from the same place is the same process on a new stream; from another place the disk
    /// was cloned, and neither may go on. So it was when an earlier start still lives elsewhere.
    fn contend(&mut self, id: SessionId, peer: &Peer, state: &State) -> Option<Vec<Action>> {
        let holder = *self.holders.get(&peer.checkpoint_id)?;
        let held = self.by_id.get(&holder)?.peer.as_ref()?;
        let ((_, one, its_port), (_, other, port)) = (&held.place, &peer.place);
        let age = peer.boot_counter.cmp(&held.boot_counter);
        let is_same_place = peer.place == held.place;
        if age == Ordering::Greater || age == Ordering::Equal && is_same_place {
            return None;
        }
        if is_same_place {
            // No two processes have one address: the later start is dead and its disk was put
            // back, or these are the last words of the earlier one. The pings will tell.
            let reason = "a later start of the agent at this address still has its session";
            return Some(self.refuse(id, reason.to_owned(), Turn::LATER));
        }
        let text = format!(
            "two agents on one work directory {}: {one}:{its_port} and {other}:{port}",
            peer.checkpoint_id
        );
        let mut actions = if age == Ordering::Less {
            self.refuse(id, "the agent has been started again elsewhere".to_owned(), Turn::NEVER)
        } else {
            [holder, id]
                .into_iter()
                .flat_map(|it| self.refuse(it, text.clone(), Turn::NEVER))
                .collect()
        };
        if let Some(agent) = state.agent_of(&peer.checkpoint_id) {
            let proposal = Proposal::RaiseAlarm { agent_id: Some(agent.id.clone()), text };
            actions.push(Action::Propose(Origin::Nobody, proposal));
        }
        Some(actions)
    }

    /// Opening a new session discards everything unread on the old.
    fn take_over(&mut self, id: SessionId, peer: Peer) -> Vec<Action> {
        let old = self.holders.insert(peer.checkpoint_id.clone(), id);
        let closed = old.map(|old| {
            self.closed(old);
            Action::Close(old)
        });
        if let Some(session) = self.by_id.get_mut(&id) {
            session.peer = Some(peer);
        }
        closed.into_iter().collect()
    }

    /// A registration was decided by the log.
    pub(in crate::leader) fn registered(
        &mut self,
        state: &State,
        id: SessionId,
        response: Response,
        now: Timestamp,
    ) -> Vec<Action> {
        self.admitting.remove(&id);
        if !self.is_open(id) {
            return Vec::new();
        }
        match response {
            Response::Registered { agent_id, standing } => {
                self.go_live(state, id, (agent_id, standing), now)
            }
            Response::Rejected(Rejection::Registration(refusal)) => {
                self.refuse(id, refusal.to_string(), Turn::from(&refusal))
            }
            Response::Rejected(rejection) => self.refuse(id, rejection.to_string(), Turn::LATER),
            Response::Done
            | Response::Ruled
            | Response::Amended(_)
            | Response::Reclaimed(_)
            | Response::Purging { .. }
            | Response::Changing { .. }
            | Response::Accepted { .. }
            | Response::Transacted { .. }
            | Response::Subscribed { .. }
            | Response::Judged { .. } => {
                vec![self.close(id)]
            }
        }
    }

    /// The log could not decide: the agent comes again.
    pub(in crate::leader) fn unregistered(&mut self, id: SessionId) -> Vec<Action> {
        self.admitting.remove(&id);
        if self.is_open(id) { vec![self.close(id)] } else { Vec::new() }
    }

    fn go_live(
        &mut self,
        state: &State,
        id: SessionId,
        (agent_id, standing): (AgentId, Standing),
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(session) = self.by_id.get_mut(&id) else { return Vec::new() };
        let Some(agent) = state.agent(&agent_id) else { return vec![self.close(id)] };
        let orders: Vec<Order> = agent.outstanding(Seq(0)).collect();
        let owed = std::mem::take(&mut session.owed);
        session.standing = Some(Live {
            agent_id: agent_id.clone(),
            sent_upto: orders.last().map_or(agent.last_given(), |order| order.seq),
            pinged_at: now,
            missed: 0,
            heard_at: now,
        });
        let mut messages = vec![MasterMessage::Welcome {
            agent_id: agent_id.clone(),
            ping_interval: self.pings.interval,
            pings_missed_max: self.pings.missed_max,
        }];
        match standing {
            Standing::InStep => {
                messages.extend(adoption(agent));
                messages.push(MasterMessage::Acknowledge { upto: agent.confirmed_seq });
                messages.extend(in_messages(orders));
            }
            Standing::Diverged | Standing::Regressed => messages.push(MasterMessage::SendTotal),
        }
        messages.extend(owed.into_iter().map(MasterMessage::Instruct));
        let view = SessionView { connected_at: now, address: session.address.clone() };
        self.pinged.insert((now, id));
        self.views.live.insert(agent_id.clone(), view);
        self.views.returned.insert(agent_id.clone(), ());
        self.moved.insert(agent_id.clone(), None);
        self.revision += 1;
        self.live.insert(agent_id, id);
        let send = |message| Action::Send(id, Box::new(message));
        messages.into_iter().map(send).collect()
    }
}

/// What an agent has to hear of an operator's choice before anything else.
fn adoption(agent: &Agent) -> Option<MasterMessage> {
    let (applied_seq, digest) = agent.adoption()?;
    Some(MasterMessage::Adopt { applied_seq, digest })
}

impl Sessions {
    /// An agent's disk compares otherwise than when it registered: it hears what follows.
    pub(in crate::leader) fn resync(&mut self, state: &State, agent_id: &AgentId) -> Vec<Action> {
        let Some(id) = self.live.get(agent_id).copied() else { return Vec::new() };
        let live = self.by_id.get_mut(&id).and_then(|session| session.standing.as_mut());
        let Some((live, agent)) = live.zip(state.agent(agent_id)) else { return Vec::new() };
        let mut messages = Vec::new();
        match agent.status.standing() {
            Standing::InStep => {
                let orders: Vec<Order> = agent.outstanding(Seq(0)).collect();
                live.sent_upto = orders.last().map_or(agent.last_given(), |order| order.seq);
                messages.extend(adoption(agent));
                messages.push(MasterMessage::Acknowledge { upto: agent.confirmed_seq });
                messages.extend(in_messages(orders));
            }
            Standing::Diverged | Standing::Regressed => messages.push(MasterMessage::SendTotal),
        }
        messages.into_iter().map(|message| Action::Send(id, Box::new(message))).collect()
    }
}

impl Peer {
    fn new(registration: &Registration) -> Self {
        let AgentInfo { hostname, host, port, .. } = &registration.info;
        Self {
            checkpoint_id: registration.checkpoint_id.clone(),
            boot_counter: registration.boot_counter,
            place: (hostname.as_str().into(), host.as_str().into(), *port),
        }
    }
}
