//! The drill's scheduler. Each job is a task on its own volume. The scheduler records and
//! acknowledges all updates, resubscribes after a failover, and reconciles unconfirmed launches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use client::Request;
use proto::mesos::v1::framework_info::{Capability, capability};
use proto::mesos::v1::scheduler::{Call, Event};
use proto::mesos::v1::task_status::Reason;
use proto::mesos::v1::{
    AgentId, FrameworkInfo, Offer, OperationState, OperationStatus, TaskId, TaskState, TaskStatus,
};
use scheduler::Subscription;
use scheduler::calls::{self, Type};

use super::job::{self, JOB_RESOURCES};
use crate::client::{Client, Outcome};
use crate::drills::workload::ROLE;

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
    Ended(TaskState),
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
    pub(in crate::drills) request: Request,
    /// The jobs that it starts.
    pub(in crate::drills) task_ids: Vec<String>,
}

/// The framework's state.
pub(in crate::drills) struct Framework {
    pub(in crate::drills) client: Client,
    info: FrameworkInfo,
    pub(in crate::drills) jobs: BTreeMap<String, Job>,
    /// Every final status received for each operation, as state and uuid.
    pub(in crate::drills) operations: BTreeMap<String, BTreeSet<(OperationState, Vec<u8>)>>,
    /// Unexpected events.
    pub(in crate::drills) violations: Vec<String>,
    /// The times of the last subscription and of its first offer.
    pub(in crate::drills) subscribed_at: Instant,
    pub(in crate::drills) offered_at: Option<Instant>,
    /// Task states from reconciliation since it was last requested.
    pub(in crate::drills) reconciled: BTreeMap<String, TaskState>,
    masters: Vec<String>,
    stream: Option<Subscription>,
    /// Whether tasks are being ended on purpose.
    pub(in crate::drills) is_tearing_down: bool,
    /// Tasks that die with their agent and may end in any terminal state.
    pub(in crate::drills) expected_to_end: BTreeSet<String>,
}

