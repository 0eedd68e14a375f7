//! Fuzzes the HTTP API. Every request must get a response, with no panic and no 5xx other than 501,
//! 503 or 504. `FUZZ_CASES` sets the number of requests.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use proto::mesos::v1::{master, scheduler};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::calls::leased;
use crate::support::{Agent, Cluster, client, get};

const CASES: u32 = 1_500;
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";
const FORM: &str = "application/x-www-form-urlencoded";
const FORMS: [&str; 4] = ["/reserve", "/unreserve", "/create-volumes", "/destroy-volumes"];

/// A generated request.
#[derive(Debug, Clone)]
struct FuzzRequest {
    method: Method,
    path: String,
    headers: Vec<(&'static str, Vec<u8>)>,
    body: Vec<u8>,
}

/// Returns well-formed operator calls to mutate.
fn operator_calls(agent_id: &str) -> Vec<Value> {
    let cpus = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.5},
        "reservations": [{"type": "DYNAMIC", "role": "ads", "principal": "ops",
            "labels": {"labels": [{"key": "k", "value": "v"}]}}]});
    let volume = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 64},
        "reservations": [{"type": "STATIC", "role": "ads"}],
        "disk": {"persistence": {"id": "v", "principal": "ops"},
            "source": {"type": "PATH", "path": {"root": "/d"}},
            "volume": {"container_path": "p", "mode": "RW"}}});
    let ports = json!({"name": "ports", "type": "RANGES",
        "ranges": {"range": [{"begin": 1, "end": 5}]}});
    let (id, machine) = (json!({"value": agent_id}), json!({"hostname": "h", "ip": "10.0.0.1"}));
    let time = json!({"nanoseconds": 1_000_000_000_u64});
    let reserve = json!({"type": "RESERVE", "reserve": {"resources": [cpus]}});
    let calls = [
        ("RESERVE_RESOURCES", json!({"agent_id": id, "resources": [cpus, ports], "source": []})),
        ("UNRESERVE_RESOURCES", json!({"agent_id": id, "resources": [cpus]})),
        ("RENEW_RESERVATIONS", json!({"agent_id": id, "resources": [leased("ads", "1h")]})),
        ("CREATE_VOLUMES", json!({"agent_id": id, "volumes": [volume]})),
        ("DESTROY_VOLUMES", json!({"agent_id": id, "volumes": [volume]})),
        (
            "SAFEGUARD_VOLUMES",
            json!({"agent_id": id, "volumes": [volume], "change": "TRASH", "grace_period": time}),
        ),
        ("GROW_VOLUME", json!({"agent_id": id, "volume": volume, "addition": volume})),
        ("SHRINK_VOLUME", json!({"agent_id": id, "volume": volume, "subtract": {"value": 1}})),
        (
            "UPDATE_QUOTA",
            json!({"force": true, "quota_configs":
            [{"role": "r", "limits": {"cpus": {"value": 3}}, "guarantees": {}}]}),
        ),
        ("SET_QUOTA", json!({"quota_request": {"role": "r", "guarantee": [cpus]}})),
        ("GUARD_ROLE", json!({"role": "r", "guarded": true})),
        ("REMOVE_QUOTA", json!({"role": "r"})),
        ("UPDATE_WEIGHTS", json!({"weight_infos": [{"role": "r", "weight": 2.5}]})),
        (
            "UPDATE_MAINTENANCE_SCHEDULE",
            json!({"schedule": {"windows": [
            {"machine_ids": [machine], "unavailability": {"start": time, "duration": time}}]}}),
        ),
        ("START_MAINTENANCE", json!({"machines": [machine]})),
        ("DRAIN_AGENT", json!({"agent_id": id, "max_grace_period": {"seconds": 5}})),
        ("TEARDOWN", json!({"framework_id": {"value": "f"}})),
        ("EXPLAIN", json!({"operations": [reserve], "agent_id": id})),
        ("READ_FILE", json!({"path": "/master/log", "offset": 0, "length": 5})),
        ("SET_LOGGING_LEVEL", json!({"level": 0, "duration": time})),
        ("GET_METRICS", json!({"timeout": time})),
        ("SUBSCRIBE", json!({})),
        ("GET_STATE", json!({})),
    ];
    let call = |(kind, member): (&str, Value)| json!({"type": kind, kind.to_lowercase(): member});
    calls.into_iter().map(call).collect()
}

fn scheduler_calls() -> Vec<Value> {
    let id = json!({"value": "f"});
    let info = json!({"user": "u", "name": "n", "roles": ["ads"], "failover_timeout": 0.0,
        "capabilities": [{"type": "MULTI_ROLE"}]});
    let filters = json!({"refuse_seconds": 1.0});
    vec![
        json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}),
        json!({"type": "ACCEPT", "framework_id": id, "accept": {"offer_ids": [{"value": "o"}],
            "operations": [{"type": "LAUNCH", "launch": {"task_infos": [{"name": "t",
                "task_id": {"value": "t"}, "agent_id": {"value": "S0"},
                "command": {"value": "true"}}]}}], "filters": filters}}),
        json!({"type": "DECLINE", "framework_id": id,
            "decline": {"offer_ids": [{"value": "o"}], "filters": filters}}),
        json!({"type": "RECONCILE", "framework_id": id, "reconcile": {"tasks": []}}),
    ]
}

