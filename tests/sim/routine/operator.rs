//! An operator who starts operations on a service without waiting for the earlier ones. None of
//! them is forced or permits a loss of data.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::Method;
use master::state::State;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::absences::Absences;
use super::database::operator::Administrator;
use super::healing::Healing;
use super::losses::{Losses, Repair};
use super::{Parameters, Routine, SERVICE};
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;
use crate::nodes::master::Masters;

pub(crate) struct RoutineOperator {
    pub(super) random: StdRng,
    pub(super) masters: Arc<Mutex<Masters>>,
    /// The agent id of each machine.
    pub(super) agents: BTreeMap<u64, String>,
    /// The machines that are off until they are repaired.
    pub(super) broken: BTreeMap<u64, Repair>,
    pub(super) shared: ClientContext,
    pub(super) parameters: Parameters,
    leader: LeaderClient,
    /// The service's current file.
    pub(super) definition: Value,
    volume_mb: u64,
    /// The machine from which each instance was last asked to move.
    origins: BTreeMap<u64, u64>,
    /// The machines that were drained and not reactivated, oldest first.
    drained: Vec<u64>,
    /// The last findings of `doctor`, so that the trace has only changes.
    pub(super) report: Vec<String>,
}

impl RoutineOperator {
    pub(crate) fn new(
        seed: u64,
        parameters: Parameters,
        shared: ClientContext,
        masters: Arc<Mutex<Masters>>,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let volume_mb = 16;
        let is_serial = parameters.has_stops && !seed.is_multiple_of(2);
        let definition = json!({
            "name": SERVICE,
            "role": "services",
            "instances": parameters.members,
            "command": "serve",
            "resources": {"mem": 32},
            "volumes": [{"name": "data", "size": volume_mb}],
            "health": {"command": "check"},
            "order": if is_serial { "serial" } else { "parallel" },
            "placement": {"spread": "agent"},
            "max_unavailable": parameters.max_unavailable,
        });
        Self {
            leader: LeaderClient::new("routine", shared.clone(), &mut random),
            random,
            masters,
            agents: BTreeMap::new(),
            broken: BTreeMap::new(),
            shared,
            parameters,
            definition,
            volume_mb,
            origins: BTreeMap::new(),
            drained: Vec::new(),
            report: Vec::new(),
        }
    }

    pub(crate) async fn run(mut self) -> turmoil::Result {
        self.shared.wait_for_load_phase().await;
        for agent in self.get("/agents").await?.as_array().unwrap() {
            let machine = machine_number(agent["hostname"].as_str().unwrap());
            self.agents.insert(machine, agent["id"].as_str().unwrap().to_owned());
        }
        if self.parameters.has_backups {
            self.enable_backups().await;
        }
        if self.parameters.has_healer {
            return Ok(Box::pin(Healing::run(&mut self)).await?);
        }
        if self.parameters.has_absences {
            return Ok(Box::pin(Absences::run(&mut self)).await?);
        }
        if self.parameters.database.is_some() {
            return Ok(Box::pin(Administrator::new(&mut self).run()).await?);
        }
        self.apply().await?;
        if self.parameters.has_losses {
            return Ok(Box::pin(Losses::new(&mut self).run()).await?);
        }
        self.operate(2..10).await?;
        if self.parameters.has_restore {
            // A move back after the backup leaves the newest copy in the backup's trash.
            // Random operations alone rarely lead there.
            let has_round_trip = self.random.random_ratio(1, 3);
            let origin = self.machine_of(0).filter(|_| has_round_trip);
            if origin.is_some() {
                self.move_and_wait(None).await?;
            }
            let backup = self.save_backup().await;
            if origin.is_some() {
                self.move_and_wait(origin).await?;
            }
            self.operate(if has_round_trip { 0..3 } else { 0..12 }).await?;
            self.restore(backup).await?;
        } else {
            self.operate(4..8).await?;
        }
        self.operate(0..6).await?;
        self.end_faults();
        Ok(self.await_recovery().await?)
    }

    pub(super) fn end_faults(&self) {
        self.shared.should_stop.store(true, Ordering::Relaxed);
    }

    pub(super) fn have_faults_ended(&self) -> bool {
        self.shared.should_stop.load(Ordering::Relaxed)
    }

