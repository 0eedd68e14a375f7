//! Tests a volume's uid, its record, the confirmation of its loss, and the events of all these.

use serde_json::{Value, json};

use crate::operator::events;
use crate::scheduler::EventStream;
use crate::security::authz::secured_cluster;
use crate::support::calls::{HttpResponse, call, send, volume};
use crate::support::{Agent, Cluster, client, get, json};

const OTHER_UID: &str = "0123456789abcdef";

fn operation(kind: &str, agent: &Agent) -> Value {
    let body = json!({"agent_id": {"value": agent.id.as_str()},
        "volumes": [volume("ads", "v1", 50.0)]});
    json!({"type": kind, kind.to_lowercase(): body})
}

fn mark_gone(agent: &Agent) -> Value {
    let body = json!({"agent_id": {"value": agent.id.as_str()}});
    json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": body})
}

/// Creates the volume `ads/v1`, and returns its uid.
async fn create(leader: &str, agent: &Agent) -> String {
    let created = call(leader, "?wait=checkpointed", &operation("CREATE_VOLUMES", agent)).await;
    assert_eq!(created.status, 202, "{}", created.text);
    let listed = json(leader, &format!("/api/v1/volumes?agent_id={}", agent.id)).await.unwrap();
    listed[0]["uid"].as_str().unwrap().to_owned()
}

async fn record(leader: &str, query: &str) -> HttpResponse {
    send(client().get(format!("http://{leader}/api/v1/volumes/record?{query}"))).await
}

fn post(leader: &str, path: &str, body: &Value) -> reqwest::RequestBuilder {
    client().post(format!("http://{leader}/api/v1/volumes/{path}")).json(body)
}

fn note(agent: &Agent, uid: &str) -> Value {
    json!({"agent_id": agent.id.as_str(), "role": "ads", "id": "v1", "uid": uid})
}

