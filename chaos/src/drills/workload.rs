//! A drill's calls: their JSON, leader discovery, and closed-loop callers that keep calls in flight
//! during a fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::bail;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::check::history::{Change, MARK, Object, POOL_MILLI, Subject};
use crate::client::observe::LABEL_KEY;
use crate::client::{Client, Outcome, Reply, wait};
pub use crate::cluster::disk::ROLE;

/// Time without a leader after which the drill fails.
const LEADERLESS_DEADLINE: Duration = Duration::from_secs(60);

/// Size of the volumes that callers make in flight, in thousandths of a MB.
const SMALL_VOLUME_MILLI: i64 = 10;

/// The state shared by all callers of a drill.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The HTTP client.
    pub client: Client,
    /// Public addresses of all masters.
    pub masters: Vec<String>,
    /// Ids of the agents, in the order of the cluster's list.
    pub agents: Vec<String>,
}

/// The result of one call.
#[derive(Debug, Clone)]
pub struct CallResult {
    /// The outcome; never [`Outcome::NotExecuted`].
    pub outcome: Outcome,
    /// The operation id, if the call was accepted.
    pub operation_id: Option<String>,
    /// Address of the last master that was tried.
    pub master: String,
    /// Time of the response.
    pub at: Instant,
}

impl Workload {
    /// Retries a call as long as it was certainly not executed. `target` is the first address to
    /// try, and is updated to the one that answered.
    ///
    /// # Errors
    /// Fails if no master executes the call within a minute.
    pub async fn attempt(&self, target: &mut String, call: &Value) -> anyhow::Result<CallResult> {
        let begin = Instant::now();
        loop {
            let Reply { outcome, operation_id } = self.client.operate(target, call).await;
            let Outcome::NotExecuted { leader } = outcome else {
                let (master, at) = (target.clone(), Instant::now());
                return Ok(CallResult { outcome, operation_id, master, at });
            };
            if begin.elapsed() > LEADERLESS_DEADLINE {
                bail!("no master has executed a call for {} s", LEADERLESS_DEADLINE.as_secs());
            }
            *target = leader.unwrap_or_else(|| self.next_master(target));
            wait::pause().await;
        }
    }

    /// The next master of the list.
    pub(super) fn next_master(&self, target: &str) -> String {
        let index = self.masters.iter().position(|master| master == target).unwrap_or(0);
        self.masters[(index + 1) % self.masters.len()].clone()
    }

    /// The operator call that makes or removes `subject`.
    #[must_use]
    pub fn call(&self, subject: &Subject, change: Change) -> Value {
        let (agent, object) = subject;
        let resources: Vec<Value> = match object {
            Object::Mark { label } => {
                MARK.iter().map(|(name, milli)| self.reserved(name, *milli, label)).collect()
            }
            Object::Pool { label } => vec![self.reserved("disk", POOL_MILLI, label)],
            Object::Volume { pool, id, milli } => vec![self.volume(pool, id, *milli)],
        };
        let is_volume = matches!(object, Object::Volume { .. });
        operator_call(&self.agents[*agent], kind(is_volume, change), &resources)
    }

    /// The operator call that makes a volume of `milli` larger or smaller.
    #[must_use]
    pub fn resize(&self, subject: &Subject, by: Resize) -> Value {
        let (agent, _) = subject;
        let create_call = self.call(subject, Change::Create);
        let volume = &create_call["create_volumes"]["volumes"][0];
        let label = volume["reservations"][0]["labels"]["labels"][0]["value"].as_str();
        let agent_id = json!({"value": self.agents[*agent]});
        match by {
            Resize::Grow(milli) => {
                let addition = self.reserved("disk", milli, label.unwrap_or_default());
                json!({"type": "GROW_VOLUME", "grow_volume": {
                    "agent_id": agent_id, "volume": volume, "addition": addition}})
            }
            Resize::Shrink(milli) => {
                json!({"type": "SHRINK_VOLUME", "shrink_volume": {
                    "agent_id": agent_id, "volume": volume, "subtract": {"value": decimal(milli)}}})
            }
        }
    }

    /// A volume of `milli` on the disk reserved under `label`.
    pub(super) fn volume(&self, label: &str, id: &str, milli: i64) -> Value {
        let mut volume = self.reserved("disk", milli, label);
        volume["disk"] = json!({
            "persistence": {"id": id, "principal": self.principal()},
            "volume": {"container_path": "data", "mode": "RW"},
        });
        volume
    }

    /// Builds a resource of `milli` thousandths, reserved under `label`.
    pub(super) fn reserved(&self, name: &str, milli: i64, label: &str) -> Value {
        json!({
            "name": name,
            "type": "SCALAR",
            "scalar": {"value": decimal(milli)},
            "reservations": [{
                "type": "DYNAMIC",
                "role": ROLE,
                "principal": self.principal(),
                "labels": {"labels": [{"key": LABEL_KEY, "value": label}]},
            }],
        })
    }

    fn principal(&self) -> &str {
        self.client.principal().unwrap_or(ROLE)
    }
}

/// A change in a volume's size, in thousandths of a MB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resize {
    /// Grows by this amount.
    Grow(i64),
    /// Shrinks by this amount.
    Shrink(i64),
}

