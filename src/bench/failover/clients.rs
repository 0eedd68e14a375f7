//! Well-behaved clients that call continuously through a leader change. They follow redirects, try
//! another master if the connection fails, and resend if it closes without a response. Any other
//! error counts as a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chaos::client::wait;
use tokio::task::JoinSet;

use super::ClientStats;
use crate::bench::calls::{CYCLE, Reservation};
use crate::bench::connection::{Connection, Identity, Request};
use crate::bench::target::ClusterApi;

/// Timeout of a call, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The running clients.
pub(super) struct Observers {
    phase: Arc<Phase>,
    clients: JoinSet<ClientStats>,
}

#[derive(Default)]
struct Phase {
    is_measuring: AtomicBool,
    is_over: AtomicBool,
}

impl Observers {
    /// Starts `count` clients; every other one reads.
    pub(super) fn start(api: &ClusterApi, agent_id: &str, count: usize) -> Self {
        let phase = Arc::new(Phase::default());
        let mut clients = JoinSet::new();
        for number in 0..count {
            let calls = match number % 2 {
                0 => Calls::writes(api, agent_id, number),
                _ => Calls::Reads(format!("/api/v1/reservations?agent_id={agent_id}")),
            };
            let observer = Observer {
                identity: api.identity.clone(),
                masters: api.masters.clone(),
                master_index: number,
                address: api.masters[number % api.masters.len()].clone(),
                connection: None,
                calls,
                completed: 0,
                stats: ClientStats::default(),
            };
            clients.spawn(observer.run(Arc::clone(&phase)));
        }
        Self { phase, clients }
    }

    /// Starts measuring gaps.
    pub(super) fn start_measuring(&self) {
        self.phase.is_measuring.store(true, Ordering::Release);
    }

    /// Stops the clients and returns their totals, with the longest gap of any client.
    pub(super) async fn stop(mut self) -> ClientStats {
        self.phase.is_over.store(true, Ordering::Release);
        let mut all = ClientStats::default();
        while let Some(ended) = self.clients.join_next().await {
            match ended {
                Ok(stats) => all.add(stats),
                Err(error) => {
                    all.failed += 1;
                    all.first_failure.get_or_insert(error.to_string());
                }
            }
        }
        all.gaps = all.gaps.into_iter().max().into_iter().collect();
        all
    }
}

enum Calls {
    /// Alternating RESERVE and UNRESERVE, each with its own idempotency key.
    Writes { run: u64, bodies: [String; 2] },
    /// GET requests to this path.
    Reads(String),
}

impl Calls {
    fn writes(api: &ClusterApi, agent_id: &str, number: usize) -> Self {
        let reservation = Reservation {
            agent_id: agent_id.to_owned(),
            label: Some(format!("witness-{number}")),
            principal: api.principal.clone(),
        };
        let bodies = CYCLE.map(|verb| reservation.call(verb).to_string());
        Self::Writes { run: rand::random(), bodies }
    }

    fn request(&self, identity: &Identity, address: &str, completed: usize) -> Request {
        match self {
            Self::Writes { run, bodies } => {
                let key = format!("witness-{run:016x}-{completed}");
                identity.post(address, "/api/v1", Some(&key), &bodies[completed % bodies.len()])
            }
            Self::Reads(path) => identity.get(address, path),
        }
    }

    /// Returns whether every RESERVE has been followed by its UNRESERVE.
    fn is_balanced(&self, completed: usize) -> bool {
        match self {
            Self::Writes { bodies, .. } => completed.is_multiple_of(bodies.len()),
            Self::Reads(_) => true,
        }
    }

    const fn expected(&self) -> u16 {
        match self {
            Self::Writes { .. } => 202,
            Self::Reads(_) => 200,
        }
    }
}

struct Observer {
    identity: Identity,
    masters: Vec<String>,
    master_index: usize,
    address: String,
    connection: Option<Connection>,
    calls: Calls,
    /// Number of successful calls.
    completed: usize,
    stats: ClientStats,
}

impl Observer {
    async fn run(mut self, phase: Arc<Phase>) -> ClientStats {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        while !phase.is_over.load(Ordering::Acquire) || !self.calls.is_balanced(self.completed) {
            if !self.call().await {
                break;
            }
            let now = Instant::now();
            if phase.is_measuring.load(Ordering::Acquire) {
                longest = longest.max(now - last);
            }
            last = now;
        }
        self.stats.gaps = vec![longest];
        self.stats
    }

    /// Retries one call until it succeeds; returns false on timeout.
    async fn call(&mut self) -> bool {
        let begin = Instant::now();
        while begin.elapsed() < CALL_TIMEOUT {
            if self.attempt().await {
                self.completed += 1;
                self.stats.calls += 1;
                return true;
            }
        }
        self.fail(format!("no answer within {} s", CALL_TIMEOUT.as_secs()));
        false
    }

    async fn attempt(&mut self) -> bool {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => match Connection::open(&self.address).await {
                Ok(connection) => connection,
                Err(_) => {
                    self.try_next_master().await;
                    return false;
                }
            },
        };
        let request = self.calls.request(&self.identity, &self.address, self.completed);
        let (status, leader, is_closing, text) = match connection.exchange(&request).await {
            Ok(answer) => (answer.status, answer.leader(), answer.closes_connection, answer.text()),
            Err(_) => {
                self.stats.retried += 1;
                return false;
            }
        };
        if !is_closing {
            self.connection = Some(connection);
        }
        match (status, leader) {
            (status, _) if status == self.calls.expected() => return true,
            (307, Some(leader)) => {
                // A master that is about to lead may redirect to itself, so back off.
                if leader == self.address {
                    wait::pause().await;
                }
                self.address = leader;
                self.connection = None;
            }
            _ => {
                self.fail(text);
                self.try_next_master().await;
            }
        }
        false
    }

    async fn try_next_master(&mut self) {
        wait::pause().await;
        self.master_index += 1;
        self.address = self.masters[self.master_index % self.masters.len()].clone();
        self.connection = None;
    }

    fn fail(&mut self, text: String) {
        self.stats.failed += 1;
        self.stats.first_failure.get_or_insert(text);
    }
}
