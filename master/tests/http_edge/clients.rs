//! Tests details that existing Mesos clients depend on: names and versions in responses, status
//! codes, calls through a follower, and reposting listed resources.

use serde_json::{Value, json};

use crate::scheduler::{EventStream, scheduler_call, subscribe};
use crate::support::calls::{call, form, send};
use crate::support::{self, Agent, Cluster, get, until};

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_compatible_with_old_clients() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let _agent = Agent::register(&leader, "a1", "cpus:4").await;
    let read = async |kind: &str| {
        let response = call(&leader, "", &json!({"type": kind})).await;
        assert_eq!(response.status, 200, "{kind}: {}", response.text);
        response.json()
    };
    // mesos-go rejects a response that contains an unknown enum name.
    let agents = read("GET_AGENTS").await;
    let known = ["MULTI_ROLE", "HIERARCHICAL_ROLE", "RESERVATION_REFINEMENT"];
    let expected = known.map(|name| json!({"type": name}));
    assert_eq!(agents["get_agents"]["agents"][0]["capabilities"], json!(expected));

    // pymesos splits the version at its dots and parses each part as an integer.
    let version = read("GET_VERSION").await;
    let version = &version["get_version"]["version_info"];
    assert_eq!(version["version"], "1.11.0");
    assert_eq!(version["holdfast_version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(read("GET_LOGGING_LEVEL").await["get_logging_level"], json!({"level": 0}));
    let metrics = read("GET_METRICS").await;
    let elected = json!({"name": "master/elected", "value": 1.0});
    assert!(metrics["get_metrics"]["metrics"].as_array().unwrap().contains(&elected));
}

/// Clients connect to the address in SUBSCRIBED, and different clients read different fields.
#[tokio::test(flavor = "multi_thread")]
async fn master_info_has_all_address_fields() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let mut stream = EventStream::open(&leader, &subscribe(&json!({}))).await;
    let subscribed = stream.event().await.unwrap();
    let mut info = subscribed["subscribed"]["master_info"].clone();
    let response = call(&leader, "", &json!({"type": "GET_MASTER"})).await.json();
    assert_eq!(response["get_master"]["master_info"], info);

    let port: u16 = leader.rsplit(':').next().unwrap().parse().unwrap();
    assert!(info["id"].take().as_str().unwrap().ends_with("-M1"));
    info["capabilities"].take();
    let expected = json!({"id": null, "ip": 16_777_343, "port": port, "hostname": "127.0.0.1",
        "pid": format!("master@{leader}"), "version": "1.11.0", "capabilities": null,
        "address": {"hostname": "127.0.0.1", "ip": "127.0.0.1", "port": port}});
    assert_eq!(info, expected);
}

/// pymesos adds capabilities on its own, and future clients may send unknown ones.
#[tokio::test(flavor = "multi_thread")]
async fn unknown_capabilities_are_ignored() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let kinds = ["MULTI_ROLE", "GPU_RESOURCES", "FROM_THE_FUTURE"];
    let capabilities = kinds.map(|kind| json!({"type": kind}));
    let info = json!({"capabilities": capabilities});
    EventStream::open(&leader, &subscribe(&info)).await.subscribed().await;
}

