//! Checks that an oversized request is rejected with the name of its limit, and that large requests
//! below the limits are served.

use chaos::client::Outcome;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use proto::holdfast::agent::{Register, TaskReport};
use proto::holdfast::operator::{Call, ExecuteRequest};
use proto::mesos::v1::{Resource, master};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use crate::support::harness::{DEADLINE, DevCluster, ROLE, operator_call};
use crate::support::scheduler::{Framework, info, launch, unreserved};
use crate::support::wait;

/// Returns `count` non-adjacent ports, each as a separate resource.
fn ports(count: u64) -> Vec<Value> {
    let port = |number| {
        json!({"name": "ports", "type": "RANGES",
            "ranges": {"range": [{"begin": 2 * number + 1, "end": 2 * number + 1}]},
            "reservations": [{"type": "DYNAMIC", "role": ROLE}]})
    };
    (0..count).map(port).collect()
}

fn quota(role: &str, names: std::ops::Range<usize>) -> Value {
    let limits = names.map(|number| (format!("kind{number}"), json!({"value": 1})));
    let config = json!({"role": role, "limits": limits.collect::<serde_json::Map<_, _>>()});
    json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [config]}})
}

#[tokio::test]
async fn every_route_names_the_limit_that_a_request_exceeds() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    let last_log = dev.last_log_index().await;

    let reserve = |count| {
        let resources = ports(count);
        json!({"agent_id": agent, "type": "RESERVE", "reserve": {"resources": resources}})
    };
    let many_ports = operator_call(&agent, "RESERVE_RESOURCES", &ports(30_000));
    let transaction = |port_count| json!({"operations": vec![reserve(port_count); 4]});
    let explain = json!({"type": "EXPLAIN", "explain": {"operations": [reserve(1_000)]}});
    let accept = json!({"type": "ACCEPT", "framework_id": {"value": "f"},
        "accept": {"offer_ids": vec![json!({"value": "o"}); 8_193]}});
    let machines = json!(vec![json!({}); 65_537]);
    let schedule = json!({"windows": [{"machine_ids": machines}]});
    let labels = json!({"labels": vec![json!({"key": "k"}); 65]});
    for (path, body, status, text) in [
        ("/api/v1", many_ports, 413, "30000 resources in the request; the limit is 16384"),
        ("/api/v1", explain, 413, "bytes; the limit is 65536"),
        ("/api/v1", quota(ROLE, 0..257), 413, "257 resource names; the limit is 256"),
        ("/api/v1/scheduler", accept, 413, "8193 accepted offers"),
        ("/api/v1/transaction", transaction(5_000), 413, "20000 resources"),
        ("/api/v1/transaction", transaction(3_000), 413, "in the log; the limit is 786432"),
        ("/api/v1/purges", labels, 400, "65 labels to select by; the limit is 64"),
        ("/quota", json!({"guarantee": vec![json!({}); 16_385]}), 413, "16385 resources"),
        ("/maintenance/schedule", schedule, 413, "65537 machines"),
        ("/machine/down", machines, 413, "65537 machines"),
    ] {
        dev.post(path, &[], &body).await.expect(path, status, text);
    }

    let empty_objects = |count| format!("[{}]", vec!["{}"; count].join(","));
    let form = format!("slaveId={agent}&resources={}", empty_objects(16_385));
    let labels = format!("/api/v1/reservations?label={}", "k,".repeat(65));
    for (method, path, body, status, text) in [
        (Method::POST, "/reserve", form, 413, "16385 resources"),
        (Method::POST, "/teardown", "k&".repeat(1_025), 400, "1025 parameters; the limit is 1024"),
        (Method::PUT, "/weights", empty_objects(8_193), 413, "8193 roles"),
        (Method::PUT, "/weights", empty_objects(2_000_000), 413, "2000001 JSON values"),
        (Method::PUT, "/api/v1/acls", empty_objects(200_000), 413, "the limit is 524288"),
        (Method::GET, &labels, String::new(), 400, "65 labels"),
    ] {
        dev.request(method, path, &[], &body).await.expect(path, status, text);
    }

    assert_eq!(dev.last_log_index().await, last_log, "a refused request reached the log");
    dev.assert_no_errors();
}

