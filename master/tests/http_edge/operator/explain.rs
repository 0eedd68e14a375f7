//! Tests EXPLAIN for reservations, volumes and frameworks without offers, including authorization
//! and both encodings.

use prost::Message as _;
use proto::mesos::v1::master::Response;
use proto::mesos::v1::master::response::Type;
use proto::mesos::v1::master::response::explain::Check;
use serde_json::{Value, json};

use crate::scheduler::{Stream, ask, subscribe};
use crate::security::authz::guarded;
use crate::support::calls::{Answer, call, reservation, reserved_cpus, send, static_disk, volume};
use crate::support::{Agent, Cluster, client, until};

fn explain(asked: &Value) -> Value {
    json!({"type": "EXPLAIN", "explain": asked})
}

fn reserve(role: &str, cpus: f64) -> Value {
    json!({"operations": [{"type": "RESERVE",
        "reserve": {"resources": [reserved_cpus(role, cpus)]}}]})
}

fn create(id: &str, size: f64) -> Value {
    json!({"operations": [{"type": "CREATE",
        "create": {"volumes": [volume("ads", id, size)]}}]})
}

fn findings(answer: &Answer) -> Vec<Value> {
    assert_eq!(answer.status, 200, "{}", answer.text);
    let answer = answer.json();
    assert_eq!(answer["type"], "EXPLAIN");
    answer["explain"]["findings"].as_array().cloned().unwrap_or_default()
}

