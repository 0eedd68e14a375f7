//! Tests of cases that are impractical to reach through commands: a broken invariant and full
//! tables. The tests modify the state directly.

use std::collections::BTreeMap;
use std::sync::Arc;

use master_state::command::{self, limits};
use master_state::operations::idempotency::{KeyLookup, KeyName, KeyQuota, KeyTable};
use master_state::operations::transactions::Member;
use master_state::{
    Agent, Change, Command, CommandKind, Effect, Moment, OperationRecord, Rejection, Response,
    SourceAddr, Task, TransactionId, TransactionRecord, TransactionState, codec, testing,
};
use resources::operation::Operation;
use resources::resource::{Disk, Persistence, Resource, VolumeMode, VolumeMount};
use resources::types::id::{LogIndex, OperationId, Principal};
use resources::types::time::Timestamp;

use crate::corrupt::{
    corrupted, invariant_breaking_operation, operate, plain, reserve, reserved, unreserve,
};
use crate::rig::{self, Log, agent_id};

fn operation_id(text: impl AsRef<str>) -> OperationId {
    OperationId::parse(text).unwrap()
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
            OperationRecord { operation_id: other, transaction_id: None, ..record.clone() };
        testing::push_settled(&mut log.state, record);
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
    assert_eq!(log.state.operations().count(), limits::SETTLED_OPERATIONS_MAX);
}

/// A caller may keep the chunks of a section instead of encoding it again, so an id must never
/// name other bytes.
#[test]
fn full_blocks_of_settled_operations_keep_their_id_and_bytes() {
    let mut log = Log::new(plain("cpus:4"));
    log.apply(operate("1-1", reserve("cpus:1")));
    log.confirm(1);
    let record = log.state.operation(&operation_id("1-1")).unwrap().clone();
    let settle = |log: &mut Log, numbers: std::ops::Range<u32>| {
        for operation_id in numbers.map(|it| operation_id(format!("0-{it}"))) {
            testing::push_settled(
                &mut log.state,
                OperationRecord { operation_id, ..record.clone() },
            );
        }
    };
    let blocks = |log: &Log| -> BTreeMap<u64, Vec<Vec<u8>>> {
        let snapshot = log.state.snapshot();
        let sections = codec::sections(&snapshot).into_iter();
        sections.filter_map(|it| Some((it.id?, it.chunks.collect()))).collect()
    };
    settle(&mut log, 0..3_000);
    let before = blocks(&log);
    settle(&mut log, 3_000..4_500);
    let after = blocks(&log);
    assert!(before.keys().eq(&[1]) && after.keys().eq(&[1, 2, 3]));
    assert_eq!(before[&1], after[&1]);

    let chunks: Vec<_> = codec::chunks(&log.state.snapshot()).collect();
    let decoded = codec::from_chunks(chunks.iter().cloned()).unwrap();
    assert!(decoded == log.state && codec::chunks(&decoded.snapshot()).eq(chunks));

    settle(&mut log, 2_000..2_001);
    assert!(blocks(&log).is_empty(), "a record of block 1 was replaced");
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
            assert_eq!(quota, KeyQuota::Caller(principal.clone()));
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
        ("task", size_of::<Task>() + 2 * word, 112),
        ("agent", size_of::<Agent>() + 2 * word, 512),
    ];
    for (what, bytes, class) in sizes {
        assert!(bytes <= class, "{what}: {bytes} bytes, more than {class}");
    }
}
