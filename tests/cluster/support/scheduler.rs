//! A test framework that makes scheduler calls and records the events that it receives.

use ::scheduler::Subscription;
use chaos::client::{Client, Outcome};
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster};

/// A subscribed framework.
pub(crate) struct Framework {
    pub(crate) id: String,
    info: Value,
    client: Client,
    masters: Vec<String>,
    stream: Subscription<Value>,
    /// Every event since the subscription, in order.
    pub(crate) received: Vec<Value>,
}

/// Builds a `FrameworkInfo` for `role` with all capabilities that tests need and a failover timeout
/// of one hour.
pub(crate) fn info(role: &str) -> Value {
    json!({
        "user": "root",
        "name": format!("framework of {role}"),
        "roles": [role],
        "checkpoint": true,
        "failover_timeout": 3600.0,
        "capabilities": [
            {"type": "MULTI_ROLE"},
            {"type": "RESERVATION_REFINEMENT"},
            {"type": "PARTITION_AWARE"},
            {"type": "SHARED_RESOURCES"},
        ],
    })
}

impl Framework {
    /// Subscribes to the leader in `role`.
    pub(crate) async fn subscribe(dev: &DevCluster, role: &str) -> Self {
        Self::subscribe_as(dev, info(role)).await
    }

    /// Subscribes with the given `FrameworkInfo`.
    pub(crate) async fn subscribe_as(dev: &DevCluster, info: Value) -> Self {
        let (client, masters) = (dev.client.clone(), dev.cluster.masters());
        let (id, stream, received) = open(&client, &masters, &info).await;
        Self { id, info, client, masters, stream, received }
    }

    /// Resubscribes with the same framework id and drops the old stream.
    pub(crate) async fn resubscribe(&mut self) {
        self.info["id"] = json!({"value": self.id});
        let (id, stream, received) = open(&self.client, &self.masters, &self.info).await;
        assert_eq!(id, self.id);
        (self.stream, self.received) = (stream, received);
    }

    /// Waits for the next event where `extract` returns `Some`. Events that were already read
    /// are not considered.
    pub(crate) async fn next<T>(
        &mut self,
        description: &str,
        extract: impl Fn(&Value) -> Option<T>,
    ) -> T {
        let next = async {
            loop {
                let event = self.stream.next().await.unwrap();
                let event = event.unwrap_or_else(|| panic!("{description}: the stream has ended"));
                let found = extract(&event);
                self.received.push(event);
                if let Some(found) = found {
                    return found;
                }
            }
        };
        let found = tokio::time::timeout(DEADLINE, next).await;
        found.unwrap_or_else(|_| {
            panic!("timed out waiting for {description}; received {:#?}", self.received)
        })
    }

    /// Waits for the stream to end and returns its last event.
    pub(crate) async fn wait_for_end(&mut self) -> Value {
        let end = async {
            while let Some(event) = self.stream.next().await.unwrap() {
                self.received.push(event);
            }
        };
        tokio::time::timeout(DEADLINE, end).await.unwrap();
        self.received.last().cloned().unwrap_or_default()
    }

    /// Waits for the next OFFERS event and returns its offers.
    pub(crate) async fn offers(&mut self) -> Vec<Value> {
        self.next("offers", |event| {
            if event["type"] == "OFFERS" {
                Some(event["offers"]["offers"].as_array().unwrap().clone())
            } else {
                None
            }
        })
        .await
    }

    /// Waits for the next status update of a task.
    pub(crate) async fn status(&mut self, task_id: &str) -> Value {
        self.next(&format!("a status of {task_id}"), |event| {
            let status = &event["update"]["status"];
            (status["task_id"]["value"] == task_id).then(|| status.clone())
        })
        .await
    }

    /// Acknowledges a task's status updates until one has `state`, and returns that one.
    pub(crate) async fn wait_for_state(&mut self, task_id: &str, state: &str) -> Value {
        loop {
            let status = self.status(task_id).await;
            if status["uuid"].is_string() {
                let body = json!({
                    "agent_id": status["agent_id"],
                    "task_id": status["task_id"],
                    "uuid": status["uuid"],
                });
                self.call("ACKNOWLEDGE", "acknowledge", body).await;
            }
            if status["state"] == state {
                return status;
            }
        }
    }

    /// Waits for the next status update of an operation, by framework-assigned id.
    pub(crate) async fn operation_status(&mut self, operation_id: &str) -> Value {
        self.next(&format!("a status of operation {operation_id}"), |event| {
            let status = &event["update_operation_status"]["status"];
            (status["operation_id"]["value"] == operation_id).then(|| status.clone())
        })
        .await
    }

