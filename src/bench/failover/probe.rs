//! Measures the time to the first accepted write after the leader is removed, by retrying a call on
//! every surviving master.

use std::time::{Duration, Instant};

use chaos::client::wait;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::bench::calls::{Reservation, Verb};
use crate::bench::connection::{Connection, Request};
use crate::bench::target::ClusterApi;

/// Timeout of the failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// One call per surviving master, each with its own idempotency key so that it executes once.
pub(super) struct Probes(Vec<Probe>);

struct Probe {
    address: String,
    key: String,
    reservation: Reservation,
}

impl Probes {
    /// Probes that reserve on this agent.
    pub(super) fn new(
        api: &ClusterApi,
        survivors: Vec<String>,
        agent_id: &str,
        round: u32,
    ) -> Self {
        let run = rand::random::<u64>();
        let probe = |(number, address): (usize, String)| Probe {
            key: format!("probe-{run:016x}-{number}"),
            reservation: Reservation {
                agent_id: agent_id.to_owned(),
                label: Some(format!("probe-{round}-{number}")),
                principal: api.principal.clone(),
            },
            address,
        };
        Self(survivors.into_iter().enumerate().map(probe).collect())
    }

    /// Removes the leader and returns the time until a survivor accepts a call.
    pub(super) async fn first_accepted(
        &self,
        api: &ClusterApi,
        remove_leader: impl FnOnce() -> Result<(), String>,
    ) -> Result<Duration, String> {
        let mut probes = JoinSet::new();
        let begin = Instant::now();
        remove_leader()?;
        for probe in &self.0 {
            let (address, body) = (probe.address.clone(), probe.body(Verb::Reserve).to_string());
            let request = api.identity.post(&address, "/api/v1", Some(&probe.key), &body);
            probes.spawn(async move {
                while !accepts(&address, &request).await {
                    wait::pause().await;
                }
                begin.elapsed()
            });
        }
        match tokio::time::timeout(FAILOVER_TIMEOUT, probes.join_next()).await {
            Ok(Some(Ok(gap))) => Ok(gap),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Ok(None) => Err("there is no survivor".to_owned()),
            Err(_) => Err(format!("no survivor accepts within {} s", FAILOVER_TIMEOUT.as_secs())),
        }
    }

    /// Releases the reservations. Each RESERVE is first repeated with its key, in case it is still
    /// in flight.
    pub(super) async fn undo(&self, api: &ClusterApi) -> Result<(), String> {
        for probe in &self.0 {
            api.post_keyed("/api/v1", &probe.key, &probe.body(Verb::Reserve)).await?;
            let key = format!("{}-undo", probe.key);
            api.post_keyed("/api/v1", &key, &probe.body(Verb::Unreserve)).await?;
        }
        Ok(())
    }
}

impl Probe {
    fn body(&self, verb: Verb) -> Value {
        self.reservation.call(verb)
    }
}

/// Retries on one connection; returns true on acceptance and false if the connection ends.
async fn accepts(address: &str, request: &Request) -> bool {
    let Ok(mut connection) = Connection::open(address).await else { return false };
    loop {
        match connection.exchange(request).await {
            Ok(answer) if answer.status == 202 => return true,
            Ok(answer) if answer.closes_connection => return false,
            Ok(_) => wait::pause().await,
            Err(_) => return false,
        }
    }
}