impl Framework {
    pub(in crate::drills) fn new(client: Client, masters: Vec<String>, name: &str) -> Self {
        use capability::Type::{MultiRole, PartitionAware, ReservationRefinement};
        let capabilities = [MultiRole, ReservationRefinement, PartitionAware];
        let info = FrameworkInfo {
            user: "root".to_owned(),
            name: name.to_owned(),
            roles: vec![ROLE.to_owned()],
            principal: client.principal().map(str::to_owned),
            checkpoint: Some(true),
            failover_timeout: Some(3600.0),
            capabilities: capabilities.map(|it| Capability { r#type: Some(it.into()) }).into(),
            ..FrameworkInfo::default()
        };
        Self {
            client,
            info,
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
        (self.stream, self.offered_at) = (None, None);
        let call = calls::subscribe(&self.info);
        let (stream, first) =
            self.client.subscribe::<Event>(&self.masters, &call, LEADERLESS_DEADLINE).await?;
        let Some(subscribed) = first.subscribed else { bail!("SUBSCRIBE: {:?}", first.error) };
        (self.stream, self.subscribed_at) = (Some(stream), Instant::now());
        let id = subscribed.framework_id;
        let known = self.info.id.get_or_insert_with(|| id.clone());
        if *known != id {
            self.violations.push(format!("id changed from {} to {}", known.value, id.value));
        }
        let sent = self.jobs.iter().filter(|(_, job)| job.stage == Stage::Sent);
        let unconfirmed: Vec<_> = sent.map(|(id, job)| task(id, job.agent_id.clone())).collect();
        if unconfirmed.is_empty() { Ok(()) } else { self.send(calls::reconcile(unconfirmed)).await }
    }

    /// Sends a call on the open stream. A lost call is not an error: the stream is about to end,
    /// and reconciliation follows.
    pub(in crate::drills) async fn send(&mut self, call: Call) -> anyhow::Result<()> {
        let Some(stream) = &self.stream else { return Ok(()) };
        let (kind, request) = (call.r#type(), stream.request(self.info.id.clone(), call));
        match self.client.reply(&stream.address, &request).await.outcome {
            Outcome::Accepted | Outcome::NotExecuted { .. } | Outcome::Unknown { .. } => Ok(()),
            // The stream has just been closed, and we have not read its end yet.
            Outcome::Refused { status: 403, .. } => Ok(()),
            Outcome::Refused { status, text } => bail!("{kind:?}: {status} {text}"),
        }
    }

    /// Requests implicit reconciliation.
    pub(in crate::drills) async fn reconcile_all(&mut self) -> anyhow::Result<()> {
        self.reconciled.clear();
        self.send(calls::reconcile(Vec::new())).await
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
        let reply = self.client.reply(&prepared.address, &prepared.request).await;
        self.handle_accept_outcome(&prepared.task_ids, &reply.outcome)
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
        if let Some(offers) = event.offers {
            return self.on_offers(offers.offers).await;
        } else if let Some(update) = event.update {
            self.on_task_update(&update.status).await?;
        } else if let Some(update) = event.update_operation_status {
            self.on_operation_update(update.status).await?;
        } else if let Some(error) = event.error {
            self.violations.push(format!("received {error:?}"));
        } else if !self.is_tearing_down && self.expected_to_end.is_empty() {
            self.violations.extend(event.failure.map(|failure| format!("received {failure:?}")));
        }
        Ok(None)
    }

    /// Uses the first offer that fits and declines the others.
    async fn on_offers(&mut self, offers: Vec<Offer>) -> anyhow::Result<Option<PreparedAccept>> {
        self.offered_at.get_or_insert_with(Instant::now);
        let mut prepared = None;
        let mut unwanted = Vec::new();
        for offer in offers {
            if prepared.is_none() {
                prepared = self.prepare(&offer);
                if prepared.is_some() {
                    continue;
                }
            }
            unwanted.push(offer.id);
        }
        if !unwanted.is_empty() {
            // A filter would also cover the remainder of a used offer, so set none while jobs wait.
            let seconds = if self.count(&Stage::Waiting) == 0 { 3600.0 } else { 0.0 };
            self.send(calls::decline(unwanted, seconds)).await?;
        }
        Ok(prepared)
    }

    fn prepare(&mut self, offer: &Offer) -> Option<PreparedAccept> {
        let (agent_id, stream) = (&offer.agent_id.value, self.stream.as_ref()?);
        let principal = self.client.principal();
        let wanted = self.jobs.iter_mut().filter(|(_, job)| job.stage == Stage::Waiting);
        let (mut operations, mut task_ids) = (Vec::new(), Vec::new());
        for (task_id, job) in wanted.take(jobs_that_fit(offer).min(JOBS_PER_ACCEPT)) {
            job.stage = Stage::Sent;
            job.agent_id = Some(agent_id.to_owned());
            job.attempt += 1;
            operations.extend(job::operations(task_id, job.attempt, agent_id, principal));
            task_ids.push(task_id.clone());
        }
        let call = calls::accept(offer.id.clone(), operations, Some(0.0));
        let (address, request) =
            (stream.address.clone(), stream.request(self.info.id.clone(), call));
        (!task_ids.is_empty()).then_some(PreparedAccept { address, request, task_ids })
    }

    async fn on_task_update(&mut self, status: &TaskStatus) -> anyhow::Result<()> {
        let (task_id, state) = (&status.task_id.value, status.state());
        if status.reason() == Reason::Reconciliation {
            self.reconciled.insert(task_id.clone(), state);
        }
        let Some(job) = self.jobs.get_mut(task_id) else {
            self.violations.push(format!("update for task {task_id}, which was never launched"));
            return Ok(());
        };
        match (state, &job.stage) {
            (TaskState::TaskStaging | TaskState::TaskStarting | TaskState::TaskKilling, _) => {}
            // Updates arrive at least once: the agent repeats one whose acknowledgement is late.
            (state, Stage::Ended(end)) if state == *end => {}
            (TaskState::TaskRunning, Stage::Sent | Stage::Running) => job.stage = Stage::Running,
            // The task never launched: the ACCEPT or its offer was lost in the failover.
            (
                TaskState::TaskUnknown | TaskState::TaskDropped | TaskState::TaskGone,
                Stage::Sent,
            ) => {
                job.stage = Stage::Waiting;
                job.agent_id = None;
                self.send(calls::plain(Type::Revive)).await?;
            }
            (state, stage) => {
                let is_expected =
                    self.expected_to_end.contains(task_id) && *stage == Stage::Running;
                if !(is_expected || self.is_tearing_down && state == TaskState::TaskKilled) {
                    let text = format!("task {task_id} is {state:?} after {stage:?}: {status:?}");
                    self.violations.push(text);
                }
                job.stage = Stage::Ended(state);
            }
        }
        let Some(call) = calls::acknowledge(status) else { return Ok(()) };
        self.send(call).await
    }

    async fn on_operation_update(&mut self, status: OperationStatus) -> anyhow::Result<()> {
        let id = status.operation_id.clone().context("a status without operation")?;
        let uuid = status.uuid.clone().unwrap_or_default().value.into();
        self.operations.entry(id.value).or_default().insert((status.state(), uuid));
        let Some(call) = calls::acknowledge_operation(status) else { return Ok(()) };
        self.send(call).await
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
                let id = job::operation_id(task_id, job.attempt, step);
                let received = self.operations.get(&id).and_then(BTreeSet::first);
                if received.is_none_or(|(state, _)| *state != OperationState::OperationFinished) {
                    violations
                        .push(format!("operation {id} of a running task received {received:?}"));
                }
            }
        }
        violations
    }
}

pub(super) fn task(id: &str, agent_id: Option<String>) -> calls::Task {
    let agent_id = agent_id.map(|value| AgentId { value });
    calls::Task { task_id: TaskId { value: id.to_owned() }, agent_id }
}

/// Returns how many jobs fit into an offer.
fn jobs_that_fit(offer: &Offer) -> usize {
    let amount = |name: &str| {
        let named = offer.resources.iter().filter(|it| it.name == name);
        let plain = named.filter(|it| it.disk.is_none() && it.reservations.is_empty());
        plain.filter_map(|it| Some(it.scalar?.value)).sum::<f64>()
    };
    let (cpus, mem, disk) = JOB_RESOURCES;
    let counts = [amount("cpus") / cpus, amount("mem") / mem, amount("disk") / disk];
    let fits = |jobs: &u32| counts.iter().all(|count| *count >= f64::from(*jobs));
    (1..).take_while(fits).take(JOBS_PER_ACCEPT).count()
}
