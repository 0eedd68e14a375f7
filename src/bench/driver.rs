//! Clients in closed loops, each with a connection of its own, all on one thread: as soon as a
//! call is answered the next one goes out. Every answer's status is checked. Must not know what
//! the calls mean. Next: `reserve.rs`, `read.rs`.

use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::connection::Connection;
use super::cpu_time;
use super::results::{Figures, Seen};

/// Rest after a call that failed: a cluster in trouble is not made worse.
pub(super) const REST: Duration = Duration::from_millis(5);
/// A call without an answer for so long has failed.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// What one client does, again and again.
pub(super) struct Client {
    /// Whom it asks.
    pub(super) address: String,
    /// Its requests, in turn. A cycle that was begun is ended after the time is over.
    pub(super) cycle: Vec<Vec<u8>>,
    /// The status that each shall be answered with.
    pub(super) expected: u16,
}

/// Has all clients call for `time`, in a thread that does nothing else, and says what they saw
/// and what it cost. `batch` operations are in each call; `pids` are the servers'.
pub(super) async fn drive(
    clients: Vec<Client>,
    time: Duration,
    batch: usize,
    pids: Vec<u32>,
) -> Result<Figures, String> {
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
) -> Result<Figures, String> {
    let count = clients.len();
    let mut loops = Vec::new();
    for client in clients {
        let connection = Connection::open(&client.address).await;
        let connection = connection.map_err(|error| format!("{}: {error}", client.address))?;
        let seen = Seen::default();
        loops.push(Loop { client, connection: Some(connection), place: 0, seen });
    }
    let meter = Meter::start(pids);
    let deadline = Instant::now() + time;
    let mut running: JoinSet<Loop> = loops.into_iter().map(|each| each.until(deadline)).collect();
    let mut ended = Vec::new();
    while let Some(joined) = running.join_next().await {
        ended.push(joined.map_err(|error| error.to_string())?);
    }
    let spent = meter.end();
    let mut seen = Seen::default();
    for each in ended {
        seen.add(each.end().await);
    }
    Ok(spent.figures(count, batch, seen))
}

/// Measures time and processor time from its start to its end.
pub(super) struct Meter<'a> {
    pids: &'a [u32],
    begin: Instant,
    servers: Option<Duration>,
    own: Option<Duration>,
}

/// What went by.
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

    /// Ends it.
    pub(super) fn end(self) -> Spent {
        let elapsed = self.begin.elapsed();
        let since = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?);
        let servers = since(self.servers, cpu_time::spent_by(self.pids));
        let own = since(self.own, cpu_time::spent(std::process::id()));
        Spent { elapsed, servers: servers.filter(|_| !self.pids.is_empty()), own }
    }
}

impl Spent {
    /// With what so many clients have seen meanwhile.
    pub(super) fn figures(self, clients: usize, batch: usize, mut seen: Seen) -> Figures {
        let Self { elapsed, servers, own } = self;
        seen.times.sort_unstable();
        Figures { clients, batch, elapsed, seen, servers, client: own }
    }
}

struct Loop {
    client: Client,
    /// None after it broke.
    connection: Option<Connection>,
    place: usize,
    seen: Seen,
}

impl Loop {
    async fn until(mut self, deadline: Instant) -> Self {
        let mut now = Instant::now();
        while now < deadline {
            let is_answered = self.call().await;
            let then = Instant::now();
            match is_answered {
                Ok(()) => self.seen.times.push(then - now),
                Err(error) => {
                    self.seen.fail(|| error);
                    tokio::time::sleep(REST).await;
                }
            }
            now = then;
        }
        self
    }

    /// Ends the cycle that was begun.
    async fn end(mut self) -> Seen {
        while self.place != 0 {
            if let Err(error) = self.call().await {
                self.seen.fail(|| error);
                break;
            }
        }
        self.seen
    }

    async fn call(&mut self) -> Result<(), String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let opened = Connection::open(&self.client.address).await;
                opened.map_err(|error| format!("{}: {error}", self.client.address))?
            }
        };
        let request = &self.client.cycle[self.place];
        let exchange = tokio::time::timeout(ANSWER_TIME_MAX, connection.exchange(request));
        let answer = exchange.await.map_err(|_| "no answer".to_owned())?;
        let answer = answer.map_err(|error| error.to_string())?;
        let is_last = answer.is_last;
        let outcome = match answer.status == self.client.expected {
            true => Ok(()),
            false => Err(answer.text()),
        };
        if outcome.is_ok() {
            self.place = (self.place + 1) % self.client.cycle.len();
        }
        if !is_last {
            self.connection = Some(connection);
        }
        outcome
    }
}