/// An explanation has the same message as the real call's error.
#[tokio::test(flavor = "multi_thread")]
async fn agents_say_what_the_real_call_would_hear() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let small = Agent::register(&leader, "a1", "cpus:4;disk(ads):100").await;
    let large = Agent::register(&leader, "a2", "cpus:16").await;
    let first = call(&leader, "?wait=checkpointed", &reservation(&small, 3.0)).await;
    assert_eq!(first.status, 202, "{}", first.text);

    let told = findings(&call(&leader, "", &explain(&reserve("ads", 2.0))).await);
    assert_eq!(told.len(), 2, "{told:?}");
    assert_eq!(told[0]["agent_id"]["value"], small.id.as_str());
    assert_eq!(told[0]["check"], "RESOURCES");
    assert_eq!(told[0]["wanted"], json!(["cpus:2"]));
    assert_eq!(told[0]["available"], json!(["cpus:1"]));
    let reserved = json!(["cpus(reservations: [(DYNAMIC,ads,ops)]):3"]);
    assert_eq!(told[0]["reserved"], reserved);
    assert_eq!(told[1]["agent_id"]["value"], large.id.as_str());
    assert_eq!((&told[1]["hostname"], &told[1]["check"]), (&json!("a2"), &Value::Null));
    let real = call(&leader, "", &reservation(&small, 2.0)).await;
    assert_eq!((real.status, real.text.as_str()), (409, told[0]["message"].as_str().unwrap()));

    let id = json!({"value": large.id.as_str()});
    let mut asked = create("v1", 200.0);
    asked["agent_id"] = id;
    let told = findings(&call(&leader, "", &explain(&asked)).await);
    assert_eq!((told.len(), &told[0]["check"]), (1, &json!("RESOURCES")), "{told:?}");
    let told = findings(&call(&leader, "", &explain(&create("v1", 100.0))).await);
    assert_eq!(told[0]["check"], Value::Null, "{told:?}");

    // An invalid request gets 400 instead of per-agent findings.
    let nobody = json!({"value": "x"});
    let with = |key: &str| {
        let mut asked = reserve("ads", 1.0);
        asked[key] = nobody.clone();
        asked
    };
    let destroy = json!({"type": "DESTROY", "destroy": {"volumes": [volume("ads", "v1", 1.0)]}});
    let no_volume = json!({"type": "CREATE", "create": {"volumes": [static_disk("ads", 1.0)]}});
    for (asked, text) in [
        (json!({}), "Expecting either"),
        (with("framework_id"), "Expecting either"),
        (with("agent_id"), "No agent found"),
        (json!({"framework_id": nobody}), "No framework found"),
        (json!({"operations": [{"type": "RESERVE"}]}), "'reserve' to be present"),
        (json!({"operations": [destroy]}), "RESERVE and CREATE only"),
        (json!({"operations": [no_volume]}), "CREATE"),
    ] {
        let answer = call(&leader, "", &explain(&asked)).await;
        assert_eq!(answer.status, 400, "{asked}: {}", answer.text);
        assert!(answer.text.contains(text), "{asked}: {}", answer.text);
    }
    let missing = call(&leader, "", &json!({"type": "EXPLAIN"})).await;
    assert_eq!(missing.status, 400, "{}", missing.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_framework_hears_why_it_gets_no_offer() {
    let cluster = Cluster::start(1, 1, &["--allocation-interval=20ms"]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4;mem:512").await;
    let mut stream = Stream::open(&leader, &subscribe(&json!({"name": "web"}))).await;
    let id = stream.subscribed().await;
    let stream_id = stream.stream_id.clone().unwrap();
    let offer = loop {
        let event = stream.event().await.expect("an offer");
        if event["type"] == "OFFERS" {
            break event["offers"]["offers"][0].clone();
        }
    };
    let why = async || {
        let asked = explain(&json!({"framework_id": {"value": id}}));
        let told = findings(&call(&leader, "", &asked).await);
        assert_eq!((told.len(), &told[0]["role"]), (1, &json!("ads")), "{told:?}");
        told[0].clone()
    };
    let told = why().await;
    assert_eq!(told["check"], "RESOURCES", "{told}");
    let holder = format!("an offer to framework {id} with cpus:4; mem:512");
    assert_eq!(told["blocked_by"], json!([holder]));

    let decline = json!({"type": "DECLINE", "decline": {"offer_ids": [offer["id"]],
        "filters": {"refuse_seconds": 3600.0}}});
    assert_eq!(ask(&leader, &id, &stream_id, decline).await.status, 202);
    let told = why().await;
    assert_eq!(
        (&told["check"], &told["available"]),
        (&json!("REFUSAL"), &json!(["cpus:4", "mem:512"]))
    );

    let drain = json!({"type": "DEACTIVATE_AGENT",
        "deactivate_agent": {"agent_id": {"value": agent.id.as_str()}}});
    assert_eq!(call(&leader, "", &drain).await.status, 200);
    until("the allocator knows", async || why().await["check"] == "AGENT").await;
    assert_eq!(why().await["agent_state"], json!(["DEACTIVATED"]));

    assert_eq!(ask(&leader, &id, &stream_id, json!({"type": "SUPPRESS"})).await.status, 202);
    until("offers are suppressed", async || why().await["check"] == "FRAMEWORK").await;
    assert_eq!(why().await["agent_id"], Value::Null);

    let other = explain(&json!({"framework_id": {"value": id}, "role": "web"}));
    assert_eq!(call(&leader, "", &other).await.status, 400);
}

/// `ops` may reserve for `ads` and view every role. `denied` may reserve nothing and view only
/// `web`.
#[tokio::test(flavor = "multi_thread")]
async fn explanations_are_for_who_may_know() {
    let (_cluster, leader, _agent) = guarded().await;
    let ask = async |principal: &str, asked: &Value| {
        let request = client().post(format!("http://{leader}/api/v1")).json(&explain(asked));
        send(request.basic_auth(principal, Some(principal))).await
    };
    let told = findings(&ask("ops", &reserve("ads", 100.0)).await);
    assert_eq!(told[0]["check"], "RESOURCES", "{told:?}");
    // An unauthorized caller gets a PERMISSION finding and no information about resources.
    let mut own = reserve("ads", 100.0);
    own["operations"][0]["reserve"]["resources"][0]["reservations"][0]["principal"] =
        json!("denied");
    let told = findings(&ask("denied", &own).await);
    assert_eq!((told.len(), &told[0]["check"]), (1, &json!("PERMISSION")), "{told:?}");
    assert_eq!((&told[0]["agent_id"], &told[0]["available"]), (&Value::Null, &Value::Null));
    let anonymous = client().post(format!("http://{leader}/api/v1"));
    assert_eq!(send(anonymous.json(&explain(&reserve("ads", 1.0)))).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_in_protobuf() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let _agent = Agent::register(&leader, "a1", "cpus:4").await;
    let request = client().post(format!("http://{leader}/api/v1"));
    let request = request.header("Accept", "application/x-protobuf");
    let answer = request.json(&explain(&reserve("ads", 9.0))).send().await.unwrap();
    assert_eq!(answer.headers()["content-type"], "application/x-protobuf");
    let answer = Response::decode(answer.bytes().await.unwrap()).unwrap();
    assert_eq!(answer.r#type, Some(Type::Explain.into()));
    let findings = answer.explain.unwrap().findings;
    assert_eq!(findings[0].check(), Check::Resources);
    assert_eq!(findings[0].wanted, ["cpus:9"]);
}
