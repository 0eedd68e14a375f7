//! What the emulated agents get: reservations by transactions of an operator, and tasks by a
//! framework that takes every offer once. Next: `agents.rs`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chaos::client::{Client, Outcome};
use chaos::scheduler::{Subscribed, Subscription};
use chaos::wait;
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls::{ROLE, Reservation, Verb};

/// Operations in one transaction, below the limit of the masters.
const OPERATIONS: usize = 500;

/// Numbers of the keys of this process's calls.
static KEYS: AtomicU64 = AtomicU64::new(0);

/// Transactions in flight.
const IN_FLIGHT: usize = 8;

/// Without an event for so long the tasks count as stuck.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Calls of the framework in flight.
const CALLS: usize = 64;

/// Tasks that are launched and not acknowledged: half of what a stream may have waiting.
const TASKS_ON_THEIR_WAY: usize = 8_000;

fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}

/// A reservation under a label of its own.
fn labelled(agent_id: &str, label: String) -> Reservation {
    Reservation { agent_id: agent_id.to_owned(), label: Some(label), principal: Some(ROLE.into()) }
}

/// Reserves `each` times on every agent.
pub(super) async fn reservations(
    client: &Client,
    masters: &[String],
    agents: &[String],
    each: usize,
) -> Result<(), String> {
    let mut all = agents
        .iter()
        .flat_map(|id| (0..each).map(move |number| labelled(id, number.to_string())))
        .map(|reservation| reservation.member(Verb::Reserve))
        .peekable();
    let mut calls = JoinSet::new();
    while all.peek().is_some() {
        let operations: Vec<Value> = all.by_ref().take(OPERATIONS).collect();
        if calls.len() >= IN_FLIGHT {
            joined(calls.join_next().await)?;
        }
        let (client, masters) = (client.clone(), masters.to_vec());
        let body = json!({"operations": operations});
        calls.spawn(async move {
            commit(&client, (&masters, &masters[0]), "/api/v1/transaction", &body).await.map(drop)
        });
    }
    while let Some(ended) = calls.join_next().await {
        joined(Some(ended))?;
    }
    Ok(())
}

type Ended = Result<Result<(), String>, tokio::task::JoinError>;

pub(super) fn joined(ended: Option<Ended>) -> Result<(), String> {
    ended.map_or(Ok(()), |ended| ended.map_err(|error| error.to_string())?)
}

/// Makes a call at whoever leads, under a key, until there is an answer: a busy cluster may be
/// without a leader for a while, and a leader may die with the call. Gives who answered.
async fn commit(
    client: &Client,
    (masters, first): (&[String], &str),
    path: &str,
    body: &Value,
) -> Result<String, String> {
    let begin = Instant::now();
    let number = KEYS.fetch_add(1, Ordering::Relaxed);
    let key = format!("bench-{}-{number}", std::process::id());
    let mut target = first.to_owned();
    for attempt in 1.. {
        let answer = client.send_keyed(&target, path, &key, body).await;
        let next = || masters[attempt % masters.len()].clone();
        match answer {
            Outcome::Accepted => break,
            Outcome::NotExecuted { leader } if begin.elapsed() < SILENCE_MAX => {
                target = leader.unwrap_or_else(next);
                wait::pause().await;
            }
            Outcome::Unknown { .. } if begin.elapsed() < SILENCE_MAX => {
                target = next();
                wait::pause().await;
            }
            other => return Err(format!("{path}: {other:?}")),
        }
    }
    Ok(target)
}

/// Time between two calls of an operator during a storm, whatever became of those before.
const CALL_INTERVAL: Duration = Duration::from_millis(10);

/// Calls of an operator that nobody has answered, at most.
const CALLS_OPEN_MAX: usize = 1_000;

/// When a call began, and how long it took.
type Call = (Duration, Duration);

/// An operator who goes on through a change of leader.
pub(super) struct Storm {
    calls: tokio::task::JoinHandle<Result<Vec<Call>, String>>,
    stop: watch::Sender<bool>,
}

