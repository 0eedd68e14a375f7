//! Tests EXPLAIN for reservations, volumes and frameworks without offers, including authorization
//! and both encodings.

use prost::Message as _;
use proto::mesos::v1::master::Response;
use proto::mesos::v1::master::response::Type;
use proto::mesos::v1::master::response::explain::Check;
use serde_json::{Value, json};

use crate::scheduler::{EventStream, scheduler_call, subscribe};
use crate::security::authz::secured_cluster;
use crate::support::calls::{
    HttpResponse, call, reservation, reserved_cpus, send, static_disk, volume,
};
use crate::support::{Agent, Cluster, client, until};

fn explain(body: &Value) -> Value {
    json!({"type": "EXPLAIN", "explain": body})
}

fn reserve(role: &str, cpus: f64) -> Value {
    json!({"operations": [{"type": "RESERVE",
        "reserve": {"resources": [reserved_cpus(role, cpus)]}}]})
}

fn create(id: &str, size: f64) -> Value {
    json!({"operations": [{"type": "CREATE",
        "create": {"volumes": [volume("ads", id, size)]}}]})
}

fn findings(response: &HttpResponse) -> Vec<Value> {
    assert_eq!(response.status, 200, "{}", response.text);
    let response = response.json();
    assert_eq!(response["type"], "EXPLAIN");
    response["explain"]["findings"].as_array().cloned().unwrap_or_default()
}