/// Returns the type, state or cause, and uid of each event about volumes since a cursor, once one
/// of the type `last` has arrived.
async fn volume_events(leader: &str, after: &str, last: &str) -> Vec<Value> {
    let mut stream = events::watch(leader, &format!("after={after}")).await;
    let (mut bytes, mut found) = (Vec::<u8>::new(), Vec::<Value>::new());
    while found.last().is_none_or(|it| it[0] != last) {
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
            bytes.extend(stream.chunk().await.unwrap().expect("the stream is open"));
            continue;
        };
        let event: Value = serde_json::from_slice(bytes.drain(..=end).as_slice()).unwrap();
        if event["volumes"] == json!(["v1"]) {
            assert_eq!(event["uids"]["ads/v1"], event["uid"], "{event}");
            let detail = event.get("state").unwrap_or(&event["cause"]);
            found.push(json!([event["type"], detail, event["uid"]]));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn each_volume_of_a_name_has_its_own_uid() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "disk(ads):100").await;
    let first = create(&leader, &agent).await;
    assert!(first.len() == 16 && first.bytes().all(|it| it.is_ascii_hexdigit()), "{first}");
    call(&leader, "?wait=checkpointed", &operation("DESTROY_VOLUMES", &agent)).await;
    let events = volume_events(&leader, "0", "VOLUME_COPY_UPDATED").await;
    let uid = create(&leader, &agent).await;
    assert_ne!(uid, first);
    let updated = json!(["VOLUME_UPDATED", null, first]);
    let destroyed = json!(["VOLUME_COPY_UPDATED", "destroyed", first]);
    assert_eq!(events, [updated.clone(), updated, destroyed]);
    assert_eq!(volume_events(&leader, "0", "VOLUME_COPY_UPDATED").await, events, "read later");

    for (wanted, count) in [(&uid, 1), (&first, 0)] {
        let listed = json(&leader, &format!("/api/v1/volumes?uid={wanted}")).await.unwrap();
        let found = json(&leader, &format!("/api/v1/search/volumes?uid={wanted}")).await.unwrap();
        assert_eq!((listed.as_array().unwrap().len(), &found["total"]), (count, &json!(count)));
    }
    let expected = json!({"uid": uid, "role": "ads", "id": "v1", "user": null, "loss": null,
        "saved_at": null, "copies": [{"agent_id": agent.id.as_str(), "hostname": "a1",
            "state": "current", "unavailable": false, "awaits_import": false,
            "replaced_at": null}]});
    for query in ["id=v1", "role=ads&id=v1", &format!("uid={uid}")] {
        assert_eq!(record(&leader, query).await.json(), expected, "{query}");
    }
    for (query, status) in [
        ("role=web&id=v1", 404),
        ("id=v1&lost=true", 404),
        (&format!("uid={first}"), 404),
        ("role=ads", 400),
        ("uid=1", 400),
        ("id=v1&size=50", 400),
    ] {
        assert_eq!(record(&leader, query).await.status, status, "{query}");
    }

    let second = Agent::register(&leader, "a2", "disk(ads):100").await;
    let twin = create(&leader, &second).await;
    let both = record(&leader, "role=ads&id=v1").await;
    assert!(
        both.status == 409 && both.text.contains(&uid) && both.text.contains(&twin),
        "{both:?}"
    );
    assert_eq!(record(&leader, &format!("id=v1&agent_id={}", second.id)).await.json()["uid"], twin);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_volume_keeps_its_record_until_it_is_forgotten() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "disk(ads):100").await;
    let uid = create(&leader, &agent).await;
    let by_uid = format!("uid={uid}");
    let stale = send(post(&leader, "note-backup", &note(&agent, OTHER_UID))).await;
    assert!(matches!(stale.status, 400 | 409), "{stale:?}");
    assert_eq!(
        send(post(&leader, "note-backup?dry_run=true", &note(&agent, &uid))).await.status,
        200
    );
    assert_eq!(record(&leader, &by_uid).await.json()["saved_at"], Value::Null);
    assert_eq!(send(post(&leader, "note-backup", &note(&agent, &uid))).await.status, 200);
    let saved_at = record(&leader, &by_uid).await.json()["saved_at"].as_f64().unwrap();

    let mut stream =
        EventStream::from_request(events::request(&leader, "?holdfast_events=true")).await;
    let cursor = stream.event().await.unwrap()["place"].as_str().unwrap().to_owned();
    assert_eq!(call(&leader, "", &mark_gone(&agent)).await.status, 200);
    let lost = record(&leader, "role=ads&id=v1&lost=true").await.json();
    assert_eq!((&lost["uid"], &lost["saved_at"]), (&json!(uid), &json!(saved_at)));
    assert_eq!(lost["loss"]["agent_id"], agent.id.as_str());
    assert_eq!((&lost["loss"]["cause"], &lost["copies"]), (&json!("agent_gone"), &json!([])));

    let forget = |path, uid: &str| send(post(&leader, path, &json!({"uid": uid})));
    assert_eq!(forget("forget?dry_run=true", &uid).await.json()["would_be_accepted"], true);
    assert_eq!(forget("forget", OTHER_UID).await.status, 200);
    assert_eq!(forget("forget", "ads/v1").await.status, 400);
    assert_eq!(record(&leader, &by_uid).await.json(), lost);
    for _ in 0..2 {
        assert_eq!(forget("forget", &uid).await.status, 200);
        assert_eq!(record(&leader, &by_uid).await.status, 404);
    }

    let lines = volume_events(&leader, &cursor, "VOLUME_LOSS_CLEARED").await;
    assert!(lines.iter().all(|it| it[2] == uid), "{lines:?}");
    for kind in ["VOLUME_LOSS_RECORDED", "VOLUME_LOSS_CLEARED"] {
        assert!(lines.contains(&json!([kind, "agent_gone", uid])), "{lines:?}");
        let message = events::next(&mut stream, &[kind]).await;
        assert_eq!(message["uids"], json!([{"role": "ads", "id": "v1", "uid": uid}]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_needs_the_permissions_of_its_volume() {
    let acls = json!({
        "view_roles": [{"principals": {"values": ["other"]}, "roles": {"type": "NONE"}}],
        "export_volumes": [{"principals": {"values": ["other"]}, "roles": {"type": "NONE"}}],
        "destroy_volumes": [
            {"principals": {"values": ["other"]}, "creator_principals": {"values": ["other"]}},
            {"principals": {"values": ["other"]}, "creator_principals": {"type": "NONE"}}]});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let entries = ["ops", "other"].map(|name| json!({"principal": name, "secret": name}));
    std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
    let flags = [format!("--credentials={}", file.display()), format!("--acls={acls}")];
    let cluster =
        Cluster::start(1, 1, &[&flags[0], &flags[1], "--authenticate-http-readwrite"]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "disk(ads):100").await;
    let send_as =
        |name: &str, request: reqwest::RequestBuilder| send(request.basic_auth(name, Some(name)));
    let call = |body: Value| client().post(format!("http://{leader}/api/v1")).json(&body);
    assert_eq!(send_as("ops", call(operation("CREATE_VOLUMES", &agent))).await.status, 202);
    let uid = record(&leader, "id=v1").await.json()["uid"].as_str().unwrap().to_owned();
    for (name, status) in [("other", 403), ("ops", 200)] {
        let request = post(&leader, "note-backup", &note(&agent, &uid));
        assert_eq!(send_as(name, request).await.status, status, "{name}");
    }
    assert_eq!(send_as("ops", call(mark_gone(&agent))).await.status, 200);
    for (name, status, read) in [("other", 403, 200), ("ops", 200, 404)] {
        let request = post(&leader, "forget", &json!({"uid": uid}));
        assert_eq!(send_as(name, request).await.status, status, "{name}");
        assert_eq!(record(&leader, "id=v1").await.status, read, "{name}");
    }

    // The last agent's event follows all those of the volume.
    let last = Agent::register(&leader, "a2", "cpus:1").await;
    for (name, is_visible) in [("other", false), ("ops", true)] {
        let request = client().get(format!("http://{leader}/api/v1/events?after=0"));
        let mut stream = request.basic_auth(name, Some(name)).send().await.unwrap();
        let mut text = String::new();
        while !text.contains(last.id.as_str()) {
            text += std::str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
        }
        assert_eq!(text.contains(&uid), is_visible, "{name}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_of_a_hidden_role_is_not_found() {
    let (_cluster, leader, agent) = secured_cluster().await;
    for body in [operation("CREATE_VOLUMES", &agent), mark_gone(&agent)] {
        let request = client().post(format!("http://{leader}/api/v1")).json(&body);
        assert!(send(request.basic_auth("ops", Some("ops"))).await.status < 300);
        assert_eq!(get(&leader, "/api/v1/volumes/record?id=v1").await.unwrap().0, 404);
    }
}
