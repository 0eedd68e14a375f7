//! Tests the calls that drain, deactivate and remove agents, and how such agents appear in reads.

use serde_json::{Value, json};

use crate::support::calls::{HttpResponse, call, reservation, send, volume};
use crate::support::{Agent, Cluster, client, get, json, until, until_some};

const UNKNOWN_AGENT: &str = "No agent found with specified ID";
const CALL_TYPES: [&str; 4] =
    ["MARK_AGENT_GONE", "DRAIN_AGENT", "DEACTIVATE_AGENT", "REACTIVATE_AGENT"];

async fn cluster(flags: &[&str]) -> (Cluster, String, Agent) {
    let cluster = Cluster::start(1, 1, flags).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8;disk(ads):100").await;
    (cluster, leader, agent)
}

fn agent_call(name: &str, id: &str) -> Value {
    json!({"type": name, name.to_lowercase(): {"agent_id": {"value": id}}})
}

fn status_and_text(response: &HttpResponse) -> (u16, &str) {
    (response.status, response.text.as_str())
}

async fn slave(leader: &str) -> Value {
    json(leader, "/slaves").await.unwrap()["slaves"][0].clone()
}

/// Waits until a counter is 1. The leader publishes counters on its next tick.
async fn wait_for_counter(leader: &str, name: &str) {
    until(name, async || metric(leader, name).await == 1.0).await;
}