impl Storm {
    /// Begins to reserve on one agent after the other: on a thread and on connections of its own,
    /// or its calls would wait behind the emulated agents of this process.
    pub(super) fn start(client: &Client, masters: &[String], ids: &[String]) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (client, masters, ids) = (client.within(SILENCE_MAX), masters.to_vec(), ids.to_vec());
        let calls = tokio::task::spawn_blocking(move || {
            let client = client.map_err(|error| format!("{error:#}"))?;
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            runtime.block_on(reserve_on(client, masters, ids, stopped))
        });
        Self { calls, stop }
    }

    /// Ends it; every call that was made, with its time from the beginning.
    pub(super) async fn end(self) -> Result<Vec<Call>, String> {
        self.stop.send_replace(true);
        self.calls.await.map_err(|error| error.to_string())?
    }
}

async fn reserve_on(
    client: Client,
    masters: Vec<String>,
    ids: Vec<String>,
    stopped: watch::Receiver<bool>,
) -> Result<Vec<Call>, String> {
    let begin = Instant::now();
    let mut ticks = tokio::time::interval(CALL_INTERVAL);
    let mut calls: JoinSet<Result<Call, String>> = JoinSet::new();
    let mut number = 0;
    let mut done = Vec::new();
    let leader = watch::Sender::new(masters[0].clone());
    // Also ends when the bench has failed and nobody is left to say so.
    while matches!(stopped.has_changed(), Ok(false)) {
        ticks.tick().await;
        while let Some(call) = calls.try_join_next() {
            done.push(call.map_err(|error| error.to_string())??);
        }
        if calls.len() >= CALLS_OPEN_MAX {
            continue;
        }
        let id = &ids[number * 7919 % ids.len()];
        let body = labelled(id, format!("storm-{number}")).call(Verb::Reserve);
        let (client, masters, leader) = (client.clone(), masters.clone(), leader.clone());
        number += 1;
        calls.spawn(async move {
            let begun = begin.elapsed();
            let known = leader.borrow().clone();
            leader.send_replace(commit(&client, (&masters, &known), "/api/v1", &body).await?);
            Ok((begun, begin.elapsed().saturating_sub(begun)))
        });
    }
    while let Some(call) = calls.join_next().await {
        done.push(call.map_err(|error| error.to_string())??);
    }
    done.sort_unstable();
    Ok(done)
}

/// The framework of the tasks.
pub(super) struct Tasks {
    client: Client,
    framework_id: String,
    stream: Box<Subscription>,
    permits: Arc<Semaphore>,
}

impl Tasks {
    /// A framework at the leader.
    pub(super) async fn subscribe(client: &Client, address: &str) -> Result<Self, String> {
        let (framework_id, stream) = subscribe(client, address, ROLE, 3_600).await?;
        let permits = Arc::new(Semaphore::new(CALLS));
        Ok(Self { client: client.clone(), framework_id, stream, permits })
    }

    /// Starts `each` tasks on each of `agents` agents, and waits until all run and every word of
    /// them is acknowledged. Offers wait while many tasks are on their way.
    pub(super) async fn launch(&mut self, agents: usize, each: usize) -> Result<(), String> {
        let mut progress = Progress::default();
        let mut calls: JoinSet<Called> = JoinSet::new();
        while progress.acknowledged < agents * each {
            tokio::select! {
                event = next(&mut self.stream) => {
                    if let Some((called, acknowledge)) = progress.heard(&event?)? {
                        self.send(&mut calls, called, acknowledge);
                    }
                }
                Some(called) = calls.join_next() => match called {
                    Ok(Called::Acknowledge) => progress.acknowledged += 1,
                    Ok(Called::Other) => {}
                    Err(error) => return Err(error.to_string()),
                },
            }
            while progress.launched < progress.acknowledged + TASKS_ON_THEIR_WAY
                && let Some(offer) = progress.offers.pop_front()
            {
                let agent_id = offer["agent_id"]["value"].as_str().unwrap_or_default().to_owned();
                let tasks = if progress.done.insert(agent_id.clone()) { each } else { 0 };
                progress.launched += tasks;
                self.send(&mut calls, Called::Other, accept(&offer, &agent_id, tasks));
            }
        }
        Ok(())
    }

