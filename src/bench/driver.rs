//! Runs closed-loop HTTP clients on one thread, each with its own connection. A client sends its
//! next request as soon as it has checked the previous response's status.

use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::connection::{Connection, Request};
use super::cpu_time;
use super::results::{RunResult, Samples};

/// Delay after a failed call, to avoid hammering an unhealthy cluster.
pub(super) const ERROR_DELAY: Duration = Duration::from_millis(5);
/// Timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The workload of one client.
pub(super) struct Client {
    /// The master to call.
    pub(super) address: String,
    /// The requests, sent in a loop. An unfinished cycle is completed after the measurement.
    pub(super) cycle: Vec<Request>,
    /// The expected response status.
    pub(super) expected: u16,
}

/// Runs the clients for `time` on a dedicated thread and returns latencies and CPU costs. Each call
/// holds `batch` operations; `pids` are the masters' process ids.
pub(super) async fn drive(
    clients: Vec<Client>,
    time: Duration,
    batch: usize,
    pids: Vec<u32>,
) -> Result<RunResult, String> {
    let work = move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        runtime.block_on(run(clients, time, batch, &pids))
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

async fn run(
    clients: Vec<Client>,
    time: Duration,
    batch: usize,
    pids: &[u32],
) -> Result<RunResult, String> {
    let count = clients.len();
    let mut loops = Vec::new();
    for client in clients {
        let connection = Connection::open(&client.address).await;
        let connection = connection.map_err(|error| format!("{}: {error}", client.address))?;
        let samples = Samples::default();
        loops.push(ClientLoop { client, connection: Some(connection), position: 0, samples });
    }
    let meter = Meter::start(pids);
    let deadline = Instant::now() + time;
    let mut running: JoinSet<ClientLoop> =
        loops.into_iter().map(|client_loop| client_loop.run_until(deadline)).collect();
    let mut ended = Vec::new();
    while let Some(joined) = running.join_next().await {
        ended.push(joined.map_err(|error| error.to_string())?);
    }
    let usage = meter.stop();
    let mut samples = Samples::default();
    for client_loop in ended {
        samples.add(client_loop.finish().await);
    }
    Ok(usage.into_result(count, batch, samples))
}

/// Measures wall-clock and CPU time.
pub(super) struct Meter<'a> {
    pids: &'a [u32],
    started_at: Instant,
    server_cpu: Option<Duration>,
    client_cpu: Option<Duration>,
}

/// Elapsed wall-clock and CPU time.
pub(super) struct Usage {
    elapsed: Duration,
    server_cpu: Option<Duration>,
    client_cpu: Option<Duration>,
}

impl<'a> Meter<'a> {
    /// Starts measuring; `pids` are the servers', if they run on this machine.
    pub(super) fn start(pids: &'a [u32]) -> Self {
        let (server_cpu, client_cpu) =
            (cpu_time::total(pids), cpu_time::of_process(std::process::id()));
        Self { pids, started_at: Instant::now(), server_cpu, client_cpu }
    }

    /// Stops measuring.
    pub(super) fn stop(self) -> Usage {
        let elapsed = self.started_at.elapsed();
        let since = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?);
        let server_cpu = since(self.server_cpu, cpu_time::total(self.pids));
        let client_cpu = since(self.client_cpu, cpu_time::of_process(std::process::id()));
        Usage { elapsed, server_cpu: server_cpu.filter(|_| !self.pids.is_empty()), client_cpu }
    }
}

impl Usage {
    /// Combines the times with the clients' samples.
    pub(super) fn into_result(
        self,
        clients: usize,
        batch: usize,
        mut samples: Samples,
    ) -> RunResult {
        let Self { elapsed, server_cpu, client_cpu } = self;
        samples.latencies.sort_unstable();
        RunResult { clients, batch, elapsed, samples, server_cpu, client_cpu }
    }
}

struct ClientLoop {
    client: Client,
    /// `None` after a connection error.
    connection: Option<Connection>,
    position: usize,
    samples: Samples,
}

impl ClientLoop {
    async fn run_until(mut self, deadline: Instant) -> Self {
        let mut now = Instant::now();
        while now < deadline {
            let result = self.call().await;
            let finished_at = Instant::now();
            match result {
                Ok(()) => self.samples.latencies.push(finished_at - now),
                Err(error) => {
                    self.samples.fail(|| error);
                    tokio::time::sleep(ERROR_DELAY).await;
                }
            }
            now = finished_at;
        }
        self
    }

    /// Completes the current cycle, so that nothing stays reserved.
    async fn finish(mut self) -> Samples {
        while self.position != 0 {
            if let Err(error) = self.call().await {
                self.samples.fail(|| error);
                break;
            }
        }
        self.samples
    }

    async fn call(&mut self) -> Result<(), String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let opened = Connection::open(&self.client.address).await;
                opened.map_err(|error| format!("{}: {error}", self.client.address))?
            }
        };
        let request = &self.client.cycle[self.position];
        let exchange = tokio::time::timeout(CALL_TIMEOUT, connection.exchange(request));
        let response = exchange.await.map_err(|_| "no answer".to_owned())?;
        let response = response.map_err(|error| error.to_string())?;
        let closes_connection = response.closes_connection;
        let outcome =
            if response.status == self.client.expected { Ok(()) } else { Err(response.text()) };
        if outcome.is_ok() {
            self.position = (self.position + 1) % self.client.cycle.len();
        }
        if !closes_connection {
            self.connection = Some(connection);
        }
        outcome
    }
}