/// mesos-framework treats any other status as a failure.
#[tokio::test(flavor = "multi_thread")]
async fn every_call_of_a_framework_is_answered_202() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let mut stream = EventStream::open(&leader, &subscribe(&json!({}))).await;
    let id = stream.subscribed().await;
    let stream_id = stream.stream_id.clone().unwrap();
    let (any_id, uuid) = (json!({"value": "x"}), "AAAAAAAAAAAAAAAAAAAAAA==");
    let no_offers = json!({"offer_ids": []});
    let no_inverse_offers = json!({"inverse_offer_ids": []});
    for (kind, body) in [
        ("ACCEPT", no_offers.clone()),
        ("DECLINE", no_offers),
        ("ACCEPT_INVERSE_OFFERS", no_inverse_offers.clone()),
        ("DECLINE_INVERSE_OFFERS", no_inverse_offers),
        ("REVIVE", json!({"roles": ["ads"]})),
        ("SUPPRESS", json!({"roles": ["ads"]})),
        ("KILL", json!({"task_id": any_id})),
        ("SHUTDOWN", json!({"executor_id": any_id, "agent_id": any_id})),
        ("ACKNOWLEDGE", json!({"agent_id": any_id, "task_id": any_id, "uuid": uuid})),
        (
            "ACKNOWLEDGE_OPERATION_STATUS",
            json!({"agent_id": any_id, "operation_id": any_id, "uuid": uuid}),
        ),
        ("RECONCILE", json!({"tasks": []})),
        ("RECONCILE_OPERATIONS", json!({"operations": []})),
        ("MESSAGE", json!({"agent_id": any_id, "executor_id": any_id, "data": "aGk="})),
        ("REQUEST", json!({"requests": []})),
        ("TEARDOWN", Value::Null),
    ] {
        let call = json!({"type": kind, kind.to_lowercase(): body});
        let response = scheduler_call(&leader, &id, &stream_id, call).await;
        assert_eq!((response.status, response.text.as_str()), (202, ""), "{kind}");
    }
}

/// Libraries that follow redirects automatically send every call to the same follower.
#[tokio::test(flavor = "multi_thread")]
async fn a_framework_may_stay_at_a_follower() {
    let cluster = Cluster::start(3, 3, &[]).await;
    let leader = cluster.leader().await;
    let follower = cluster.addresses.iter().find(|address| **address != leader).unwrap();
    until("it knows the leader", async || get(follower, "/slaves").await.unwrap().0 == 307).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = || client.post(format!("http://{follower}/api/v1/scheduler"));
    let mut stream = EventStream::from_request(request().json(&subscribe(&json!({})))).await;
    let id = stream.subscribed().await;
    let stream_id = stream.stream_id.clone().unwrap();
    for kind in ["REVIVE", "TEARDOWN"] {
        let call = json!({"type": kind, "framework_id": {"value": id}});
        let response = send(request().header("Mesos-Stream-Id", &stream_id).json(&call)).await;
        assert_eq!(response.status, 202, "{kind}: {}", response.text);
    }
    while stream.event().await.is_some() {}
    let frameworks = support::json(&leader, "/master/frameworks").await.unwrap();
    assert_eq!(frameworks["completed_frameworks"][0]["id"], id.as_str());
}

/// dcos-shakedown cleans up by posting what it reads, which has both the legacy and the current
/// reservation fields.
#[tokio::test(flavor = "multi_thread")]
async fn resources_from_slaves_can_be_posted_back() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4;disk:100").await;
    let post = async |path: &str, list: &str, resources: &Value| {
        let resources = resources.to_string();
        let fields = [("slaveId", agent.id.as_str()), (list, resources.as_str())];
        let response = form(&leader, path, &fields).await;
        assert_eq!(response.status, 202, "{path}: {}", response.text);
    };
    let reservations = async || {
        let slaves = support::json(&leader, "/slaves").await.unwrap();
        slaves["slaves"][0]["reserved_resources_full"].clone()
    };
    let disk = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 64}, "role": "s",
        "reservation": {}});
    let mut volume = disk.clone();
    volume["disk"] = json!({"persistence": {"id": "v"},
        "volume": {"container_path": "data", "mode": "RW"}});
    post("/reserve", "resources", &json!([disk])).await;
    post("/create-volumes", "volumes", &json!([volume])).await;

    let listed = reservations().await["s"].clone();
    for key in ["role", "reservation", "reservations", "disk"] {
        assert!(listed[0][key] != Value::Null, "{key}: {listed}");
    }
    post("/destroy-volumes", "volumes", &listed).await;
    post("/unreserve", "resources", &reservations().await["s"]).await;
    assert_eq!(reservations().await, json!({}));
}
