//! Tests `OperatorService.Execute`, which carries many calls on one gRPC stream. Its errors match
//! those of HTTP, and a stream responds to all its calls before it ends.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::Message as _;
use proto::holdfast::operator::answer::Outcome;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::operator_service_client::OperatorServiceClient;
use proto::holdfast::operator::{
    Call, ExecuteRequest, ExecuteResponse, Operation, Refused, Transaction,
};
use proto::mesos::v1::offer;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;

use crate::security::audit::wait_for_audit_entry;
use crate::security::authz::{secured_cluster, secured_cluster_with};
use crate::support::calls::{call, reservation, reserved_cpus, send};
use crate::support::{Agent, Cluster, client, json, until};

/// An open `Execute` stream.
struct BulkStream {
    requests: mpsc::Sender<ExecuteRequest>,
    responses: Streaming<ExecuteResponse>,
}

impl BulkStream {
    async fn open(address: &str) -> Self {
        Self::try_open(address, None).await.unwrap()
    }

    async fn try_open(address: &str, principal: Option<&str>) -> Result<Self, Status> {
        let client = OperatorServiceClient::connect(format!("http://{address}")).await;
        let (requests, outbound) = mpsc::channel(64);
        let mut request = tonic::Request::new(ReceiverStream::new(outbound));
        if let Some(name) = principal {
            let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{name}")));
            request.metadata_mut().insert("authorization", basic.parse().unwrap());
        }
        let responses = client.unwrap().execute(request).await?.into_inner();
        Ok(Self { requests, responses })
    }

    /// Sends the calls with tags starting at 1, and returns their outcomes by tag.
    async fn execute(&mut self, calls: Vec<Call>) -> BTreeMap<u64, Outcome> {
        let count = calls.len();
        let tagged = (1..).zip(calls).map(|(tag, call)| Call { tag, ..call });
        self.requests.send(ExecuteRequest { calls: tagged.collect() }).await.unwrap();
        self.outcomes(count).await
    }

    async fn outcomes(&mut self, count: usize) -> BTreeMap<u64, Outcome> {
        let mut outcomes = BTreeMap::new();
        while outcomes.len() < count {
            let response = self.responses.message().await.unwrap().expect("the stream is open");
            for answer in response.answers {
                let before = outcomes.insert(answer.tag, answer.outcome.unwrap());
                assert_eq!(before, None, "tag {} is answered once", answer.tag);
            }
        }
        outcomes
    }

    async fn execute_one(&mut self, call: Call) -> Outcome {
        self.execute(vec![call]).await.remove(&1).unwrap()
    }
}

fn encode_operation(agent_id: &str, operation: &Value) -> Operation {
    let text = operation.to_string();
    let wire: offer::Operation = proto::json::decode(text.as_bytes()).unwrap();
    Operation { agent_id: agent_id.to_owned(), operation: wire.encode_to_vec().into() }
}

fn reserve(agent_id: &str, cpus: f64) -> Operation {
    let resources = [reserved_cpus("ads", cpus)];
    encode_operation(agent_id, &json!({"type": "RESERVE", "reserve": {"resources": resources}}))
}

fn single(operation: Operation) -> Call {
    Call { what: Some(What::Operation(operation)), ..Call::default() }
}

fn transaction_call(operations: Vec<Operation>) -> Call {
    Call { what: Some(What::Transaction(Transaction { operations })), ..Call::default() }
}

fn expect_rejected(outcome: Outcome) -> Refused {
    match outcome {
        Outcome::Refused(refused) => refused,
        other => panic!("not refused: {other:?}"),
    }
}

