//! Starts the emulated agents and tracks their registrations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use agent::config::Address;
use agent::{ConnectionPool, EmulatedAgent, EmulatedEvent};
use chaos::client::wait;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::AGENT;
use crate::exit::Failure;

/// Each agent's resources; ample for a benchmark's reservations and tasks.
const RESOURCES: &str = "cpus:64;mem:65536;disk:1048576;ports:[31000-32000]";

/// Timeout for all agents to register.
const DEADLINE: Duration = Duration::from_secs(600);

/// One agent's registration counters.
#[derive(Debug, Default)]
struct RegistrationCounter {
    /// Number of registrations.
    registrations: AtomicU32,
    /// Time of the last one, in microseconds since the swarm started.
    at_us: AtomicU64,
}

/// All emulated agents.
pub(crate) struct Swarm {
    counters: Arc<Vec<RegistrationCounter>>,
    started_at: Instant,
    stop: watch::Sender<bool>,
    agents: JoinSet<Result<(), String>>,
}

impl Swarm {
    /// Starts `count` agents at once, on at most `connections` connections.
    pub(crate) fn start(
        count: usize,
        connections: usize,
        masters: &[String],
    ) -> Result<Self, Failure> {
        let config = Arc::new(config(masters)?);
        let per_connection = count.div_ceil(connections.max(1)).max(1);
        let mut pool = Arc::default();
        let counters: Arc<Vec<RegistrationCounter>> =
            Arc::new((0..count).map(|_| RegistrationCounter::default()).collect());
        let started_at = Instant::now();
        let stop = watch::Sender::new(false);
        let mut agents = JoinSet::new();
        for number in 0..count {
            if number % per_connection == 0 {
                pool = Arc::default();
            }
            let emulated = identity(number, Arc::clone(&pool));
            let counters = Arc::clone(&counters);
            let on_event = move |event| match event {
                EmulatedEvent::Registered => {
                    let at = u64::try_from(started_at.elapsed().as_micros()).unwrap_or(u64::MAX);
                    counters[number].at_us.store(at, Ordering::Relaxed);
                    counters[number].registrations.fetch_add(1, Ordering::Release);
                }
                // These events only matter for agents with a disk.
                EmulatedEvent::Lost
                | EmulatedEvent::Fenced(_)
                | EmulatedEvent::Completed(_)
                | EmulatedEvent::Reported(_) => {}
            };
            agents.spawn(agent::emulate(Arc::clone(&config), emulated, on_event, stop.subscribe()));
        }
        Ok(Self { counters, started_at, stop, agents })
    }

    /// Returns each agent's registration count.
    pub(super) fn registrations(&self) -> Vec<u32> {
        self.counters
            .iter()
            .map(|counters| counters.registrations.load(Ordering::Acquire))
            .collect()
    }

    /// Waits until every agent's count exceeds `before`; returns the sorted times from `since`.
    pub(super) async fn wait_until_registered(
        &mut self,
        before: &[u32],
        since: Instant,
    ) -> Result<Vec<Duration>, String> {
        let waited = wait::until("all agents are registered", DEADLINE, async || {
            if let Some(ended) = self.agents.try_join_next() {
                return Ok(Err(format!("an agent ended: {ended:?}")));
            }
            let now = self.registrations();
            let missing = now.iter().zip(before).filter(|(now, before)| now <= before).count();
            if missing == 0 { Ok(Ok(())) } else { Err(format!("{missing} are not")) }
        })
        .await;
        waited.map_err(|error| format!("{error:#}"))??;
        let at = |counters: &RegistrationCounter| {
            self.started_at + Duration::from_micros(counters.at_us.load(Ordering::Relaxed))
        };
        let mut times: Vec<Duration> = self
            .counters
            .iter()
            .map(|counters| at(counters).saturating_duration_since(since))
            .collect();
        times.sort_unstable();
        Ok(times)
    }

    /// Ends all agents.
    pub(crate) async fn shutdown(mut self) {
        self.stop.send_replace(true);
        while self.agents.join_next().await.is_some() {}
    }
}

/// Builds the agents' shared configuration from real agent flags.
fn config(masters: &[String]) -> Result<agent::Config, Failure> {
    let argv = [
        format!("--master={}", masters.join(",")),
        "--listen=127.0.0.1:0".to_owned(),
        "--hostname=emulated".to_owned(),
        "--work-dir=none".to_owned(),
        format!("--resources={RESOURCES}"),
    ];
    let (flags, _) = AGENT.parse::<agent::Flags>(&argv)?;
    flags.into_config().map_err(|error| Failure::Usage(format!("bench agents: {error}")))
}

/// Gives each agent a distinct loopback address, on which it does not listen.
fn identity(number: usize, pool: Arc<ConnectionPool>) -> EmulatedAgent {
    let (high, low) = (number / 250, number % 250 + 1);
    let host = format!("127.{}.{}.{low}", 100 + high / 250, high % 250);
    let advertise = Address { host, port: 5051 };
    EmulatedAgent { hostname: format!("emulated-{number}"), advertise, pool, machine: None }
}
