//! The drill's scheduler. Each job is a task on its own volume. The scheduler records and
//! acknowledges all updates, resubscribes after a failover, and reconciles unconfirmed launches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::calls::{self, Identity, JOB_RESOURCES};
use crate::client::scheduler::{Subscribed, Subscription};
use crate::client::{Client, Outcome, wait};

/// Time without a leader after which the drill fails.
const LEADERLESS_DEADLINE: Duration = Duration::from_secs(60);

/// Jobs that one ACCEPT starts at most.
const JOBS_PER_ACCEPT: usize = 5;

/// The state of a job, as known to the framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::drills) enum Stage {
    /// Waiting for an offer.
    Waiting,
    /// An ACCEPT was sent and no status has arrived yet.
    Sent,
    /// The task is running.
    Running,
    /// The task reached this terminal state.
    Ended(String),
}

/// One task on one volume.
#[derive(Debug)]
pub(in crate::drills) struct Job {
    pub(in crate::drills) stage: Stage,
    pub(in crate::drills) agent_id: Option<String>,
    attempt: u32,
}

/// An ACCEPT that is ready to be sent.
#[derive(Debug)]
pub(in crate::drills) struct PreparedAccept {
    pub(in crate::drills) address: String,
    pub(in crate::drills) stream_id: String,
    pub(in crate::drills) call: Value,
    /// The jobs that it starts.
    pub(in crate::drills) task_ids: Vec<String>,
}

/// The framework's state.
pub(in crate::drills) struct Framework {
    pub(in crate::drills) client: Client,
    pub(in crate::drills) identity: Identity,
    pub(in crate::drills) jobs: BTreeMap<String, Job>,
    /// Every final status received for each operation, as state and uuid.
    pub(in crate::drills) operations: BTreeMap<String, BTreeSet<(String, String)>>,
    /// Unexpected events.
    pub(in crate::drills) violations: Vec<String>,
    /// The times of the last subscription and of its first offer.
    pub(in crate::drills) subscribed_at: Instant,
    pub(in crate::drills) offered_at: Option<Instant>,
    /// Task states from reconciliation since it was last requested.
    pub(in crate::drills) reconciled: BTreeMap<String, String>,
    masters: Vec<String>,
    stream: Option<Box<Subscription>>,
    /// Whether tasks are being ended on purpose.
    pub(in crate::drills) is_tearing_down: bool,
    /// Tasks that die with their agent and may end in any terminal state.
    pub(in crate::drills) expected_to_end: BTreeSet<String>,
}

impl Framework {
    pub(in crate::drills) fn new(client: Client, masters: Vec<String>, name: &str) -> Self {
        let principal = client.principal().map(str::to_owned);
        Self {
            client,
            identity: Identity { framework_id: None, principal, name: name.to_owned() },
            jobs: BTreeMap::new(),
            operations: BTreeMap::new(),
            violations: Vec::new(),
            subscribed_at: Instant::now(),
            offered_at: None,
            reconciled: BTreeMap::new(),
            masters,
            stream: None,
            is_tearing_down: false,
            expected_to_end: BTreeSet::new(),
        }
    }

    /// The address of the master that serves the stream.
    pub(in crate::drills) fn address(&self) -> anyhow::Result<&str> {
        Ok(self.stream.as_ref().context("no stream is open")?.address.as_str())
    }

    /// Adds a job.
    pub(in crate::drills) fn add_job(&mut self, task_id: String) {
        self.jobs.insert(task_id, Job { stage: Stage::Waiting, agent_id: None, attempt: 0 });
    }

    /// Counts the jobs in `stage`.
    pub(in crate::drills) fn count(&self, stage: &Stage) -> usize {
        self.jobs.values().filter(|job| job.stage == *stage).count()
    }

