//! An operator that changes the reservations and volumes of its own roles, one call at a time, and
//! checks every response against its model. A call with an idempotency key is retried until its
//! outcome is known; a call without one can leave two possible states.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use resources::types::id::OperationId;
use serde_json::json;

use crate::checks::Violation;
use crate::clients::http::{HttpRequest, HttpResponse, SendResult, send};
use crate::clients::operator_model;
use crate::clients::operator_model::{Change, RoleModel, RoleResources};
use crate::nodes::master::public_address;
use crate::observations::Observations;

/// The host that runs all operators and schedulers.
pub(crate) const MACHINE: &str = "clients";

/// State shared between the clients and the simulation.
#[derive(Clone)]
pub(crate) struct ClientContext {
    pub(crate) observations: Arc<Mutex<Observations>>,
    /// Tells clients to start no new calls.
    pub(crate) should_stop: Arc<AtomicBool>,
    /// Whether operators and schedulers must still wait before they start.
    pub(crate) is_idle: Arc<AtomicBool>,
    /// Models that are no longer in use. They are checked at the end of the run.
    pub(crate) models: Arc<Mutex<Vec<RoleModel>>>,
    /// The initial number of masters.
    pub(crate) masters: u64,
    /// Whether the spare machine has been started as a master.
    pub(crate) has_spare: Arc<AtomicBool>,
    pub(crate) agents: u64,
    /// Whether agents may start with old disk copies. A purge skips the volumes that such an agent
    /// reports as unavailable.
    pub(crate) disks_are_restored: bool,
    /// Whether the masters' disks may fill up, so that calls may get 507.
    pub(crate) disks_fill: bool,
}

impl ClientContext {
    /// Waits until the liveness scenario on the idle cluster has ended.
    pub(crate) async fn wait_for_load_phase(&self) {
        while self.is_idle.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the public address of a random master.
    pub(crate) fn any_master(&self, random: &mut StdRng) -> String {
        let spare = u64::from(self.has_spare.load(Ordering::Relaxed));
        public_address(random.random_range(1..=self.masters + spare))
    }
}

/// The outcome of a call.
enum Outcome {
    Accepted(HttpResponse),
    Rejected(HttpResponse),
    Unknown,
}

/// The probabilities of an operator's rare actions. They differ between operators, because
/// otherwise a rare call would almost never coincide with a rare fault.
struct Probabilities {
    purges: f64,
    without_key: f64,
    /// Probability of a client timeout that is longer than the master's quorum timeout.
    long_timeout: f64,
}

impl Probabilities {
    fn new(random: &mut StdRng) -> Self {
        if random.random_ratio(1, 4) {
            Self { purges: 0.5, without_key: 0.9, long_timeout: 1.0 }
        } else {
            Self { purges: 0.04, without_key: 0.4, long_timeout: 0.2 }
        }
    }
}

pub(crate) struct Operator {
    id: u64,
    random: StdRng,
    probabilities: Probabilities,
    shared: ClientContext,
    /// The master to try first.
    target: String,
    /// Agent ids by machine number.
    agents: BTreeMap<u64, String>,
    models: Vec<RoleModel>,
    key_counter: u64,
}

impl Operator {
    pub(crate) fn new(id: u64, seed: u64, shared: ClientContext) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let target = public_address(random.random_range(1..=shared.masters));
        let models = (0..3).map(|number| {
            let agent = random.random_range(1..=shared.agents);
            RoleModel::new(agent, format!("o{id}-{number}"))
        });
        let models = models.collect();
        let probabilities = Probabilities::new(&mut random);
        Self {
            id,
            random,
            probabilities,
            shared,
            target,
            agents: BTreeMap::new(),
            models,
            key_counter: 0,
        }
    }

