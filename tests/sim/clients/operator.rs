//! An operator that changes reservations and volumes on plots of its own, one call after the
//! other, and holds the masters to every answer. A call with a key is repeated until its outcome
//! is known; one without may end in two possibilities.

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

/// Where all of them sit.
pub(crate) const MACHINE: &str = "office";

/// What all operators share with the world.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) notes: Arc<Mutex<Notes>>,
    /// No operator begins anything new.
    pub(crate) is_over: Arc<AtomicBool>,
    /// Whether operators and schedulers have yet to begin.
    pub(crate) is_idle: Arc<AtomicBool>,
    /// Plots that nobody works on any more.
    pub(crate) plots: Arc<Mutex<Vec<Plot>>>,
    /// How many there were at first.
    pub(crate) masters: u64,
    /// Whether the machine after those has been called to become one.
    pub(crate) has_spare: Arc<AtomicBool>,
    pub(crate) agents: u64,
    /// Whether agents start with old disks: a purge spares the volumes that those miss.
    pub(crate) disks_are_restored: bool,
}

impl Shared {
    /// Waits for the end of a trial of the idle cluster.
    pub(crate) async fn until_load_begins(&self) {
        while self.is_idle.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The public address of any master.
    pub(crate) fn any_master(&self, random: &mut StdRng) -> String {
        let spare = u64::from(self.has_spare.load(Ordering::Relaxed));
        public_address(random.random_range(1..=self.masters + spare))
    }
}

/// What a call came to.
enum Outcome {
    Accepted(Answer),
    Refused(Answer),
    Unknown,
}

/// How often an operator does what most seldom do. Were all alike, a rare call would hardly ever
/// meet a rare fault.
struct Habits {
    purges: f64,
    without_key: f64,
    /// Waits for longer than a master does for its quorum.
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
    /// The master to ask first.
    target: String,
    /// Ids of the agents by the numbers of their machines.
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

    /// Works until it is over, and hands its plots in.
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

    /// Leaves a plot to be compared in the end, and takes a new one.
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

    /// Has a plot purged, and does not wait for that.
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

    /// A new key, or none.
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

    /// One change of one plot, or of two in a transaction.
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
            // Nobody led: nothing was done.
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

    /// What was accepted is found by whoever asks afterwards, on any master: a reader that is
    /// told of an earlier state takes a volume for lost (architecture §4, *Reads*).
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

    /// A volume is there when its agent says so; some agents have no room for it. Some operators
    /// do not wait for that, and destroy it whether it is there or not.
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

    /// The state of an operation that was accepted; none when nobody led any more.
    async fn look_at(&mut self, id: &str) -> Result<Option<String>, Broken> {
        let path = format!("/api/v1/operations/{id}");
        let ask = Ask { method: Method::GET, path, key: None, body: String::new() };
        match self.ask(&ask).await {
            Some(Outcome::Accepted(answer)) => {
                let state = answer.json().and_then(|body| Some(body["state"].as_str()?.to_owned()));
                state.map(Some).ok_or_else(|| format!("operation {id} is shown without a state"))
            }
            Some(Outcome::Refused(answer)) => {
                Err(format!("{id} was accepted, and a read says {}", answer.text()))
            }
            Some(Outcome::Unknown) | None => Ok(None),
        }
    }

    /// What was acknowledged can be used at once, and nobody else can take it: only what is free
    /// for everybody may be gone (architecture §4, *Commands use unconfirmed results at once*).
    fn refused(
        &mut self,
        ask: &Ask,
        changes: &[(usize, Change)],
        answer: &Answer,
    ) -> Result<(), Broken> {
        let text = answer.text();
        // Nobody waits for the agent any more, or its disk is another one for a while.
        let is_away = ["No agent found", "is at order"].iter().any(|part| text.contains(part));
        // An old disk knows another directory for a volume that was made again since.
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
        Err(format!("{} {} was refused: {text}", ask.path, ask.body))
    }

    /// Asks master after master until one leads; none when nobody did in time. A call whose
    /// outcome is open is repeated if it has a key.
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