/// Generates boundary values and values that are invalid in most fields.
fn edge_values() -> impl Strategy<Value = Value> {
    let numbers = [-1.0, 0.0, 1e-9, 0.0005, 1e18, 1e308, -1e308, f64::from(u32::MAX)];
    let texts = ["", "*", "/", "..", "a/b", "\u{0}", "ü\u{1f600}", "NaN", "Infinity", "-1", "true"];
    let nested = (1..80_usize).prop_map(|depth| {
        (0..depth).fold(
            json!(1),
            |inner, at| if at % 2 == 0 { json!([inner]) } else { json!({"a": inner}) },
        )
    });
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        proptest::sample::select(numbers.to_vec()).prop_map(Value::from),
        proptest::sample::select(texts.to_vec()).prop_map(Value::from),
        (1..70_000_usize).prop_map(|length| Value::from("x".repeat(length))),
        Just(json!({})),
        Just(json!([])),
        nested,
    ]
}

/// Replaces the JSON node that `path` selects with `new`.
fn replace(value: &mut Value, path: &[usize], new: Value) {
    let Some((step, rest)) = path.split_first() else {
        *value = new;
        return;
    };
    let inner = match value {
        Value::Array(list) if !list.is_empty() => {
            let index = step % list.len();
            list.get_mut(index)
        }
        Value::Object(members) if !members.is_empty() => {
            let index = step % members.len();
            members.values_mut().nth(index)
        }
        _ => None,
    };
    match inner {
        Some(inner) => replace(inner, rest, new),
        None => *value = new,
    }
}

/// Generates a well-formed call with up to two nodes replaced.
fn mutated(calls: Vec<Value>) -> impl Strategy<Value = Value> {
    let changes = vec((vec(any::<usize>(), 1..7), edge_values()), 0..3);
    (proptest::sample::select(calls), changes).prop_map(|(mut call, changes)| {
        changes.into_iter().for_each(|(path, new)| replace(&mut call, &path, new));
        call
    })
}

/// Randomly overwrites, inserts or truncates bytes.
fn damaged(bytes: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let damage = vec((any::<usize>(), any::<u8>(), 0..3_u8), 0..4);
    (bytes, damage).prop_map(|(mut bytes, damage)| {
        for (index, byte, path) in damage {
            let index = index % (bytes.len() + 1);
            match path {
                0 => bytes.insert(index, byte),
                1 => bytes.truncate(index),
                _ => bytes.iter_mut().skip(index).take(1).for_each(|other| *other = byte),
            }
        }
        bytes
    })
}

fn to_protobuf<M: prost::Message + prost::Name + Default>(call: &Value) -> Vec<u8> {
    let call = proto::json::decode::<M>(call.to_string().as_bytes());
    call.map(|call| call.encode_to_vec()).unwrap_or_default()
}

fn headers() -> impl Strategy<Value = Vec<(&'static str, Vec<u8>)>> {
    let names = [
        "accept",
        "idempotency-key",
        "if-match",
        "mesos-stream-id",
        "authorization",
        "holdfast-errors",
        "message-content-type",
        "cookie",
    ];
    let text = prop_oneof![
        "[ -~]{0,40}".prop_map(String::into_bytes),
        vec(0x80..=0xff_u8, 1..20),
        Just(JSON.as_bytes().to_vec()),
        Just(b"json".to_vec()),
        Just(b"Basic !!!".to_vec()),
    ];
    vec((proptest::sample::select(names.to_vec()), text), 0..3)
}

/// Returns the other endpoints to fuzz, without those that change membership or ACLs.
fn paths() -> Vec<&'static str> {
    "/teardown /quota /quota/r /weights /maintenance/schedule /maintenance/status /machine/up
     /files/read /files/browse /files/download /logging/toggle /slaves /tasks /frameworks /state
     /state-summary /roles /metrics/snapshot /api/v1/transaction /api/v1/purges /api/v1/agents
     /api/v1/settings/shared /api/v1/principals/f/framework
     /api/v1/reservations /api/v1/volumes /api/v1/operations /api/v1/audit /api/v1/overview"
        .split_whitespace()
        .collect()
}

