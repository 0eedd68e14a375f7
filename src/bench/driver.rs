//! Runs closed-loop clients on one thread: each sends its next request as soon as it has checked
//! the previous response. The HTTP clients, each with its own connection, are here too.

use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::connection::{Connection, Request};
use super::cpu_time;
use super::results::{RunResult, Samples};

/// Delay after a failed call, to avoid hammering an unhealthy cluster.
const ERROR_DELAY: Duration = Duration::from_millis(5);
/// Timeout of a call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that sends a cycle of requests in a loop.
pub(super) trait Caller: Send + 'static {
    /// Returns the number of requests in the cycle.
    fn cycle_len(&self) -> usize;
    /// Returns whether no further request can be sent.
    fn is_broken(&self) -> bool {
        false
    }
    /// Sends one request of the cycle and checks the response.
    fn call(&mut self, position: usize) -> impl Future<Output = Result<(), String>> + Send;
}

/// Connects the clients and runs them for `time`, on a dedicated thread. Returns latencies and CPU
/// costs. Each call holds `batch` operations; `pids` are those of masters on this machine.
pub(super) async fn drive<C: Caller>(
    connect: impl Future<Output = Result<Vec<C>, String>> + Send + 'static,
    time: Duration,
    batch: usize,
    pids: Vec<u32>,
) -> Result<RunResult, String> {
    let work = move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        runtime.block_on(async { Ok(run(connect.await?, time, batch, &pids).await) })
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

async fn run<C: Caller>(callers: Vec<C>, time: Duration, batch: usize, pids: &[u32]) -> RunResult {
    let cpu_times = || (cpu_time::total(pids), cpu_time::of_process(std::process::id()));
    let (clients, before, began) = (callers.len(), cpu_times(), Instant::now());
    let running: JoinSet<_> = callers.into_iter().map(|it| run_until(it, began + time)).collect();
    let ended = running.join_all().await;
    let (elapsed, after) = (began.elapsed(), cpu_times());
    let used = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?);
    let server_cpu = used(before.0, after.0).filter(|_| !pids.is_empty());
    let mut samples = Samples::default();
    for (mut caller, mut position, measured) in ended {
        samples.add(measured);
        // Complete the cycle, so that nothing stays reserved.
        while position != 0 && !caller.is_broken() {
            if let Err(error) = caller.call(position).await {
                samples.fail(|| error);
                break;
            }
            position = (position + 1) % caller.cycle_len();
        }
    }
    samples.latencies.sort_unstable();
    RunResult { clients, batch, elapsed, samples, server_cpu, client_cpu: used(before.1, after.1) }
}

/// Returns the client, its position in the cycle at the deadline, and its samples.
async fn run_until<C: Caller>(mut caller: C, deadline: Instant) -> (C, usize, Samples) {
    let (mut position, mut samples, mut now) = (0, Samples::default(), Instant::now());
    while now < deadline && !caller.is_broken() {
        let result = caller.call(position).await;
        let finished_at = Instant::now();
        match result {
            Ok(()) => {
                samples.latencies.push(finished_at - now);
                position = (position + 1) % caller.cycle_len();
            }
            Err(error) => {
                samples.fail(|| error);
                tokio::time::sleep(ERROR_DELAY).await;
            }
        }
        now = finished_at;
    }
    (caller, position, samples)
}

/// An HTTP client of one master.
pub(super) struct Client {
    address: String,
    cycle: Vec<Request>,
    /// The expected response status.
    expected: u16,
    /// `None` at first and after a connection error.
    connection: Option<Connection>,
}

impl Client {
    pub(super) fn new(cycle: Vec<Request>, address: String, expected: u16) -> Self {
        Self { address, cycle, expected, connection: None }
    }

    pub(super) async fn connect_all(mut clients: Vec<Self>) -> Result<Vec<Self>, String> {
        for client in &mut clients {
            client.connection = Some(client.connect().await?);
        }
        Ok(clients)
    }

    async fn connect(&self) -> Result<Connection, String> {
        Connection::open(&self.address).await.map_err(|error| format!("{}: {error}", self.address))
    }
}

impl Caller for Client {
    fn cycle_len(&self) -> usize {
        self.cycle.len()
    }

    async fn call(&mut self, position: usize) -> Result<(), String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let request = &self.cycle[position];
        let exchange = tokio::time::timeout(CALL_TIMEOUT, connection.exchange(request));
        let response = exchange.await.map_err(|_| "no answer".to_owned())?;
        let response = response.map_err(|error| error.to_string())?;
        let closes_connection = response.closes_connection;
        let outcome = if response.status == self.expected { Ok(()) } else { Err(response.text()) };
        if !closes_connection {
            self.connection = Some(connection);
        }
        outcome
    }
}
