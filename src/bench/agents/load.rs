//! The operator load on the emulated agents: bulk reservations, and steady calls through a
//! failover.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chaos::client::{Client, Outcome, wait};
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::bench::calls::{ROLE, Reservation, Verb};

/// Operations in one transaction, below the limit of the masters.
const OPERATIONS_PER_TRANSACTION: usize = 500;

/// Counter for idempotency keys.
static NEXT_KEY: AtomicU64 = AtomicU64::new(0);

/// Transactions in flight.
const IN_FLIGHT: usize = 8;

/// Time without a response or event after which the cluster counts as stuck.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds a reservation with its own label.
fn labelled(agent_id: &str, label: String) -> Reservation {
    Reservation { agent_id: agent_id.to_owned(), label: Some(label), principal: Some(ROLE.into()) }
}

/// Makes one reservation per number on every agent, labelled with that number.
pub(crate) async fn reservations(
    client: &Client,
    masters: &[String],
    agents: &[String],
    numbers: Range<usize>,
) -> Result<(), String> {
    let mut all = agents
        .iter()
        .flat_map(|id| numbers.clone().map(move |number| labelled(id, number.to_string())))
        .map(|reservation| reservation.member(Verb::Reserve))
        .peekable();
    let mut calls = JoinSet::new();
    while all.peek().is_some() {
        let operations: Vec<Value> = all.by_ref().take(OPERATIONS_PER_TRANSACTION).collect();
        if calls.len() >= IN_FLIGHT {
            flatten_join(calls.join_next().await)?;
        }
        let (client, masters) = (client.clone(), masters.to_vec());
        let body = json!({"operations": operations});
        calls.spawn(async move {
            commit(&client, &masters, &masters[0], "/api/v1/transaction", &body).await.map(drop)
        });
    }
    while let Some(ended) = calls.join_next().await {
        flatten_join(Some(ended))?;
    }
    Ok(())
}

type JoinResult = Result<Result<(), String>, tokio::task::JoinError>;

pub(crate) fn flatten_join(ended: Option<JoinResult>) -> Result<(), String> {
    ended.map_or(Ok(()), |ended| ended.map_err(|error| error.to_string())?)
}

/// Retries a call with an idempotency key until a leader accepts it, since a busy cluster may lose
/// its leader. Returns the address that answered.
async fn commit(
    client: &Client,
    masters: &[String],
    first: &str,
    path: &str,
    body: &Value,
) -> Result<String, String> {
    let begin = Instant::now();
    let number = NEXT_KEY.fetch_add(1, Ordering::Relaxed);
    let key = format!("bench-{}-{number}", std::process::id());
    let mut target = first.to_owned();
    for attempt in 1.. {
        let answer = client.send_keyed(&target, path, &key, body).await;
        let next = || masters[attempt % masters.len()].clone();
        match answer {
            Outcome::Accepted => break,
            Outcome::NotExecuted { leader } if begin.elapsed() < STALL_TIMEOUT => {
                target = leader.unwrap_or_else(next);
                wait::pause().await;
            }
            Outcome::Unknown { .. } if begin.elapsed() < STALL_TIMEOUT => {
                target = next();
                wait::pause().await;
            }
            other => return Err(format!("{path}: {other:?}")),
        }
    }
    Ok(target)
}

/// Interval between calls during a failover, regardless of earlier responses.
const CALL_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum number of calls in flight.
const CALLS_IN_FLIGHT_MAX: usize = 1_000;

/// A call's start time and latency.
type Call = (Duration, Duration);

/// Open-loop operator calls that continue through a failover.
pub(crate) struct FailoverLoad {
    calls: tokio::task::JoinHandle<Result<Vec<Call>, String>>,
    stop: watch::Sender<bool>,
}

impl FailoverLoad {
    /// Starts reserving across the agents. It uses its own thread and connections, so that calls do
    /// not queue behind the emulated agents.
    pub(crate) fn start(client: &Client, masters: &[String], ids: &[String]) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (client, masters, ids) =
            (client.with_timeout(STALL_TIMEOUT), masters.to_vec(), ids.to_vec());
        let calls = tokio::task::spawn_blocking(move || {
            let client = client.map_err(|error| format!("{error:#}"))?;
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            runtime.block_on(reserve_until_stopped(client, masters, ids, stopped))
        });
        Self { calls, stop }
    }

    /// Stops the load and returns all calls, with start times relative to its start.
    pub(crate) async fn stop(self) -> Result<Vec<Call>, String> {
        self.stop.send_replace(true);
        self.calls.await.map_err(|error| error.to_string())?
    }
}

async fn reserve_until_stopped(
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
    // Also stops if the benchmark has failed and dropped the sender.
    while matches!(stopped.has_changed(), Ok(false)) {
        ticks.tick().await;
        while let Some(call) = calls.try_join_next() {
            done.push(call.map_err(|error| error.to_string())??);
        }
        if calls.len() >= CALLS_IN_FLIGHT_MAX {
            continue;
        }
        let id = &ids[number * 7919 % ids.len()];
        let body = labelled(id, format!("storm-{number}")).call(Verb::Reserve);
        let (client, masters, leader) = (client.clone(), masters.clone(), leader.clone());
        number += 1;
        calls.spawn(async move {
            let start = begin.elapsed();
            let known = leader.borrow().clone();
            leader.send_replace(commit(&client, &masters, &known, "/api/v1", &body).await?);
            Ok((start, begin.elapsed().saturating_sub(start)))
        });
    }
    while let Some(call) = calls.join_next().await {
        done.push(call.map_err(|error| error.to_string())??);
    }
    done.sort_unstable();
    Ok(done)
}