    /// Subscribes at the leader and reconciles unconfirmed launches.
    pub(in crate::drills) async fn subscribe(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        self.stream = None;
        self.offered_at = None;
        let mut next = 0;
        let mut target = self.masters[0].clone();
        loop {
            if begin.elapsed() > LEADERLESS_DEADLINE {
                bail!("no master accepted SUBSCRIBE for {} s", LEADERLESS_DEADLINE.as_secs());
            }
            match self.client.subscribe(&target, &self.identity.subscribe()).await {
                Subscribed::Refused(reason) => bail!("SUBSCRIBE: {reason}"),
                Subscribed::NotLeader(Some(leader)) if leader != target => target = leader,
                Subscribed::NotLeader(_) => {
                    next = (next + 1) % self.masters.len();
                    target.clone_from(&self.masters[next]);
                    wait::pause().await;
                }
                Subscribed::Open(mut stream) => match stream.next().await? {
                    Some(event) if event["type"] == "SUBSCRIBED" => {
                        self.subscribed_at = Instant::now();
                        self.stream = Some(stream);
                        return self.on_subscribed(&event).await;
                    }
                    Some(event) => bail!("SUBSCRIBE: {event}"),
                    None => wait::pause().await,
                },
            }
        }
    }

    async fn on_subscribed(&mut self, event: &Value) -> anyhow::Result<()> {
        let id = event["subscribed"]["framework_id"]["value"].as_str().context("no id")?;
        match &self.identity.framework_id {
            Some(current) if current != id => {
                self.violations.push(format!("id changed from {current} to {id}"))
            }
            _ => self.identity.framework_id = Some(id.to_owned()),
        }
        let sent = self.jobs.iter().filter(|(_, job)| job.stage == Stage::Sent);
        let unconfirmed: Vec<_> =
            sent.map(|(id, job)| (id.as_str(), job.agent_id.as_deref())).collect();
        if !unconfirmed.is_empty() {
            let call = self.identity.reconcile(&unconfirmed);
            self.send(&call).await?;
        }
        Ok(())
    }

    /// Sends a call on the open stream. A lost call is not an error: the stream is about to end,
    /// and reconciliation follows.
    pub(in crate::drills) async fn send(&mut self, call: &Value) -> anyhow::Result<()> {
        let Some(stream) = &self.stream else { return Ok(()) };
        match self.client.schedule(&stream.address, &stream.stream_id, call).await {
            Outcome::Accepted | Outcome::NotExecuted { .. } | Outcome::Unknown { .. } => Ok(()),
            // The stream has just been closed, and we have not read its end yet.
            Outcome::Refused { status: 403, .. } => Ok(()),
            Outcome::Refused { status, text } => bail!("{}: {status} {text}", call["type"]),
        }
    }

    /// Requests implicit reconciliation.
    pub(in crate::drills) async fn reconcile_all(&mut self) -> anyhow::Result<()> {
        self.reconciled.clear();
        let call = self.identity.reconcile(&[]);
        self.send(&call).await
    }

    /// Handles events, resubscribing when the stream ends, until `done` succeeds.
    pub(in crate::drills) async fn run_until(
        &mut self,
        description: &str,
        deadline: Duration,
        done: impl Fn(&Self) -> Result<(), String>,
    ) -> anyhow::Result<()> {
        let begin = Instant::now();
        while let Err(missing) = done(self) {
            let remaining = deadline.checked_sub(begin.elapsed());
            let step = tokio::time::timeout(remaining.unwrap_or_default(), self.step()).await;
            match step {
                Ok(Ok(Some(prepared))) => self.post(prepared).await?,
                Ok(Ok(None)) => {}
                Ok(Err(error)) => return Err(error.context(format!("{description}: {missing}"))),
                Err(_) => bail!("{description}: not within {} s: {missing}", deadline.as_secs()),
            }
        }
        Ok(())
    }

    /// Handles events until an ACCEPT is ready to send.
    pub(in crate::drills) async fn next_accept(
        &mut self,
        deadline: Duration,
    ) -> anyhow::Result<PreparedAccept> {
        let next = async {
            loop {
                if let Some(prepared) = self.step().await? {
                    return Ok(prepared);
                }
            }
        };
        let waited = tokio::time::timeout(deadline, next).await;
        waited.unwrap_or_else(|_| bail!("no offer within {} s", deadline.as_secs()))
    }