    fn send(&self, calls: &mut JoinSet<Called>, called: Called, mut call: Value) {
        call["framework_id"] = json!({"value": self.framework_id});
        let (client, permits) = (self.client.clone(), Arc::clone(&self.permits));
        let (address, stream_id) = (self.stream.address.clone(), self.stream.stream_id.clone());
        calls.spawn(async move {
            // Never closed.
            let _permit = permits.acquire().await;
            // One that is not answered is seen by what does not follow.
            let _outcome = client.schedule(&address, &stream_id, &call).await;
            called
        });
    }
}

/// Which call came to its end.
#[derive(Debug, Clone, Copy)]
enum Called {
    /// The first acknowledgement of a task.
    Acknowledge,
    Other,
}

/// How far the launching is.
#[derive(Debug, Default)]
struct Progress {
    offers: VecDeque<Value>,
    /// Agents that have their tasks, or will.
    done: BTreeSet<String>,
    running: BTreeSet<String>,
    launched: usize,
    acknowledged: usize,
}

impl Progress {
    /// Takes an event; gives the acknowledgement that it asks for.
    fn heard(&mut self, event: &Value) -> Result<Option<(Called, Value)>, String> {
        match event["type"].as_str().unwrap_or_default() {
            "OFFERS" => {
                let offers = event["offers"]["offers"].as_array().into_iter().flatten();
                // Of tens of thousands that wait, no more than what an ACCEPT names.
                let names =
                    |offer: &Value| json!({"id": offer["id"], "agent_id": offer["agent_id"]});
                self.offers.extend(offers.map(names));
                Ok(None)
            }
            "UPDATE" => {
                let status = &event["update"]["status"];
                if status["state"] != "TASK_RUNNING" {
                    return Err(format!("a task does not run: {status}"));
                }
                let is_new = self.running.insert(status["task_id"]["value"].to_string());
                let body = json!({"agent_id": status["agent_id"],
                    "task_id": status["task_id"], "uuid": status["uuid"]});
                let call = json!({"type": "ACKNOWLEDGE", "acknowledge": body});
                Ok(Some((if is_new { Called::Acknowledge } else { Called::Other }, call)))
            }
            _ => Ok(None),
        }
    }
}

/// A new framework: its id and its stream.
pub(super) async fn subscribe(
    client: &Client,
    address: &str,
    role: &str,
    failover_seconds: u32,
) -> Result<(String, Box<Subscription>), String> {
    let call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": {
        "user": "root", "name": "bench", "principal": ROLE, "roles": [role],
        "checkpoint": true, "failover_timeout": failover_seconds,
        "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"},
            {"type": "PARTITION_AWARE"}]}}});
    let mut stream = match client.subscribe(address, &call).await {
        Subscribed::Open(stream) => stream,
        other => return Err(format!("SUBSCRIBE: {other:?}")),
    };
    let event = next(&mut stream).await?;
    let id = event["subscribed"]["framework_id"]["value"].as_str();
    let framework_id = id.ok_or_else(|| format!("SUBSCRIBE: {event}"))?.to_owned();
    Ok((framework_id, stream))
}

pub(super) async fn next(stream: &mut Subscription) -> Result<Value, String> {
    match timeout(SILENCE_MAX, stream.next()).await {
        Ok(Ok(Some(event))) => Ok(event),
        Ok(Ok(None)) => Err("the stream of the framework ended".to_owned()),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err(format!("no event for {} s", SILENCE_MAX.as_secs())),
    }
}

/// ACCEPT with so many tasks; with none it gives the offer back for good.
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
    let operations = match tasks.is_empty() {
        true => json!([]),
        false => json!([{"type": "LAUNCH", "launch": {"task_infos": tasks}}]),
    };
    json!({"type": "ACCEPT", "accept": {"offer_ids": [offer["id"]], "operations": operations,
        "filters": {"refuse_seconds": 86_400.0}}})
}
