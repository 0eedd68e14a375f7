//! The leader proposes a call that breaks an invariant, so that `apply` raises the alarm.

use std::collections::BTreeMap;
use std::time::Duration;

use master_leader::leader::core::{AgentGcPolicy, Core, Pings, RemovalPolicy, Settings};
use master_leader::leader::types::event::{Action, CallId, Event, Origin, Proposal};
use master_leader::leader::types::request::{Caller, Mutation, Request};
use master_state::SourceAddr;
use resources::types::id::Term;
use resources::types::time::Timestamp;

use crate::corrupt::{corrupted, invariant_breaking_operation};
use crate::rig::agent_id;

#[test]
fn call_that_breaks_an_invariant_is_proposed() {
    let state = corrupted();
    let mut core = Core::new(Settings {
        pings: Pings { interval: Duration::from_secs(30), missed_max: 1 },
        allocator: master_leader::allocator::Settings::default(),
        offer_timeout: None,
        agent_reregister_timeout: Duration::from_secs(30),
        weights: BTreeMap::new(),
        removal: RemovalPolicy::default(),
        agent_gc: AgentGcPolicy::default(),
    });
    let (term, wall) = (Term(1), Timestamp::default());
    core.step(&state, Event::BecameLeader { term, wall }, Timestamp::default());
    let caller =
        Caller { principal: None, source: SourceAddr("test".into()), key: None, details: None };
    let kind = Mutation::Operate(agent_id(), invariant_breaking_operation());
    let request = Box::new(Request::new(caller, kind));
    let call_id = CallId(1);
    let arrived = Event::CallArrived { call_id, request };
    let actions = core.step(&state, arrived, Timestamp::default());
    assert!(
        matches!(&actions[..], [Action::Propose(Origin::Call(id), Proposal::Request(_))]
            if *id == call_id),
        "{actions:?}"
    );
}
