//! A scheduler that runs one short-lived framework after another. All frameworks share one role and
//! launch a task on every volume they are offered, so a volume that is offered too early gets a
//! second user, which `nodes/processes.rs` detects. Tasks end by exiting, by KILL, by SHUTDOWN of
//! their executor, with their agent, or with their framework.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::StatusCode;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::checks::Violation;
use crate::clients::http::{Events, HttpRequest, SendResult, send, send_with};
use crate::clients::operator::ClientContext;
use crate::clients::operator_model;

const PATH: &str = "/api/v1/scheduler";
const ROLE: &str = "db";
const VOLUME_MB: u64 = 16;
const TIMEOUT: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(40);

pub(crate) struct Scheduler {
    id: u64,
    random: StdRng,
    shared: ClientContext,
    /// The master to try first.
    target: String,
    /// The current framework's info, with its id once it has one.
    info: Value,
    /// The agents on which this scheduler has asked for a reservation.
    reserved_agents: BTreeSet<String>,
    /// Counter for task and volume names.
    name_counter: u64,
}

impl Scheduler {
    pub(crate) fn new(id: u64, seed: u64, shared: ClientContext) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let target = shared.any_master(&mut random);
        Self {
            id,
            random,
            shared,
            target,
            info: Value::Null,
            reserved_agents: BTreeSet::new(),
            name_counter: 0,
        }
    }

    /// Runs frameworks until the faults are over.
    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        while !self.should_stop() {
            self.run_framework().await?;
        }
        // After a leader failover, frameworks have minutes to resubscribe. Tear them down instead
        // of waiting.
        while !self.tear_down_all().await {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Tears down all frameworks. Returns true if there were none.
    async fn tear_down_all(&mut self) -> bool {
        let leader = match send(&self.target, &HttpRequest::get("/frameworks"), TIMEOUT).await {
            SendResult::Response(response) if response.status.is_success() => {
                let body = response.json().unwrap();
                let mut remaining = body["frameworks"].as_array().unwrap().clone();
                remaining.retain(|it| !it["name"].as_str().unwrap().starts_with("service:"));
                for framework in &remaining {
                    self.tear_down(json!({"value": framework["id"]})).await;
                }
                return remaining.is_empty();
            }
            SendResult::Response(response) => response.leader,
            SendResult::NotSent | SendResult::NoResponse => None,
        };
        self.target = leader.unwrap_or_else(|| self.shared.any_master(&mut self.random));
        false
    }

    fn should_stop(&self) -> bool {
        self.shared.should_stop.load(Ordering::Relaxed)
    }

    async fn run_framework(&mut self) -> Result<(), Violation> {
        let mut capabilities = vec!["MULTI_ROLE", "RESERVATION_REFINEMENT"];
        capabilities.extend(self.random.random_bool(0.5).then_some("PARTITION_AWARE"));
        self.info = json!({
            "user": "nobody",
            "name": format!("s{}", self.id),
            "roles": [ROLE],
            "checkpoint": self.random.random_bool(0.7),
            "failover_timeout": f64::from(self.random.random_range(0..4)) * 0.25,
            "capabilities": capabilities.iter().map(|it| json!({"type": it})).collect::<Vec<_>>(),
        });
        let deadline = Instant::now() + Duration::from_millis(self.random.random_range(500..2_500));
        while Instant::now() < deadline && !self.should_stop() {
            sleep(PAUSE).await;
            let Some(mut events) = self.subscribe().await? else { continue };
            while !self.should_stop() {
                match timeout_at(deadline.min(Instant::now() + PAUSE), events.next()).await {
                    // The framework was removed while it was disconnected.
                    Ok(Some(event)) if event["type"] == "ERROR" => return Ok(()),
                    Ok(Some(event)) => self.handle(&events, &event).await?,
                    Ok(None) => break,
                    Err(_) if Instant::now() >= deadline => {
                        return self.end_framework(events).await;
                    }
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Ends the framework by its own TEARDOWN, by an operator's, or by its failover timeout.
    async fn end_framework(&mut self, events: Events) -> Result<(), Violation> {
        match self.random.random_range(0..3) {
            _ if self.info["id"].is_null() => {}
            0 => self.call(&events, "TEARDOWN", None).await?,
            1 => self.tear_down(self.info["id"].clone()).await,
            _ => {}
        }
        Ok(())
    }

    /// One attempt at an operator's TEARDOWN.
    async fn tear_down(&self, framework_id: Value) {
        let call = json!({"type": "TEARDOWN", "teardown": {"framework_id": framework_id}});
        send(&self.target, &HttpRequest::post("/api/v1", &call), TIMEOUT).await;
    }

    async fn subscribe(&mut self) -> Result<Option<Events>, Violation> {
        let mut call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": self.info}});
        if !self.info["id"].is_null() {
            call["framework_id"] = self.info["id"].clone();
        }
        let request = HttpRequest::post(PATH, &call);
        let leader = match timeout(TIMEOUT, Events::open(&self.target, &request)).await {
            Ok(Ok(events)) => return Ok(Some(events)),
            Ok(Err(Some(response))) if response.status.is_client_error() => {
                return Err(format!("{call} was rejected: {}", response.text()));
            }
            Ok(Err(Some(response))) => response.leader,
            Ok(Err(None)) | Err(_) => None,
        };
        self.target = leader.unwrap_or_else(|| self.shared.any_master(&mut self.random));
        Ok(None)
    }

    async fn handle(&mut self, events: &Events, event: &Value) -> Result<(), Violation> {
        match event["type"].as_str() {
            Some("SUBSCRIBED") => self.info["id"] = event["subscribed"]["framework_id"].clone(),
            Some("OFFERS") => {
                for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
                    let accept = json!({
                        "offer_ids": [offer["id"]],
                        "operations": self.operations(offer),
                        "filters": {"refuse_seconds": 0.5},
                    });
                    self.call(events, "ACCEPT", Some(accept)).await?;
                }
            }
            Some("UPDATE") => self.handle_status(events, &event["update"]["status"]).await?,
            _ => {}
        }
        Ok(())
    }

    async fn handle_status(&mut self, events: &Events, status: &Value) -> Result<(), Violation> {
        let (agent_id, task_id) = (&status["agent_id"], &status["task_id"]);
        if status["state"] == "TASK_ERROR" {
            return Err(format!("a valid launch was rejected: {}", status["message"]));
        }
        // The agent's own guard would hide a master that offers a volume too early.
        let message = status["message"].as_str().unwrap_or_default();
        if message.contains("is in use by") && !self.shared.disks_are_restored {
            return Err(format!("a volume was offered while in use: {message}"));
        }
        if status["uuid"].is_string() {
            let body = json!({"agent_id": agent_id, "task_id": task_id, "uuid": status["uuid"]});
            self.call(events, "ACKNOWLEDGE", Some(body)).await?;
        }
        let (kind, body) = match self.random.random_range(0..6) {
            _ if status["state"] != "TASK_RUNNING" => return Ok(()),
            0 => ("KILL", json!({"agent_id": agent_id, "task_id": task_id})),
            // An executor has the id of its task.
            1 => ("SHUTDOWN", json!({"agent_id": agent_id, "executor_id": task_id})),
            _ => return Ok(()),
        };
        self.call(events, kind, Some(body)).await
    }

    /// Sends a call once. It may be lost, but the master must not reject it as malformed.
    async fn call(
        &self,
        events: &Events,
        kind: &str,
        body: Option<Value>,
    ) -> Result<(), Violation> {
        let mut call = json!({"type": kind, "framework_id": self.info["id"]});
        if let Some(body) = body {
            call[kind.to_lowercase()] = body;
        }
        let request = HttpRequest::post(PATH, &call);
        match send_with(&self.target, &request, Some(&events.stream_id), TIMEOUT).await {
            SendResult::Response(response)
                if response.status == StatusCode::BAD_REQUEST && !is_outdated(&response.text()) =>
            {
                Err(format!("{call} was rejected: {}", response.text()))
            }
            SendResult::Response(_) | SendResult::NotSent | SendResult::NoResponse => Ok(()),
        }
    }

    /// Uses or destroys an offered volume. If there is none, reserves disk and creates one.
    fn operations(&mut self, offer: &Value) -> Vec<Value> {
        self.name_counter += 1;
        let name = format!("s{}-{}", self.id, self.name_counter);
        let offered = offer["resources"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_reserved_disk =
            |it: &&Value| it["name"] == "disk" && it["reservations"][0].is_object();
        match offered.iter().find(is_reserved_disk) {
            Some(volume) if volume["disk"].is_object() => {
                if self.random.random_ratio(1, 8) {
                    vec![json!({"type": "DESTROY", "destroy": {"volumes": [volume]}})]
                } else {
                    self.launch(offer, volume, &name).into_iter().collect()
                }
            }
            Some(_) => vec![create(&name)],
            None if self.reserved_agents.insert(offer["agent_id"].to_string()) => {
                let resources = [operator_model::reserved(ROLE, "disk", VOLUME_MB)];
                vec![json!({"type": "RESERVE", "reserve": {"resources": resources}}), create(&name)]
            }
            None => Vec::new(),
        }
    }

    /// Builds the launch of a command task, or of a task group with the volume on its task or
    /// executor.
    fn launch(&mut self, offer: &Value, volume: &Value, name: &str) -> Option<Value> {
        let mem = unreserved(offer, "mem", 64.0).map(|_| scalar("mem", 32.0))?;
        let task = |resources: &[&Value]| {
            json!({
                "name": name,
                "task_id": {"value": name},
                "agent_id": offer["agent_id"],
                "resources": resources,
                "command": {"value": "serve"},
            })
        };
        let executor_needs = unreserved(offer, "cpus", 0.1).zip(unreserved(offer, "disk", 1.0));
        let Some((cpus, disk)) = executor_needs.filter(|_| self.random.random_bool(0.5)) else {
            let tasks = [task(&[&mem, volume])];
            return Some(json!({"type": "LAUNCH", "launch": {"task_infos": tasks}}));
        };
        let (mut executor_resources, mut task_resources) = (vec![&cpus, &mem, &disk], vec![&mem]);
        if self.random.random_bool(0.5) { &mut executor_resources } else { &mut task_resources }
            .push(volume);
        let executor = json!({
            "type": "DEFAULT",
            "executor_id": {"value": name},
            "framework_id": self.info["id"],
            "resources": executor_resources,
        });
        let group = json!({"executor": executor, "task_group": {"tasks": [task(&task_resources)]}});
        Some(json!({"type": "LAUNCH_GROUP", "launch_group": group}))
    }
}

/// Returns whether a rejection only means that the framework or its stream is gone.
fn is_outdated(rejection: &str) -> bool {
    ["Framework cannot be found", "stream ID"].iter().any(|part| rejection.contains(part))
}

fn scalar(name: &str, amount: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": amount}})
}

/// Returns `amount` of an unreserved resource if the offer has that much.
fn unreserved(offer: &Value, name: &str, amount: f64) -> Option<Value> {
    let is_enough = |it: &Value| {
        it["name"] == name
            && it["reservations"][0].is_null()
            && it["scalar"]["value"].as_f64() >= Some(amount)
    };
    offer["resources"].as_array()?.iter().any(is_enough).then(|| scalar(name, amount))
}

fn create(id: &str) -> Value {
    let mut volume = operator_model::reserved(ROLE, "disk", VOLUME_MB);
    volume["disk"] = json!({
        "persistence": {"id": id},
        "volume": {"container_path": "data", "mode": "RW"},
    });
    json!({"type": "CREATE", "create": {"volumes": [volume]}})
}
