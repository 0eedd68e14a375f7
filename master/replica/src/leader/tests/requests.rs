//! Tests idempotency keys, preconditions, transactions and dry runs against a real Raft node.

use futures::FutureExt as _;
use resources::types::id::OperationId;

use super::*;
use crate::leader::runtime::backlog::CALLS_MAX;
use crate::state::operations::transactions::TransactionState;

fn keyed(agent_id: &AgentId, key: &str, operation: Operation) -> Request {
    let caller = ops(Some(IdempotencyKey::parse(key).unwrap()));
    Request::new(caller, Mutation::Operate(agent_id.clone(), operation))
}

fn transaction_of(operations: Vec<(&AgentId, Operation)>) -> Request {
    let operations = operations.into_iter().map(|(id, operation)| (id.clone(), operation));
    Request::new(ops(None), Mutation::Transact(operations.collect()))
}

/// A response may be lost when its master stops. A retry with the same key gets the same outcome,
/// recovered from the snapshot and the log.
#[tokio::test]
async fn r07_key_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_address();
    let master = Master::start_on(folder.path(), &address).await;
    let agent = Agent::register(&master, &[]).await;
    let call = keyed(&agent.id, "k1", reserve(2));
    let first = within(master.handle.execute(call.clone())).await.unwrap();
    let again = within(master.handle.execute(call.clone())).await.unwrap();
    assert_eq!(again, first);
    master.node.build_snapshot().await.unwrap();
    let refused = keyed(&agent.id, "k2", reserve(5000));
    let refusal = within(master.handle.execute(refused.clone())).await.unwrap_err();
    assert!(matches!(refusal, RequestError::Rejected(Rejection::Insufficient { .. })), "{refusal}");
    master.stop().await;

    let master = Master::start_on(folder.path(), &address).await;
    assert_eq!(within(master.handle.execute(call)).await.unwrap(), first);
    assert_eq!(within(master.handle.execute(refused)).await.unwrap_err(), refusal);
    let other = keyed(&agent.id, "k1", reserve(3));
    let reused = within(master.handle.execute(other)).await.unwrap_err();
    assert!(matches!(reused, RequestError::Rejected(Rejection::KeyReused { .. })), "{reused}");
    let view = within(master.handle.view(Consistency::Linearizable)).await.unwrap();
    let total = &view.state.agent(&agent.id).unwrap().total;
    assert!(total.contains_one(&cpus(2, &["ads"])) && !total.contains_one(&cpus(3, &["ads"])));
    assert_eq!(view.state.operations().count(), 1);
    master.stop().await;
}

/// A transaction takes one entry, sends its orders in sequence, and records its outcome.
#[tokio::test]
async fn transaction_is_one_entry_and_finishes() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let mut agent = Agent::register(&master, &[]).await;
    let before = master.node.status().applied.unwrap();
    let transaction = transaction_of(vec![(&agent.id, reserve(2)), (&agent.id, reserve(3))]);
    let response = within(master.handle.execute(transaction)).await.unwrap();
    let Response::Transacted { transaction_id, operation_ids, versions } = response else {
        panic!("not a transaction: {response}")
    };
    assert_eq!(master.node.status().applied.unwrap(), before.next());
    assert_eq!(operation_ids.len(), 2);
    let orders = agent.orders().await;
    let ids: Vec<&OperationId> = orders.iter().map(|order| &order.operation_id).collect();
    assert_eq!(ids, operation_ids.iter().collect::<Vec<_>>());

    let state = |view: View| view.state.transaction(&transaction_id).unwrap().state();
    let view = within(master.handle.view(Consistency::Linearizable)).await.unwrap();
    assert_eq!(view.state.agent(&agent.id).unwrap().resource_version, versions[&agent.id]);
    assert_eq!(state(view), TransactionState::Committed);
    let report = AgentMessage::Report { upto: Seq(2), exceptions: BTreeMap::new() };
    agent.sender.send(report).unwrap();
    for id in &operation_ids {
        let record = within(master.handle.wait_for_operation(id, DEADLINE)).await.unwrap();
        assert_eq!(record.state, OperationState::Finished);
    }
    let view = within(master.handle.view(Consistency::Linearizable)).await.unwrap();
    assert_eq!(state(view), TransactionState::Finished);
    master.stop().await;
}

/// Neither a rejected transaction nor a dry run writes to the log.
#[tokio::test]
async fn rejections_and_dry_runs_write_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let agent = Agent::register(&master, &[]).await;
    let applied = master.node.status().applied;
    let too_much = transaction_of(vec![(&agent.id, reserve(2)), (&agent.id, reserve(999))]);
    let dry_run = within(master.handle.dry_run(&too_much)).await.unwrap();
    assert!(dry_run.changes.is_empty());
    assert_eq!(dry_run.failing[0].position, Some(1));
    match within(master.handle.execute(too_much)).await {
        Err(RequestError::Rejected(Rejection::Member { position: 1, .. })) => {}
        other => panic!("not rejected: {other:?}"),
    }
    let mut call = keyed(&agent.id, "k", reserve(2));
    let dry_run = within(master.handle.dry_run(&call)).await.unwrap();
    assert!(dry_run.failing.is_empty());
    assert_eq!(dry_run.changes[0].added, [cpus(2, &["ads"])]);
    let version = dry_run.changes[0].resource_version;
    call.caller.key = None;
    call.if_versions.insert(agent.id.clone(), version + 1);
    match within(master.handle.execute(call.clone())).await {
        Err(RequestError::Rejected(Rejection::VersionMismatch { found, .. })) => {
            assert_eq!(found, version)
        }
        other => panic!("not rejected: {other:?}"),
    }
    assert_eq!(master.node.status().applied, applied);
    call.if_versions.insert(agent.id.clone(), version);
    let accepted = Accepted::of(within(master.handle.execute(call)).await.unwrap());
    assert!(accepted.resource_version > version);
    master.stop().await;
}

#[tokio::test]
async fn a_new_cluster_has_its_feature_level_when_it_starts_to_serve() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    assert_eq!(master.handle.level(), crate::state::LEVEL);
    master.stop().await;
}

#[tokio::test]
async fn a_flood_is_told_to_retry_and_another_caller_overtakes_it() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let agent = Agent::register(&master, &[]).await;
    let mut flood = keyed(&agent.id, "k", reserve(1));
    flood.caller.principal = None;
    assert!(within(master.handle.dry_run(&flood)).await.unwrap().failing.is_empty());
    // The loop shares this thread, so it takes no call before the last one has been queued.
    let send = || tokio::task::unconstrained(master.handle.execute(flood.clone())).now_or_never();
    let refused: Vec<_> = (0..CALLS_MAX + 3).filter_map(|_| send()).collect();
    let overloaded = ProposeFailure::Overloaded { retry_after: crate::leader::core::RETRY_AFTER };
    assert_eq!(refused, vec![Err(RequestError::Propose(overloaded)); 3]);

    let accepted = master.call(&agent.id, reserve(1)).await.unwrap();
    let (_term, position) = accepted.operation_id.as_str().split_once('-').unwrap();
    assert!(["1", "2"].contains(&position), "{position}");
    master.stop().await;
}