    /// Starts a number of random operations.
    pub(super) async fn operate(&mut self, count: Range<u32>) -> Result<(), Violation> {
        let mut has_stopped = false;
        for _ in 0..self.random.random_range(count) {
            self.pause(0..600).await;
            let index = self.random.random_range(0..self.definition["instances"].as_u64().unwrap());
            if self.parameters.has_backups {
                self.operate_on_backups(index).await?;
                self.pause(0..300).await;
            }
            let restart = format!("/services/{SERVICE}/restart");
            match self.random.random_range(0..20) {
                0..7 => self.start_move(index).await?,
                7..11 => self.drain(index).await?,
                11 => self.cancel().await?,
                12..15 => self.update().await?,
                15 => self.post(&restart, json!({})).await?,
                16 => {
                    self.post(&restart, json!({"instance": format!("{SERVICE}-{index}")})).await?
                }
                17 if self.parameters.has_stops => {
                    has_stopped = true;
                    let body = json!({"instance": format!("{SERVICE}-{index}")});
                    self.post(&format!("/services/{SERVICE}/stop"), body).await?
                }
                _ => {
                    let members = self.parameters.members;
                    self.scale(members + u64::from(self.definition["instances"] == members)).await?
                }
            };
            if !self.drained.is_empty() && self.random.random_ratio(1, 4) {
                let machine = self.drained.remove(0);
                self.reactivate(machine).await?;
            }
        }
        if has_stopped {
            self.post(&format!("/services/{SERVICE}/start"), json!({})).await?;
        }
        Ok(())
    }

    /// Moves an instance. Moves back are frequent, because they reuse the name of a trashed copy.
    pub(super) async fn start_move(&mut self, index: u64) -> Result<bool, Violation> {
        let origins = self.origins.clone().into_iter();
        let moved: Vec<_> = origins.filter(|it| self.machine_of(it.0) != Some(it.1)).collect();
        let back = moved.into_iter().choose(&mut self.random);
        let back = back.filter(|_| self.random.random_ratio(2, 3));
        let index = back.map_or(index, |(index, _)| index);
        self.move_to(index, back.map(|(_, machine)| machine)).await
    }

    /// Moves the first instance. The wait is limited, because a drain can keep the budget used up.
    async fn move_and_wait(&mut self, target: Option<u64>) -> Result<(), Violation> {
        let (source, deadline) = (self.machine_of(0), Instant::now() + Duration::from_secs(3));
        let is_accepted = self.move_to(0, target).await?;
        while is_accepted && self.machine_of(0) == source && Instant::now() < deadline {
            self.pause(20..100).await;
        }
        Ok(())
    }

    async fn move_to(&mut self, index: u64, target: Option<u64>) -> Result<bool, Violation> {
        let mut body = json!({"instance": format!("{SERVICE}-{index}"), "grace": self.grace()});
        if let Some(machine) = target {
            body["to"] = json!(self.agents[&machine]);
        }
        self.origins.extend(self.machine_of(index).map(|machine| (index, machine)));
        self.post("/moves", body).await
    }

    pub(super) async fn drain(&mut self, index: u64) -> Result<bool, Violation> {
        let machine = self.machine_of(index).unwrap_or(1);
        let mut body = json!({"agent_id": self.agents[&machine]});
        if self.random.random_ratio(3, 4) {
            body["grace"] = json!(self.grace());
        } else {
            body["move_volumes"] = json!(false);
        }
        let is_accepted = self.post("/drains", body).await?;
        self.drained.extend(is_accepted.then_some(machine));
        Ok(is_accepted)
    }

    /// Cancels the last drain, or else the last move.
    async fn cancel(&mut self) -> Result<bool, Violation> {
        if let Some(machine) = self.drained.last() {
            let path = format!("/drains/{}", self.agents[machine]);
            return self.change(Method::DELETE, &path, json!({})).await;
        }
        let moves = self.get("/moves").await?;
        let Some(job) = moves.as_array().unwrap().last() else { return Ok(false) };
        self.post(&format!("/moves/{}/cancel", job["move_id"]), json!({})).await
    }

    async fn update(&mut self) -> Result<bool, Violation> {
        if self.random.random_bool(0.5) {
            self.volume_mb += 1;
            self.definition["volumes"][0]["size"] = json!(self.volume_mb);
        } else {
            let mem = &mut self.definition["resources"]["mem"];
            *mem = json!(if *mem == 32 { 33 } else { 32 });
        }
        self.apply().await
    }