/// Generates a form body from the resources of a well-formed call.
fn form(agent_id: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let lists = operator_calls(agent_id).into_iter().filter_map(|call| {
        let member = &call[call["type"].as_str()?.to_lowercase()];
        member.get("resources").or(member.get("volumes")).cloned()
    });
    let agent_id = agent_id.to_owned();
    let rest = prop_oneof![3 => Just(String::new()), 1 => "&[ -~]{0,30}"];
    damaged((mutated(lists.collect()), rest).prop_map(move |(list, rest)| {
        let list = list.to_string().replace('"', "%22");
        format!("slaveId={agent_id}&resources={list}&volumes={list}{rest}").into_bytes()
    }))
}

/// Generates query strings for the list and file endpoints.
fn parameters() -> impl Strategy<Value = String> {
    let parameter = concat!(
        "(limit|offset|after|order|label|level|duration|task_id|role|agent_id|principal|state|path",
        "|length|timeout|consistency|jsonp|slave_id)=",
        "([-0-9.]{1,21}|[a-c!=,()*/.]{0,8}|%[0-9a-g]{2}|1844674407370955161[56]|/master/log|1secs)",
    );
    vec(parameter, 0..3).prop_map(|parameters| parameters.join("&"))
}

fn requests(agent_id: &str) -> impl Strategy<Value = FuzzRequest> + use<> {
    let typed = |kind: &'static str| vec![("content-type", kind.as_bytes().to_vec())];
    let fuzz_request = move |path: &str, kind: &'static str, body: Vec<u8>| FuzzRequest {
        method: Method::POST,
        path: path.to_owned(),
        headers: typed(kind),
        body,
    };
    let text = |value: Value| value.to_string().into_bytes();
    let query = proptest::sample::select(vec![
        "",
        "",
        "",
        "?dry_run=true",
        "?wait=committed",
        "?holdfast_events=true&after=0",
        "?%zz",
        "?after=%00",
        "?limit=-1&jsonp=a",
    ]);
    let json_call = damaged(mutated(operator_calls(agent_id)).prop_map(text));
    let binary_call =
        damaged(mutated(operator_calls(agent_id)).prop_map(|it| to_protobuf::<master::Call>(&it)));
    let scheduler = damaged(mutated(scheduler_calls()).prop_map(text));
    let scheduler_binary =
        damaged(mutated(scheduler_calls()).prop_map(|it| to_protobuf::<scheduler::Call>(&it)));
    let other = (
        proptest::sample::select(paths()),
        prop_oneof![form(agent_id), damaged(edge_values().prop_map(text))],
    );
    let bodies = prop_oneof![
        4 => json_call.prop_map(move |body| fuzz_request("/api/v1", JSON, body)),
        3 => binary_call.prop_map(move |body| fuzz_request("/api/v1", PROTOBUF, body)),
        2 => scheduler.prop_map(move |body| fuzz_request("/api/v1/scheduler", JSON, body)),
        2 => scheduler_binary
            .prop_map(move |body| fuzz_request("/api/v1/scheduler", PROTOBUF, body)),
        2 => other.prop_map(move |(path, body)| fuzz_request(path, JSON, body)),
        3 => (proptest::sample::select(&FORMS[..]), form(agent_id))
            .prop_map(move |(path, body)| fuzz_request(path, FORM, body)),
    ];
    let posts = (bodies, query).prop_map(|(fuzz_request, query)| FuzzRequest {
        path: fuzz_request.path + query,
        ..fuzz_request
    });
    let gets = (proptest::sample::select(paths()), parameters()).prop_map(move |(path, query)| {
        FuzzRequest {
            method: Method::GET,
            ..fuzz_request(&format!("{path}?{query}"), JSON, Vec::new())
        }
    });
    (prop_oneof![5 => posts, 1 => gets], headers()).prop_map(|(mut fuzz_request, headers)| {
        fuzz_request.headers.extend(headers);
        fuzz_request
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_gets_a_response() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8;disk(ads):1000").await;
    let cases = std::env::var("FUZZ_CASES").ok().and_then(|cases| cases.parse().ok());
    let config = Config { cases: cases.unwrap_or(CASES), ..Config::default() };
    let (http, runtime) = (client(), tokio::runtime::Handle::current());
    let (address, agent_id) = (leader.clone(), agent.id.clone());
    let result = tokio::task::spawn_blocking(move || {
        TestRunner::new(config).run(&requests(agent_id.as_str()), |fuzz_request| {
            let mut request = http
                .request(fuzz_request.method, format!("http://{address}{}", fuzz_request.path))
                .body(fuzz_request.body);
            for (name, value) in fuzz_request.headers {
                request = request.header(name, value);
            }
            // Read only the response head, because streams never end.
            let response = runtime.block_on(request.send());
            let status =
                response.map_err(|error| TestCaseError::fail(format!("{error:?}")))?.status();
            let is_expected = status.as_u16() < 500 || [501, 503, 504].contains(&status.as_u16());
            prop_assert!(is_expected, "{status}");
            Ok(())
        })
    });
    result.await.unwrap().unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(get(&leader, "/health").await.unwrap().0, 200);
    assert_eq!(get(&leader, "/slaves").await.unwrap().0, 200);
}