    /// Sends a call and asserts that it is accepted.
    pub(crate) async fn call(&self, kind: &str, key: &str, body: Value) {
        assert_eq!(self.try_call(kind, key, body).await, Outcome::Accepted, "{kind}");
    }

    /// Sends a call and returns its outcome.
    pub(crate) async fn try_call(&self, kind: &str, key: &str, body: Value) -> Outcome {
        let mut call = json!({"type": kind, "framework_id": {"value": self.id}});
        call[key] = body;
        self.client.schedule(&self.stream.address, &self.stream.stream_id, &call).await
    }

    /// Accepts offers without a filter on the unused resources.
    pub(crate) async fn accept(&self, offers: &[&Value], operations: &[Value]) {
        self.accept_with_filter(0.0, offers, operations).await;
    }

    /// Accepts offers and filters the unused resources for `refuse_seconds`.
    pub(crate) async fn accept_with_filter(
        &self,
        refuse_seconds: f64,
        offers: &[&Value],
        operations: &[Value],
    ) {
        let ids: Vec<&Value> = offers.iter().map(|offer| &offer["id"]).collect();
        let body = json!({
            "offer_ids": ids,
            "operations": operations,
            "filters": {"refuse_seconds": refuse_seconds},
        });
        self.call("ACCEPT", "accept", body).await;
    }

    /// Declines offers for `refuse_seconds`.
    pub(crate) async fn decline(&self, refuse_seconds: f64, offers: &[Value]) {
        let ids: Vec<&Value> = offers.iter().map(|offer| &offer["id"]).collect();
        let body = json!({"offer_ids": ids, "filters": {"refuse_seconds": refuse_seconds}});
        self.call("DECLINE", "decline", body).await;
    }
}

async fn open(
    client: &Client,
    masters: &[String],
    info: &Value,
) -> (String, Subscription<Value>, Vec<Value>) {
    let mut call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
    if info["id"].is_object() {
        call["framework_id"] = info["id"].clone();
    }
    let (stream, first): (_, Value) =
        client.subscribe(masters, call.to_string().as_bytes(), DEADLINE).await.unwrap();
    assert_eq!(first["type"], "SUBSCRIBED", "{first}");
    let id = first["subscribed"]["framework_id"]["value"].as_str().unwrap().to_owned();
    (id, stream, vec![first])
}

/// Sums a scalar resource over all reservations.
pub(crate) fn amount(resources: &Value, name: &str) -> f64 {
    let matching = resources.as_array().unwrap().iter().filter(|resource| resource["name"] == name);
    matching.filter_map(|resource| resource["scalar"]["value"].as_f64()).sum()
}

/// Builds an unreserved scalar resource.
pub(crate) fn unreserved(name: &str, amount: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": amount}})
}

/// Builds a scalar resource that is dynamically reserved for `role` without a principal.
pub(crate) fn reserved_for(role: &str, name: &str, amount: f64) -> Value {
    let mut resource = unreserved(name, amount);
    resource["reservations"] = json!([{"type": "DYNAMIC", "role": role}]);
    resource
}

/// Builds a volume on disk that is reserved for `role`.
pub(crate) fn volume_for(role: &str, id: &str, amount: f64) -> Value {
    let mut volume = reserved_for(role, "disk", amount);
    volume["disk"] = json!({
        "persistence": {"id": id},
        "volume": {"container_path": "data", "mode": "RW"},
    });
    volume
}

/// Builds a RESERVE with a framework-assigned operation id.
pub(crate) fn reserve(id: &str, resources: &[Value]) -> Value {
    json!({"type": "RESERVE", "id": {"value": id}, "reserve": {"resources": resources}})
}

/// Builds a CREATE with a framework-assigned operation id.
pub(crate) fn create(id: &str, volumes: &[Value]) -> Value {
    json!({"type": "CREATE", "id": {"value": id}, "create": {"volumes": volumes}})
}

/// Builds a LAUNCH of one command task.
pub(crate) fn launch(task_id: &str, offer: &Value, resources: &[Value], command: &str) -> Value {
    let task = json!({
        "name": task_id,
        "task_id": {"value": task_id},
        "agent_id": offer["agent_id"],
        "resources": resources,
        "command": {"value": command},
    });
    json!({"type": "LAUNCH", "launch": {"task_infos": [task]}})
}
