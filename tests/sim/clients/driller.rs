//! Runners of live drills, which compete for the lease, transfer leadership and report a result.
//!
//! The API admits a start or a fault only after fitness probes, which use real sockets. Those two
//! steps therefore go to the leader's handle, and so also reach degraded clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::StatusCode;
use master::leader::{Leadership, Request};
use master::state::values::{DrillCommand, DrillOutcome, DrillStep, ElectionCause};
use master::state::{CommandKind, State};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use resources::types::id::Term;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::checks::Violation;
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;
use crate::nodes::master::{Masters, RunningMaster};

pub(crate) const NAMES: [&str; 2] = ["driller1", "driller2"];
/// Few enough that the masters keep the results of both runners.
const ATTEMPTS_MAX: usize = 25;
const STEP_TIMEOUT: Duration = Duration::from_millis(700);
const RESULTS: &str = "/api/v1/drill/results";

/// The requests and acknowledged results of all runners.
#[derive(Debug, Default)]
pub(crate) struct DrillObservations {
    /// The terms that a runner has asked to end.
    terms: BTreeSet<Term>,
    outcomes: BTreeMap<u32, DrillOutcome>,
}

impl DrillObservations {
    /// Checks that each result is kept once, and that only a requested election counts as a drill.
    pub(crate) fn check(&self, state: &State) -> Result<(), Violation> {
        for (id, outcome) in &self.outcomes {
            let found = Vec::from_iter(state.drill_log().recent().filter(|it| it.id == *id));
            if !matches!(found[..], [record] if record.outcome == *outcome) {
                return Err(format!("drill {id} ended as {outcome:?}, but the log has {found:?}"));
            }
        }
        let log = state.elections();
        for (new, old) in log.recent().zip(log.recent().skip(1)) {
            if new.cause == Some(ElectionCause::Drill) && !self.terms.contains(&old.term) {
                return Err(format!("no drill has asked for {new:?}"));
            }
        }
        Ok(())
    }

    pub(crate) fn coverage(&self) -> impl Iterator<Item = String> {
        self.outcomes.values().map(|outcome| format!("covered drills {outcome:?}: 1"))
    }
}

pub(crate) struct Driller {
    random: StdRng,
    leader: LeaderClient,
    shared: ClientContext,
    masters: Arc<Mutex<Masters>>,
}

impl Driller {
    pub(crate) fn new(
        name: &'static str,
        seed: u64,
        shared: ClientContext,
        masters: Arc<Mutex<Masters>>,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            leader: LeaderClient::new(name, shared.clone(), &mut random),
            random,
            shared,
            masters,
        }
    }

    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        for _ in 0..ATTEMPTS_MAX {
            self.pause().await;
            if self.shared.should_stop.load(Ordering::Relaxed) {
                break;
            }
            let id = self.random.random();
            if self.propose(id, |_| DrillStep::Start).await.is_some() {
                self.propose(id, DrillStep::Transfer).await;
                self.pause().await;
                let outcome = if self.random.random_ratio(1, 8) {
                    self.abandon(id).await?
                } else {
                    self.report(id).await?
                };
                self.shared.observations.lock().drills.outcomes.insert(id, outcome);
            }
            // A start without an answer may have taken the lease too.
            self.post("/api/v1/drill", json!({"id": id, "action": "end"})).await?;
        }
        Ok(())
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.random.random_range(100..900))).await;
    }

    /// Returns `None` unless a master that believes it leads has committed the step.
    async fn propose(&self, id: u32, step: fn(Term) -> DrillStep) -> Option<()> {
        let leading = |it: &RunningMaster| match it.master.handle().leadership() {
            Leadership::Leading { term } => Some((it.clone(), term)),
            _ => None,
        };
        let (RunningMaster { master, runtime }, term) =
            self.masters.lock().values().find_map(leading)?;
        let step = step(term);
        let is_transfer = step == DrillStep::Transfer(term);
        self.shared.observations.lock().drills.terms.extend(is_transfer.then_some(term));
        let task = runtime.spawn(Box::pin(async move {
            let kind = CommandKind::Drill(DrillCommand { id, step });
            master.handle().execute(Request::internal(kind)).await.ok()?;
            if is_transfer {
                master.handle().transfer_as_planned(None).await.ok()?;
            }
            Some(())
        }));
        timeout(STEP_TIMEOUT, task).await.ok()?.ok()?
    }

    /// Claims a pass. The masters refuse it without an election, but must then take a failure.
    async fn report(&mut self, id: u32) -> Result<DrillOutcome, Violation> {
        let pass = json!({"id": id, "outcome": "passed", "failover_seconds": 1});
        if self.post(RESULTS, pass).await? {
            return Ok(DrillOutcome::Passed);
        }
        let reason = "no election";
        if self.post(RESULTS, json!({"id": id, "outcome": "failed", "reason": reason})).await? {
            return Ok(DrillOutcome::Failed(reason.into()));
        }
        Err(format!("the masters take no result for drill {id}"))
    }

    /// Acts as a killed runner, whose lease must run out.
    async fn abandon(&mut self, id: u32) -> Result<DrillOutcome, Violation> {
        loop {
            let status =
                self.leader.send(HttpRequest::get("/api/v1/drill"), &mut self.random).await?;
            if status.json().ok_or_else(|| status.text())?["running"]["id"] != id {
                return Ok(DrillOutcome::Expired);
            }
            self.pause().await;
        }
    }

    /// Returns whether the masters have accepted the request.
    async fn post(&mut self, path: &str, body: Value) -> Result<bool, Violation> {
        let response = self.leader.send(HttpRequest::post(path, &body), &mut self.random).await?;
        match response.status {
            StatusCode::OK => Ok(true),
            StatusCode::CONFLICT => Ok(false),
            _ => Err(format!("{body} got {}", response.text())),
        }
    }
}
