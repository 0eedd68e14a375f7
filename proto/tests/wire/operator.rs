//! Checks that the encoding of `holdfast/operator.proto` stays compatible with version 1.

use prost::Message;

use proto::holdfast::operator::answer::Outcome;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::{
    Accepted, Answer, Call, ExecuteRequest, ExecuteResponse, Operation, Refused, Transaction,
    TransactionAccepted,
};

/// One hex-encoded message per line. Never change it: old clients must keep working.
const VERSION_1: &str = include_str!("../data/operator-v1.hex");

fn requests() -> Vec<ExecuteRequest> {
    let operation = Operation { agent_id: "c-S0".into(), operation: vec![8, 2].into() };
    let full = Call {
        tag: 7,
        what: Some(What::Operation(operation.clone())),
        idempotency_key: Some("k".into()),
        wait_checkpointed_ms: Some(5000),
        dry_run: true,
        force: true,
        if_versions: [("c-S0".to_owned(), 12)].into(),
    };
    let transaction = Transaction { operations: vec![operation.clone(), operation] };
    let minimal = Call { what: Some(What::Transaction(transaction)), ..Call::default() };
    vec![ExecuteRequest { calls: vec![full, minimal] }, ExecuteRequest::default()]
}

fn responses() -> Vec<ExecuteResponse> {
    let accepted = Accepted { operation_id: "2-1".into(), resource_version: 13 };
    let all = TransactionAccepted {
        transaction_id: "2-2".into(),
        operation_ids: vec!["2-2.1".into(), "2-2.2".into()],
        resource_versions: [("c-S0".to_owned(), 14)].into(),
    };
    let refused = Refused {
        status: 409,
        code: "FailedPrecondition".into(),
        message: "no".into(),
        agent_id: Some("c-S0".into()),
        wanted: vec!["cpus:1".into()],
        available: vec!["cpus:0.5".into()],
        blocked_by: vec!["volume ads/v1".into()],
        hint: "wait".into(),
        index: Some(1),
        operation_id: Some("2-3".into()),
        leader: Some("h:5050".into()),
        ..Refused::default()
    };
    let outcomes = [
        Outcome::Accepted(accepted),
        Outcome::Transaction(all),
        Outcome::DryRun("{}".into()),
        Outcome::Refused(refused),
    ];
    let answers = (1..).zip(outcomes).map(|(tag, outcome)| Answer { tag, outcome: Some(outcome) });
    vec![ExecuteResponse { answers: answers.collect() }]
}

#[test]
fn encoding_matches_version_1_and_round_trips() {
    let mut lines = String::new();
    let mut line = |bytes: &[u8]| {
        lines.push_str(&hex::encode(bytes));
        lines.push('\n');
    };
    for request in requests() {
        let bytes = request.encode_to_vec();
        assert_eq!(ExecuteRequest::decode(&bytes[..]), Ok(request));
        line(&bytes);
    }
    for response in responses() {
        let bytes = response.encode_to_vec();
        assert_eq!(ExecuteResponse::decode(&bytes[..]), Ok(response));
        line(&bytes);
    }
    assert!(lines == VERSION_1, "these bytes are new:\n{lines}");
}
