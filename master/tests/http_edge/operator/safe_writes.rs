//! Tests idempotency keys, `If-Match` versions, dry runs and transactions.

use serde_json::{Value, json};

use crate::support::calls::{
    HttpResponse, call, reservation, reserved_cpus, send, static_disk, volume,
};
use crate::support::{Agent, Cluster, client, get, json, until_some};

async fn cluster() -> (Cluster, String, Agent) {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8;disk(ads):1000").await;
    (cluster, leader, agent)
}

async fn post_with(
    leader: &str,
    headers: &[(&str, &str)],
    path: &str,
    body: &Value,
) -> HttpResponse {
    let mut request = client().post(format!("http://{leader}{path}")).json(body);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(request).await
}

async fn reserved(leader: &str) -> Value {
    let slaves = json(leader, "/slaves").await.unwrap();
    slaves["slaves"][0]["reserved_resources"]["ads"]["cpus"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_a_key_returns_the_first_outcome() {
    let (_cluster, leader, agent) = cluster().await;
    let reserve_keyed = |key: &'static str, cpus: f64| {
        let (body, leader) = (reservation(&agent, cpus), leader.clone());
        async move { post_with(&leader, &[("Idempotency-Key", key)], "/api/v1", &body).await }
    };
    let first = reserve_keyed("k", 1.0).await;
    assert_eq!(first.status, 202, "{}", first.text);
    let again = reserve_keyed("k", 1.0).await;
    let ids = [&first, &again].map(|response| response.header("holdfast-operation-id").unwrap());
    assert_eq!((again.status, ids[0]), (202, ids[1]));
    assert_eq!(first.header("etag"), again.header("etag"));
    assert_eq!(reserved(&leader).await, 1.0);
    let other = reserve_keyed("k", 2.0).await;
    assert_eq!(other.status, 422, "{}", other.text);
    // A rejection by the state machine is stored under the key, and is returned even once the
    // resources are free.
    assert_eq!(reserve_keyed("much", 8.0).await.status, 409);
    let unreserve = json!({"type": "UNRESERVE_RESOURCES", "unreserve_resources":
        {"agent_id": {"value": agent.id.as_str()}, "resources": [reserved_cpus("ads", 1.0)]}});
    assert_eq!(call(&leader, "", &unreserve).await.status, 202);
    assert_eq!(reserve_keyed("much", 8.0).await.status, 409);
    assert_eq!(reserve_keyed("more", 8.0).await.status, 202);
    // A validation error is not stored under the key.
    assert_eq!(reserve_keyed("form", -1.0).await.status, 400);
    let long = "k".repeat(129);
    let response = post_with(&leader, &[("Idempotency-Key", &long)], "/api/v1", &unreserve).await;
    assert_eq!(response.status, 400, "{}", response.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_version_returns_412() {
    let (_cluster, leader, agent) = cluster().await;
    let agents = json(&leader, "/api/v1/agents").await.unwrap();
    let initial_version = agents[0]["resource_version"].as_u64().unwrap();
    let reserve_if_match = |version: String| {
        let (body, leader) = (reservation(&agent, 1.0), leader.clone());
        async move { post_with(&leader, &[("If-Match", &version)], "/api/v1", &body).await }
    };
    let first = reserve_if_match(format!("\"{initial_version}\"")).await;
    assert_eq!(first.status, 202, "{}", first.text);
    let etag = first.header("etag").unwrap().to_owned();
    let stale = reserve_if_match(initial_version.to_string()).await;
    assert_eq!(stale.status, 412, "{}", stale.text);
    assert_eq!(reserved(&leader).await, 1.0);
    assert_eq!(reserve_if_match(etag).await.status, 202);
    assert_eq!(reserve_if_match("*".to_owned()).await.status, 202);
    assert_eq!(reserve_if_match("W/\"1\"".to_owned()).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_reports_changes_without_applying_them() {
    let (_cluster, leader, agent) = cluster().await;
    let before = json(&leader, "/api/v1/server").await.unwrap()["last_log"].clone();
    let response = call(&leader, "?dry_run=true", &reservation(&agent, 1.5)).await;
    assert_eq!(response.status, 200, "{}", response.text);
    let run = response.json();
    assert_eq!((&run["would_be_accepted"], &run["failing"]), (&json!(true), &json!([])));
    let change = &run["changes"][0];
    assert_eq!(change["agent_id"], agent.id.as_str());
    assert_eq!(change["removed"][0]["scalar"]["value"], 1.5);
    assert_eq!(change["added"][0]["role"], "ads");

    let too_much = call(&leader, "?dry_run=true", &reservation(&agent, 9.0)).await.json();
    assert_eq!((&too_much["would_be_accepted"], &too_much["changes"]), (&json!(false), &json!([])));
    let failing = &too_much["failing"][0];
    assert_eq!((&failing["status"], &failing["wanted"]), (&json!(409), &json!(["cpus:9"])));
    assert_eq!(failing["available"], json!(["cpus:8"]));
    assert_eq!(failing.get("index"), None);
    assert_eq!(json(&leader, "/api/v1/server").await.unwrap()["last_log"], before);
    assert_eq!(call(&leader, "?dry_run=maybe", &reservation(&agent, 1.0)).await.status, 400);
}

fn operation(agent: &Agent, kind: &str, key: &str, list: &str, resource: &Value) -> Value {
    json!({"agent_id": agent.id.as_str(), "type": kind, key: {list: [resource]}})
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_applies_all_operations() {
    let (_cluster, leader, first) = cluster().await;
    let second = Agent::register(&leader, "a2", "cpus:4").await;
    let body = json!({"operations": [
        operation(&first, "RESERVE", "reserve", "resources", &reserved_cpus("ads", 2.0)),
        operation(&second, "RESERVE", "reserve", "resources", &reserved_cpus("ads", 3.0)),
        operation(&first, "CREATE", "create", "volumes", &volume("ads", "v1", 100.0)),
    ]});
    let dry_run = post_with(&leader, &[], "/api/v1/transaction?dry_run=true", &body).await;
    assert_eq!(dry_run.json()["changes"].as_array().unwrap().len(), 2, "{}", dry_run.text);
    let query = "?wait=checkpointed&timeout=10s";
    let key = [("Idempotency-Key", "t")];
    let done = post_with(&leader, &key, &format!("/api/v1/transaction{query}"), &body).await;
    assert_eq!(done.status, 202, "{}", done.text);
    let response = done.json();
    let id = response["transaction_id"].as_str().unwrap();
    assert_eq!(done.header("holdfast-transaction-id"), Some(id));
    assert_eq!(response["operation_ids"].as_array().unwrap().len(), 3);
    assert!(response["resource_versions"][second.id.as_str()].is_u64(), "{response}");
    let again = post_with(&leader, &key, "/api/v1/transaction", &body).await;
    assert_eq!((again.status, again.json()), (202, response.clone()));

    let record = json(&leader, &format!("/api/v1/transactions/{id}")).await.unwrap();
    assert_eq!(record["state"], "TRANSACTION_FINISHED", "{record}");
    assert_eq!((&record["pending"], &record["failed"]), (&json!(0), &json!([])));
    assert_eq!(record["operation_ids"], response["operation_ids"]);
    assert_eq!(record["operations"][2]["type"], "CREATE");
    assert_eq!(record["operations"][2]["transaction_id"], id);
    assert_eq!(get(&leader, "/api/v1/transactions/none").await.unwrap().0, 404);
    assert_eq!(get(&leader, "/api/v1/transactions/%00").await.unwrap().0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_transaction_changes_nothing() {
    let (_cluster, leader, agent) = cluster().await;
    // Registration completes slightly before reads show the agent as active.
    let before = until_some("an active agent", async || {
        json(&leader, "/slaves").await.filter(|slaves| slaves["slaves"][0]["active"] == true)
    })
    .await;
    let body = json!({"operations": [
        operation(&agent, "RESERVE", "reserve", "resources", &reserved_cpus("ads", 5.0)),
        operation(&agent, "RESERVE", "reserve", "resources", &reserved_cpus("ads", 5.0)),
    ]});
    let errors = [("Holdfast-Errors", "json")];
    let refused = post_with(&leader, &errors, "/api/v1/transaction", &body).await;
    assert_eq!(refused.status, 409, "{}", refused.text);
    let report = refused.json();
    assert_eq!((&report["index"], &report["wanted"]), (&json!(1), &json!(["cpus:5"])));
    assert_eq!(report["available"], json!(["cpus:3"]));
    assert_eq!(report["blocked_by"], json!(["operations[0]"]));
    let wrong = json!({"operations": [
        operation(&agent, "RESERVE", "reserve", "resources", &reserved_cpus("ads", 1.0)),
        operation(&agent, "CREATE", "create", "volumes", &static_disk("ads", 1.0)),
    ]});
    let refused = post_with(&leader, &errors, "/api/v1/transaction", &wrong).await;
    assert_eq!((refused.status, &refused.json()["index"]), (400, &json!(1)), "{}", refused.text);
    let stale = json!({"operations": [body["operations"][0]],
        "if_versions": {agent.id.as_str(): 1}});
    assert_eq!(post_with(&leader, &[], "/api/v1/transaction", &stale).await.status, 412);
    let many = vec![body["operations"][0].clone(); 1025];
    let refused =
        post_with(&leader, &[], "/api/v1/transaction", &json!({"operations": many})).await;
    assert_eq!(refused.status, 400, "{}", refused.text);
    assert_eq!(json(&leader, "/slaves").await.unwrap(), before);
    let url = format!("http://{leader}/api/v1/transaction");
    assert_eq!(send(client().get(&url)).await.status, 405);
    let typed = client().post(&url).header("content-type", "application/x-protobuf");
    assert_eq!(send(typed.body("x")).await.status, 415);
}