fn operation_id(outcome: &Outcome) -> &str {
    match outcome {
        Outcome::Accepted(accepted) => &accepted.operation_id,
        other => panic!("not accepted: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_the_service() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let endpoint = tonic::transport::Endpoint::new(format!("http://{}", cluster.leader().await));
    let mut client = ServerReflectionClient::new(endpoint.unwrap().connect().await.unwrap());
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = ServerReflectionRequest { host: String::new(), message_request };
    let responses = client.server_reflection_info(tokio_stream::once(request)).await.unwrap();
    let listed = format!("{:?}", responses.into_inner().message().await.unwrap());
    assert!(listed.contains("holdfast.operator.OperatorService"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_errors_match_http() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let id = agent.id.as_str();
    let mut bulk = BulkStream::open(&leader).await;

    let keyed = Call { idempotency_key: Some("k".into()), ..single(reserve(id, 1.0)) };
    let first = bulk.execute_one(keyed.clone()).await;
    let name = operation_id(&first).to_owned();
    let record = json(&leader, &format!("/api/v1/operations/{name}")).await.unwrap();
    assert_eq!(record["agent_id"], id);
    // gRPC and HTTP share idempotency keys.
    assert_eq!(operation_id(&bulk.execute_one(keyed.clone()).await), name);
    let url = format!("http://{leader}/api/v1");
    let body = reservation(&agent, 1.0);
    let again = send(client().post(url).header("idempotency-key", "k").json(&body)).await;
    assert_eq!((again.status, again.header("holdfast-operation-id")), (202, Some(&*name)));
    let reused = Call { what: single(reserve(id, 2.0)).what, ..keyed };
    assert_eq!(expect_rejected(bulk.execute_one(reused).await).status, 422);

    // The error has the same message and details as over HTTP.
    let error = expect_rejected(bulk.execute_one(single(reserve(id, 100.0))).await);
    let url = format!("http://{leader}/api/v1");
    let body = reservation(&agent, 100.0);
    let over_http = send(client().post(url).header("holdfast-errors", "json").json(&body)).await;
    let report = over_http.json();
    assert_eq!((error.status, over_http.status), (409, 409));
    assert_eq!(error.code, report["code"]);
    assert_eq!(error.message, report["message"]);
    assert_eq!(error.hint, report["hint"]);
    assert_eq!(error.reason, report["reason"]);
    assert_eq!(json!(error.wanted), report["wanted"]);
    assert_eq!(json!(error.available), report["available"]);
    assert_eq!(error.agent_id.as_deref(), report["agent_id"].as_str());

    let nameless =
        Operation { agent_id: id.to_owned(), operation: vec![8, 2, 26, 2, 10, 0].into() };
    let versions = |version: u64| [(id.to_owned(), version)].into();
    for (call, status, text) in [
        (Call::default(), 400, "'operation' or 'transaction'"),
        (single(reserve("nobody-S9", 1.0)), 400, "No agent found with specified ID"),
        (single(reserve(id, -1.0)), 400, "scalar -1 is negative"),
        (single(nameless), 400, "reserve.resources[0].name"),
        (transaction_call(Vec::new()), 400, "1 to 1024 operations"),
        (Call { idempotency_key: Some(String::new()), ..single(reserve(id, 1.0)) }, 400, "idem"),
        (Call { if_versions: versions(1), ..single(reserve(id, 1.0)) }, 412, "version"),
    ] {
        let error = expect_rejected(bulk.execute_one(call).await);
        assert_eq!(error.status, status, "{text}: {}", error.message);
        assert!(error.message.contains(text), "{text}: {}", error.message);
    }
}

/// A transaction is atomic, and its error gives the failing index. A dry run writes nothing.
#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_dry_runs() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let id = agent.id.as_str();
    let mut bulk = BulkStream::open(&leader).await;
    let error = expect_rejected(
        bulk.execute_one(transaction_call(vec![reserve(id, 1.0), reserve(id, 100.0)])).await,
    );
    assert_eq!((error.status, error.index), (409, Some(1)));
    let Outcome::Transaction(all) =
        bulk.execute_one(transaction_call(vec![reserve(id, 1.0), reserve(id, 2.0)])).await
    else {
        panic!("not accepted")
    };
    assert_eq!((all.operation_ids.len(), all.resource_versions.len()), (2, 1));
    let slaves = json(&leader, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"][0]["reserved_resources"]["ads"]["cpus"], 3.0);

    let dry_run = Call { dry_run: true, ..single(reserve(id, 5.0)) };
    let Outcome::DryRun(text) = bulk.execute_one(dry_run).await else { panic!("not a dry run") };
    let dry_run: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&dry_run["dry_run"], &dry_run["would_be_accepted"]), (&json!(true), &json!(true)));
    let slaves = json(&leader, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"][0]["reserved_resources"]["ads"]["cpus"], 3.0);
}

/// A call that waits for the agent's checkpoint does not delay other responses.
#[tokio::test(flavor = "multi_thread")]
async fn waits_for_agents() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let id = agent.id.as_str();
    let mut bulk = BulkStream::open(&leader).await;
    agent.confirm_orders.send(false).unwrap();
    let waiting = |ms| Call { wait_checkpointed_ms: Some(ms), ..single(reserve(id, 1.0)) };
    let error = expect_rejected(bulk.execute_one(waiting(1)).await);
    assert_eq!(error.status, 504);
    assert!(error.operation_id.is_some(), "it is committed: {error:?}");

    let calls =
        vec![Call { tag: 1, ..waiting(60_000) }, Call { tag: 2, ..single(reserve(id, 1.0)) }];
    bulk.requests.send(ExecuteRequest { calls }).await.unwrap();
    let early = bulk.outcomes(1).await;
    assert!(early.contains_key(&2), "{early:?}");
    agent.confirm_orders.send(true).unwrap();
    let late = bulk.outcomes(1).await;
    operation_id(&late[&1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_is_authorized() {
    let (_cluster, leader, agent) = secured_cluster().await;
    for principal in [None, Some("nobody")] {
        let status = BulkStream::try_open(&leader, principal).await.err().unwrap();
        assert_eq!(status.code(), Code::Unauthenticated, "{principal:?}");
    }
    let id = agent.id.as_str();
    let mut other = BulkStream::try_open(&leader, Some("other")).await.unwrap();
    let mut resource = reserved_cpus("ads", 1.0);
    resource["reservations"][0]["principal"] = json!("other");
    let operation =
        encode_operation(id, &json!({"type": "RESERVE", "reserve": {"resources": [resource]}}));
    let dry_run = Call { dry_run: true, ..single(operation.clone()) };
    let (one, all) = (single(operation.clone()), transaction_call(vec![operation]));
    for (tag, outcome) in other.execute(vec![one, dry_run, all]).await {
        let error = expect_rejected(outcome);
        assert_eq!(
            (error.status, error.available.len()),
            (403, 0),
            "call {tag}: {}",
            error.message
        );
    }
    let mut ops = BulkStream::try_open(&leader, Some("ops")).await.unwrap();
    operation_id(&ops.execute_one(single(reserve(id, 1.0))).await);
}

/// Sends far more calls than may be in flight. Each gets exactly one response.
#[tokio::test(flavor = "multi_thread")]
async fn in_flight_calls_are_bounded() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:64").await;
    let mut bulk = BulkStream::open(&leader).await;
    let call = |tag| Call { tag, ..single(reserve(agent.id.as_str(), 0.01)) };
    for message in 0..5 {
        let calls = (1..=1000).map(|n| call(message * 1000 + n)).collect();
        bulk.requests.send(ExecuteRequest { calls }).await.unwrap();
    }
    let outcomes = bulk.outcomes(5000).await;
    // An agent can have at most 4,096 pending orders. Calls beyond that get 503 and may be retried.
    let accepted = outcomes.values().filter(|o| matches!(o, Outcome::Accepted(_))).count();
    for outcome in outcomes.into_values() {
        if let Outcome::Refused(error) = outcome {
            assert_eq!(error.status, 503, "{}", error.message);
        }
    }
    let slaves = json(&leader, "/slaves").await.unwrap();
    let reserved = slaves["slaves"][0]["reserved_resources"]["ads"]["cpus"].as_f64().unwrap();
    assert_eq!(format!("{reserved:.2}"), format!("{}.{:02}", accepted / 100, accepted % 100));

    let calls = (1..=1025).map(call).collect();
    bulk.requests.send(ExecuteRequest { calls }).await.unwrap();
    let status = bulk.responses.message().await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
}

/// A client that closes its side gets all responses and then the end of the stream.
#[tokio::test(flavor = "multi_thread")]
async fn ends_with_its_client() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let BulkStream { requests, mut responses } = BulkStream::open(&leader).await;
    let calls = vec![Call { tag: 7, ..single(reserve(agent.id.as_str(), 1.0)) }];
    requests.send(ExecuteRequest { calls }).await.unwrap();
    drop(requests);
    let response = responses.message().await.unwrap().unwrap();
    assert_eq!(response.answers[0].tag, 7);
    assert_eq!(responses.message().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_leader_ends_the_stream_with_the_address() {
    let cluster = Cluster::start(3, 3, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let follower = cluster.addresses.iter().find(|address| **address != leader).unwrap();
    until("the follower knows the leader", async || {
        let server = json(follower, "/api/v1/server").await.unwrap();
        server["leader"]["advertise"] == leader.as_str()
    })
    .await;
    let status = BulkStream::try_open(follower, None).await.err().unwrap();
    let address = |status: &Status| {
        status.metadata().get("holdfast-leader").unwrap().to_str().unwrap().to_owned()
    };
    assert_eq!((status.code(), address(&status)), (Code::Unavailable, leader.clone()));

    let mut bulk = BulkStream::open(&leader).await;
    operation_id(&bulk.execute_one(single(reserve(agent.id.as_str(), 1.0))).await);
    let url = format!("http://{leader}/api/v1/servers/transfer-leader");
    assert_eq!(send(client().post(url).json(&json!({}))).await.status, 200);
    let status = bulk.responses.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    let next = address(&status);
    assert_ne!(next, leader);
    until("the next leader serves", async || json(&next, "/slaves").await.is_some()).await;
    let mut bulk = BulkStream::open(&next).await;
    operation_id(&bulk.execute_one(single(reserve(agent.id.as_str(), 1.0))).await);
    assert_eq!(call(&next, "", &reservation(&agent, 1.0)).await.status, 202);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejections_and_dry_runs_are_audited() {
    let (_cluster, leader, agent) = secured_cluster_with(&["--audit-trail-mb=8"]).await;
    assert!(BulkStream::try_open(&leader, Some("nobody")).await.is_err());
    let mut bulk = BulkStream::try_open(&leader, Some("ops")).await.unwrap();
    bulk.execute_one(Call { dry_run: true, ..single(reserve(agent.id.as_str(), 1.0)) }).await;
    expect_rejected(
        bulk.execute_one(transaction_call(vec![reserve(agent.id.as_str(), 1_000.0)])).await,
    );
    wait_for_audit_entry(&leader, "OperatorService.Execute", "refused").await;
    assert_eq!(wait_for_audit_entry(&leader, "RESERVE", "tried").await["principal"], "ops");
    assert_eq!(
        wait_for_audit_entry(&leader, "TRANSACTION", "refused").await["agent_id"],
        agent.id.as_str()
    );
    bulk.execute_one(transaction_call(vec![reserve(agent.id.as_str(), 1.0)])).await;
    let accepted = wait_for_audit_entry(&leader, "TRANSACTION", "accepted").await;
    assert_eq!(accepted["agent_id"], agent.id.as_str());
}
