//! Tests the results, the schedule and the operations of live drills, and the causes of elections.

use serde_json::{Value, json};

use crate::support::calls::{self, HttpResponse, reserved_cpus, send};
use crate::support::{Agent, Cluster, client, get, json, until, until_some};

const RESULTS: &str = "/api/v1/drill/results";
const SCHEDULE: &str = "/api/v1/drill/schedule";

async fn post(address: &str, user: &str, path: &str, body: &Value) -> HttpResponse {
    let request = client().post(format!("http://{address}{path}"));
    send(request.basic_auth(user, Some(user)).json(body)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_validated_and_authorized() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let entries = ["ops", "other"].map(|name| json!({"principal": name, "secret": name}));
    std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
    let rule = json!({"principals": {"values": ["ops"]}, "servers": {"type": "ANY"}});
    let flags = [
        format!("--credentials={}", file.display()),
        format!("--acls={}", json!({"permissive": false, "run_drills": [rule]})),
        "--authenticate-http-readwrite".to_owned(),
        "--authenticate-http-readonly".to_owned(),
    ];
    let cluster = Cluster::start(1, 1, &flags.each_ref().map(String::as_str)).await;
    let leader = &cluster.addresses[0];
    let read = async |user: &str| {
        let request = client().get(format!("http://{leader}{RESULTS}"));
        send(request.basic_auth(user, Some(user))).await.json()
    };
    let skip = json!({"id": 1, "outcome": "skipped", "reason": format!("no\n{}", "é".repeat(600))});
    until("the level rises", async || post(leader, "ops", RESULTS, &skip).await.status == 200)
        .await;
    assert_eq!(post(leader, "other", RESULTS, &skip).await.status, 403);
    assert_eq!(post(leader, "other", SCHEDULE, &json!({})).await.status, 403);
    let dry_run = format!("{RESULTS}?dry_run=true");
    for (path, body, status, text) in [
        (RESULTS, skip.clone(), 200, "{}"),
        (dry_run.as_str(), json!({"id": 2, "outcome": "failed", "reason": "x"}), 200, ""),
        (RESULTS, json!({"id": 1, "outcome": "failed", "reason": "x"}), 409, "another result"),
        (RESULTS, json!({"id": 2, "outcome": "passed", "failover_seconds": 1}), 409, "no election"),
        (RESULTS, json!({"id": 2, "outcome": "passed", "failover_seconds": -1}), 400, "negative"),
        (RESULTS, json!({"id": 2, "outcome": "passed"}), 400, "failover_seconds"),
        (RESULTS, json!({"id": 2, "outcome": "skipped"}), 400, "reason"),
        (RESULTS, json!({"id": 2, "outcome": "pased"}), 400, "outcome"),
        (SCHEDULE, json!({"interval_seconds": 0}), 400, "interval_seconds"),
        (SCHEDULE, json!({"interval": 1}), 400, "unknown field `interval`"),
        (SCHEDULE, json!({"interval_seconds": 1}), 200, "{}"),
    ] {
        let response = post(leader, "ops", path, &body).await;
        assert!(response.status == status && response.text.contains(text), "{}", response.text);
    }

    let mut results = read("ops").await["results"].take();
    assert_eq!(results.as_array().unwrap().len(), 1);
    assert_eq!(results[0]["principal"].take(), "ops");
    assert_eq!(results[0]["reason"].take(), format!("no {}", "é".repeat(498)));
    assert_eq!(read("other").await["results"], results, "only those two keys are hidden");

    until("a drill is overdue", async || read("other").await["overdue"] == true).await;
    post(leader, "ops", SCHEDULE, &json!({"interval_seconds": null})).await;
    assert_eq!(read("other").await["overdue"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_master_knows_the_causes_of_elections_and_the_last_pass() {
    let cluster = Cluster::start(3, 3, &[]).await;
    let call = async |path: &str, body: Value| {
        let url = format!("http://{}{path}", cluster.leader().await);
        send(client().post(url).json(&body)).await.status == 200
    };
    let has_cause = async |address: &str, cause: &str| {
        let elections = json(address, "/api/v1/elections").await.unwrap();
        elections.as_array().unwrap().iter().any(|it| it["cause"] == cause)
    };
    until("a transfer", async || call("/api/v1/servers/transfer-leader", json!({})).await).await;
    until_some("a drill's transfer", async || {
        call("/api/v1/drill", json!({"id": 7, "action": "start"})).await;
        let term = json(&cluster.leader().await, "/api/v1/drill").await?["term"].take();
        let step = json!({"id": 7, "action": "transfer", "term": term});
        call("/api/v1/drill", step).await.then_some(())
    })
    .await;
    let pass = json!({"id": 7, "outcome": "passed", "failover_seconds": 0.25});
    until("the pass is accepted", async || call(RESULTS, pass.clone()).await).await;
    for address in &cluster.addresses {
        for cause in ["first", "transfer", "drill"] {
            until(cause, async || has_cause(address, cause).await).await;
        }
        until("the pass is replicated", async || {
            let results = json(address, &format!("{RESULTS}?consistency=stale")).await;
            results.is_some_and(|it| it["last_passed"]["failover_seconds"] == 0.25)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_tell_the_operations_of_drills_from_others() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8;mem:100").await;
    for (kind, role) in [
        ("reserve_resources", "ads"),
        ("reserve_resources", "holdfast-drill"),
        ("unreserve_resources", "holdfast-drill"),
    ] {
        let mut body = json!({"type": kind.to_uppercase()});
        body[kind] = json!({"agent_id": {"value": agent.id.as_str()},
            "resources": [reserved_cpus(role, 1.0)]});
        let response = calls::call(&leader, "?wait=checkpointed", &body).await;
        assert_eq!(response.status, 202, "{}", response.text);
    }
    for (query, count) in [("", 3), ("?drill=false", 1), ("?drill=true", 2)] {
        let listed = json(&leader, &format!("/api/v1/operations{query}")).await.unwrap();
        assert_eq!(listed.as_array().unwrap().len(), count, "{query}: {listed}");
        let found = json(&leader, &format!("/api/v1/search/operations{query}")).await.unwrap();
        assert_eq!(found["total"], count, "{query}: {found}");
    }
    assert_eq!(get(&leader, "/api/v1/operations?drill=maybe").await.unwrap().0, 400);
}
