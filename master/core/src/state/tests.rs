//! Tests of cases that are impractical to reach through commands: a broken invariant and full
//! tables. The tests modify the state directly.

#[path = "../../benches/rig/mod.rs"]
pub(crate) mod rig;

use std::collections::BTreeMap;
use std::time::Duration;

use resources::format::parse::resources_text;
use resources::operation::Operation;
use resources::resource::{
    Disk, Labels, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{Principal, Term};
use resources::types::role::Role;

use self::rig::Log;
use self::rig::agent_id;
use super::operations::transactions::{Member, TransactionState};
use super::*;

fn plain(text: &str) -> Vec<Resource> {
    resources_text(text, &Role::star()).unwrap().iter().cloned().collect()
}

fn reserved(text: &str) -> Vec<Resource> {
    let reservation = Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("ads").unwrap(),
        principal: None,
        labels: Labels::default(),
    };
    plain(text).into_iter().map(|resource| resource.push_reservation(reservation.clone())).collect()
}

fn reserve(text: &str) -> Operation {
    Operation::Reserve { resources: reserved(text), source: Vec::new() }
}

fn unreserve(text: &str) -> Operation {
    Operation::Unreserve { resources: reserved(text) }
}

fn operation_id(text: impl AsRef<str>) -> OperationId {
    OperationId::parse(text).unwrap()
}

fn operate(id: &str, operation: Operation) -> CommandKind {
    rig::operate(agent_id(), id, operation)
}

/// Returns a corrupt state in which ports 5 to 10 exist twice, so that unreserving would lose some
/// of them. No command can produce it.
fn corrupted() -> State {
    let mut log = Log::new(plain("ports:[1-10]"));
    log.apply(operate("1-1", reserve("ports:[1-10]")));
    let agent = Arc::make_mut(log.state.agents.get_mut(&agent_id()).unwrap());
    plain("ports:[5-15]").iter().for_each(|duplicate| agent.total.add(duplicate));
    log.state
}

/// Returns the operation that breaks an invariant of `corrupted`.
fn invariant_breaking_operation() -> Operation {
    unreserve("ports:[1-10]")
}

#[test]
fn broken_invariant_is_a_fault_and_changes_nothing() {
    let member =
        |operation| Member { agent_id: agent_id(), operation_id: operation_id("2-1.1"), operation };
    let transaction_id = TransactionId::parse("2-1").unwrap();
    let breaking = invariant_breaking_operation();
    let kinds = [
        operate("2-1", breaking.clone()),
        CommandKind::Transact { transaction_id, members: vec![member(breaking)] },
    ];
    for kind in kinds {
        let state = corrupted();
        let before = state.snapshot();
        let mut log = Log { state, index: 7 };
        let (response, effects) = log.apply(kind);
        let Response::Rejected(rejection) = response else { panic!("{response}") };
        let Rejection::Fault { index, what } = rejection.root() else { panic!("{rejection}") };
        assert_eq!(*index, LogIndex(8));
        assert!(what.to_string().contains("changes the quantity of 'ports'"), "{what}");
        assert!(matches!(&effects[..], [Effect::Change(Change::AlarmRaised(_))]), "{effects:?}");
        assert_eq!(log.state.alarms().count(), 1);
        assert!(log.state.agents().eq(before.agents()));
        assert!(log.state.operations().eq(before.operations()));
        assert!(log.state.transactions().eq(before.transactions()));
        // The agent still accepts operations that break nothing.
        let agent = log.state.agent(&agent_id()).unwrap();
        assert_eq!(agent.check(None, &unreserve("ports:[1-2]")), Ok(()));
    }
}