/// Sends one encoded message, and returns the status that ends the stream. A generated client would
/// encode it with the connection open, which on a busy machine outlasts the master's timeouts.
async fn grpc_refusal(master: &str, method: &str, message: Vec<u8>) -> Status {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let frame = Full::<bytes::Bytes>::from([&[0][..], &length, &message].concat());
    let request = hyper::Request::post(format!("http://{master}{method}"));
    let request = request.header("content-type", "application/grpc").body(frame).unwrap();
    let socket = TokioIo::new(TcpStream::connect(master).await.unwrap());
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap();
    Status::from_header_map(body.trailers().unwrap_or(&head.headers)).unwrap()
}

#[tokio::test]
async fn masters_and_agents_refuse_protobuf_that_would_expand() {
    let dev = DevCluster::start(1, 1);
    let (leader, agent) = (dev.leader_address().await, &dev.cluster.layout().agents[0].http);
    let http = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build().unwrap();
    let post = async |url: String, body: Vec<u8>| {
        let request = http.post(url).header("content-type", "application/x-protobuf");
        let response = request.body(body).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };

    let resources = vec![Resource::default(); 20_000];
    let reserve = master::call::ReserveResources { resources, ..Default::default() };
    let call = master::Call { reserve_resources: Some(reserve), ..Default::default() };
    let (status, text) = post(format!("http://{leader}/api/v1"), call.encode_to_vec()).await;
    assert!(status == 413 && text.contains("20000 resources"), "{status} {text}");

    // An executor's SUBSCRIBE (field 4) with an empty task (field 1), repeated.
    let subscribe = [0x22, 2, 0x0a, 0].repeat(20_000);
    let (status, text) = post(format!("http://{agent}/api/v1/executor"), subscribe).await;
    assert!(status == 400 && text.contains("20000 tasks"), "{status} {text}");

    let calls = ExecuteRequest { calls: vec![Call::default()] }.encode_to_vec().repeat(500_000);
    let status = grpc_refusal(&leader, "/holdfast.operator.OperatorService/Execute", calls).await;
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");

    let register = Register { tasks: vec![TaskReport::default()], ..Default::default() };
    let (tasks, mut envelope) = (register.encode_to_vec().repeat(2_000_000), Vec::new());
    // The registration is field 1 of an agent's envelope.
    prost::encoding::bytes::encode(1, &tasks, &mut envelope);
    let status = grpc_refusal(&leader, "/holdfast.agent.AgentService/Session", envelope).await;
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert!(status.message().contains("the limit for that size is"), "{status}");
    dev.assert_no_errors();
}

/// Sends a call once, and waits until its operation has finished. On a busy machine a large one
/// outlasts the master's time limit for the answer, which then only names the operation.
async fn finish(dev: &DevCluster, kind: &str, resources: &[Value]) {
    let answer = dev.call(0, kind, resources).await;
    let id = match answer.text.strip_prefix("The outcome of operation ") {
        Some(rest) => rest.split(' ').next().unwrap(),
        None => answer.operation_id(),
    };
    let leader = dev.leader_address().await;
    let probe = async || {
        let found = dev.client.get(&leader, &format!("/api/v1/operations/{id}")).await?;
        if found["state"] == "OPERATION_FINISHED" {
            Ok(())
        } else {
            Err(found["state"].to_string())
        }
    };
    wait::until(kind, DEADLINE, probe).await.unwrap();
}

