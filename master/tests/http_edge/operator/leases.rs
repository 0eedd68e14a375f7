//! Tests reservation TTLs and the validation of purge requests.

use serde_json::{Value, json};

use crate::operator::events::{next, request};
use crate::scheduler::EventStream;
use crate::support::calls::{call, leased, reservation, reserved_cpus, send};
use crate::support::{Agent, Cluster, client, get, json, until};

#[tokio::test(flavor = "multi_thread")]
async fn lease_emits_a_warning_before_it_expires() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4").await;
    let operate = async |kind: &str, resource: Value| {
        let body = json!({"agent_id": {"value": agent.id.as_str()}, "resources": [resource]});
        call(&leader, "", &json!({"type": kind, kind.to_lowercase(): body})).await.status
    };
    for wrong in ["", "soon", "10", "-1s", "999ms", "99999999999weeks"] {
        assert_eq!(operate("RESERVE_RESOURCES", leased("ads", wrong)).await, 400, "{wrong}");
    }
    assert_eq!(operate("RENEW_RESERVATIONS", reserved_cpus("ads", 1.0)).await, 400);

    let mut events = EventStream::from_request(request(&leader, "?holdfast_events=true")).await;
    until("it is taken", async || operate("RESERVE_RESOURCES", leased("ads", "1s")).await == 202)
        .await;
    let kinds = ["RESERVATION_UPDATED", "RESERVATION_EXPIRING"];
    let created = next(&mut events, &kinds).await["reservation_updated"].take();
    let warning = next(&mut events, &kinds).await["reservation_expiring"].take();
    assert_eq!(warning["role"], "ads");
    assert_eq!(warning["expires_in"]["nanoseconds"], 200_000_000);
    assert_eq!(next(&mut events, &kinds).await["reservation_updated"]["removed"], created["added"]);
    assert_eq!(operate("RENEW_RESERVATIONS", leased("ads", "1s")).await, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_or_forbidden_purges_are_rejected() {
    let acls = json!({"unreserve_resources": [
        {"principals": {"type": "NONE"}, "reserver_principals": {"values": ["ops"]}}]});
    let cluster = Cluster::start(1, 1, &[&format!("--acls={acls}")]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4").await;
    assert_eq!(call(&leader, "", &reservation(&agent, 1.0)).await.status, 202);
    for (body, status) in [
        (json!({}), 400),
        (json!({"role": "*"}), 400),
        (json!({"role": ""}), 400),
        (json!({"labels": []}), 400),
        (json!({"labels": [{"key": "env", "vaule": "test"}]}), 400),
        (json!({"role": "ads", "labels": [{"key": "env"}]}), 400),
        (json!({"role": "ads"}), 403),
    ] {
        let response =
            send(client().post(format!("http://{leader}/api/v1/purges")).json(&body)).await;
        assert_eq!(response.status, status, "{body}: {}", response.text);
    }
    let misspelt = client().post(format!("http://{leader}/api/v1/purges?dry-run=true"));
    assert_eq!(send(misspelt.json(&json!({"role": "web"}))).await.status, 400);
    assert_eq!(json(&leader, "/api/v1/purges").await.unwrap(), json!([]));
    assert_eq!(get(&leader, "/api/v1/purges/1").await.unwrap().0, 404);
}
