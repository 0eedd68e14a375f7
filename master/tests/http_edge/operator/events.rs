//! Tests the operator API's SUBSCRIBE: the initial state, events, cursors and authorization.

use proto::mesos::v1::master::Event;
use serde_json::{Value, json};

use crate::scheduler::{self, EventStream};
use crate::support::calls::{HttpResponse, call, reservation, reserved_cpus, send};
use crate::support::{Agent, Cluster, client, get};

pub(crate) fn request(address: &str, query: &str) -> reqwest::RequestBuilder {
    client().post(format!("http://{address}/api/v1{query}")).json(&json!({"type": "SUBSCRIBE"}))
}

/// Returns the next event of one of these kinds, skipping all others.
pub(crate) async fn next(stream: &mut EventStream, kinds: &[&str]) -> Value {
    loop {
        let event = stream.event().await.expect("the stream is open");
        let kind = event["type"].as_str().unwrap();
        assert!(event[kind.to_lowercase()].is_object() || kind == "HEARTBEAT", "{event}");
        if kinds.contains(&kind) {
            return event;
        }
    }
}

pub(crate) async fn watch(address: &str, query: &str) -> reqwest::Response {
    let url = format!("http://{address}/api/v1/events?{query}");
    let response = client().get(url).send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/x-ndjson");
    response
}

