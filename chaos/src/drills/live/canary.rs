//! Each call releases the smallest possible amount of a canary reservation, so its size shows a
//! lost or repeated call. Releasing, unlike reserving, rescinds no offers of other frameworks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::Context as _;
use client::schema::{
    AgentActivation, ErrorReason, Label, Labels, Operation, Reservation, Resource, Scalar,
    TransactionRequest,
};
use client::{Client, Error, StatusCode};
use rand::seq::SliceRandom as _;
use tokio::time::timeout;

use super::gap::Window;
use super::{DEADLINE, Lease, POLL_INTERVAL, ROLE};
use crate::outcome::Outcome;
use crate::report::record::Record;
use crate::wait;

/// The masters purge reservations with this label when the drill ends or its lease expires.
const LABEL: &str = "holdfast.drill";
/// Longer than the waits of one fault, after which the reservation is renewed.
const TTL: &str = "10mins";
/// The number of agents whose confirmations are measured.
const AGENTS_MAX: usize = 3;
/// The size of a volume, and of the rest of its reservation. It lasts for 5 minutes of calls.
const SIZE_MB: f64 = 16.0;
/// The amount that one call releases.
const UNIT_MB: f64 = 0.001;

/// A reservation, with a volume if it is of disk.
pub(super) struct Canary {
    pub(super) agent_id: String,
    name: String,
    resource: Resource,
    pub(super) waits_for_agent: bool,
    /// The acknowledged calls since the last check.
    calls: u32,
}

/// Creates one canary for committed calls, followed by at least one for confirmed calls.
pub(super) async fn create(
    lease: &Lease,
    principal: Option<&str>,
    usable: &BTreeMap<String, String>,
) -> anyhow::Result<Vec<Canary>> {
    let mut agents = lease.client.agents(&[("connected", "true")]).await?;
    agents.retain(|it| it.activation == AgentActivation::Active && usable.contains_key(&it.id));
    agents.shuffle(&mut rand::rng());
    let mut canaries = Vec::new();
    // Memory serves in a cluster whose disks are all reserved or mounted separately.
    for kind in ["disk", "mem"] {
        let is_plain =
            |it: &Resource| it.name == kind && it.reservations.is_empty() && it.disk.is_none();
        for agent in agents.iter().filter(|agent| agent.total.iter().any(is_plain)) {
            let resource = Resource::scalar(kind, SIZE_MB).reserved(ROLE, principal);
            let new: Vec<_> = (canaries.len()..=canaries.len().max(1))
                .map(|index| Canary::new(lease.id, index, &agent.id, resource.clone()))
                .collect();
            let operations = new.iter().flat_map(Canary::creation).collect();
            match timeout(lease.patience(), new[0].apply(&lease.client, operations, true)).await {
                Ok(Ok(())) => canaries.extend(new),
                Ok(Err(Error::Refused(it))) if it.status == StatusCode::CONFLICT => {}
                Ok(Err(error)) => return Err(error).context("cannot create the canaries"),
                // The agent has just died. The first failover names it.
                Err(_) => {}
            }
            if canaries.len() > AGENTS_MAX {
                break;
            }
        }
        if !canaries.is_empty() {
            return Ok(canaries);
        }
    }
    anyhow::bail!("no active agent has {} MiB of unreserved disk or memory free", 4.0 * SIZE_MB)
}

