//! Tests what programs need from `/api/v1/apply`: reasons, a create-only call and a partial export.

use serde_json::{Value, json};

use crate::support::calls::{call, send};
use crate::support::{Agent, Cluster, client};

/// Returns the status, and the reason and agent of an error.
async fn apply(leader: &str, if_none_match: Option<&str>, file: &str) -> Value {
    let url = format!("http://{leader}/api/v1/apply?wait=checkpointed");
    let request = client().post(url).header("holdfast-errors", "json").body(file.to_owned());
    let request =
        if_none_match.into_iter().fold(request, |it, tag| it.header("if-none-match", tag));
    let response = send(request).await;
    json!([response.status, response.json()["reason"], response.json()["agent_id"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_tells_a_wait_from_a_wrong_file() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "disk:100").await;
    let id = agent.id.to_string();
    let item =
        async |keys: &str| apply(&leader, None, &format!("volumes: [{{role: db, {keys}}}]")).await;
    assert_eq!(item("id: v, size: 16").await[0], 200);
    assert_eq!(item("id: v, size: 16, path: other").await, json!([409, "INVALID_ITEM", null]));
    assert_eq!(item("id: v, size: 1TiB").await, json!([409, "INSUFFICIENT_RESOURCES", id]));
    let body = json!({"type": "DEACTIVATE_AGENT", "deactivate_agent": {"agent_id": {"value": id}}});
    assert_eq!(call(&leader, "", &body).await.status, 200);
    assert_eq!(item("id: w, size: 16, agent: a1").await, json!([409, "AGENT_INACTIVE", id]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_can_be_applied_only_if_new_and_exported_by_id() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:2;disk:100").await;
    let file = "volumes: [{id: v, role: db, size: 16}, {id: w, role: db, size: 16}]\n\
        reservations: [{name: r, role: db, resources: {cpus: 1}, volumes: [{id: n, size: 16}]}]";
    assert_eq!(apply(&leader, Some("*"), file).await[0], 200);
    let exists = json!([412, "ALREADY_EXISTS", agent.id.as_str()]);
    let larger = "volumes: [{id: x, role: db, size: 16}, {id: v, role: db, size: 32}]";
    for file in [file, larger] {
        assert_eq!(apply(&leader, Some("*"), file).await, exists, "{file}");
    }
    assert_eq!(apply(&leader, Some("\"7\""), file).await[0], 200, "no tag matches");

    for (id, volumes, reservations) in [("v", 1, 0), ("n", 0, 1), ("x", 0, 0)] {
        let response = send(client().get(format!("http://{leader}/api/v1/apply?id={id}"))).await;
        let count = |key: &str| response.json()[key].as_array().map_or(0, Vec::len);
        assert_eq!((count("volumes"), count("reservations")), (volumes, reservations), "{id}");
        assert_eq!(response.header("holdfast-restore"), None);
    }
}
