//! Tests reads of roles, reservations, volumes and metrics.

use serde_json::{Value, json};

use crate::support::calls::{call, reserved_cpus, send, volume};
use crate::support::{Agent, Cluster, client, get, json, until};

async fn cluster() -> (Cluster, String, Agent) {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let resources = "cpus:8;mem:100;disk(ads):1000;gpus(eng/db/x):2";
    let agent = Agent::register(&leader, "a1", resources).await;
    let id = json!({"value": agent.id.as_str()});
    let reserve = json!({"type": "RESERVE_RESOURCES", "reserve_resources":
        {"agent_id": id, "resources": [reserved_cpus("web", 1.5)]}});
    let create = json!({"type": "CREATE_VOLUMES", "create_volumes":
        {"agent_id": id, "volumes": [volume("ads", "v1", 100.0)]}});
    for body in [reserve, create] {
        let response = call(&leader, "?wait=checkpointed", &body).await;
        assert_eq!(response.status, 202, "{}", response.text);
    }
    (cluster, leader, agent)
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|role| role["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn u01_roles_that_exist_only_by_reservations_are_listed() {
    let (_cluster, leader, _agent) = cluster().await;
    let roles = json(&leader, "/roles").await.unwrap();
    let expected = ["ads", "eng", "eng/db", "eng/db/x", "web"];
    assert_eq!(names(&roles["roles"]), expected);
    let response = call(&leader, "", &json!({"type": "GET_ROLES"})).await.json();
    assert_eq!(names(&response["get_roles"]["roles"]), expected);
    assert_eq!(response["get_roles"]["roles"][0], json!({"name": "ads", "weight": 1.0}));
    let eng = &roles["roles"][1];
    assert_eq!(eng["reserved"], json!({"gpus": 2.0}));
    assert_eq!(eng["quota"]["consumed"], json!({"gpus": 2.0}));
    assert_eq!(roles["roles"][4]["reserved"], json!({"cpus": 1.5}));
}

#[tokio::test(flavor = "multi_thread")]
async fn whitelist_determines_the_listed_roles() {
    let cluster = Cluster::start(1, 1, &["--roles=a/b,c"]).await;
    let leader = cluster.leader().await;
    let _agent = Agent::register(&leader, "a1", "disk(ads):5").await;
    let roles = json(&leader, "/roles").await.unwrap();
    assert_eq!(names(&roles["roles"]), ["*", "a", "a/b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reservations_and_volumes_have_stable_ids() {
    let (_cluster, leader, agent) = cluster().await;
    let id = agent.id.as_str();
    let all = json(&leader, "/api/v1/reservations").await.unwrap();
    let ads = all.as_array().unwrap().iter().find(|entry| entry["role"] == "ads").unwrap();
    assert_eq!(ads["type"], "STATIC");
    assert_eq!(ads["quantities"], json!({"disk": 1000.0}));
    assert_eq!(ads["confirmed"], true);
    assert_eq!(ads["volumes"], json!([format!("{id}/ads/v1")]));
    let web = json(&leader, "/api/v1/reservations?role=web").await.unwrap();
    assert_eq!(web.as_array().unwrap().len(), 1);
    assert_eq!((&web[0]["principal"], &web[0]["agent_id"]), (&json!("ops"), &json!(id)));
    let reservation_id = web[0]["reservation_id"].as_str().unwrap().to_owned();

    let reserve_more = json!({"type": "RESERVE_RESOURCES", "reserve_resources":
        {"agent_id": {"value": id}, "resources": [reserved_cpus("web", 1.0)]}});
    assert_eq!(call(&leader, "", &reserve_more).await.status, 202);
    let web = json(&leader, "/api/v1/reservations?role=web").await.unwrap();
    assert_eq!(web[0]["reservation_id"], reservation_id.as_str(), "one reservation grows");
    assert_eq!(web[0]["quantities"], json!({"cpus": 2.5}));

    let volumes = json(&leader, "/api/v1/volumes").await.unwrap();
    let volume = &volumes[0];
    assert_eq!(volume["volume"], format!("{id}/ads/v1"));
    assert_eq!(volume["reservation_id"], ads["reservation_id"]);
    assert_eq!((&volume["size"], &volume["creator"]), (&json!(100.0), &json!("ops")));
    assert_eq!((&volume["disk_type"], &volume["unavailable"]), (&json!("ROOT"), &json!(false)));
    assert_eq!(json(&leader, "/api/v1/volumes?agent_id=x").await.unwrap(), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn u04_metrics_agree_with_the_state() {
    let (_cluster, leader, agent) = cluster().await;
    let refused = json!({"type": "RESERVE_RESOURCES", "reserve_resources":
        {"agent_id": {"value": agent.id.as_str()}, "resources": [reserved_cpus("web", 99.0)]}});
    assert_eq!(call(&leader, "", &refused).await.status, 409);
    let (status, text) = get(&leader, "/metrics").await.unwrap();
    assert_eq!(status, 200);
    for line in [
        "master_resources_reserved{resource=\"cpus\"} 1.5\n",
        "master_resources_reserved{resource=\"disk\"} 1000\n",
        "master_volumes 1\n",
        "master_volumes_disk_megabytes 100\n",
        "master_operations_accepted_total{operation=\"reserve\"} 1\n",
        "master_operations_accepted_total{operation=\"create\"} 1\n",
        "master_operations_on_record{state=\"finished\"} 2\n",
        "master_http_refusals_total{reason=\"conflict\"} 1\n",
    ] {
        assert!(text.contains(line), "{line}{text}");
    }
    let snapshot = json(&leader, "/metrics/snapshot").await.unwrap();
    assert_eq!(snapshot["master/gpus_total"], 2.0);
    // The leader publishes its counters asynchronously.
    until("both operations are counted", async || {
        let snapshot = json(&leader, "/metrics/snapshot").await.unwrap();
        snapshot["master/operations/finished"] == 2.0
            && snapshot["master/operations/create/finished"] == 1.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_summarizes_the_cluster() {
    let (_cluster, leader, agent) = cluster().await;
    let overview = json(&leader, "/api/v1/overview").await.unwrap();
    assert_eq!(overview["members"][0]["leader"], true, "{overview:#}");
    let agents = json!({"active": 1, "deactivated": 0, "away": 0, "unreachable": 0});
    assert_eq!(overview["agents"], agents);
    assert_eq!(overview["roles_all"], 3);
    assert_eq!(overview["roles"][0], json!({"role": "ads", "reserved": {"disk": 1000.0}}));
    assert_eq!(overview["roles"][1], json!({"role": "web", "reserved": {"cpus": 1.5}}));
    let created = format!("CREATE OPERATION_FINISHED on {}", agent.id.as_str());
    for (kind, detail) in [("AGENT_ADDED", "a1"), ("OPERATION_UPDATED", created.as_str())] {
        let mut events = overview["events"].as_array().unwrap().iter();
        let is_listed = events.any(|event| event["type"] == kind && event["detail"] == detail);
        assert!(is_listed, "{kind} {detail}: {overview:#}");
    }
}

/// Lists can be paged, and filtered by field and label.
#[tokio::test(flavor = "multi_thread")]
async fn lists_are_selected_and_paged() {
    let (_cluster, leader, agent) = cluster().await;
    let mut labelled = reserved_cpus("web", 0.5);
    labelled["reservations"][0]["labels"] =
        json!({"labels": [{"key": "env", "value": "prod"}, {"key": "team"}]});
    let reserve = json!({"type": "RESERVE_RESOURCES", "reserve_resources":
        {"agent_id": {"value": agent.id.as_str()}, "resources": [labelled]}});
    assert_eq!(call(&leader, "", &reserve).await.status, 202);

    let ids = |list: &Value| -> Vec<String> {
        let entries = list.as_array().unwrap().iter();
        entries.map(|entry| entry["reservation_id"].as_str().unwrap().to_owned()).collect()
    };
    let all = ids(&json(&leader, "/api/v1/reservations").await.unwrap());
    assert_eq!(all.len(), 4);
    let mut paged = Vec::new();
    let mut next = Some("/api/v1/reservations?limit=3".to_owned());
    while let Some(path) = next {
        let response = send(client().get(format!("http://{leader}{path}"))).await;
        paged.extend(ids(&response.json()));
        next = response.header("link").map(|link| {
            let path = link.strip_prefix('<').and_then(|rest| rest.split_once('>')).unwrap();
            assert_eq!(path.1, "; rel=\"next\"");
            path.0.to_owned()
        });
        assert!(paged.len() <= all.len(), "{paged:?}");
    }
    assert_eq!(paged, all);

    for (query, expected) in [
        ("label=env=prod", 1),
        ("label=team,env", 1),
        ("label=env=test", 0),
        ("role=web&principal=ops", 2),
        ("type=STATIC&confirmed=true", 2),
        ("agent_id=x", 0),
    ] {
        let found = json(&leader, &format!("/api/v1/reservations?{query}")).await.unwrap();
        assert_eq!(found.as_array().unwrap().len(), expected, "{query}: {found}");
    }
    for wrong in ["rol=web", "limit=0", "limit=x", "after=x"] {
        for list in ["reservations", "volumes", "agents", "operations"] {
            let (status, text) = get(&leader, &format!("/api/v1/{list}?{wrong}")).await.unwrap();
            assert_eq!(status, 400, "{list} {wrong}: {text}");
        }
    }
    let operations = json(&leader, "/api/v1/operations?type=RESERVE&limit=1").await.unwrap();
    assert_eq!(operations.as_array().unwrap().len(), 1);
    let agents = json(&leader, "/api/v1/agents?connected=true&hostname=a1").await.unwrap();
    assert_eq!(agents.as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_parameter_is_ignored() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    for list in ["reservations?label=a&label=b", "purges?x=1", "purges?limit=0"] {
        assert_eq!(get(&leader, &format!("/api/v1/{list}")).await.unwrap().0, 400, "{list}");
    }
    for path in ["/quota", "/maintenance/schedule", "/maintenance/status"] {
        assert_eq!(get(&leader, &format!("{path}?jsonp=f")).await.unwrap().1, "f({});", "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn get_metrics_hides_roles_if_the_endpoint_is_forbidden() {
    let closed = r#"{"get_endpoints":[{"principals":{"type":"ANY"},"paths":{"type":"NONE"}}]}"#;
    let quota = json!({"type": "UPDATE_QUOTA", "update_quota": {"force": true,
        "quota_configs": [{"role": "hush", "limits": {"cpus": {"value": 3}}}]}});
    for (acls, is_visible) in [("{}", true), (closed, false)] {
        let cluster = Cluster::start(1, 1, &[&format!("--acls={acls}")]).await;
        let leader = cluster.leader().await;
        assert_eq!(call(&leader, "", &quota).await.status, 200);
        let text = call(&leader, "", &json!({"type": "GET_METRICS"})).await.text;
        assert_eq!((text.contains("master/elected"), text.contains("hush")), (true, is_visible));
    }
}