    async fn post(&mut self, prepared: PreparedAccept) -> anyhow::Result<()> {
        let PreparedAccept { address, stream_id, call, task_ids } = prepared;
        let outcome = self.client.schedule(&address, &stream_id, &call).await;
        self.handle_accept_outcome(&task_ids, &outcome)
    }

    /// Updates the jobs from the outcome of their ACCEPT.
    pub(in crate::drills) fn handle_accept_outcome(
        &mut self,
        task_ids: &[String],
        outcome: &Outcome,
    ) -> anyhow::Result<()> {
        match outcome {
            // Status updates, or reconciliation after a failover, will give the result.
            Outcome::Accepted | Outcome::Unknown { .. } => {}
            Outcome::NotExecuted { .. } | Outcome::Refused { status: 403, .. } => {
                for (_, job) in self.jobs.iter_mut().filter(|(id, _)| task_ids.contains(id)) {
                    job.stage = Stage::Waiting;
                }
            }
            Outcome::Refused { status, text } => bail!("ACCEPT: {status} {text}"),
        }
        Ok(())
    }

    /// Handles one event or the end of the stream.
    async fn step(&mut self) -> anyhow::Result<Option<PreparedAccept>> {
        let Some(stream) = &mut self.stream else {
            self.subscribe().await?;
            return Ok(None);
        };
        let Some(event) = stream.next().await? else {
            self.subscribe().await?;
            return Ok(None);
        };
        match event["type"].as_str().unwrap_or_default() {
            "OFFERS" => return self.on_offers(&event["offers"]["offers"]).await,
            "UPDATE" => self.on_task_update(&event["update"]["status"]).await?,
            "UPDATE_OPERATION_STATUS" => {
                self.on_operation_update(&event["update_operation_status"]["status"]).await?;
            }
            "ERROR" => self.violations.push(format!("received {}", event["error"])),
            "FAILURE" if !self.is_tearing_down && self.expected_to_end.is_empty() => {
                self.violations.push(format!("received {event}"))
            }
            _ => {}
        }
        Ok(None)
    }

    /// Uses the first offer that fits and declines the others.
    async fn on_offers(&mut self, offers: &Value) -> anyhow::Result<Option<PreparedAccept>> {
        self.offered_at.get_or_insert_with(Instant::now);
        let mut prepared = None;
        let mut unwanted = Vec::new();
        for offer in offers.as_array().into_iter().flatten() {
            let id = offer["id"]["value"].as_str().context("an offer without id")?;
            if prepared.is_none() {
                prepared = self.prepare(id, offer)?;
                if prepared.is_some() {
                    continue;
                }
            }
            unwanted.push(id.to_owned());
        }
        if !unwanted.is_empty() {
            // A filter would also cover the remainder of a used offer, so set none while jobs wait.
            let seconds = if self.count(&Stage::Waiting) == 0 { 3600.0 } else { 0.0 };
            let call = self.identity.decline(&unwanted, seconds);
            self.send(&call).await?;
        }
        Ok(prepared)
    }

    fn prepare(&mut self, id: &str, offer: &Value) -> anyhow::Result<Option<PreparedAccept>> {
        let agent_id = offer["agent_id"]["value"].as_str().context("an offer without agent")?;
        let Some(stream) = &self.stream else { return Ok(None) };
        let wanted = self.jobs.iter_mut().filter(|(_, job)| job.stage == Stage::Waiting);
        let (mut operations, mut task_ids) = (Vec::new(), Vec::new());
        for (task_id, job) in wanted.take(jobs_that_fit(offer).min(JOBS_PER_ACCEPT)) {
            job.stage = Stage::Sent;
            job.agent_id = Some(agent_id.to_owned());
            job.attempt += 1;
            operations.extend(self.identity.job(task_id, job.attempt, agent_id));
            task_ids.push(task_id.clone());
        }
        let call = self.identity.accept(id, &operations);
        Ok((!operations.is_empty()).then(|| PreparedAccept {
            address: stream.address.clone(),
            stream_id: stream.stream_id.clone(),
            call,
            task_ids,
        }))
    }

