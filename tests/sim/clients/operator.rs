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
use rand::{Rng, SeedableRng};
use resources::types::id::OperationId;
use serde_json::json;

use crate::checks::Broken;
use crate::clients::http::{Answer, Ask, Sent, send};
use crate::clients::operator_model;
use crate::clients::operator_model::{Change, Holding, Plot};
use crate::nodes::master::public_address;
use crate::observations::Notes;

/// The host that runs all operators and schedulers.
pub(crate) const MACHINE: &str = "clients";

/// State shared between the clients and the simulation.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) notes: Arc<Mutex<Notes>>,
    /// Tells clients to start no new calls.
    pub(crate) is_over: Arc<AtomicBool>,
    /// Whether operators and schedulers must still wait before they start.
    pub(crate) is_idle: Arc<AtomicBool>,
    /// Models that are no longer in use. They are checked at the end of the run.
    pub(crate) plots: Arc<Mutex<Vec<Plot>>>,
    /// The initial number of masters.
    pub(crate) masters: u64,
    /// Whether the spare machine has been started as a master.
    pub(crate) has_spare: Arc<AtomicBool>,
    pub(crate) agents: u64,
    /// Whether agents may start with old disk copies. A purge skips the volumes that such an agent
    /// reports as unavailable.
    pub(crate) disks_are_restored: bool,
}

impl Shared {
    /// Waits until the liveness scenario on the idle cluster has ended.
    pub(crate) async fn until_load_begins(&self) {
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
    Accepted(Answer),
    Refused(Answer),
    Unknown,
}

/// The probabilities of an operator's rare actions. They differ between operators, because
/// otherwise a rare call would almost never coincide with a rare fault.
struct Habits {
    purges: f64,
    without_key: f64,
    /// Probability of a client timeout that is longer than the master's quorum timeout.
    patient: f64,
}

impl Habits {
    fn new(random: &mut StdRng) -> Self {
        match random.random_ratio(1, 4) {
            true => Self { purges: 0.5, without_key: 0.9, patient: 1.0 },
            false => Self { purges: 0.04, without_key: 0.4, patient: 0.2 },
        }
    }
}

pub(crate) struct Operator {
    id: u64,
    random: StdRng,
    habits: Habits,
    shared: Shared,
    /// The master to try first.
    target: String,
    /// Agent ids by machine number.
    agents: BTreeMap<u64, String>,
    plots: Vec<Plot>,
    keys: u64,
}

impl Operator {
    pub(crate) fn new(id: u64, seed: u64, shared: Shared) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let target = public_address(random.random_range(1..=shared.masters));
        let plots = (0..3).map(|number| {
            let agent = random.random_range(1..=shared.agents);
            Plot::new(agent, format!("o{id}-{number}"))
        });
        let plots = plots.collect();
        let habits = Habits::new(&mut random);
        Self { id, random, habits, shared, target, agents: BTreeMap::new(), plots, keys: 0 }
    }