/// Returns the first lines of a stream that are changes.
async fn changes(mut stream: reqwest::Response, count: usize) -> Vec<schema::Event> {
    let (mut bytes, mut events) = (Vec::<u8>::new(), Vec::new());
    while events.len() < count {
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
            bytes.extend(stream.chunk().await.unwrap().expect("the stream is open"));
            continue;
        };
        let event: schema::Event = serde_json::from_slice(bytes.drain(..=end).as_slice()).unwrap();
        if event.time.is_some() {
            events.push(event);
        }
    }
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriber_receives_the_state_and_its_changes() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let first = Agent::register(&leader, "a1", "cpus:8").await;
    let mut stream = EventStream::from_request(request(&leader, "")).await;
    assert_eq!(stream.stream_id, None, "only frameworks name their stream");
    let subscribed = stream.event().await.unwrap();
    assert_eq!(subscribed["type"], "SUBSCRIBED");
    let subscribed = &subscribed["subscribed"];
    assert_eq!(subscribed["heartbeat_interval_seconds"], 15.0);
    let state = &subscribed["get_state"];
    let agents = state["get_agents"]["agents"].as_array().unwrap();
    assert_eq!(agents.len(), 1);
    assert_eq!(agents[0]["agent_info"]["id"]["value"], first.id.as_str());
    assert_eq!(state["get_tasks"]["tasks"], json!([]));
    assert_eq!(stream.event().await.unwrap(), json!({"type": "HEARTBEAT"}), "at once");

    let second = Agent::register(&leader, "a2", "cpus:2").await;
    let added = &stream.event().await.unwrap()["agent_added"]["agent"];
    assert_eq!(added["agent_info"]["id"]["value"], second.id.as_str());
    assert_eq!((&added["active"], &added["agent_info"]["hostname"]), (&json!(true), &json!("a2")));

    // Mesos has no event for reservations, so the next event is FRAMEWORK_ADDED.
    assert_eq!(call(&leader, "", &reservation(&first, 1.0)).await.status, 202);
    let info = json!({"failover_timeout": 0});
    let mut framework = EventStream::open(&leader, &scheduler::subscribe(&info)).await;
    let id = framework.subscribed().await;
    let added = &stream.event().await.unwrap()["framework_added"]["framework"];
    assert_eq!(added["framework_info"]["id"]["value"], id.as_str());
    assert_eq!((&added["connected"], &added["active"]), (&json!(true), &json!(true)));

    let short = first.id.as_str().rsplit('-').next().unwrap();
    let path = format!("/api/v1/reservations?agent_id={short}");
    let reservations = crate::support::json(&leader, &path).await.unwrap();
    assert_eq!(reservations[0]["agent_id"], first.id.as_str());
    let agents = crate::support::json(&leader, "/api/v1/agents").await.unwrap();
    assert_eq!(agents[0]["attributes"], json!({"rack": "r1", "level": "3"}));

    let mut lines = watch(&leader, "after=now").await;
    let id = json!({"value": second.id.as_str()});
    let gone = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": id}});
    assert_eq!(call(&leader, "", &gone).await.status, 200);
    let removed = next(&mut stream, &["AGENT_REMOVED"]).await;
    assert_eq!(removed["agent_removed"]["agent_id"], id);
    let mut text = String::new();
    while !(text.contains("AGENT_REMOVED") && text.ends_with('\n')) {
        text.push_str(&String::from_utf8_lossy(&lines.chunk().await.unwrap().unwrap()));
    }
    assert!(text.contains(r#""state":"GONE""#), "{text}");
    let teardown =
        json!({"type": "TEARDOWN", "teardown": {"framework_id": added["framework_info"]["id"]}});
    assert_eq!(call(&leader, "", &teardown).await.status, 200);
    let removed = next(&mut stream, &["FRAMEWORK_REMOVED"]).await;
    let info = &removed["framework_removed"]["framework_info"];
    assert_eq!(info["id"], added["framework_info"]["id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_resumes_from_any_cursor() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let full = "?holdfast_events=true";
    let mut stream = EventStream::from_request(request(&leader, full)).await;
    let subscribed = stream.event().await.unwrap();
    let first_cursor = subscribed["place"].as_str().unwrap().to_owned();
    assert_eq!(stream.event().await.unwrap()["type"], "HEARTBEAT");
    assert_eq!(call(&leader, "?wait=checkpointed", &reservation(&agent, 1.0)).await.status, 202);
    let limit = json!({"type": "UPDATE_QUOTA", "update_quota": {"force": true,
        "quota_configs": [{"role": "ads", "limits": {"cpus": {"value": 4}}}]}});
    assert_eq!(call(&leader, "", &limit).await.status, 200);

    let mut events = Vec::new();
    while events.last().is_none_or(|last: &Value| last["type"] != "QUOTA_UPDATED") {
        events.push(stream.event().await.unwrap());
    }
    let kinds: Vec<&str> = events.iter().map(|event| event["type"].as_str().unwrap()).collect();
    let expected = ["OPERATION_UPDATED", "RESERVATION_UPDATED", "OPERATION_UPDATED"];
    assert_eq!(kinds, [&expected[..], &["QUOTA_UPDATED"]].concat());
    let state = |event: &Value| {
        event["operation_updated"]["operation"]["latest_status"]["state"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(state(&events[0]), "OPERATION_PENDING");
    assert_eq!(state(&events[2]), "OPERATION_FINISHED");
    let reserved = &events[1]["reservation_updated"];
    assert_eq!(reserved["agent_id"]["value"], agent.id.as_str());
    assert_eq!(reserved["removed"][0]["scalar"]["value"], 1.0);
    assert_eq!(reserved["added"][0]["reservations"][0]["role"], "ads");
    let quota = &events[3]["quota_updated"];
    assert_eq!(quota["config"]["limits"]["cpus"]["value"], 4.0);

    // Resuming from the start, or after any event, replays exactly the remaining events.
    let cursors = events.iter().map(|event| event["place"].as_str().unwrap().to_owned());
    for (received, cursor) in
        std::iter::once(first_cursor).chain(cursors).take(events.len()).enumerate()
    {
        let query = format!("{full}&after={cursor}");
        let mut resumed = EventStream::from_request(request(&leader, &query)).await;
        let subscribed = resumed.event().await.unwrap();
        assert_eq!(subscribed["place"], cursor.as_str());
        assert!(subscribed["subscribed"]["get_state"].is_null(), "the client has it");
        for event in &events[received..] {
            assert_eq!(next(&mut resumed, &kinds).await, *event, "after {cursor}");
        }
        let resumed = watch(&leader, &format!("after={cursor}")).await;
        let lines = changes(resumed, events.len() - received).await;
        for (line, event) in lines.iter().zip(&events[received..]) {
            assert_eq!(json!([line.kind, line.cursor]), json!([event["type"], event["place"]]));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_cursors_and_parameters_are_rejected() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let subscribe_with =
        async |query: &str| -> HttpResponse { send(request(&leader, query)).await };
    for (query, status, text) in [
        ("?holdfast_events=true&after=999999", 410, "subscribe without 'after'"),
        ("?holdfast_events=true&after=x", 400, "Malformed 'after'"),
        ("?holdfast_events=maybe", 400, "Expecting 'holdfast_events'"),
        ("?after=3", 400, "holdfast_events=true"),
    ] {
        let reply = subscribe_with(query).await;
        assert_eq!(reply.status, status, "{query}: {}", reply.text);
        assert!(reply.text.contains(text), "{query}: {}", reply.text);
    }
    for (query, status, text) in [
        ("after=999999", 410, "outside the retained events"),
        ("after=1-h00000000", 410, "before the masters were restored"),
        ("after=x", 400, "Malformed 'after'"),
        ("heartbeat=1ms", 400, "1ms is outside 50ms to 15s"),
        ("cursor=3", 400, "Unknown parameter 'cursor'"),
        ("timeout=1ms", 200, r#"{"type":"SUBSCRIBED","cursor":""#),
    ] {
        let reply = send(client().get(format!("http://{leader}/api/v1/events?{query}"))).await;
        assert!(reply.status == status && reply.text.contains(text), "{query}: {}", reply.text);
    }
    let refused = send(request(&leader, "").header("Accept", "text/html")).await;
    assert_eq!(refused.status, 406);
    assert_eq!(get(&leader, "/api/v1").await.unwrap().0, 405);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_supports_protobuf() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let binary = "application/x-protobuf";
    let mut response = request(&leader, "").header("Accept", binary).send().await.unwrap();
    assert_eq!(response.headers()["content-type"], binary);
    let mut decoder = proto::recordio::Decoder::new(1 << 20);
    let mut events: Vec<Event> = Vec::new();
    while events.len() < 2 {
        let bytes = response.chunk().await.unwrap().expect("a stream");
        let records = decoder.push(&bytes).unwrap();
        events.extend(records.iter().map(|record| proto::json::decode_binary(record).unwrap()));
    }
    assert!(events[0].subscribed.as_ref().unwrap().get_state.is_some());
    assert_eq!(events[1].r#type, Some(9), "a heartbeat");
}

/// A subscriber receives no events about roles that it may not view.
#[tokio::test(flavor = "multi_thread")]
async fn acls_filter_events() {
    let acls = r#"--acls={"view_roles": [
        {"principals": {"type": "ANY"}, "roles": {"values": ["ads"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]}"#;
    let cluster = Cluster::start(1, 1, &[acls]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let mut stream = EventStream::from_request(request(&leader, "?holdfast_events=true")).await;
    let lines = watch(&leader, "heartbeat=50ms").await;
    for role in ["secret", "ads"] {
        let reserve = json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
            "agent_id": {"value": agent.id.as_str()}, "resources": [reserved_cpus(role, 1.0)]}});
        assert_eq!(call(&leader, "", &reserve).await.status, 202);
    }
    let event = next(&mut stream, &["RESERVATION_UPDATED"]).await;
    assert!(!event.to_string().contains("secret"), "{event}");
    let [accepted, reserved] = <[_; 2]>::try_from(changes(lines, 2).await).unwrap();
    assert_eq!(
        json!([accepted.operation, accepted.state]),
        json!(["RESERVE", "OPERATION_PENDING"])
    );
    assert_eq!(json!([reserved.role, reserved.agent_id]), json!(["ads", agent.id.as_str()]));
    assert_eq!(json!(reserved.operation_id), event["reservation_updated"]["operation_id"]["value"]);
    assert_eq!(
        (reserved.removed[0].reservations.len(), reserved.added[0].reservations.len()),
        (0, 1)
    );
}

/// A subscriber beyond the limit evicts the oldest one.
#[tokio::test(flavor = "multi_thread")]
async fn oldest_subscriber_is_evicted() {
    let flag = "--max-operator-event-stream-subscribers=2";
    let cluster = Cluster::start(1, 1, &[flag]).await;
    let leader = cluster.leader().await;
    let mut streams = Vec::new();
    for _ in 0..3 {
        let mut stream = EventStream::from_request(request(&leader, "")).await;
        assert_eq!(stream.event().await.unwrap()["type"], "SUBSCRIBED");
        streams.push(stream);
    }
    let mut oldest = streams.remove(0);
    while let Some(event) = oldest.event().await {
        assert_eq!(event["type"], "HEARTBEAT");
    }
    let _agent = Agent::register(&leader, "a1", "cpus:8").await;
    for stream in &mut streams {
        next(stream, &["AGENT_ADDED"]).await;
    }
}