async fn metric(leader: &str, name: &str) -> f64 {
    json(leader, "/metrics/snapshot").await.unwrap()[name].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn if_empty_keeps_an_agent_with_the_only_copy_of_a_volume() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let id = agent.id.as_str();
    for (name, status) in [("CREATE_VOLUMES", 409), ("DESTROY_VOLUMES", 200)] {
        let body = json!({"agent_id": {"value": id}, "volumes": [volume("ads", "v", 10.0)]});
        let operation = json!({"type": name, name.to_lowercase(): body});
        assert_eq!(call(&leader, "?wait=checkpointed", &operation).await.status / 100, 2, "{name}");
        let response = call(&leader, "?if_empty=true", &agent_call("MARK_AGENT_GONE", id)).await;
        assert_eq!(response.status, status, "{}", response.text);
    }
    assert_eq!(call(&leader, "?if_empty=true", &agent_call("DRAIN_AGENT", id)).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn if_empty_keeps_an_agent_that_is_not_reconciled() {
    let (_cluster, leader, _) = cluster(&[]).await;
    let agent = Agent::register_diverged(&leader, "a2").await;
    let gone = agent_call("MARK_AGENT_GONE", agent.id.as_str());
    let response = call(&leader, "?if_empty=true", &gone).await;
    assert_eq!(response.status, 409, "{}", response.text);
    assert!(response.text.contains("volumes that the masters do not know"), "{}", response.text);
}

/// Like an agent of 0.6.0, that of these tests does not name its release.
#[tokio::test(flavor = "multi_thread")]
async fn an_agent_of_an_earlier_release_is_reported_while_it_is_connected() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let listed = json(&leader, "/api/v1/agents").await.unwrap();
    assert_eq!(listed[0]["release"], "0.6.0 or earlier");
    let report = json(&leader, "/api/v1/diagnostics").await.unwrap();
    assert_eq!(report["outdated_agents"][0]["hostname"], "a1", "{report}");
    let exports = async |line: &str| {
        let metrics = client().get(format!("http://{leader}/metrics")).send().await.unwrap();
        metrics.text().await.unwrap().contains(line)
    };
    assert!(exports(r#"host="a1",version="0.6.0 or earlier"} 1"#).await);
    drop(agent);
    until("no outdated agent", async || exports("\nmaster_agents_outdated 0").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gone_agent_is_unlisted_and_cannot_register() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let id = agent.id.as_str();
    let gone = agent_call("MARK_AGENT_GONE", id);
    let dry_run = call(&leader, "?dry_run=true", &gone).await.json();
    assert_eq!((&dry_run["would_be_accepted"], &dry_run["tasks"]), (&json!(true), &json!(0)));
    assert_eq!(dry_run["changes"][0]["removed"][0]["name"], "cpus");
    assert_eq!(slave(&leader).await["id"], id, "nothing was done");
    for _ in ["first", "again"] {
        let response = call(&leader, "", &gone).await;
        assert_eq!(
            (status_and_text(&response), response.header("content-type")),
            ((200, ""), None)
        );
    }
    let slaves = json(&leader, "/slaves").await.unwrap();
    for list in ["slaves", "recovered_slaves", "unreachable_slaves"] {
        assert_eq!(slaves[list], json!([]), "{list}");
    }
    assert_eq!(json(&leader, "/api/v1/volumes").await.unwrap(), json!([]));
    let retained = json(&leader, "/api/v1/agents?gone=true").await.unwrap();
    assert_eq!((&retained[0]["id"], &retained[0]["presence"]), (&json!(id), &json!("GONE")));
    assert_eq!(
        status_and_text(&call(&leader, "", &reservation(&agent, 1.0)).await),
        (400, UNKNOWN_AGENT)
    );
    wait_for_counter(&leader, "master/slave_removals").await;
    assert_eq!(metric(&leader, "master/cpus_total").await, 0.0);
    let rejection = Agent::try_register_as(&leader, None, "a1", "cpus:8;disk(ads):100").await;
    let rejection = rejection.err().unwrap().message().to_owned();
    assert!(
        rejection.contains("retry: Never") && rejection.contains("end_tasks: true"),
        "{rejection}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_for_unknown_agents_are_rejected() {
    let (_cluster, leader, _agent) = cluster(&[]).await;
    for name in CALL_TYPES {
        let status = if name == "MARK_AGENT_GONE" { 404 } else { 400 };
        for id in ["c-S9", "a/b", ""] {
            let response = call(&leader, "", &agent_call(name, id)).await;
            assert_eq!(status_and_text(&response), (status, UNKNOWN_AGENT), "{name} {id}");
        }
        let dry_run = call(&leader, "?dry_run=true", &agent_call(name, "c-S9")).await.json();
        assert_eq!(dry_run["would_be_accepted"], false);
        assert_eq!(dry_run["failing"][0]["status"], status, "{name}");
        let bare = call(&leader, "", &json!({"type": name})).await;
        let member = name.to_lowercase();
        assert_eq!(bare.status, 400);
        assert!(bare.text.contains(&format!("'{member}' to be present")), "{}", bare.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivated_agent_is_known_and_not_used() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let id = agent.id.as_str();
    let active = call(&leader, "", &agent_call("REACTIVATE_AGENT", id)).await;
    assert_eq!(active.status, 400, "{}", active.text);
    assert!(active.text.contains("not deactivated"), "{}", active.text);
    for _ in ["first", "again"] {
        let response = call(&leader, "", &agent_call("DEACTIVATE_AGENT", id)).await;
        assert_eq!(status_and_text(&response), (200, ""));
    }
    let agent_json = slave(&leader).await;
    assert_eq!((&agent_json["active"], &agent_json["deactivated"]), (&json!(false), &json!(true)));
    assert_eq!(metric(&leader, "master/slaves_connected").await, 1.0);
    assert_eq!(metric(&leader, "master/slaves_active").await, 0.0);
    assert_eq!(metric(&leader, "master/slaves_inactive").await, 1.0);
    let response = call(&leader, "", &json!({"type": "GET_AGENTS"})).await.json();
    let listed = &response["get_agents"]["agents"][0];
    assert_eq!((&listed["active"], &listed["deactivated"]), (&json!(false), &json!(true)));
    let state = json(&leader, "/state").await.unwrap();
    assert_eq!(
        (&state["activated_slaves"], &state["deactivated_slaves"]),
        (&json!(0.0), &json!(1.0)),
    );
    // Operators can still reserve on a deactivated agent.
    assert_eq!(call(&leader, "", &reservation(&agent, 1.0)).await.status, 202);
    assert_eq!(
        status_and_text(&call(&leader, "", &agent_call("REACTIVATE_AGENT", id)).await),
        (200, "")
    );
    assert_eq!(slave(&leader).await["active"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_a_key_is_not_executed_again() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let id = agent.id.as_str();
    let post = async |headers: &[(&str, &str)], body: &Value| {
        let mut request = client().post(format!("http://{leader}/api/v1")).json(body);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        send(request).await
    };
    let (deactivate, reactivate) =
        (agent_call("DEACTIVATE_AGENT", id), agent_call("REACTIVATE_AGENT", id));
    for query in ["", "?dry_run=true"] {
        let request = client().post(format!("http://{leader}/api/v1{query}")).json(&deactivate);
        let response = send(request.header("If-Match", "\"99\"")).await;
        match query {
            "" => assert_eq!(response.status, 412, "{}", response.text),
            _ => assert_eq!(response.json()["failing"][0]["status"], 412),
        }
    }
    assert_eq!(status_and_text(&post(&[("Idempotency-Key", "off")], &deactivate).await), (200, ""));
    for _ in ["first", "again"] {
        assert_eq!(
            status_and_text(&post(&[("Idempotency-Key", "on")], &reactivate).await),
            (200, "")
        );
    }
    assert_eq!(post(&[], &reactivate).await.status, 400, "it is active");
    assert_eq!(status_and_text(&post(&[("Idempotency-Key", "off")], &deactivate).await), (200, ""));
    assert_eq!(slave(&leader).await["active"], true, "the repeat did nothing");
    assert_eq!(post(&[("Idempotency-Key", "off")], &reactivate).await.status, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_without_tasks_is_drained_at_once() {
    let (_cluster, leader, agent) = cluster(&[]).await;
    let id = agent.id.as_str();
    let mut drain = agent_call("DRAIN_AGENT", id);
    drain["drain_agent"]["max_grace_period"] = json!({"seconds": 30});
    assert_eq!(status_and_text(&call(&leader, "", &drain).await), (200, ""));
    let agent_json = until_some("the agent is drained", async || {
        let agent_json = slave(&leader).await;
        (agent_json["drain_info"]["state"] == "DRAINED").then_some(agent_json)
    })
    .await;
    let config =
        json!({"max_grace_period": {"nanoseconds": 30_000_000_000_u64}, "mark_gone": false});
    assert_eq!(agent_json["drain_info"]["config"], config);
    assert!(agent_json["estimated_drain_start_time_seconds"].is_number());
    assert_eq!((&agent_json["active"], &agent_json["deactivated"]), (&json!(false), &json!(true)));
    let response = call(&leader, "", &json!({"type": "GET_AGENTS"})).await.json();
    let listed = &response["get_agents"]["agents"][0];
    assert_eq!(listed["drain_info"], agent_json["drain_info"]);
    assert!(listed["estimated_drain_start_time"]["nanoseconds"].is_number());
    assert_eq!(
        status_and_text(&call(&leader, "", &agent_call("REACTIVATE_AGENT", id)).await),
        (200, "")
    );
    assert_eq!(slave(&leader).await.get("drain_info"), None);
    drain["drain_agent"]["mark_gone"] = json!(true);
    assert_eq!(status_and_text(&call(&leader, "", &drain).await), (200, ""));
    until("the agent is gone", async || {
        let retained = json(&leader, "/api/v1/agents?gone=true").await.unwrap();
        retained[0]["id"] == id
    })
    .await;
    assert_eq!(status_and_text(&call(&leader, "", &drain).await), (400, UNKNOWN_AGENT));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_about_agents_have_permissions_of_their_own() {
    let rule = |key: &str, names: Value| {
        json!([{"principals": {"values": names}, "agents": {"type": "ANY"}},
            {"principals": {"type": "ANY"}, "agents": {"type": "NONE"}}])
        .as_array()
        .map(|rules| (key.to_owned(), json!(rules)))
        .unwrap()
    };
    let acls: serde_json::Map<String, Value> = [
        rule("mark_agents_gone", json!(["undertaker"])),
        rule("drain_agents", json!(["drainer", "undertaker"])),
        rule("deactivate_agents", json!(["switch"])),
        rule("reactivate_agents", json!(["switch"])),
    ]
    .into_iter()
    .collect();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let entries =
        ["drainer", "undertaker", "switch"].map(|name| json!({"principal": name, "secret": name}));
    std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
    let credentials = format!("--credentials={}", file.display());
    let acls = format!("--acls={}", Value::from(acls));
    let flags = [credentials.as_str(), acls.as_str(), "--authenticate-http-readwrite"];
    let (_cluster, leader, agent) = cluster(&flags).await;
    let post = async |principal: &str, query: &str, body: &Value| {
        let request = client().post(format!("http://{leader}/api/v1{query}")).json(body);
        send(request.basic_auth(principal, Some(principal))).await
    };
    let mut drain_and_remove = agent_call("DRAIN_AGENT", agent.id.as_str());
    drain_and_remove["drain_agent"]["mark_gone"] = json!(true);
    for (principal, body) in [
        ("drainer", agent_call("MARK_AGENT_GONE", agent.id.as_str())),
        ("drainer", drain_and_remove.clone()),
        ("drainer", agent_call("DEACTIVATE_AGENT", "c-S9")),
        ("undertaker", agent_call("REACTIVATE_AGENT", "c-S9")),
        ("switch", agent_call("DRAIN_AGENT", agent.id.as_str())),
    ] {
        for query in ["", "?dry_run=true"] {
            let response = post(principal, query, &body).await;
            assert_eq!(response.status, 403, "{principal} {body}: {}", response.text);
            assert!(response.text.contains(&format!("'{principal}' may not")), "{}", response.text);
        }
    }
    let agents = json(&leader, "/api/v1/agents").await.unwrap();
    assert_eq!(agents[0]["activation"], "ACTIVE", "denial leaves no trace");
    assert_eq!(post("undertaker", "?dry_run=true", &drain_and_remove).await.status, 200);
    let plain = agent_call("DRAIN_AGENT", agent.id.as_str());
    assert_eq!(status_and_text(&post("drainer", "", &plain).await), (200, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn v06_resources_of_an_unreachable_agent_stay_listed() {
    let flags = ["--agent-ping-timeout=1s", "--max-agent-ping-timeouts=1"];
    let (_cluster, leader, agent) = cluster(&flags).await;
    let id = agent.id.clone();
    let response = call(&leader, "?wait=checkpointed", &reservation(&agent, 1.0)).await;
    assert_eq!(response.status, 202, "{}", response.text);
    drop(agent);
    let listing = until_some("the agent is unreachable", async || {
        let slaves = json(&leader, "/slaves").await.unwrap();
        (slaves["slaves"] == json!([])).then_some(slaves)
    })
    .await;
    assert_eq!(listing["recovered_slaves"], json!([]));
    let retained = &listing["unreachable_slaves"][0];
    assert_eq!((&retained["id"], &retained["active"]), (&json!(id.as_str()), &json!(false)));
    assert_eq!(retained["reserved_resources"]["ads"]["cpus"], 1.0);
    assert!(retained["unreachable_time"].is_number());
    let listed = json(&leader, "/api/v1/agents").await.unwrap();
    assert_eq!(listed[0]["presence"], "UNREACHABLE");
    let reservations = json(&leader, "/api/v1/reservations").await.unwrap();
    assert_eq!(reservations[0]["agent_state"], "unreachable");
    let state = json(&leader, "/state").await.unwrap();
    assert_eq!((&state["unreachable_slaves"], &state["slaves"]), (&json!(1.0), &json!([])));
    let response = call(&leader, "", &json!({"type": "GET_AGENTS"})).await.json();
    assert_eq!(response["get_agents"]["agents"], json!([]));
    assert_eq!(metric(&leader, "master/slaves_unreachable").await, 1.0);
    wait_for_counter(&leader, "master/slave_unreachable_completed").await;
    wait_for_counter(&leader, "master/slave_removals/reason_unhealthy").await;
    assert_eq!(metric(&leader, "master/disk_total").await, 0.0);
    let prometheus = get(&leader, "/metrics").await.unwrap().1;
    assert!(prometheus.contains("master_agents{state=\"unreachable\"} 1\n"), "{prometheus}");
    let unreserve = json!({"type": "UNRESERVE_RESOURCES", "unreserve_resources": {
        "agent_id": {"value": id.as_str()},
        "resources": [crate::support::calls::reserved_cpus("ads", 1.0)]}});
    assert_eq!(status_and_text(&call(&leader, "", &unreserve).await), (400, UNKNOWN_AGENT));
}
