//! Checks that offers use the resource format that a framework's capabilities select, and that
//! calls are accepted in the same format.

use serde_json::{Value, json};

use crate::scheduler::{EventStream, scheduler_call, subscribe};
use crate::support::{Agent, Cluster, json, until};

/// The resource format that a framework uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResourceFormat {
    /// The pre-refinement fields `role` and `reservation`.
    Legacy,
    /// The `reservations` stack.
    Stacks,
    /// The `reservations` stack and `allocation_info`.
    Allocated,
}

impl ResourceFormat {
    fn info(self) -> Value {
        match self {
            Self::Legacy => json!({"capabilities": [], "roles": null, "role": "ads"}),
            Self::Stacks | Self::Allocated => {
                let kinds = ["MULTI_ROLE", "RESERVATION_REFINEMENT"];
                json!({"capabilities": kinds.map(|kind| json!({"type": kind}))})
            }
        }
    }

    fn scalar(self, name: &str, value: f64) -> Value {
        let mut resource = json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
        if self == Self::Allocated {
            resource["allocation_info"] = json!({"role": "ads"});
        }
        resource
    }

    fn reserved_disk(self) -> Value {
        let mut disk = self.scalar("disk", 64.0);
        match self {
            Self::Legacy => {
                disk["role"] = json!("ads");
                disk["reservation"] = json!({});
            }
            Self::Stacks | Self::Allocated => {
                disk["reservations"] = json!([{"type": "DYNAMIC", "role": "ads"}]);
            }
        }
        disk
    }

    /// Checks that an offer and its resources use this format.
    fn check(self, offer: &Value) {
        for key in ["id", "framework_id", "agent_id"] {
            assert!(offer[key]["value"].is_string(), "{key}: {offer}");
        }
        assert_eq!(
            (&offer["hostname"], &offer["url"]["address"]["ip"]),
            (&json!("a1"), &json!("127.0.0.1"))
        );
        let allocation = match self {
            Self::Legacy => Value::Null,
            Self::Stacks | Self::Allocated => json!({"role": "ads"}),
        };
        assert_eq!(offer["allocation_info"], allocation);
        for resource in offer["resources"].as_array().unwrap() {
            assert_eq!(resource["allocation_info"], allocation, "{resource}");
            match resource["name"].as_str().unwrap() {
                "ports" => {
                    assert_eq!(resource["type"], "RANGES");
                    assert_eq!(resource["ranges"]["range"], json!([{"begin": 1, "end": 9}]));
                }
                _ => assert_eq!(resource["type"], "SCALAR"),
            }
            let has = |key: &str| resource.get(key).is_some();
            let is_old = (has("role"), has("reservations")) == (true, false);
            let is_new = !has("role") && !has("reservation");
            assert!(if self == Self::Legacy { is_old } else { is_new }, "{self:?}: {resource}");
        }
    }
}

/// Returns the offered volume, if there is one.
fn volume(offer: &Value) -> Option<&Value> {
    offer["resources"].as_array().unwrap().iter().find(|resource| resource["disk"].is_object())
}

struct Framework<'a> {
    leader: &'a str,
    id: String,
    stream: EventStream,
}

impl Framework<'_> {
    async fn call(&self, call: Value) {
        let stream_id = self.stream.stream_id.as_deref().unwrap();
        let response = scheduler_call(self.leader, &self.id, stream_id, call.clone()).await;
        assert_eq!(response.status, 202, "{call}: {}", response.text);
    }

    /// Returns the next offer that matches the predicate, and releases all others.
    async fn offer(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            let event = self.stream.event().await.expect("an offer");
            let Some(offer) = event["offers"]["offers"].get(0) else { continue };
            if is_wanted(offer) {
                return offer.clone();
            }
            self.accept(offer, &json!([])).await;
        }
    }

    async fn accept(&self, offer: &Value, operations: &Value) {
        self.call(json!({"type": "ACCEPT", "accept": {"offer_ids": [offer["id"]],
            "operations": operations, "filters": {"refuse_seconds": 0}}}))
            .await;
    }
}

/// Also checks that each operation of an ACCEPT sees the result of the previous one.
#[tokio::test(flavor = "multi_thread")]
async fn offers_use_the_resource_format_of_the_framework() {
    let cluster = Cluster::start(1, 1, &["--allocation-interval=20ms"]).await;
    let leader = cluster.leader().await;
    let _agent = Agent::register(&leader, "a1", "cpus:4;mem:64;disk:100;ports:[1-9]").await;
    for format in [ResourceFormat::Legacy, ResourceFormat::Stacks, ResourceFormat::Allocated] {
        let mut stream = EventStream::open(&leader, &subscribe(&format.info())).await;
        let id = stream.subscribed().await;
        let mut framework = Framework { leader: &leader, id, stream };
        let offer = framework.offer(|_| true).await;
        format.check(&offer);
        let reserved = format.reserved_disk();
        let mut created = reserved.clone();
        created["disk"] = json!({"persistence": {"id": "v"},
            "volume": {"container_path": "data", "mode": "RW"}});
        let name = format!("{format:?}");
        let task = json!({"name": name, "task_id": {"value": name}, "agent_id": offer["agent_id"],
            "command": {"value": "true"}, "resources": [format.scalar("cpus", 1.0)]});
        let operations = json!([
            {"type": "RESERVE", "reserve": {"resources": [reserved]}},
            {"type": "CREATE", "create": {"volumes": [created]}},
            {"type": "LAUNCH", "launch": {"task_infos": [task]}},
        ]);
        framework.accept(&offer, &operations).await;

        let offer = framework.offer(|offer| volume(offer).is_some()).await;
        format.check(&offer);
        let tasks = json(&leader, &format!("/tasks?task_id={name}")).await.unwrap();
        assert_eq!(tasks["tasks"][0]["state"], "TASK_STAGING", "{format:?}");
        // Send the volume back exactly as it was offered.
        let volume = volume(&offer).unwrap();
        let mut disk = volume.clone();
        disk.as_object_mut().unwrap().remove("disk");
        let operations = json!([
            {"type": "DESTROY", "destroy": {"volumes": [volume]}},
            {"type": "UNRESERVE", "unreserve": {"resources": [disk]}},
        ]);
        framework.accept(&offer, &operations).await;
        until("nothing is reserved", async || {
            let slaves = json(&leader, "/slaves").await.unwrap();
            slaves["slaves"][0]["reserved_resources_full"] == json!({})
        })
        .await;
        framework.call(json!({"type": "TEARDOWN"})).await;
    }
}