#[tokio::test]
async fn large_requests_below_the_limits_are_served() {
    let dev =
        DevCluster::start_with(1, 1, &["--agent-resources", "cpus:4;mem:1024;ports:[1-20000]"]);
    let before = dev.slave(0).await["unreserved_resources_full"].clone();
    finish(&dev, "RESERVE_RESOURCES", &ports(5_000)).await;
    let reservations = dev.reserved_on(0).await;
    let expected: Vec<Value> =
        ports(5_000).iter().map(|it| it["ranges"]["range"][0].clone()).collect();
    assert_eq!(reservations[ROLE][0]["ranges"]["range"], json!(expected));

    // Each of these fails, and its error lists the 5,000 free ranges.
    let again = json!({"agent_id": dev.agent_id(0).await, "type": "RESERVE",
        "reserve": {"resources": ports(1)}});
    let transaction = json!({"operations": vec![again; 1_000]});
    let dry_run = dev.post("/api/v1/transaction?dry_run=true", &[], &transaction).await;
    assert!(dry_run.text.len() < 5 << 20, "an answer of {} bytes", dry_run.text.len());
    let dry_run = dry_run.json();
    assert_eq!(dry_run["failing_omitted"], 1_000 - dry_run["failing"].as_array().unwrap().len());

    finish(&dev, "UNRESERVE_RESOURCES", &ports(5_000)).await;
    assert_eq!(dev.slave(0).await["unreserved_resources_full"], before);

    // The limit on resource names in quotas applies across calls.
    dev.post("/api/v1", &[], &quota("a", 0..256)).await.expect("first quota", 200, "");
    dev.post("/api/v1", &[], &quota("b", 100..200)).await.expect("known names", 200, "");
    dev.post("/api/v1", &[], &quota("c", 256..257)).await.expect("a new name", 413, "257");

    let mut framework = Framework::subscribe(&dev, ROLE).await;
    let tasks: Vec<Value> =
        (0..100_000).map(|n| json!({"task_id": {"value": format!("t{n}")}})).collect();
    let outcome = framework.try_call("RECONCILE", "reconcile", json!({"tasks": tasks})).await;
    assert_eq!(outcome, Outcome::Accepted);
    assert_eq!(framework.status("t0").await["reason"], "REASON_RECONCILIATION");
    dev.assert_no_errors();
}

#[tokio::test]
async fn patterns_that_are_slow_to_compile_are_refused() {
    let dev = DevCluster::start(1, 1);
    let constraint = json!({"selector": {"attribute_name": "rack"},
        "predicate": {"text_matches": {"regex": r"(?i)\p{Any}"}}});
    let groups = json!([{"attribute_constraints": vec![constraint; 33]}]);
    let call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info(ROLE),
        "offer_constraints": {"role_constraints": {ROLE: {"groups": groups}}}}});
    // The stream ends after its ERROR event.
    let response = dev.post("/api/v1/scheduler", &[], &call).await;
    response.expect("subscribe", 200, "33 Unicode classes in case-insensitive regular expressions");
}

/// The message must stay short, because every rejected task of an ACCEPT gets its own copy.
#[tokio::test]
async fn task_error_does_not_quote_the_whole_offer() {
    let dev =
        DevCluster::start_with(1, 1, &["--agent-resources", "cpus:4;mem:1024;ports:[1-20000]"]);
    // Waits for the newest feature level.
    dev.last_log_index().await;
    dev.call(0, "RESERVE_RESOURCES", &ports(2_000)).await.expect("reserve", 202, "");
    let mut framework = Framework::subscribe(&dev, ROLE).await;
    let offer = framework.offers().await.remove(0);
    framework.accept(&[&offer], &[launch("t", &offer, &[unreserved("cpus", 5.0)], "true")]).await;
    let status = framework.status("t").await;
    let message = status["message"].as_str().unwrap();
    assert!(message.contains("wants more resources (cpus:5) than available (cpus:4;"), "{message}");
    assert!(message.len() < 2_000, "a message of {} bytes", message.len());
}