    async fn on_task_update(&mut self, status: &Value) -> anyhow::Result<()> {
        let task_id = status["task_id"]["value"].as_str().context("a status without task")?;
        let state = status["state"].as_str().context("a status without state")?;
        if status["reason"] == "REASON_RECONCILIATION" {
            self.reconciled.insert(task_id.to_owned(), state.to_owned());
        }
        let Some(job) = self.jobs.get_mut(task_id) else {
            self.violations.push(format!("update for task {task_id}, which was never launched"));
            return Ok(());
        };
        match (state, &job.stage) {
            ("TASK_STAGING" | "TASK_STARTING" | "TASK_KILLING", _) => {}
            ("TASK_RUNNING", Stage::Sent | Stage::Running) => job.stage = Stage::Running,
            // The task never launched: the ACCEPT or its offer was lost in the failover.
            ("TASK_UNKNOWN" | "TASK_DROPPED" | "TASK_GONE", Stage::Sent) => {
                job.stage = Stage::Waiting;
                job.agent_id = None;
                self.send(&self.identity.revive()).await?;
            }
            (state, stage) => {
                let is_expected =
                    self.expected_to_end.contains(task_id) && *stage == Stage::Running;
                if !(is_expected || self.is_tearing_down && state == "TASK_KILLED") {
                    let text = format!("task {task_id} is {state} after {stage:?}: {status}");
                    self.violations.push(text);
                }
                job.stage = Stage::Ended(state.to_owned());
            }
        }
        if status["uuid"].is_string() {
            let call = self.identity.acknowledge(status);
            self.send(&call).await?;
        }
        Ok(())
    }

    async fn on_operation_update(&mut self, status: &Value) -> anyhow::Result<()> {
        let id = status["operation_id"]["value"].as_str().context("a status without operation")?;
        let state = status["state"].as_str().unwrap_or_default().to_owned();
        let uuid = status["uuid"]["value"].as_str().unwrap_or_default().to_owned();
        self.operations.entry(id.to_owned()).or_default().insert((state, uuid));
        if status["uuid"].is_object() {
            let call = self.identity.acknowledge_operation(status);
            self.send(&call).await?;
        }
        Ok(())
    }

    /// Reports operations with several final statuses, and those of running tasks without one.
    pub(in crate::drills) fn check_operation_statuses(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for (id, received) in self.operations.iter().filter(|(_, received)| received.len() > 1) {
            violations
                .push(format!("operation {id} received several final statuses: {received:?}"));
        }
        for (task_id, job) in self.jobs.iter().filter(|(_, job)| job.stage == Stage::Running) {
            for step in ["reserve", "create"] {
                let id = calls::operation_id(task_id, job.attempt, step);
                let received = self.operations.get(&id).and_then(BTreeSet::first);
                if received.is_none_or(|(state, _)| state != "OPERATION_FINISHED") {
                    violations
                        .push(format!("operation {id} of a running task received {received:?}"));
                }
            }
        }
        violations
    }
}

/// Returns how many jobs fit into an offer.
fn jobs_that_fit(offer: &Value) -> usize {
    let amount = |name: &str| {
        let resources = offer["resources"].as_array().into_iter().flatten();
        let plain = resources.filter(|resource| {
            resource["name"] == name
                && resource["disk"].is_null()
                && resource["reservations"].as_array().is_none_or(Vec::is_empty)
        });
        plain.filter_map(|resource| resource["scalar"]["value"].as_f64()).sum::<f64>()
    };
    let (cpus, mem, disk) = JOB_RESOURCES;
    let counts = [amount("cpus") / cpus, amount("mem") / mem, amount("disk") / disk];
    let fits = |jobs: &u32| counts.iter().all(|count| *count >= f64::from(*jobs));
    (1..).take_while(fits).take(JOBS_PER_ACCEPT).count()
}
