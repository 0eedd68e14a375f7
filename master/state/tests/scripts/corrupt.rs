//! Builds operations, and a state with a broken invariant. Shared with the leader's tests.

use master_state::{CommandKind, State, testing};
use resources::format::parse::resources_text;
use resources::operation::Operation;
use resources::resource::{Labels, Reservation, ReservationKind, Resource};
use resources::types::role::Role;

use crate::rig::{self, Log, agent_id};

pub(crate) fn plain(text: &str) -> Vec<Resource> {
    resources_text(text, &Role::star()).unwrap().iter().cloned().collect()
}

pub(crate) fn reserved(text: &str) -> Vec<Resource> {
    let reservation = Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("ads").unwrap(),
        principal: None,
        labels: Labels::default(),
    };
    plain(text).into_iter().map(|resource| resource.push_reservation(reservation.clone())).collect()
}

pub(crate) fn reserve(text: &str) -> Operation {
    Operation::Reserve { resources: reserved(text), source: Vec::new() }
}

pub(crate) fn unreserve(text: &str) -> Operation {
    Operation::Unreserve { resources: reserved(text) }
}

pub(crate) fn operate(id: &str, operation: Operation) -> CommandKind {
    rig::operate(agent_id(), id, operation)
}

/// Returns a corrupt state in which ports 5 to 10 exist twice, so that unreserving would lose some
/// of them. No command can produce it.
pub(crate) fn corrupted() -> State {
    let mut log = Log::new(plain("ports:[1-10]"));
    log.apply(operate("1-1", reserve("ports:[1-10]")));
    let agent = testing::agent_mut(&mut log.state, &agent_id()).unwrap();
    plain("ports:[5-15]").iter().for_each(|duplicate| agent.total.add(duplicate));
    log.state
}

/// Returns the operation that breaks an invariant of `corrupted`.
pub(crate) fn invariant_breaking_operation() -> Operation {
    unreserve("ports:[1-10]")
}