/// Type of the operator call that makes or removes volumes or reservations.
#[must_use]
pub fn kind(is_volume: bool, change: Change) -> &'static str {
    match (is_volume, change) {
        (false, Change::Create) => "RESERVE_RESOURCES",
        (false, Change::Remove) => "UNRESERVE_RESOURCES",
        (true, Change::Create) => "CREATE_VOLUMES",
        (true, Change::Remove) => "DESTROY_VOLUMES",
    }
}

/// A v1 operator call on resources of one agent.
#[must_use]
pub fn operator_call(agent_id: &str, kind: &str, resources: &[Value]) -> Value {
    let list = if kind.ends_with("VOLUMES") { "volumes" } else { "resources" };
    json!({
        "type": kind,
        kind.to_lowercase(): {"agent_id": {"value": agent_id}, list: resources},
    })
}

/// Converts thousandths to a JSON number through decimal text, which avoids rounding errors.
pub(super) fn decimal(milli: i64) -> Value {
    let text = format!("{}.{:03}", milli / 1000, milli % 1000);
    serde_json::from_str(&text).expect("digits, a point and three digits are a JSON number")
}

/// The progress of a round, shared with its callers.
#[derive(Debug)]
pub struct Progress {
    /// Calls acknowledged in this round.
    pub accepted: AtomicUsize,
    /// The time of the leader's kill, once it has happened.
    pub killed_at: watch::Sender<Option<Instant>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self { accepted: AtomicUsize::new(0), killed_at: watch::Sender::new(None) }
    }
}

/// A completed call.
#[derive(Debug, Clone)]
pub struct CompletedCall {
    /// The object of the call.
    pub subject: Subject,
    /// Whether it was created or removed.
    pub change: Change,
    /// The call's result.
    pub result: CallResult,
}

/// A closed-loop caller: one call in flight at any time.
#[derive(Debug)]
pub struct Caller {
    workload: Arc<Workload>,
    progress: Arc<Progress>,
    rng: StdRng,
    target: String,
    /// Prefix of its labels and volume ids; no two callers share one.
    name: String,
    /// The agent and label whose disk its volumes are cut from.
    pool: (usize, String),
    objects_created: usize,
    marks: Vec<Subject>,
    volumes: Vec<Subject>,
}

impl Caller {
    /// Creates a caller with its own random `seed`.
    #[must_use]
    pub fn new(
        workload: Arc<Workload>,
        progress: Arc<Progress>,
        seed: u64,
        target: String,
        name: String,
        pool: (usize, String),
    ) -> Self {
        Self {
            workload,
            progress,
            rng: StdRng::seed_from_u64(seed),
            target,
            name,
            pool,
            objects_created: 0,
            marks: Vec::new(),
            volumes: Vec::new(),
        }
    }

    /// Sends calls until one that started after the kill is acknowledged. Stops at the first
    /// rejection, since all its calls are valid.
    ///
    /// # Errors
    /// Fails if no master executes a call within a minute.
    pub async fn run(mut self) -> anyhow::Result<Vec<CompletedCall>> {
        let mut calls = Vec::new();
        loop {
            let (subject, change) = self.choose();
            let call = self.workload.call(&subject, change);
            let begun = Instant::now();
            let result = self.workload.attempt(&mut self.target, &call).await?;
            let outcome = result.outcome.clone();
            calls.push(CompletedCall { subject: subject.clone(), change, result });
            match outcome {
                Outcome::Accepted => {
                    self.progress.accepted.fetch_add(1, Ordering::Relaxed);
                    self.track_created(subject, change);
                    let killed = *self.progress.killed_at.borrow();
                    if killed.is_some_and(|killed| begun > killed) {
                        return Ok(calls);
                    }
                }
                Outcome::Refused { .. } => return Ok(calls),
                Outcome::Unknown { .. } | Outcome::NotExecuted { .. } => {}
            }
        }
    }

    fn choose(&mut self) -> (Subject, Change) {
        let roll = self.rng.random_range(0..10);
        let removed = match roll {
            6 | 7 => self.marks.pop(),
            9 => self.volumes.pop(),
            _ => None,
        };
        if let Some(subject) = removed {
            return (subject, Change::Remove);
        }
        self.objects_created += 1;
        let name = format!("{}-{}", self.name, self.objects_created);
        let (agent, pool) = self.pool.clone();
        if roll == 8 {
            let object = Object::Volume { pool, id: name, milli: SMALL_VOLUME_MILLI };
            return ((agent, object), Change::Create);
        }
        let agent = self.rng.random_range(0..self.workload.agents.len());
        ((agent, Object::Mark { label: name }), Change::Create)
    }

    fn track_created(&mut self, subject: Subject, change: Change) {
        if change == Change::Create {
            match subject.1 {
                Object::Volume { .. } => self.volumes.push(subject),
                Object::Mark { .. } | Object::Pool { .. } => self.marks.push(subject),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_the_operator_api() {
        let workload = Workload {
            client: Client::new(None).unwrap(),
            masters: vec!["a:1".into(), "b:2".into()],
            agents: vec!["c-S0".into()],
        };
        let volume = Object::Volume { pool: "p".into(), id: "v".into(), milli: 10 };
        let call = workload.call(&(0, volume), Change::Create);
        assert_eq!(call["type"], "CREATE_VOLUMES");
        let volume = &call["create_volumes"]["volumes"][0];
        assert_eq!(volume["scalar"]["value"].to_string(), "0.01");
        assert_eq!(volume["disk"]["persistence"]["id"], "v");
        assert_eq!(workload.next_master("b:2"), "a:1");
        assert_eq!(workload.next_master("unknown:3"), "b:2");
    }
}
