//! Runs closed-loop HTTP clients on one thread, each with its own connection. A client sends its
//! next request as soon as it has checked the previous response's status.

use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::connection::Connection;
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
    pub(super) cycle: Vec<Vec<u8>>,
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
        loops.push(Loop { client, connection: Some(connection), position: 0, samples });
    }
    let meter = Meter::start(pids);
    let deadline = Instant::now() + time;
    let mut running: JoinSet<Loop> = loops.into_iter().map(|each| each.until(deadline)).collect();
    let mut ended = Vec::new();
    while let Some(joined) = running.join_next().await {
        ended.push(joined.map_err(|error| error.to_string())?);
    }
    let spent = meter.end();
    let mut samples = Samples::default();
    for each in ended {
        samples.add(each.end().await);
    }
    Ok(spent.figures(count, batch, samples))
}

/// Measures wall-clock and CPU time.
pub(super) struct Meter<'a> {
    pids: &'a [u32],
    begin: Instant,
    servers: Option<Duration>,
    own: Option<Duration>,
}

/// Elapsed wall-clock and CPU time.
pub(super) struct Spent {
    elapsed: Duration,
    servers: Option<Duration>,
    own: Option<Duration>,
}

impl<'a> Meter<'a> {
    /// Starts measuring; `pids` are the servers', if they run on this machine.
    pub(super) fn start(pids: &'a [u32]) -> Self {
        let (servers, own) = (cpu_time::spent_by(pids), cpu_time::spent(std::process::id()));
        Self { pids, begin: Instant::now(), servers, own }
    }

    /// Stops measuring.
    pub(super) fn end(self) -> Spent {
        let elapsed = self.begin.elapsed();
        let since = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?);
        let servers = since(self.servers, cpu_time::spent_by(self.pids));
        let own = since(self.own, cpu_time::spent(std::process::id()));
        Spent { elapsed, servers: servers.filter(|_| !self.pids.is_empty()), own }
    }
}

impl Spent {
    /// Combines the times with the clients' samples.
    pub(super) fn figures(self, clients: usize, batch: usize, mut samples: Samples) -> RunResult {
        let Self { elapsed, servers, own } = self;
        samples.times.sort_unstable();
        RunResult { clients, batch, elapsed, samples, servers, client: own }
    }
}

struct Loop {
    client: Client,
    /// `None` after a connection error.
    connection: Option<Connection>,
    position: usize,
    samples: Samples,
}

impl Loop {
    async fn until(mut self, deadline: Instant) -> Self {
        let mut now = Instant::now();
        while now < deadline {
            let is_answered = self.call().await;
            let then = Instant::now();
            match is_answered {
                Ok(()) => self.samples.times.push(then - now),
                Err(error) => {
                    self.samples.fail(|| error);
                    tokio::time::sleep(ERROR_DELAY).await;
                }
            }
            now = then;
        }
        self
    }

    /// Completes the current cycle, so that nothing stays reserved.
    async fn end(mut self) -> Samples {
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
        let answer = exchange.await.map_err(|_| "no answer".to_owned())?;
        let answer = answer.map_err(|error| error.to_string())?;
        let is_last = answer.is_last;
        let outcome =
            if answer.status == self.client.expected { Ok(()) } else { Err(answer.text()) };
        if outcome.is_ok() {
            self.position = (self.position + 1) % self.client.cycle.len();
        }
        if !is_last {
            self.connection = Some(connection);
        }
        outcome
    }
}