/// Waits until the masters have purged this drill's canaries and the agents have confirmed that.
/// Returns those of `agents` on which that has not happened in time.
pub(super) async fn wait_for_removal(
    lease: &Lease,
    agents: &BTreeMap<String, String>,
) -> anyhow::Result<BTreeSet<String>> {
    let (client, own) = (&lease.client, label(LABEL, &lease.id.to_string()));
    let is_own = |resource: &Resource| {
        resource.reservations.iter().flat_map(|it| &it.labels).any(|it| it.labels.contains(&own))
    };
    let begin = Instant::now();
    loop {
        let left = client.reservations(&[("role", ROLE)]).await?.into_iter();
        let left = left.filter(|it| it.labels.contains(&own)).map(|it| it.agent_id);
        let pending = client.operations(&[("state", "OPERATION_PENDING")]).await?.into_iter();
        let pending = pending.filter(|it| it.resources.iter().any(is_own));
        let mut late: BTreeSet<_> = left.chain(pending.filter_map(|it| it.agent_id)).collect();
        late.retain(|id| agents.contains_key(id));
        if late.is_empty() || begin.elapsed() > lease.patience() {
            return Ok(late);
        }
        wait::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a call has failed because its agent was marked unreachable or gone meanwhile.
pub(super) fn has_lost_its_agent<T>(result: &anyhow::Result<T>) -> bool {
    let error = result.as_ref().err().and_then(|it| it.downcast_ref::<Error>());
    error.is_some_and(|it| it.reason() == ErrorReason::AgentNotFound)
}

fn label(key: &str, value: &str) -> Label {
    Label { key: key.to_owned(), value: Some(value.to_owned()) }
}

impl Canary {
    fn new(drill: u32, index: usize, agent_id: &str, mut resource: Resource) -> Self {
        let name = format!("canary-{drill}-{:08x}", rand::random::<u32>());
        let labels =
            [label(LABEL, &drill.to_string()), label("holdfast.ttl", TTL), label("name", &name)];
        resource.reservations[0].labels = Some(Labels { labels: labels.into() });
        Self { agent_id: agent_id.to_owned(), name, resource, waits_for_agent: index > 0, calls: 0 }
    }

    pub(super) fn has_volume(&self) -> bool {
        self.resource.name == "disk"
    }

    fn amount(&self, value: f64) -> [Resource; 1] {
        [Resource { scalar: Some(Scalar { value }), ..self.resource.clone() }]
    }

    fn creation(&self) -> Vec<Operation> {
        let volume = self.resource.clone().volume(&self.name, "data");
        let mut operations = vec![Operation::reserve(self.amount(2.0 * SIZE_MB))];
        operations.extend(self.has_volume().then(|| Operation::create([volume])));
        operations
    }

    async fn apply(&self, client: &Client, list: Vec<Operation>, waits: bool) -> Result<(), Error> {
        let body = TransactionRequest::default().on(&self.agent_id, list);
        let call = client.apply_transaction(&body);
        let call = if waits { call.wait_for_agents(DEADLINE) } else { call };
        call.send().await.map(drop)
    }

    /// Makes calls throughout the window, and returns their longest gap in milliseconds.
    pub(super) async fn load(
        &mut self,
        client: &Client,
        record: &Record,
        window: &Window,
    ) -> anyhow::Result<u64> {
        let call = async || {
            let release = vec![Operation::unreserve(self.amount(UNIT_MB))];
            let result = self.apply(client, release, self.waits_for_agent).await;
            result.with_context(|| format!("a call on agent {}", self.agent_id))?;
            self.calls += 1;
            record.record_outcome(&Outcome::Accepted);
            Ok(())
        };
        window.longest_gap(call).await
    }

    /// Reserves again as much as the acknowledged calls have released, which also renews the lease.
    /// Returns a violation unless the canary is then as it was created.
    pub(super) async fn check(&mut self, client: &Client) -> anyhow::Result<Option<String>> {
        let released = f64::from(std::mem::take(&mut self.calls)) * UNIT_MB;
        // An agent confirms in order, so this also waits for all earlier calls.
        self.apply(client, vec![Operation::reserve(self.amount(released))], true).await?;
        let filters = [("role", ROLE), ("agent_id", self.agent_id.as_str())];
        let reservations = client.reservations(&filters).await?;
        let is_own = |it: &&Reservation| it.labels.contains(&label("name", &self.name));
        let size = reservations.iter().filter(is_own).flat_map(|it| it.quantities.values()).sum();
        let volumes = client.volumes(&filters).await?;
        let is_found = volumes.iter().any(|it| it.id == self.name && !it.unavailable);
        let damage = damage(size, self.has_volume() && !is_found);
        Ok(damage.map(|text| format!("{} on agent {}: {text}", self.name, self.agent_id)))
    }
}

fn damage(size_mb: f64, lacks_volume: bool) -> Option<String> {
    match ((size_mb - 2.0 * SIZE_MB) / UNIT_MB).round() {
        _ if lacks_volume => Some("its volume is missing".to_owned()),
        lost if lost > 0.0 => Some(format!("acknowledged calls that were lost: {lost}")),
        lost if lost < 0.0 => Some(format!("calls that were executed twice: {}", -lost)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_agent_excuses_a_refusal() {
        for (reason, expected) in
            [(ErrorReason::AgentNotFound, true), (ErrorReason::Conflict, false)]
        {
            let report =
                serde_json::json!({"reason": reason, "code": "", "message": "", "hint": ""});
            let refusal = Error::Refused(Box::new(client::Response {
                status: StatusCode::BAD_REQUEST,
                headers: [].into_iter().collect(),
                body: serde_json::to_vec(&report).unwrap().into(),
                interruption: None,
                follows_lost_attempt: false,
            }));
            assert_eq!(has_lost_its_agent(&Err::<(), _>(refusal).context("a call")), expected);
        }
    }

    #[test]
    fn the_size_shows_a_single_lost_or_repeated_call() {
        assert_eq!(damage(32.0, false), None);
        assert_eq!(damage(32.001, false).unwrap(), "acknowledged calls that were lost: 1");
        assert_eq!(damage(31.999, false).unwrap(), "calls that were executed twice: 1");
        assert_eq!(damage(32.0, true).unwrap(), "its volume is missing");
    }
}