/// The leader proposes a call that breaks an invariant, so that `apply` raises the alarm.
#[test]
fn call_that_breaks_an_invariant_is_proposed() {
    use crate::leader::core::{AgentGcPolicy, Core, Pings, RemovalPolicy, Settings};
    use crate::leader::types::event::{Action, CallId, Event, Origin, Proposal};
    use crate::leader::types::request::{Caller, Mutation, Request};

    let state = corrupted();
    let mut core = Core::new(Settings {
        pings: Pings { interval: Duration::from_secs(30), missed_max: 1 },
        allocator: crate::allocator::Settings::default(),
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

/// Settled operations beyond the limit are evicted oldest first; pending ones never are. A
/// transaction is evicted with its last operation.
#[test]
fn settled_operations_are_bounded() {
    let mut log = Log::new(plain("cpus:4"));
    let transaction_id = TransactionId::parse("1-1").unwrap();
    let member = |number: u64, operation| Member {
        agent_id: agent_id(),
        operation_id: operation_id(format!("1-1.{number}")),
        operation,
    };
    let members = vec![member(1, reserve("cpus:1")), member(2, reserve("cpus:1"))];
    log.apply(CommandKind::Transact { transaction_id: transaction_id.clone(), members });
    log.apply(operate("1-2", unreserve("cpus:1")));
    log.apply(operate("1-3", unreserve("cpus:1")));
    log.confirm(2);
    // Fill the table as if many other operations had settled since.
    let record = log.state.operation(&operation_id("1-1.1")).unwrap().clone();
    for number in 0..limits::SETTLED_OPERATIONS_MAX as u64 - 2 {
        let other = operation_id(format!("0-{number}"));
        let record =
            OperationRecord { operation_id: other.clone(), transaction_id: None, ..record.clone() };
        log.state.operations.insert(other.clone(), Arc::new(record));
        log.state.settled.insert(log.state.settled_next, other);
        log.state.settled_next += 1;
    }
    let is_known = |log: &Log, id: &str| log.state.operation(&operation_id(id)).is_some();
    assert!(is_known(&log, "1-1.1") && is_known(&log, "1-1.2"));
    let state = |log: &Log| log.state.transaction(&transaction_id).map(TransactionRecord::state);

    log.confirm(3);
    assert!(!is_known(&log, "1-1.1") && is_known(&log, "1-1.2") && is_known(&log, "0-0"));
    assert_eq!(state(&log), Some(TransactionState::Finished));

    log.confirm(4);
    assert!(!is_known(&log, "1-1.2") && is_known(&log, "0-0") && is_known(&log, "1-3"));
    assert_eq!(state(&log), None);
    assert_eq!(log.state.settled.len(), limits::SETTLED_OPERATIONS_MAX);
    assert_eq!(log.state.operations().count(), limits::SETTLED_OPERATIONS_MAX);
}

/// Stored responses are limited by total size as well as by count.
#[test]
fn stored_responses_are_bounded_by_size() {
    let mut table = KeyTable::default();
    let principal = Some(Principal::new("ops"));
    let now = Moment {
        index: LogIndex(1),
        clock: Timestamp::from_nanos(0),
        wall: Timestamp::from_nanos(0),
    };
    let text = "x".repeat(1 << 10);
    let large = Rejection::UnknownAgent { agent_id: agent_id() };
    let response =
        Response::Rejected(Rejection::Member { position: 0, rejection: Box::new(large) });
    let command = |kind| Command {
        principal: principal.clone(),
        source: SourceAddr("test".into()),
        key: None,
        if_versions: BTreeMap::new(),
        kind,
        details: None,
    };
    let name = |number: u64, principal: &Option<Principal>| KeyName {
        principal: principal.clone(),
        key: command::IdempotencyKey::parse(format!("k{number}")).unwrap(),
    };
    let request = command(CommandKind::RaiseAlarm { agent_id: Some(agent_id()), text });
    let key_limits = &limits::KEYS_BEFORE_HARDENING;
    // Only the size of the response counts, not that of the command.
    let lookup = table.look_up(&name(0, &principal), &request, key_limits).unwrap();
    let KeyLookup::Fresh(digest) = lookup else { panic!("unknown key") };
    table.store(now, name(0, &principal), digest, None, &response);
    let entry_bytes = codec::encoded_bytes(table.iter().next().unwrap());
    assert!(entry_bytes < 512, "{entry_bytes}");

    let mut wanted = reserved("cpus:1");
    wanted[0].name = "x".repeat(1 << 20).into();
    let large = Response::Rejected(Rejection::Insufficient {
        agent_id: agent_id(),
        wanted,
        available: Vec::new(),
        blocked_by: Vec::new(),
        volumes: Vec::new(),
        tasks: Vec::new(),
    });
    let mut number = 1;
    while table.look_up(&name(number, &principal), &request, key_limits).is_ok() {
        table.store(now, name(number, &principal), digest, None, &large);
        number += 1;
    }
    assert_eq!(number, 33, "outcomes of a megabyte");
    match table.look_up(&name(number, &principal), &request, key_limits) {
        Err(Rejection::KeyTableFull { quota, bytes, bytes_max, .. }) => {
            assert_eq!(quota, operations::idempotency::KeyQuota::Caller(principal.clone()));
            assert!(bytes >= bytes_max);
        }
        other => panic!("{other:?}"),
    }
    assert!(
        table.look_up(&name(number, &None), &request, key_limits).is_ok(),
        "other callers still fit"
    );
    assert!(
        table.look_up(&name(1, &principal), &request, key_limits).is_ok(),
        "a stored key is still answered"
    );
}

/// The state retains 100,000 settled records, so none may reference entries of the agent's total.
#[test]
fn finished_operation_does_not_retain_resource_entries() {
    let mut log = Log::new(plain("disk:64"));
    let persistence = Some(Persistence { id: "v".parse().unwrap(), principal: None });
    let volume = Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw });
    let disk = Arc::new(Disk { source: None, persistence, volume });
    let volumes = vec![Resource { disk: Some(Arc::clone(&disk)), ..reserved("disk:8").remove(0) }];
    log.apply(operate("1-1", reserve("disk:8")));
    log.apply(operate("1-2", Operation::Create { volumes: volumes.clone() }));
    log.apply(operate("1-3", Operation::Destroy { volumes }));
    log.confirm(3);
    assert_eq!(Arc::strong_count(&disk), 3, "this one, and one in each of two records");
}

#[test]
fn identical_agents_share_declared_resources() {
    let mut log = Log::new(plain("cpus:4;mem:64"));
    for (directory, declared) in [("w2", "cpus:4;mem:64"), ("w3", "cpus:2;mem:64")] {
        let registration = rig::registration(directory, plain(declared));
        log.apply(CommandKind::RegisterAgent(Box::new(registration)));
    }
    log.apply(operate("1-1", reserve("cpus:1")));
    let decoded = codec::from_chunks(codec::chunks(&log.state.snapshot())).unwrap();
    assert_eq!(decoded, log.state);
    for state in [&log.state, &decoded] {
        let [first, identical, other] = state.agents().collect::<Vec<_>>()[..] else { panic!() };
        assert!(first.base.iter().zip(identical.total.iter()).all(|(a, b)| std::ptr::eq(a, b)));
        assert_eq!(identical.total.to_string(), "cpus:4; mem:64");
        assert_eq!(other.total.to_string(), "cpus:2; mem:64");
    }
}

/// Memory use at scale depends on these sizes: the allocator rounds each record up to a size class,
/// so one more word can cost 25 %. `benches/memory.rs` and `holdfast bench agents` measure the
/// total.
#[test]
fn records_fit_their_size_classes() {
    use resources::resource::{Disk, Reservation, Resource};

    let word = size_of::<usize>();
    let sizes = [
        ("resource", size_of::<Resource>() + word, 80),
        ("stack", size_of::<Reservation>() + word, 80),
        ("volume", size_of::<Disk>() + 2 * word, 96),
        ("resource set", size_of::<resources::set::Resources>(), 32),
        ("task", size_of::<super::Task>() + 2 * word, 112),
        ("agent", size_of::<super::Agent>() + 2 * word, 512),
    ];
    for (what, bytes, class) in sizes {
        assert!(bytes <= class, "{what}: {bytes} bytes, more than {class}");
    }
}
