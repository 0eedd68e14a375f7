//! Requests to a follower that has `--forward-to-leader`.

use serde_json::json;

use crate::support::calls::{call, reservation, send};
use crate::support::{Agent, Cluster, client, get, json, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_answers_like_the_leader() {
    let flags = ["--forward-to-leader", "--audit-trail-mb=8", "--election-timeout=3s"];
    let cluster = Cluster::start(3, 3, &flags).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let follower = cluster.addresses.iter().find(|address| **address != leader).unwrap();
    until("it forwards", async || get(follower, "/slaves").await.unwrap().0 == 200).await;
    let post = |path: &str| client().post(format!("http://{follower}{path}"));
    let reserve = || post("/api/v1").json(&reservation(&agent, 2.0));

    for _ in 0..2 {
        let own_page = reserve().header("origin", format!("http://{follower}"));
        let response = send(own_page.header("idempotency-key", "k")).await;
        assert_eq!((response.status, response.header("holdfast-leader")), (202, Some(&*leader)));
    }
    assert_eq!(send(reserve().header("origin", format!("http://{leader}"))).await.status, 403);
    assert_eq!(send(reserve().header("holdfast-forwarded-for", "192.0.2.9:1")).await.status, 307);
    for path in ["/redirect", "/api/v1/scheduler", "/api/v1/join"] {
        assert_eq!(send(post(path)).await.status, 307, "{path}");
    }
    let slaves = json(follower, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"][0]["reserved_resources"]["ads"]["cpus"], 2.0);
    assert_eq!(json(follower, "/api/v1/server").await.unwrap()["role"], "follower");
    let is_audited =
        async || get(follower, "/api/v1/audit").await.unwrap().1.contains("127.0.0.1 via 127.");
    until("the caller is on record", is_audited).await;

    let mut events = post("/api/v1").json(&json!({"type": "SUBSCRIBE"})).send().await.unwrap();
    assert_eq!(events.status(), 200);
    assert!(events.chunk().await.unwrap().unwrap()[0].is_ascii_digit());

    // This head is too large for a shared connection.
    assert_eq!(send(reserve().header("cookie", "x".repeat(32 << 10))).await.status, 202);
    let small = reservation(&agent, 0.01);
    let calls = (0..16).map(|_| call(follower, "?wait=checkpointed&timeout=60s", &small));
    for confirmed in futures::future::join_all(calls).await {
        assert_eq!(confirmed.status, 202, "{}", confirmed.text);
    }

    agent.confirm_orders.send_replace(false);
    let late = call(follower, "?wait=checkpointed&timeout=10ms", &reservation(&agent, 1.0)).await;
    assert_eq!((late.status, late.header("holdfast-operation-id").is_some()), (504, true));

    // A leader that removes itself has started the change, but never learns its outcome.
    let id = json(&leader, "/api/v1/server").await.unwrap()["id"].clone();
    until("all masters respond", async || {
        let trial = send(post("/api/v1/servers/remove?dry_run=true").json(&json!({"id": id})));
        trial.await.json()["failing"] == json!([])
    })
    .await;
    let removal = send(post("/api/v1/servers/remove").json(&json!({"id": id}))).await;
    assert_eq!(removal.status, 504, "{}", removal.text);
}
