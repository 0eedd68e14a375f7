//! A framework that launches tasks on every emulated agent and follows the leader.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use chaos::client::Client;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::load::STALL_TIMEOUT;
use crate::bench::calls::ROLE;

type Subscription = scheduler::Subscription<Value>;

/// Calls of the framework in flight.
const CALLS_IN_FLIGHT_MAX: usize = 64;

/// Maximum launched but unacknowledged tasks: half of a stream's queue limit.
const TASKS_IN_FLIGHT_MAX: usize = 8_000;

/// The framework's failover timeout, in seconds.
const FAILOVER_SECONDS: u32 = 3_600;

/// The framework of the tasks.
pub(crate) struct Tasks {
    client: Client,
    masters: Vec<String>,
    framework_id: String,
    stream: Subscription,
    permits: Arc<Semaphore>,
}

impl Tasks {
    /// Subscribes a new framework at the leader.
    pub(crate) async fn subscribe(client: &Client, masters: Vec<String>) -> Result<Self, String> {
        let (framework_id, stream) =
            subscribe(client, &masters, ROLE, None, FAILOVER_SECONDS).await?;
        let permits = Arc::new(Semaphore::new(CALLS_IN_FLIGHT_MAX));
        Ok(Self { client: client.clone(), masters, framework_id, stream, permits })
    }

    /// Launches `per_agent` tasks on `agents` agents and waits until all are running and
    /// acknowledged. Returns how often the stream ended meanwhile.
    pub(super) async fn launch(
        &mut self,
        agents: usize,
        per_agent: usize,
    ) -> Result<usize, String> {
        let (mut progress, mut failovers) = (Progress { per_agent, ..Progress::default() }, 0);
        let mut calls: JoinSet<CallKind> = JoinSet::new();
        while progress.acknowledged < agents * per_agent {
            tokio::select! {
                event = next_or_end(&mut self.stream) => match event? {
                    Some(event) => {
                        if let Some((kind, acknowledge)) = progress.handle_event(&event)? {
                            self.send(&mut calls, kind, acknowledge);
                        }
                    }
                    None => {
                        let id = Some(self.framework_id.as_str());
                        let (client, masters) = (&self.client, &self.masters);
                        (_, self.stream) =
                            subscribe(client, masters, ROLE, id, FAILOVER_SECONDS).await?;
                        progress.on_failover();
                        failovers += 1;
                    }
                },
                Some(kind) = calls.join_next() => match kind {
                    Ok(CallKind::Acknowledge) => progress.acknowledged += 1,
                    Ok(CallKind::Other) => {}
                    Err(error) => return Err(error.to_string()),
                },
            }
            while let Some(accept) = progress.next_accept() {
                self.send(&mut calls, CallKind::Other, accept);
            }
        }
        Ok(failovers)
    }

    fn send(&self, calls: &mut JoinSet<CallKind>, kind: CallKind, mut call: Value) {
        call["framework_id"] = json!({"value": self.framework_id});
        let (client, permits) = (self.client.clone(), Arc::clone(&self.permits));
        let (address, stream_id) = (self.stream.address.clone(), self.stream.stream_id.clone());
        calls.spawn(async move {
            // The semaphore is never closed.
            let _permit = permits.acquire().await;
            // A lost call shows up as a missing update.
            let _outcome = client.schedule(&address, &stream_id, &call).await;
            kind
        });
    }
}

/// The kind of a completed call.
#[derive(Debug, Clone, Copy)]
enum CallKind {
    /// The first acknowledgement of a task.
    Acknowledge,
    Other,
}

/// The progress of the launch.
#[derive(Debug, Default)]
struct Progress {
    /// Tasks for each agent.
    per_agent: usize,
    offers: VecDeque<Value>,
    /// Agents whose tasks are running or requested.
    launched: BTreeSet<String>,
    /// Agents with at least one running task.
    with_running_task: BTreeSet<String>,
    running: BTreeSet<String>,
    acknowledged: usize,
}

impl Progress {
    /// Builds the ACCEPT for the oldest offer, unless too many tasks are in flight.
    fn next_accept(&mut self) -> Option<Value> {
        if self.launched.len() * self.per_agent >= self.acknowledged + TASKS_IN_FLIGHT_MAX {
            return None;
        }
        let offer = self.offers.pop_front()?;
        let agent_id = agent_of(&offer);
        let tasks = if self.launched.insert(agent_id.to_owned()) { self.per_agent } else { 0 };
        Some(accept(&offer, agent_id, tasks))
    }

    /// Handles a failover: offers are void and any ACCEPT may be lost. Relaunching is safe, because
    /// an ACCEPT is atomic and duplicate task ids are rejected.
    fn on_failover(&mut self) {
        self.offers.clear();
        self.launched.clone_from(&self.with_running_task);
    }

