//! Raw HTTP requests, for tests that check the status, headers or body of a response.

use reqwest::Method;
use reqwest::header::HeaderMap;
use serde_json::Value;

use crate::support::harness::{DEADLINE, DevCluster, operator_call};
use crate::support::wait;

/// Path and query for a call that returns once the agent has checkpointed the operation.
pub(crate) const CHECKPOINTED: &str = "/api/v1?wait=checkpointed&timeout=30s";

/// A complete HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) text: String,
}

impl HttpResponse {
    /// Parses the body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text)
            .unwrap_or_else(|error| panic!("{} {}: {error}", self.status, self.text))
    }

    /// Returns a header, or an empty string if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Asserts status 202 and returns the operation id.
    pub(crate) fn operation_id(&self) -> &str {
        assert_eq!(self.status, 202, "{}", self.text);
        self.header("holdfast-operation-id")
    }

    /// Asserts that the response has `status` and that its body contains `part`.
    pub(crate) fn expect(&self, context: &str, status: u16, part: &str) {
        let text = &self.text;
        assert_eq!(self.status, status, "{context}: {text}");
        assert!(text.contains(part), "{context}: '{text}' lacks '{part}'");
    }
}

/// Sends one request without retries or redirects.
pub(crate) async fn send_once(
    method: Method,
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<HttpResponse, reqwest::Error> {
    let http = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(DEADLINE)
        .build()?;
    let mut request = http.request(method, format!("http://{address}{path}")).body(body.to_owned());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = request.send().await?;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Ok(HttpResponse { status, headers, text: response.text().await? })
}

impl DevCluster {
    /// Sends a request to the leader, and retries on 307, 503 and connection errors. The request
    /// must be safe to repeat.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> HttpResponse {
        wait::until("a response from the leader", DEADLINE, async || {
            let address = self.leader_address().await;
            let reply = send_once(method.clone(), &address, path, headers, body).await;
            let reply = reply.map_err(|error| error.to_string())?;
            match reply.status {
                307 | 503 => Err(format!("{} {}", reply.status, reply.text)),
                _ => Ok(reply),
            }
        })
        .await
        .unwrap()
    }

    /// Posts JSON to the leader.
    pub(crate) async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> HttpResponse {
        let headers = [&[("content-type", "application/json")], headers].concat();
        self.request(Method::POST, path, &headers, &body.to_string()).await
    }

    /// Gets JSON from the leader.
    pub(crate) async fn read(&self, path: &str) -> Value {
        let reply = self.request(Method::GET, path, &[], "").await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.text);
        reply.json()
    }

    /// Sends an operator call on an agent's resources or volumes, and waits until the agent has
    /// checkpointed it.
    pub(crate) async fn call(&self, agent: usize, kind: &str, resources: &[Value]) -> HttpResponse {
        let call = operator_call(&self.agent_id(agent).await, kind, resources);
        self.post(CHECKPOINTED, &[], &call).await
    }

    /// Waits until the feature level has been raised, then returns the leader's last log index.
    pub(crate) async fn last_log_index(&self) -> u64 {
        wait::until("the highest feature level", DEADLINE, async || {
            let server = self.read("/api/v1/server").await;
            let is_settled = server["level"] == server["level_known"];
            if is_settled {
                Ok(server["last_log"].as_u64().unwrap())
            } else {
                Err("not yet".to_owned())
            }
        })
        .await
        .unwrap()
    }

    /// Returns an agent's reservations by role, as the leader lists them.
    pub(crate) async fn reserved_on(&self, agent: usize) -> Value {
        self.slave(agent).await["reserved_resources_full"].clone()
    }
}
