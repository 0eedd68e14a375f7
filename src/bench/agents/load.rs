//! The operator load on the emulated agents: bulk reservations, and steady calls through a
//! failover.

use std::ops::Range;
use std::time::{Duration, Instant};

use chaos::client::Client;
use client::Request;
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::bench::calls::{ROLE, Reservation, Verb};

/// Operations in one transaction, below the limit of the masters.
const OPERATIONS_PER_TRANSACTION: usize = 500;

/// The pause between attempts. It is short, because it adds to the measured latency.
const RETRY_DELAY: Duration = Duration::from_millis(2);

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
    let (api, mut calls) = (api(client, masters)?, JoinSet::new());
    while all.peek().is_some() {
        let operations: Vec<Value> = all.by_ref().take(OPERATIONS_PER_TRANSACTION).collect();
        if calls.len() >= IN_FLIGHT {
            flatten_join(calls.join_next().await)?;
        }
        calls.spawn(commit(api.clone(), "/api/v1/transaction", json!({"operations": operations})));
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

fn api(client: &Client, masters: &[String]) -> Result<client::Client, String> {
    let api = client.api(masters, STALL_TIMEOUT).map_err(|error| format!("{error:#}"))?;
    Ok(api.with_retry_delay(RETRY_DELAY))
}

async fn commit(api: client::Client, path: &str, body: Value) -> Result<(), String> {
    let sent = api.send(Request::post(path, &body).random_key()).await;
    sent.map(drop).map_err(|error| format!("{path}: {error}"))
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
    let api = api(&client, &masters)?;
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
        let api = api.clone();
        number += 1;
        calls.spawn(async move {
            let start = begin.elapsed();
            commit(api, "/api/v1", body).await?;
            Ok((start, begin.elapsed().saturating_sub(start)))
        });
    }
    while let Some(call) = calls.join_next().await {
        done.push(call.map_err(|error| error.to_string())??);
    }
    done.sort_unstable();
    Ok(done)
}