    /// Handles an event and returns the acknowledgement that it needs, if any.
    fn handle_event(&mut self, event: &Value) -> Result<Option<(CallKind, Value)>, String> {
        match event["type"].as_str().unwrap_or_default() {
            "OFFERS" => {
                let offers = event["offers"]["offers"].as_array().into_iter().flatten();
                // Tens of thousands of offers may queue up, so keep only what ACCEPT needs.
                let names =
                    |offer: &Value| json!({"id": offer["id"], "agent_id": offer["agent_id"]});
                self.offers.extend(offers.map(names));
                Ok(None)
            }
            "UPDATE" => {
                let status = &event["update"]["status"];
                // Both answer the relaunch of a task that the old leader had already launched.
                let message = status["message"].as_str().unwrap_or_default();
                if message.contains("duplicate ID") || status["state"] == "TASK_STAGING" {
                    return Ok(None);
                }
                if status["state"] != "TASK_RUNNING" {
                    return Err(format!("a task is not running: {status}"));
                }
                if self.with_running_task.insert(agent_of(status).to_owned()) {
                    self.launched.insert(agent_of(status).to_owned());
                }
                let is_new = self.running.insert(status["task_id"]["value"].to_string());
                let body = json!({"agent_id": status["agent_id"],
                    "task_id": status["task_id"], "uuid": status["uuid"]});
                let call = json!({"type": "ACKNOWLEDGE", "acknowledge": body});
                Ok(Some((if is_new { CallKind::Acknowledge } else { CallKind::Other }, call)))
            }
            _ => Ok(None),
        }
    }
}

fn agent_of(message: &Value) -> &str {
    message["agent_id"]["value"].as_str().unwrap_or_default()
}

/// Subscribes a framework, a new one unless `id` is given; returns its id and stream.
pub(crate) async fn subscribe(
    client: &Client,
    masters: &[String],
    role: &str,
    id: Option<&str>,
    failover_seconds: u32,
) -> Result<(String, Subscription), String> {
    let mut call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": {
        "user": "root", "name": "bench", "principal": ROLE, "roles": [role],
        "checkpoint": true, "failover_timeout": failover_seconds,
        "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"},
            {"type": "PARTITION_AWARE"}]}}});
    if let Some(id) = id {
        call["framework_id"] = json!({"value": id});
        call["subscribe"]["framework_info"]["id"] = json!({"value": id});
    }
    let opened =
        client.subscribe::<Value>(masters, call.to_string().as_bytes(), STALL_TIMEOUT).await;
    let (stream, event) = opened.map_err(|error| error.to_string())?;
    let id = event["subscribed"]["framework_id"]["value"].as_str();
    let framework_id = id.ok_or_else(|| format!("SUBSCRIBE: {event}"))?.to_owned();
    Ok((framework_id, stream))
}

/// The next event of a stream that must not end.
pub(crate) async fn next(stream: &mut Subscription) -> Result<Value, String> {
    next_or_end(stream).await?.ok_or_else(|| "the stream of the framework ended".to_owned())
}

async fn next_or_end(stream: &mut Subscription) -> Result<Option<Value>, String> {
    match timeout(STALL_TIMEOUT, stream.next()).await {
        Ok(event) => event.map_err(|error| format!("{error:#}")),
        Err(_) => Err(format!("no event for {} s", STALL_TIMEOUT.as_secs())),
    }
}

/// Builds an ACCEPT that launches `tasks` tasks and filters the agent for a day.
fn accept(offer: &Value, agent_id: &str, tasks: usize) -> Value {
    let tasks: Vec<Value> = (0..tasks)
        .map(|number| {
            json!({
                "name": "t",
                "task_id": {"value": format!("{agent_id}-{number}")},
                "agent_id": {"value": agent_id},
                "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
                "command": {"value": "sleep 86400"},
            })
        })
        .collect();
    let operations = if tasks.is_empty() {
        json!([])
    } else {
        json!([{"type": "LAUNCH", "launch": {"task_infos": tasks}}])
    };
    json!({"type": "ACCEPT", "accept": {"offer_ids": [offer["id"]], "operations": operations,
        "filters": {"refuse_seconds": 86_400.0}}})
}

fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer_all(progress: &mut Progress) -> Vec<usize> {
        let offers = ["a", "b"].map(|id| json!({"id": {"value": id}, "agent_id": {"value": id}}));
        progress.handle_event(&json!({"type": "OFFERS", "offers": {"offers": offers}})).unwrap();
        let tasks = |call: Value| {
            call["accept"]["operations"][0]["launch"]["task_infos"].as_array().map_or(0, Vec::len)
        };
        std::iter::from_fn(|| progress.next_accept()).map(tasks).collect()
    }

    fn update(agent_id: &str, state: &str, message: &str) -> Value {
        json!({"type": "UPDATE", "update": {"status": {"state": state, "message": message,
            "agent_id": {"value": agent_id}, "task_id": {"value": format!("{agent_id}-0")}}}})
    }

    #[test]
    fn tasks_without_updates_are_relaunched_after_failover() {
        let mut progress = Progress { per_agent: 2, ..Progress::default() };
        assert_eq!(offer_all(&mut progress), [2, 2]);
        assert_eq!(offer_all(&mut progress), [0, 0]);
        progress.handle_event(&update("a", "TASK_RUNNING", "")).unwrap();
        progress.on_failover();
        assert_eq!(offer_all(&mut progress), [0, 2]);
        let duplicate = update("b", "TASK_ERROR", "task has the duplicate ID 'b-0'");
        assert!(
            progress.handle_event(&duplicate).unwrap().is_none(),
            "the old leader had launched it"
        );
        assert!(progress.handle_event(&update("b", "TASK_STAGING", "")).unwrap().is_none());
        assert!(progress.handle_event(&update("b", "TASK_ERROR", "too large")).is_err());
    }
}
