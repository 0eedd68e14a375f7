//! Builds and sends requests in the forms that Mesos clients use.

use serde_json::{Value, json};

use crate::support::{Agent, client};

/// A complete HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    headers: reqwest::header::HeaderMap,
    pub(crate) text: String,
}

impl HttpResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }
}

pub(crate) async fn send(request: reqwest::RequestBuilder) -> HttpResponse {
    let response = request.send().await.unwrap();
    HttpResponse {
        status: response.status().as_u16(),
        headers: response.headers().clone(),
        text: response.text().await.unwrap(),
    }
}

/// Posts an operator call to `/api/v1`.
pub(crate) async fn call(address: &str, query: &str, call: &Value) -> HttpResponse {
    send(client().post(format!("http://{address}/api/v1{query}")).json(call)).await
}

/// Encodes a form body for an unversioned endpoint.
pub(crate) fn form_body(fields: &[(&str, &str)]) -> String {
    let escape = |text: &str| -> String { text.bytes().map(|b| format!("%{b:02x}")).collect() };
    let pairs: Vec<String> =
        fields.iter().map(|(key, value)| format!("{key}={}", escape(value))).collect();
    pairs.join("&")
}

pub(crate) async fn form(address: &str, path: &str, fields: &[(&str, &str)]) -> HttpResponse {
    send(client().post(format!("http://{address}{path}")).body(form_body(fields))).await
}

/// Builds a RESERVE_RESOURCES call for CPUs in the role `ads`.
pub(crate) fn reservation(agent: &Agent, cpus: f64) -> Value {
    json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
        "agent_id": {"value": agent.id.as_str()}, "resources": [reserved_cpus("ads", cpus)]}})
}

pub(crate) fn reserved_cpus(role: &str, cpus: f64) -> Value {
    json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": cpus},
        "reservations": [{"type": "DYNAMIC", "role": role, "principal": "ops"}]})
}

/// Builds one reserved CPU with a TTL.
pub(crate) fn leased(role: &str, ttl: &str) -> Value {
    let mut cpu = reserved_cpus(role, 1.0);
    cpu["reservations"][0]["labels"] = json!({"labels": [{"key": "holdfast.ttl", "value": ttl}]});
    cpu
}

/// Builds disk that is statically reserved for `role`.
pub(crate) fn static_disk(role: &str, size: f64) -> Value {
    json!({"name": "disk", "type": "SCALAR", "scalar": {"value": size},
        "reservations": [{"type": "STATIC", "role": role}]})
}

/// Builds a volume that `ops` created on statically reserved disk.
pub(crate) fn volume(role: &str, id: &str, size: f64) -> Value {
    let mut volume = static_disk(role, size);
    volume["disk"] = json!({"persistence": {"id": id, "principal": "ops"},
        "volume": {"container_path": "data", "mode": "RW"}});
    volume
}