    /// Makes calls until the fault phase ends, then retires all models.
    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.until_load_begins().await;
        while self.agents.len() < self.agents_wanted()
            && !self.shared.is_over.load(Ordering::Relaxed)
        {
            self.pause().await;
            self.look_for_agents().await;
        }
        while !self.shared.is_over.load(Ordering::Relaxed) {
            self.pause().await;
            if !self.shared.disks_are_restored && self.random.random_bool(self.habits.purges) {
                self.purge().await?;
            } else {
                self.work().await?;
            }
            while let Some(place) = self.plots.iter().position(|plot| plot.certain().is_none()) {
                self.hand_in(place);
            }
        }
        (0..self.plots.len()).for_each(|place| self.hand_in(place));
        Ok(())
    }

    /// Retires a model for the final check, and replaces it with one for a new role.
    fn hand_in(&mut self, place: usize) {
        let mut plots = self.shared.plots.lock();
        let fresh = Plot::new(self.plots[place].agent, format!("after-{}", plots.len()));
        let mut plot = std::mem::replace(&mut self.plots[place], fresh);
        if plot.is_doubtful {
            let without: Vec<_> = plot.holdings.iter().map(|h| h.after(Change::Destroy)).collect();
            plot.holdings.extend(without);
        }
        plots.push(plot);
    }

    /// Starts a purge of a random role without waiting for it to finish.
    async fn purge(&mut self) -> Result<(), Broken> {
        let place = self.random.random_range(0..self.plots.len());
        let body = json!({"role": self.plots[place].role}).to_string();
        let path = "/api/v1/purges".to_owned();
        let ask = Ask { method: Method::POST, path, key: self.key(), body };
        match self.ask(&ask).await {
            None => return Ok(()),
            Some(Outcome::Accepted(_)) => self.plots[place].holdings = vec![Holding::default()],
            Some(Outcome::Unknown) => self.plots[place].holdings.push(Holding::default()),
            Some(Outcome::Refused(answer)) => return Err(format!("a purge got {}", answer.text())),
        }
        self.hand_in(place);
        Ok(())
    }

    /// Returns a new idempotency key, or randomly `None`.
    fn key(&mut self) -> Option<String> {
        self.keys += 1;
        let has_key = !self.random.random_bool(self.habits.without_key);
        has_key.then(|| format!("o{}-{}", self.id, self.keys))
    }

    fn agents_wanted(&self) -> usize {
        usize::try_from(self.shared.agents).unwrap_or_default()
    }

    async fn pause(&mut self) {
        let pause = Duration::from_millis(self.random.random_range(1..60));
        tokio::time::sleep(pause).await;
    }

    async fn look_for_agents(&mut self) {
        let path = "/api/v1/agents".to_owned();
        let ask = Ask { method: Method::GET, path, key: None, body: String::new() };
        let Some(Outcome::Accepted(answer)) = self.ask(&ask).await else { return };
        let list = answer.json().unwrap_or_default();
        for agent in list.as_array().into_iter().flatten() {
            let (id, hostname) = (agent["id"].as_str(), agent["hostname"].as_str());
            let number = hostname.and_then(|name| name.strip_prefix('a')?.parse().ok());
            if let (Some(id), Some(number)) = (id, number) {
                self.agents.insert(number, id.to_owned());
            }
        }
    }

    /// Makes one change to one role, or to two roles in a transaction.
    async fn work(&mut self) -> Result<(), Broken> {
        let count = if self.random.random_bool(0.15) { 2 } else { 1 };
        let first = self.random.random_range(0..self.plots.len());
        let mut changes: Vec<(usize, Change)> = Vec::new();
        for place in (0..count).map(|n| (first + n) % self.plots.len()) {
            if let Some(change) = self.plots[place].choose(&mut self.random) {
                changes.push((place, change));
            }
        }
        let Some(ask) = self.request(&changes) else { return Ok(()) };
        let outcome = match self.ask(&ask).await {
            Some(outcome) => outcome,
            // No leader was found, so nothing was executed.
            None => return Ok(()),
        };
        match outcome {
            Outcome::Accepted(answer) => {
                for (place, change) in &changes {
                    let plot = &mut self.plots[*place];
                    plot.holdings = plot.holdings.iter().map(|h| h.after(*change)).collect();
                    plot.is_doubtful = false;
                }
                self.accepted(&answer, &changes).await
            }
            Outcome::Refused(answer) => self.refused(&ask, &changes, &answer),
            Outcome::Unknown => {
                for (place, change) in &changes {
                    let plot = &mut self.plots[*place];
                    let after: Vec<_> = plot.holdings.iter().map(|h| h.after(*change)).collect();
                    plot.holdings.extend(after);
                }
                Ok(())
            }
        }
    }

    fn request(&mut self, changes: &[(usize, Change)]) -> Option<Ask> {
        let operation = |(place, change): &(usize, Change)| {
            let plot = &self.plots[*place];
            (self.agents[&plot.agent].as_str(), plot.operation(*change))
        };
        let (path, body) = match changes {
            [] => return None,
            [one] => {
                let (agent_id, operation) = operation(one);
                ("/api/v1", operator_model::call(agent_id, operation))
            }
            several => {
                let members = several.iter().map(operation).collect();
                ("/api/v1/transaction", operator_model::transaction(members))
            }
        };
        let (path, body) = (path.to_owned(), body.to_string());
        Some(Ask { method: Method::POST, path, key: self.key(), body })
    }

    /// Records accepted operations and checks that a later read on any master finds them. A stale
    /// read would make a client believe that a volume is lost.
    async fn accepted(
        &mut self,
        answer: &Answer,
        changes: &[(usize, Change)],
    ) -> Result<(), Broken> {
        let ids = answer.operation_ids();
        for id in &ids {
            let id = OperationId::parse(id).map_err(|error| error.to_string())?;
            self.shared.notes.lock().accepted.insert(id);
        }
        for (id, (place, change)) in ids.iter().zip(changes) {
            if let Change::Create { size } = change {
                self.volume_asked(id, *place, *size).await?;
            } else if self.random.random_bool(0.3) {
                self.target = self.another();
                self.look_at(id).await?;
            }
        }
        Ok(())
    }

    /// Usually waits for the outcome of a CREATE, which fails if the agent is out of space.
    /// Otherwise marks the volume as uncertain, so that it is destroyed next whether or not it
    /// exists.
    async fn volume_asked(&mut self, id: &str, place: usize, size: u64) -> Result<(), Broken> {
        if self.random.random_bool(0.3) {
            self.plots[place].is_doubtful = true;
            return Ok(());
        }
        loop {
            match self.look_at(id).await? {
                Some(state) if state == "OPERATION_FAILED" => {
                    let undo = |holding: &Holding| Holding {
                        disk: holding.disk + size,
                        volume: None,
                        ..*holding
                    };
                    let plot = &mut self.plots[place];
                    plot.holdings = plot.holdings.iter().map(undo).collect();
                    return Ok(());
                }
                Some(state) if state == "OPERATION_FINISHED" => return Ok(()),
                Some(_) => self.pause().await,
                None => {
                    self.plots[place].is_doubtful = true;
                    return Ok(());
                }
            }
        }
    }

    /// Reads the state of an accepted operation. Returns `None` if the run ended first.
    async fn look_at(&mut self, id: &str) -> Result<Option<String>, Broken> {
        let path = format!("/api/v1/operations/{id}");
        let ask = Ask { method: Method::GET, path, key: None, body: String::new() };
        match self.ask(&ask).await {
            Some(Outcome::Accepted(answer)) => {
                let state = answer.json().and_then(|body| Some(body["state"].as_str()?.to_owned()));
                state.map(Some).ok_or_else(|| format!("operation {id} is shown without a state"))
            }
            Some(Outcome::Refused(answer)) => {
                Err(format!("{id} was accepted, but a read returned {}", answer.text()))
            }
            Some(Outcome::Unknown) | None => Ok(None),
        }
    }

    /// Checks that a rejection is legitimate. An acknowledged result is usable at once and belongs
    /// to this operator, so only unreserved resources can be missing.
    fn refused(
        &mut self,
        ask: &Ask,
        changes: &[(usize, Change)],
        answer: &Answer,
    ) -> Result<(), Broken> {
        let text = answer.text();
        // The agent is unreachable, or is running on an old disk copy.
        let is_away = ["No agent found", "is at order"].iter().any(|part| text.contains(part));
        // An old disk copy records a different directory for a volume that was recreated since.
        let is_mislaid = self.shared.disks_are_restored && text.contains("is unavailable");
        let is_contended = changes.iter().any(|(_, change)| change.is_contended());
        if is_away || is_mislaid || (answer.status == StatusCode::CONFLICT && is_contended) {
            return Ok(());
        }
        if let [(place, Change::Destroy)] = changes
            && self.plots[*place].is_doubtful
        {
            let plot = &mut self.plots[*place];
            plot.holdings = plot.holdings.iter().map(|h| h.after(Change::Destroy)).collect();
            plot.is_doubtful = false;
            return Ok(());
        }
        if changes.iter().any(|(place, _)| self.plots[*place].is_doubtful) {
            return Ok(());
        }
        Err(format!("{} {} was rejected: {text}", ask.path, ask.body))
    }

    /// Sends the request to one master after another until the leader responds. Returns `None` if
    /// the run ends before anything was executed. Reads and calls with a key are retried while
    /// their outcome is unknown.
    async fn ask(&mut self, ask: &Ask) -> Option<Outcome> {
        let is_repeatable = ask.key.is_some() || ask.method == Method::GET;
        let mut is_open = false;
        loop {
            if !is_open && self.shared.is_over.load(Ordering::Relaxed) {
                return None;
            }
            let is_patient = self.random.random_bool(self.habits.patient);
            let patience = if is_patient { 8_000 } else { self.random.random_range(200..2_000) };
            let patience = Duration::from_millis(patience);
            match send(&self.target, ask, patience).await {
                Sent::Answered(answer) if answer.status.is_success() => {
                    return Some(Outcome::Accepted(answer));
                }
                Sent::Answered(answer) => match answer.status {
                    StatusCode::TEMPORARY_REDIRECT => {
                        self.target = answer.leader.unwrap_or_else(|| self.another());
                    }
                    StatusCode::SERVICE_UNAVAILABLE => self.target = self.another(),
                    StatusCode::GATEWAY_TIMEOUT if is_repeatable => is_open = true,
                    StatusCode::GATEWAY_TIMEOUT => return Some(Outcome::Unknown),
                    _ => return Some(Outcome::Refused(answer)),
                },
                Sent::Withheld => self.target = self.another(),
                Sent::Unanswered if is_repeatable => {
                    is_open = true;
                    self.target = self.another();
                }
                Sent::Unanswered => return Some(Outcome::Unknown),
            }
            self.pause().await;
        }
    }

    fn another(&mut self) -> String {
        self.shared.any_master(&mut self.random)
    }
}
