//! The writes that measure a pause. They go to the masters in turn, and none waits for an earlier
//! one, so that a call that hangs hides nothing. Each adds a thousandth to one reservation.
//!
//! For `closed-port`, each write opens a new connection. The writes are not in the history, but the
//! state must have as many of them as were acknowledged, plus at most those with an unknown result.

use std::time::{Duration, Instant};

use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::Value;
use tokio::task::JoinSet;

use super::case::Fault;
use crate::client::{Client, Outcome, observe, wait};
use crate::drills::fixture::Fixture;
use crate::drills::workload::operator_call;

/// Time between two writes, and so the shortest pause that is reported.
const INTERVAL: Duration = Duration::from_millis(100);

/// Timeout of a write. It also limits the number in flight.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Size of the reservation's label, which makes a write larger than a packet.
const LABEL_BYTES: usize = 3_000;

/// A write that has ended.
struct Attempt {
    sent: Instant,
    ended: Instant,
    outcome: Outcome,
}

/// The writes of one case.
pub(super) struct Probes {
    client: Client,
    /// Whether each write opens its own connection, as a new client does.
    reconnects: bool,
    masters: Vec<String>,
    label: String,
    call: Value,
    in_flight: JoinSet<Attempt>,
    attempts: Vec<Attempt>,
}

/// Returns the start of all probes' labels.
pub(super) fn prefix(fixture: &Fixture) -> String {
    format!("p{}", fixture.run_prefix)
}

impl Probes {
    pub(super) fn new(fixture: &mut Fixture, fault: Fault) -> anyhow::Result<Self> {
        let label =
            prefix(fixture) + Alphanumeric.sample_string(&mut fixture.rng, LABEL_BYTES).as_str();
        let workload = &fixture.workload;
        let resources = [workload.reserved("mem", 1, &label)];
        Ok(Self {
            client: workload.client.with_timeout(TIMEOUT)?,
            reconnects: fault == Fault::ClosedPort,
            masters: workload.masters.clone(),
            call: operator_call(&workload.agents[0], "RESERVE_RESOURCES", &resources),
            label,
            in_flight: JoinSet::new(),
            attempts: Vec::new(),
        })
    }

    /// Writes until a write succeeds that was sent after `since`, and returns when that happened.
    /// Gives up `patience` after `since`.
    pub(super) async fn write_until_success(
        &mut self,
        since: Instant,
        patience: Duration,
    ) -> anyhow::Result<Option<Instant>> {
        while self.first_success(since).is_none() && Instant::now() < since + patience {
            self.masters.rotate_left(1);
            if self.reconnects {
                self.client = self.client.with_timeout(TIMEOUT)?;
            }
            let (client, master) = (self.client.clone(), self.masters[0].clone());
            let call = self.call.clone();
            self.in_flight.spawn(async move {
                let sent = Instant::now();
                let outcome = match client.call(&master, &call).await {
                    Outcome::NotExecuted { leader: Some(to) } => client.call(&to, &call).await,
                    outcome => outcome,
                };
                Attempt { sent, ended: Instant::now(), outcome }
            });
            wait::sleep(INTERVAL).await;
            while let Some(attempt) = self.in_flight.try_join_next() {
                self.attempts.push(attempt?);
            }
        }
        Ok(self.first_success(since))
    }

    /// Waits for the writes in flight.
    pub(super) async fn finish(&mut self) {
        self.attempts.extend(std::mem::take(&mut self.in_flight).join_all().await);
    }

    fn accepted(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|it| it.outcome == Outcome::Accepted)
    }

    /// Returns the time of the first acknowledgement of a write that was sent after `since`.
    pub(super) fn first_success(&self, since: Instant) -> Option<Instant> {
        self.accepted().filter(|it| it.sent >= since).map(|it| it.ended).min()
    }

    /// Returns the longest time without an acknowledgement between `from` and `until`.
    pub(super) fn longest_pause(&self, from: Instant, until: Instant) -> Duration {
        let times = self.accepted().map(|it| it.ended.clamp(from, until));
        let mut times: Vec<Instant> = times.chain([from, until]).collect();
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Compares the reservation with the responses, and returns any violation.
    pub(super) async fn check(&self, fixture: &Fixture) -> anyhow::Result<Option<String>> {
        let leader = fixture.leader_address().await?;
        let groups = observe::master(&self.client, &fixture.cluster, &leader, &self.label).await?;
        let amounts = groups[0].values().flat_map(|group| &group.plain);
        let applied = usize::try_from(amounts.map(|(_, milli)| milli).sum::<i64>())?;
        let is_unknown = |it: &&Attempt| matches!(it.outcome, Outcome::Unknown { .. });
        let unknown = self.attempts.iter().filter(is_unknown).count();
        let accepted = self.accepted().count();
        Ok((applied < accepted || applied > accepted + unknown).then(|| {
            format!("{applied} writes were applied, of {accepted} accepted and {unknown} unknown")
        }))
    }
}
