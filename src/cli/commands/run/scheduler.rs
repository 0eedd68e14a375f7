//! A framework's connection to the v1 scheduler API. It resubscribes after a leader change.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use proto::recordio::Decoder;
use reqwest::{Method, Response, StatusCode};
use serde_json::{Value, json};

use crate::cli::client::{Client, error};
use crate::cli::output::text;
use crate::exit::Failure;

const PATH: &str = "/api/v1/scheduler";
const STREAM_ID: &str = "mesos-stream-id";
/// Maximum size of an event. One may offer thousands of agents.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// Time that the masters keep the task after this command has vanished.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of missed heartbeats after which the leader counts as lost.
const HEARTBEATS_MISSED_MAX: f64 = 2.0;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// One subscription of the framework.
pub(super) struct Subscription {
    pub(super) framework_id: String,
    stream: Response,
    decoder: Decoder,
    events: VecDeque<Value>,
    idle_timeout: Duration,
    heard_at: tokio::time::Instant,
}

impl Subscription {
    /// Subscribes, and retries for `patience` while there is no leader.
    pub(super) async fn open(
        client: &Client,
        info: &Value,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let mut call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
        if info["id"].is_object() {
            call["framework_id"] = info["id"].clone();
        }
        let start = Instant::now();
        loop {
            match Self::try_open(client, &call).await {
                Err(Failure::NoLeader(_)) if start.elapsed() < patience => {}
                opened => return opened,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_open(client: &Client, call: &Value) -> Result<Self, Failure> {
        let mut this = Self {
            framework_id: String::new(),
            stream: client.open(PATH, call).await?,
            decoder: Decoder::new(RECORD_BYTES_MAX),
            events: VecDeque::new(),
            idle_timeout: CALL_TIMEOUT,
            heard_at: tokio::time::Instant::now(),
        };
        let first = this.next().await?;
        let first =
            first.ok_or_else(|| Failure::NoLeader("the leader closed the stream".into()))?;
        this.framework_id = text(&first["subscribed"]["framework_id"]["value"]);
        let interval = first["subscribed"]["heartbeat_interval_seconds"].as_f64().unwrap_or(15.0);
        let idle_timeout = Duration::try_from_secs_f64(interval * HEARTBEATS_MISSED_MAX);
        this.idle_timeout = idle_timeout.unwrap_or_default().max(CALL_TIMEOUT);
        Ok(this)
    }

    /// Returns the next event, or `None` if the leader is lost. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Value>, Failure> {
        let unreadable = |error: &dyn std::fmt::Display| {
            Failure::Refused(format!("the master sends an unreadable event: {error}"))
        };
        while self.events.is_empty() {
            let deadline = self.heard_at + self.idle_timeout;
            let Ok(Ok(Some(bytes))) = tokio::time::timeout_at(deadline, self.stream.chunk()).await
            else {
                return Ok(None);
            };
            self.heard_at = tokio::time::Instant::now();
            for record in self.decoder.push(&bytes).map_err(|error| unreadable(&error))? {
                let event = serde_json::from_slice(&record).map_err(|error| unreadable(&error))?;
                self.events.push_back(event);
            }
        }
        match self.events.pop_front() {
            Some(event) if event["type"] == "ERROR" => {
                Err(Failure::Refused(text(&event["error"]["message"])))
            }
            event => Ok(event),
        }
    }

    /// Sends a call. Returns `false` if the leader is lost, so that the outcome is unknown.
    pub(super) async fn call(
        &self,
        client: &Client,
        kind: &str,
        body: Value,
    ) -> Result<bool, Failure> {
        let mut call = json!({"type": kind, "framework_id": {"value": self.framework_id}});
        if !body.is_null() {
            call[kind.to_lowercase()] = body;
        }
        let mut request = client.request(Method::POST, self.stream.url().as_str());
        if let Some(id) = self.stream.headers().get(STREAM_ID) {
            request = request.header(STREAM_ID, id);
        }
        let Ok(response) = request.json(&call).timeout(CALL_TIMEOUT).send().await else {
            return Ok(false);
        };
        let status = response.status();
        // 403 means that this subscription is not the current one, as after a leader change.
        if status.is_client_error() && status != StatusCode::FORBIDDEN {
            return Err(error::failure(status, &response.bytes().await.unwrap_or_default()));
        }
        Ok(status.is_success())
    }
}
