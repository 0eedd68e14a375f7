//! Tests SAFEGUARD_VOLUMES: protecting volumes from DESTROY, and deferred destruction through the
//! trash.

use serde_json::{Value, json};

use crate::operator::events;
use crate::scheduler::{EventStream, subscribe};
use crate::support::calls::{HttpResponse, call, volume};
use crate::support::{Agent, Cluster, json, until};

struct Volumes {
    leader: String,
    agent: Agent,
}

impl Volumes {
    async fn safeguard(&self, change: &str, grace_ms: Option<u64>) -> HttpResponse {
        let mut body = json!({"agent_id": {"value": self.agent.id.as_str()},
            "volumes": [volume("ads", "v1", 50.0)], "change": change});
        if let Some(ms) = grace_ms {
            body["grace_period"] = json!({"nanoseconds": ms * 1_000_000});
        }
        let body = json!({"type": "SAFEGUARD_VOLUMES", "safeguard_volumes": body});
        call(&self.leader, "", &body).await
    }

    async fn operate(&self, kind: &str) -> HttpResponse {
        let body = json!({"agent_id": {"value": self.agent.id.as_str()},
            "volumes": [volume("ads", "v1", 50.0)]});
        let body = json!({"type": kind, kind.to_lowercase(): body});
        call(&self.leader, "?wait=checkpointed", &body).await
    }

    async fn listed(&self) -> Vec<Value> {
        json(&self.leader, "/api/v1/volumes").await.unwrap().as_array().unwrap().clone()
    }
}

/// Waits for an event that matches the predicate.
async fn wait_for_event(stream: &mut EventStream, is_wanted: impl Fn(&Value) -> bool) {
    while !is_wanted(&stream.event().await.expect("an event")) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_can_be_protected_trashed_and_restored() {
    // Lower the minimum so that a volume alone is offered.
    let flags = ["--allocation-interval=20ms", "--min-allocatable-resources=cpus:0.01|disk:1"];
    let cluster = Cluster::start(1, 1, &flags).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4;disk(ads):100").await;
    let volumes = Volumes { leader, agent };
    assert_eq!(volumes.safeguard("PROTECT", None).await.status, 400, "there is none");
    assert_eq!(volumes.operate("CREATE_VOLUMES").await.status, 202);
    for (change, grace) in
        [("TRASH", None), ("TRASH", Some(0)), ("PROTECT", Some(1)), ("UNKNOWN", None)]
    {
        assert_eq!(volumes.safeguard(change, grace).await.status, 400, "{change} {grace:?}");
    }

    let request = events::request(&volumes.leader, "?holdfast_events=true");
    let mut event_stream = EventStream::from_request(request).await;
    let response = volumes.safeguard("PROTECT", None).await;
    assert_eq!((response.status, response.text.as_str()), (200, "{}"));
    assert_eq!(volumes.listed().await[0]["protected"], true);
    for response in
        [volumes.operate("DESTROY_VOLUMES").await, volumes.safeguard("TRASH", Some(1)).await]
    {
        assert_eq!(response.status, 409);
        assert!(response.text.contains("protected"), "{}", response.text);
    }
    assert_eq!(volumes.safeguard("UNPROTECT", None).await.status, 200);

    // A trashed volume is not offered until it is restored.
    let mut stream = EventStream::open(&volumes.leader, &subscribe(&json!({}))).await;
    let framework_id = stream.subscribed().await;
    let has_volume = |event: &Value| event.to_string().contains("\"v1\"");
    wait_for_event(&mut stream, has_volume).await;
    assert_eq!(volumes.safeguard("TRASH", Some(3_600_000)).await.status, 200);
    wait_for_event(&mut stream, |event| event["type"] == "RESCIND").await;
    assert!(volumes.listed().await[0]["restorable_for"].as_f64().unwrap() > 3_000.0);
    let explain = json!({"type": "EXPLAIN", "explain": {"framework_id": {"value": framework_id}}});
    until("the trash is named", async || {
        call(&volumes.leader, "", &explain).await.text.contains("\"the trash with disk(")
    })
    .await;
    assert_eq!(volumes.safeguard("RESTORE", None).await.status, 200);
    assert_eq!(volumes.listed().await[0]["restorable_for"], Value::Null);
    wait_for_event(&mut stream, has_volume).await;

    // After the grace period, the volume is destroyed.
    assert_eq!(volumes.safeguard("TRASH", Some(1)).await.status, 200);
    until("it is destroyed", async || volumes.listed().await.is_empty()).await;
    for change in ["PROTECT", "UNPROTECT", "TRASH", "RESTORE", "TRASH"] {
        let event = events::next(&mut event_stream, &["VOLUMES_SAFEGUARDED"]).await;
        assert_eq!(event["volumes_safeguarded"]["change"], change);
        assert!(has_volume(&event));
    }
}