/// An explanation has the same message as the real call's error.
#[tokio::test(flavor = "multi_thread")]
async fn findings_match_the_real_call() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let small = Agent::register(&leader, "a1", "cpus:4;disk(ads):100").await;
    let large = Agent::register(&leader, "a2", "cpus:16").await;
    let first = call(&leader, "?wait=checkpointed", &reservation(&small, 3.0)).await;
    assert_eq!(first.status, 202, "{}", first.text);

    let found = findings(&call(&leader, "", &explain(&reserve("ads", 2.0))).await);
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!(found[0]["agent_id"]["value"], small.id.as_str());
    assert_eq!(found[0]["check"], "RESOURCES");
    assert_eq!(found[0]["wanted"], json!(["cpus:2"]));
    assert_eq!(found[0]["available"], json!(["cpus:1"]));
    let reserved = json!(["cpus(reservations: [(DYNAMIC,ads,ops)]):3"]);
    assert_eq!(found[0]["reserved"], reserved);
    assert_eq!(found[1]["agent_id"]["value"], large.id.as_str());
    assert_eq!((&found[1]["hostname"], &found[1]["check"]), (&json!("a2"), &Value::Null));
    let real = call(&leader, "", &reservation(&small, 2.0)).await;
    assert_eq!((real.status, real.text.as_str()), (409, found[0]["message"].as_str().unwrap()));

    let id = json!({"value": large.id.as_str()});
    let mut body = create("v1", 200.0);
    body["agent_id"] = id;
    let found = findings(&call(&leader, "", &explain(&body)).await);
    assert_eq!((found.len(), &found[0]["check"]), (1, &json!("RESOURCES")), "{found:?}");
    let found = findings(&call(&leader, "", &explain(&create("v1", 100.0))).await);
    assert_eq!(found[0]["check"], Value::Null, "{found:?}");

    // An invalid request gets 400 instead of per-agent findings.
    let unknown_id = json!({"value": "x"});
    let with_id = |key: &str| {
        let mut body = reserve("ads", 1.0);
        body[key] = unknown_id.clone();
        body
    };
    let destroy = json!({"type": "DESTROY", "destroy": {"volumes": [volume("ads", "v1", 1.0)]}});
    let no_volume = json!({"type": "CREATE", "create": {"volumes": [static_disk("ads", 1.0)]}});
    for (body, text) in [
        (json!({}), "Expecting either"),
        (with_id("framework_id"), "Expecting either"),
        (with_id("agent_id"), "No agent found"),
        (json!({"framework_id": unknown_id}), "No framework found"),
        (json!({"operations": [{"type": "RESERVE"}]}), "'reserve' to be present"),
        (json!({"operations": [destroy]}), "RESERVE and CREATE only"),
        (json!({"operations": [no_volume]}), "CREATE"),
    ] {
        let response = call(&leader, "", &explain(&body)).await;
        assert_eq!(response.status, 400, "{body}: {}", response.text);
        assert!(response.text.contains(text), "{body}: {}", response.text);
    }
    let missing = call(&leader, "", &json!({"type": "EXPLAIN"})).await;
    assert_eq!(missing.status, 400, "{}", missing.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn explains_why_a_framework_gets_no_offer() {
    let cluster = Cluster::start(1, 1, &["--allocation-interval=20ms"]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4;mem:512").await;
    let mut stream = EventStream::open(&leader, &subscribe(&json!({"name": "web"}))).await;
    let id = stream.subscribed().await;
    let stream_id = stream.stream_id.clone().unwrap();
    let offer = loop {
        let event = stream.event().await.expect("an offer");
        if event["type"] == "OFFERS" {
            break event["offers"]["offers"][0].clone();
        }
    };
    let explain_offer = async || {
        let body = explain(&json!({"framework_id": {"value": id}}));
        let found = findings(&call(&leader, "", &body).await);
        assert_eq!((found.len(), &found[0]["role"]), (1, &json!("ads")), "{found:?}");
        found[0].clone()
    };
    let found = explain_offer().await;
    assert_eq!(found["check"], "RESOURCES", "{found}");
    let holder = format!("an offer to framework {id} with cpus:4; mem:512");
    assert_eq!(found["blocked_by"], json!([holder]));

    let decline = json!({"type": "DECLINE", "decline": {"offer_ids": [offer["id"]],
        "filters": {"refuse_seconds": 3600.0}}});
    assert_eq!(scheduler_call(&leader, &id, &stream_id, decline).await.status, 202);
    let found = explain_offer().await;
    assert_eq!(
        (&found["check"], &found["available"]),
        (&json!("REFUSAL"), &json!(["cpus:4", "mem:512"]))
    );

    let deactivate = json!({"type": "DEACTIVATE_AGENT",
        "deactivate_agent": {"agent_id": {"value": agent.id.as_str()}}});
    assert_eq!(call(&leader, "", &deactivate).await.status, 200);
    until("the allocator knows", async || explain_offer().await["check"] == "AGENT").await;
    assert_eq!(explain_offer().await["agent_state"], json!(["DEACTIVATED"]));

    assert_eq!(
        scheduler_call(&leader, &id, &stream_id, json!({"type": "SUPPRESS"})).await.status,
        202
    );
    until("offers are suppressed", async || explain_offer().await["check"] == "FRAMEWORK").await;
    assert_eq!(explain_offer().await["agent_id"], Value::Null);

    let other = explain(&json!({"framework_id": {"value": id}, "role": "web"}));
    assert_eq!(call(&leader, "", &other).await.status, 400);
}

/// `ops` may reserve for `ads` and view every role. `denied` may reserve nothing and view only
/// `web`.
#[tokio::test(flavor = "multi_thread")]
async fn explanations_are_authorized() {
    let (_cluster, leader, _agent) = secured_cluster().await;
    let explain_as = async |principal: &str, body: &Value| {
        let request = client().post(format!("http://{leader}/api/v1")).json(&explain(body));
        send(request.basic_auth(principal, Some(principal))).await
    };
    let found = findings(&explain_as("ops", &reserve("ads", 100.0)).await);
    assert_eq!(found[0]["check"], "RESOURCES", "{found:?}");
    // An unauthorized caller gets a PERMISSION finding and no information about resources.
    let mut request_body = reserve("ads", 100.0);
    request_body["operations"][0]["reserve"]["resources"][0]["reservations"][0]["principal"] =
        json!("denied");
    let found = findings(&explain_as("denied", &request_body).await);
    assert_eq!((found.len(), &found[0]["check"]), (1, &json!("PERMISSION")), "{found:?}");
    assert_eq!((&found[0]["agent_id"], &found[0]["available"]), (&Value::Null, &Value::Null));
    let anonymous = client().post(format!("http://{leader}/api/v1"));
    assert_eq!(send(anonymous.json(&explain(&reserve("ads", 1.0)))).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_supports_protobuf() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let _agent = Agent::register(&leader, "a1", "cpus:4").await;
    let request = client().post(format!("http://{leader}/api/v1"));
    let request = request.header("Accept", "application/x-protobuf");
    let response = request.json(&explain(&reserve("ads", 9.0))).send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/x-protobuf");
    let response = Response::decode(response.bytes().await.unwrap()).unwrap();
    assert_eq!(response.r#type, Some(Type::Explain.into()));
    let findings = response.explain.unwrap().findings;
    assert_eq!(findings[0].check(), Check::Resources);
    assert_eq!(findings[0].wanted, ["cpus:9"]);
}