    /// Makes calls until the fault phase ends, then retires all models.
    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        while self.agents.len() < self.agent_count()
            && !self.shared.should_stop.load(Ordering::Relaxed)
        {
            self.pause().await;
            self.discover_agents().await;
        }
        while !self.shared.should_stop.load(Ordering::Relaxed) {
            self.pause().await;
            if !self.shared.disks_are_restored && self.random.random_bool(self.probabilities.purges)
            {
                self.purge().await?;
            } else {
                self.make_change().await?;
            }
            while let Some(index) =
                self.models.iter().position(|model| model.known_state().is_none())
            {
                self.retire_model(index);
            }
        }
        (0..self.models.len()).for_each(|index| self.retire_model(index));
        Ok(())
    }

    /// Retires a model for the final check, and replaces it with one for a new role.
    fn retire_model(&mut self, index: usize) {
        let mut models = self.shared.models.lock();
        let fresh = RoleModel::new(self.models[index].agent, format!("after-{}", models.len()));
        let mut model = std::mem::replace(&mut self.models[index], fresh);
        if model.is_volume_uncertain {
            let destroyed: Vec<_> =
                model.possible_states.iter().map(|state| state.after(Change::Destroy)).collect();
            model.possible_states.extend(destroyed);
        }
        models.push(model);
    }

    /// Starts a purge of a random role without waiting for it to finish.
    async fn purge(&mut self) -> Result<(), Violation> {
        let index = self.random.random_range(0..self.models.len());
        let body = json!({"role": self.models[index].role}).to_string();
        let path = "/api/v1/purges".to_owned();
        let request = HttpRequest { method: Method::POST, path, key: self.next_key(), body };
        match self.send_with_retry(&request).await {
            None => return Ok(()),
            Some(Outcome::Accepted(_)) => {
                self.models[index].possible_states = vec![RoleResources::default()]
            }
            Some(Outcome::Unknown) => {
                self.models[index].possible_states.push(RoleResources::default())
            }
            Some(Outcome::Rejected(response)) => {
                return Err(format!("a purge got {}", response.text()));
            }
        }
        self.retire_model(index);
        Ok(())
    }

    /// Returns a new idempotency key, or randomly `None`.
    fn next_key(&mut self) -> Option<String> {
        self.key_counter += 1;
        let has_key = !self.random.random_bool(self.probabilities.without_key);
        has_key.then(|| format!("o{}-{}", self.id, self.key_counter))
    }

    fn agent_count(&self) -> usize {
        usize::try_from(self.shared.agents).unwrap_or_default()
    }

    async fn pause(&mut self) {
        let pause = Duration::from_millis(self.random.random_range(1..60));
        tokio::time::sleep(pause).await;
    }

    async fn discover_agents(&mut self) {
        let path = "/api/v1/agents".to_owned();
        let request = HttpRequest { method: Method::GET, path, key: None, body: String::new() };
        let Some(Outcome::Accepted(response)) = self.send_with_retry(&request).await else {
            return;
        };
        let list = response.json().unwrap_or_default();
        for agent in list.as_array().into_iter().flatten() {
            let (id, hostname) = (agent["id"].as_str(), agent["hostname"].as_str());
            let number = hostname.and_then(|name| name.strip_prefix('a')?.parse().ok());
            if let (Some(id), Some(number)) = (id, number) {
                self.agents.insert(number, id.to_owned());
            }
        }
    }

    /// Makes one change to one role, or to two roles in a transaction.
    async fn make_change(&mut self) -> Result<(), Violation> {
        let count = if self.random.random_bool(0.15) { 2 } else { 1 };
        let first = self.random.random_range(0..self.models.len());
        let mut changes: Vec<(usize, Change)> = Vec::new();
        for index in (0..count).map(|n| (first + n) % self.models.len()) {
            if let Some(change) = self.models[index].choose(&mut self.random) {
                changes.push((index, change));
            }
        }
        let Some(request) = self.request(&changes) else { return Ok(()) };
        let outcome = match self.send_with_retry(&request).await {
            Some(outcome) => outcome,
            // Nothing was executed.
            None => return Ok(()),
        };
        match outcome {
            Outcome::Accepted(response) => {
                for (index, change) in &changes {
                    let model = &mut self.models[*index];
                    model.possible_states =
                        model.possible_states.iter().map(|state| state.after(*change)).collect();
                    model.is_volume_uncertain = false;
                }
                self.check_accepted(&response, &changes).await
            }
            Outcome::Rejected(response) => self.check_rejection(&request, &changes, &response),
            Outcome::Unknown => {
                for (index, change) in &changes {
                    let model = &mut self.models[*index];
                    let after: Vec<_> =
                        model.possible_states.iter().map(|state| state.after(*change)).collect();
                    model.possible_states.extend(after);
                }
                Ok(())
            }
        }
    }

    fn request(&mut self, changes: &[(usize, Change)]) -> Option<HttpRequest> {
        let operation = |(index, change): &(usize, Change)| {
            let model = &self.models[*index];
            (self.agents[&model.agent].as_str(), model.operation(*change))
        };
        let (path, body) = match changes {
            [] => return None,
            [one] => {
                let (agent_id, (kind, body)) = operation(one);
                ("/api/v1", operator_model::call(agent_id, kind, body))
            }
            several => {
                let operations = several.iter().map(operation).collect();
                ("/api/v1/transaction", operator_model::transaction(operations))
            }
        };
        let (path, body) = (path.to_owned(), body.to_string());
        Some(HttpRequest { method: Method::POST, path, key: self.next_key(), body })
    }

    /// Records accepted operations and checks that a later read on any master finds them. A stale
    /// read would make a client believe that a volume is lost.
    async fn check_accepted(
        &mut self,
        response: &HttpResponse,
        changes: &[(usize, Change)],
    ) -> Result<(), Violation> {
        let ids = response.operation_ids();
        for id in &ids {
            let id = OperationId::parse(id).map_err(|error| error.to_string())?;
            self.shared.observations.lock().accepted.insert(id);
        }
        for (id, (index, change)) in ids.iter().zip(changes) {
            if let Change::Create { size } = change {
                self.await_create(id, *index, *size).await?;
            } else if self.random.random_bool(0.3) {
                self.target = self.random_master();
                self.operation_state(id).await?;
            }
        }
        Ok(())
    }

    /// Usually waits for the outcome of a CREATE, which fails if the agent is out of space.
    /// Otherwise marks the volume as uncertain, so that it is destroyed next whether or not it
    /// exists.
    async fn await_create(&mut self, id: &str, index: usize, size: u64) -> Result<(), Violation> {
        if self.random.random_bool(0.3) {
            self.models[index].is_volume_uncertain = true;
            return Ok(());
        }
        loop {
            match self.operation_state(id).await? {
                Some(state) if state == "OPERATION_FAILED" => {
                    let undo = |resources: &RoleResources| RoleResources {
                        disk: resources.disk + size,
                        volume: None,
                        ..*resources
                    };
                    let model = &mut self.models[index];
                    model.possible_states = model.possible_states.iter().map(undo).collect();
                    return Ok(());
                }
                Some(state) if state == "OPERATION_FINISHED" => return Ok(()),
                Some(_) => self.pause().await,
                None => {
                    self.models[index].is_volume_uncertain = true;
                    return Ok(());
                }
            }
        }
    }

    /// Reads the state of an accepted operation. Returns `None` if the run ended first.
    async fn operation_state(&mut self, id: &str) -> Result<Option<String>, Violation> {
        let path = format!("/api/v1/operations/{id}");
        let request = HttpRequest { method: Method::GET, path, key: None, body: String::new() };
        match self.send_with_retry(&request).await {
            Some(Outcome::Accepted(response)) => {
                let state =
                    response.json().and_then(|body| Some(body["state"].as_str()?.to_owned()));
                state.map(Some).ok_or_else(|| format!("operation {id} is shown without a state"))
            }
            Some(Outcome::Rejected(response)) => {
                Err(format!("{id} was accepted, but a read returned {}", response.text()))
            }
            Some(Outcome::Unknown) | None => Ok(None),
        }
    }

    /// Checks that a rejection is legitimate. An acknowledged result is usable at once and belongs
    /// to this operator, so only unreserved resources can be missing.
    fn check_rejection(
        &mut self,
        request: &HttpRequest,
        changes: &[(usize, Change)],
        response: &HttpResponse,
    ) -> Result<(), Violation> {
        let text = response.text();
        // The agent is unreachable, or is running on an old disk copy.
        let is_agent_absent =
            ["No agent found", "is at order"].iter().any(|part| text.contains(part));
        // An old disk copy records a different directory for a volume that was recreated since.
        let is_unavailable = self.shared.disks_are_restored && text.contains("is unavailable");
        let is_contended = changes.iter().any(|(_, change)| change.is_contended());
        if is_agent_absent
            || is_unavailable
            || (response.status == StatusCode::CONFLICT && is_contended)
        {
            return Ok(());
        }
        if let [(index, Change::Destroy)] = changes
            && self.models[*index].is_volume_uncertain
        {
            let model = &mut self.models[*index];
            model.possible_states =
                model.possible_states.iter().map(|state| state.after(Change::Destroy)).collect();
            model.is_volume_uncertain = false;
            return Ok(());
        }
        if changes.iter().any(|(index, _)| self.models[*index].is_volume_uncertain) {
            return Ok(());
        }
        Err(format!("{} {} was rejected: {text}", request.path, request.body))
    }

    /// Sends the request to one master after another until the leader responds. Returns `None` if
    /// the disks are full, or the run ends, before anything was executed. Reads and calls with a
    /// key are retried while their outcome is unknown.
    async fn send_with_retry(&mut self, request: &HttpRequest) -> Option<Outcome> {
        let is_repeatable = request.key.is_some() || request.method == Method::GET;
        let mut is_in_doubt = false;
        loop {
            if !is_in_doubt && self.shared.should_stop.load(Ordering::Relaxed) {
                return None;
            }
            let is_long = self.random.random_bool(self.probabilities.long_timeout);
            let timeout = if is_long { 8_000 } else { self.random.random_range(200..2_000) };
            let timeout = Duration::from_millis(timeout);
            match send(&self.target, request, timeout).await {
                SendResult::Response(response) if response.status.is_success() => {
                    return Some(Outcome::Accepted(response));
                }
                SendResult::Response(response) => match response.status {
                    StatusCode::TEMPORARY_REDIRECT => {
                        self.target = response.leader.unwrap_or_else(|| self.random_master());
                    }
                    StatusCode::SERVICE_UNAVAILABLE => self.target = self.random_master(),
                    StatusCode::GATEWAY_TIMEOUT if is_repeatable => is_in_doubt = true,
                    StatusCode::GATEWAY_TIMEOUT => return Some(Outcome::Unknown),
                    // The final check of the models shows that such a call had no effect. An
                    // earlier attempt may still commit, so a call in doubt is repeated.
                    StatusCode::INSUFFICIENT_STORAGE if self.shared.disks_fill => {
                        if !is_in_doubt {
                            return None;
                        }
                    }
                    _ => return Some(Outcome::Rejected(response)),
                },
                SendResult::NotSent => self.target = self.random_master(),
                SendResult::NoResponse if is_repeatable => {
                    is_in_doubt = true;
                    self.target = self.random_master();
                }
                SendResult::NoResponse => return Some(Outcome::Unknown),
            }
            self.pause().await;
        }
    }

    fn random_master(&mut self) -> String {
        self.shared.any_master(&mut self.random)
    }
}
