//! The first durable call that a survivor accepts: each survivor is asked again and again from
//! the moment the leader goes. Must not know why it went. Next: `witness.rs`.

use std::time::{Duration, Instant};

use chaos::client::wait;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::bench::calls::{Reservation, Verb};
use crate::bench::connection::Connection;
use crate::bench::target::Ground;

/// Without an accepted call for so long the cluster counts as lost.
const PATIENCE: Duration = Duration::from_secs(60);

/// One call for each survivor, under a key of its own: however often it is sent, it is done once.
pub(super) struct Probes(Vec<Probe>);

struct Probe {
    address: String,
    key: String,
    reservation: Reservation,
}

impl Probes {
    /// Probes that reserve on this agent.
    pub(super) fn new(ground: &Ground, survivors: Vec<String>, agent_id: &str, round: u32) -> Self {
        let run = rand::random::<u64>();
        let probe = |(number, address): (usize, String)| Probe {
            key: format!("probe-{run:016x}-{number}"),
            reservation: Reservation {
                agent_id: agent_id.to_owned(),
                label: Some(format!("probe-{round}-{number}")),
                principal: ground.principal.clone(),
            },
            address,
        };
        Self(survivors.into_iter().enumerate().map(probe).collect())
    }

    /// Takes the leader away and gives the time until a survivor has accepted a call.
    pub(super) async fn first_accepted(
        &self,
        ground: &Ground,
        take_away: impl FnOnce() -> Result<(), String>,
    ) -> Result<Duration, String> {
        let mut asking = JoinSet::new();
        let begin = Instant::now();
        take_away()?;
        for probe in &self.0 {
            let (address, body) = (probe.address.clone(), probe.body(Verb::Reserve).to_string());
            let request = ground.identity.post(&address, "/api/v1", Some(&probe.key), &body);
            asking.spawn(async move {
                while !accepts(&address, &request).await {
                    wait::pause().await;
                }
                begin.elapsed()
            });
        }
        match tokio::time::timeout(PATIENCE, asking.join_next()).await {
            Ok(Some(Ok(gap))) => Ok(gap),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Ok(None) => Err("there is no survivor".to_owned()),
            Err(_) => Err(format!("no survivor accepts within {} s", PATIENCE.as_secs())),
        }
    }

    /// Gives back what was reserved. A call that may still be under way is done first: its key
    /// has it done once.
    pub(super) async fn undo(&self, ground: &Ground) -> Result<(), String> {
        for probe in &self.0 {
            ground.post_keyed("/api/v1", &probe.key, &probe.body(Verb::Reserve)).await?;
            let key = format!("{}-undo", probe.key);
            ground.post_keyed("/api/v1", &key, &probe.body(Verb::Unreserve)).await?;
        }
        Ok(())
    }
}

impl Probe {
    fn body(&self, verb: Verb) -> Value {
        self.reservation.call(verb)
    }
}

/// Asks over one connection until it breaks or refuses.
async fn accepts(address: &str, request: &[u8]) -> bool {
    let Ok(mut connection) = Connection::open(address).await else { return false };
    loop {
        match connection.exchange(request).await {
            Ok(answer) if answer.status == 202 => return true,
            Ok(answer) if answer.is_last => return false,
            Ok(_) => wait::pause().await,
            Err(_) => return false,
        }
    }
}
