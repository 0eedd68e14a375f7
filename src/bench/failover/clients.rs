//! Well-behaved clients that call continuously through a leader change. They follow redirects, try
//! another master if the connection fails, and resend if it closes without a response. Any other
//! error counts as a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chaos::client::wait;
use tokio::task::JoinSet;

use super::Lived;
use crate::bench::calls::{CYCLE, Reservation};
use crate::bench::connection::{Connection, Identity};
use crate::bench::target::Ground;

/// Timeout of a call, including retries.
const PATIENCE: Duration = Duration::from_secs(10);

/// The running clients.
pub(super) struct Witnesses {
    phase: Arc<Phase>,
    clients: JoinSet<Lived>,
}

#[derive(Default)]
struct Phase {
    is_attending: AtomicBool,
    is_over: AtomicBool,
}

impl Witnesses {
    /// Starts `count` clients; every other one reads.
    pub(super) fn start(ground: &Ground, agent_id: &str, count: usize) -> Self {
        let phase = Arc::new(Phase::default());
        let mut clients = JoinSet::new();
        for number in 0..count {
            let calls = match number % 2 {
                0 => Calls::writes(ground, agent_id, number),
                _ => Calls::Reads(format!("/api/v1/reservations?agent_id={agent_id}")),
            };
            let witness = Witness {
                identity: ground.identity.clone(),
                masters: ground.masters.clone(),
                place: number,
                address: ground.masters[number % ground.masters.len()].clone(),
                connection: None,
                calls,
                done: 0,
                lived: Lived::default(),
            };
            clients.spawn(witness.run(Arc::clone(&phase)));
        }
        Self { phase, clients }
    }

    /// Starts measuring gaps.
    pub(super) fn attend(&self) {
        self.phase.is_attending.store(true, Ordering::Release);
    }

    /// Stops the clients and returns their totals, with the longest gap of any client.
    pub(super) async fn end(mut self) -> Lived {
        self.phase.is_over.store(true, Ordering::Release);
        let mut all = Lived::default();
        while let Some(ended) = self.clients.join_next().await {
            match ended {
                Ok(lived) => all.add(lived),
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
    fn writes(ground: &Ground, agent_id: &str, number: usize) -> Self {
        let reservation = Reservation {
            agent_id: agent_id.to_owned(),
            label: Some(format!("witness-{number}")),
            principal: ground.principal.clone(),
        };
        let bodies = CYCLE.map(|verb| reservation.call(verb).to_string());
        Self::Writes { run: rand::random(), bodies }
    }

    fn request(&self, identity: &Identity, address: &str, done: usize) -> Vec<u8> {
        match self {
            Self::Writes { run, bodies } => {
                let key = format!("witness-{run:016x}-{done}");
                identity.post(address, "/api/v1", Some(&key), &bodies[done % bodies.len()])
            }
            Self::Reads(path) => identity.get(address, path),
        }
    }

    /// Returns whether every RESERVE has been followed by its UNRESERVE.
    fn are_even(&self, done: usize) -> bool {
        match self {
            Self::Writes { bodies, .. } => done.is_multiple_of(bodies.len()),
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

struct Witness {
    identity: Identity,
    masters: Vec<String>,
    place: usize,
    address: String,
    connection: Option<Connection>,
    calls: Calls,
    /// Number of successful calls.
    done: usize,
    lived: Lived,
}

impl Witness {
    async fn run(mut self, phase: Arc<Phase>) -> Lived {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        while !phase.is_over.load(Ordering::Acquire) || !self.calls.are_even(self.done) {
            if !self.call().await {
                break;
            }
            let now = Instant::now();
            if phase.is_attending.load(Ordering::Acquire) {
                longest = longest.max(now - last);
            }
            last = now;
        }
        self.lived.gaps = vec![longest];
        self.lived
    }

    /// Retries one call until it succeeds; returns false on timeout.
    async fn call(&mut self) -> bool {
        let begin = Instant::now();
        while begin.elapsed() < PATIENCE {
            if self.attempt().await {
                self.done += 1;
                self.lived.calls += 1;
                return true;
            }
        }
        self.fail(format!("no answer within {} s", PATIENCE.as_secs()));
        false
    }

    async fn attempt(&mut self) -> bool {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => match Connection::open(&self.address).await {
                Ok(connection) => connection,
                Err(_) => {
                    self.elsewhere().await;
                    return false;
                }
            },
        };
        let request = self.calls.request(&self.identity, &self.address, self.done);
        let (status, leader, is_last, text) = match connection.exchange(&request).await {
            Ok(answer) => (answer.status, answer.leader(), answer.is_last, answer.text()),
            Err(_) => {
                self.lived.retried += 1;
                return false;
            }
        };
        if !is_last {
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
                self.elsewhere().await;
            }
        }
        false
    }

    async fn elsewhere(&mut self) {
        wait::pause().await;
        self.place += 1;
        self.address = self.masters[self.place % self.masters.len()].clone();
        self.connection = None;
    }

    fn fail(&mut self, text: String) {
        self.lived.failed += 1;
        self.lived.first_failure.get_or_insert(text);
    }
}