    pub(super) async fn apply(&mut self) -> Result<bool, Violation> {
        self.post("/services", self.definition.clone()).await
    }

    pub(super) async fn scale(&mut self, instances: u64) -> Result<bool, Violation> {
        self.definition["instances"] = json!(instances);
        self.post(&format!("/services/{SERVICE}/scale"), json!({"instances": instances})).await
    }

    async fn reactivate(&mut self, machine: u64) -> Result<(), Violation> {
        let agent = json!({"agent_id": {"value": self.agents[&machine]}});
        let call = json!({"type": "REACTIVATE_AGENT", "reactivate_agent": agent});
        // Mesos' API answers 400 for an agent that is active, or still draining.
        let response = self.leader.send(HttpRequest::post("/api/v1", &call), &mut self.random);
        let status = response.await?.status;
        self.trace(&format!("reactivate a{machine}: {status}"));
        Ok(())
    }

    pub(super) async fn reactivate_all(&mut self, state: &State) -> Result<(), Violation> {
        for agent in state.agents().filter(|it| !it.activation.is_active()) {
            self.reactivate(machine_number(&agent.info.hostname)).await?;
        }
        Ok(())
    }

    /// Reactivates the agents, and waits until all moves have ended and all members are healthy. A
    /// failed resize may halt the update, but must leave no instance stopped.
    async fn await_recovery(&mut self) -> Result<(), Violation> {
        self.scale(self.parameters.members).await?;
        let mut last = Value::Null;
        loop {
            self.pause(300..400).await;
            let Some(running) = self.any_master() else { continue };
            let state = running.master.node().state_snapshot().1;
            self.reactivate_all(&state).await?;
            let service = self.get(&format!("/services/{SERVICE}")).await?;
            let instances = service["instances"].as_array().unwrap();
            // The service stays degraded while a volume has its old size.
            if matches!(service["state"].as_str(), Some("ready" | "halted" | "degraded"))
                && instances.iter().all(|it| it["healthy"] == true)
                && state.running_moves().next().is_none()
                && !state.running_jobs().any(|job| job.kind.switches())
            {
                return Ok(());
            }
            let instances: Vec<_> =
                instances.iter().map(|it| [&it["state"], &it["reason"]]).collect();
            let status = json!([service["state"], service["reason"], instances]);
            if status != last {
                self.trace(&format!("the service is {status}"));
            }
            last = status;
        }
    }

    /// Returns a time in the trash that ends during the run.
    fn grace(&mut self) -> String {
        format!("{}ms", self.random.random_range(0..2_500))
    }

    /// Returns whether all members run on their newest data.
    pub(super) fn do_all_run(&self) -> bool {
        let seen = self.shared.observations.lock();
        let copies = &seen.routine.as_ref().unwrap().copies;
        (0..self.parameters.members)
            .all(|index| copies.newest_of(index).any(|it| seen.services.is_in_use(it)))
    }

    pub(super) fn machine_of(&self, index: u64) -> Option<u64> {
        self.observe(|it| it.coverage.machine_of(index))
    }

    pub(super) fn observe<T>(&self, access: impl FnOnce(&mut Routine) -> T) -> T {
        access(self.shared.observations.lock().routine.as_mut().unwrap())
    }

    pub(super) fn trace(&self, event: &str) {
        self.shared.observations.lock().events.push(event.to_owned());
    }

    pub(super) async fn pause(&mut self, range_ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(range_ms))).await;
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Value, Violation> {
        let request = HttpRequest::get(&format!("/api/v1{path}"));
        let response = self.leader.send(request, &mut self.random).await?;
        let body = response.json().filter(|_| response.status.is_success());
        body.ok_or_else(|| format!("{path} got {}", response.text()))
    }

    pub(super) async fn post(&mut self, path: &str, body: Value) -> Result<bool, Violation> {
        self.change(Method::POST, path, body).await
    }

    /// Returns whether a change was accepted. Many are refused, such as a move without a target.
    pub(super) async fn change(
        &mut self,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<bool, Violation> {
        let call = format!("{method} {path} {body}");
        let request = HttpRequest { method, ..HttpRequest::post(&format!("/api/v1{path}"), &body) };
        let response = self.leader.send(request, &mut self.random).await?;
        let refusal = (!response.status.is_success()).then(|| response.text());
        self.trace(&format!("{call} {}", refusal.unwrap_or_default()));
        Ok(response.status.is_success())
    }
}
