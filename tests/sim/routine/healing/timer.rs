//! A timer that runs the loop of `holdfast heal`. Random faults would rarely hit its short phases,
//! so in each of them it may kill its own run, or ask for a fault of a master.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::schema::{HealRequest, HealResult, HealStatus, HealStep, build};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::incident::{Controller, Fault, Incident, Program};
use super::now;
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator::ClientContext;
use crate::routine::{Hardware, Routine};

pub(super) const CYCLE_TIMEOUT_SECONDS: u32 = 3;
const PERIOD_MS: u64 = 500;
/// The longest time that a call takes without faults.
const CALL_MS: u64 = 60;

pub(super) struct Timer {
    name: &'static str,
    random: StdRng,
    shared: ClientContext,
    leader: LeaderClient,
}

impl Timer {
    pub(super) fn new(name: &'static str, seed: u64, shared: &ClientContext) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let leader = LeaderClient::new(name, shared.clone(), &mut random);
        Self { name, random, shared: shared.clone(), leader }
    }

    /// Ends only with a violation.
    pub(super) async fn run(mut self, request: HealRequest) -> Result<(), Violation> {
        loop {
            // Both timers fire at nearly the same time, so that their claims race.
            let due = PERIOD_MS - u64::from(now().subsec_millis()) % PERIOD_MS;
            sleep(self.duration(due..due + 20)).await;
            self.run_once(request.clone()).await?;
        }
    }

    async fn run_once(&mut self, mut request: HealRequest) -> Result<(), Violation> {
        request.run = self.random.random();
        while let Some(status) = self.call(&request).await? {
            let step = status.step;
            let goes_on = matches!(step, HealStep::Probe | HealStep::Cycle | HealStep::Acted);
            if goes_on || self.incident(|it| it.record_verdict(&status))? {
                let line = format!("{} gets {step}: {}", self.name, status.text);
                self.shared.observations.lock().events.push(line);
            }
            let machine = status.hostname.as_deref().map_or(0, machine_number);
            let outcome = match step {
                HealStep::Probe => Some(self.probe(machine)),
                HealStep::Cycle => {
                    self.incident(|it| it.start_cycle(machine))?;
                    let limit = self.disturb("a cycle", 300);
                    let Ok(outcome) = timeout(limit, self.cycle()).await else {
                        self.record_kill("a cycle", true);
                        break;
                    };
                    self.incident(|it| it.program = Program::Ended(now()));
                    Some(outcome)
                }
                HealStep::Acted => None,
                _ => break,
            };
            let agent_id = status.agent_id.unwrap();
            let error = outcome.map(|it| it.err().map(str::to_owned));
            request.result = error.map(|error| build!(HealResult { step, agent_id, error }));
        }
        Ok(())
    }

    /// Returns `None` if the run is killed before the response.
    async fn call(&mut self, request: &HealRequest) -> Result<Option<HealStatus>, Violation> {
        let is_cycled = self.incident(|it| it.program != Program::NotStarted);
        // The phase, and whether the run may have the claim in it.
        let phase = request.result.as_ref().and_then(|it| match it.step {
            HealStep::Cycle => Some(("a report", true)),
            _ if it.error.is_some() => None,
            _ if is_cycled => Some(("a rescue", false)),
            _ => Some(("a claim", true)),
        });
        let limit = phase.map_or(Duration::MAX, |(name, _)| self.disturb(name, CALL_MS));
        let request = HttpRequest::post("/api/v1/heal", &json!(request));
        let Ok(response) = timeout(limit, self.leader.send(request, &mut self.random)).await else {
            let (name, may_have_claim) = phase.unwrap();
            self.record_kill(name, may_have_claim);
            return Ok(None);
        };
        let response = response?;
        let status = serde_json::from_slice(&response.body);
        status.map(Some).map_err(|_| format!("heal got {}", response.text()))
    }

    /// May schedule a master's fault during a phase. Returns the time until the run is killed.
    fn disturb(&mut self, phase: &str, length_ms: u64) -> Duration {
        let delay = self.duration(0..length_ms);
        match self.random.random_range(0..12) {
            _ if self.shared.should_stop.load(Ordering::Relaxed) => {}
            0 => return delay,
            1 => self.observe(|it| {
                it.fault_at = Some(now() + delay);
                it.coverage.count(&format!("faults of a master in {phase}"));
            }),
            _ => {}
        }
        Duration::MAX
    }

    fn record_kill(&self, phase: &str, may_have_claim: bool) {
        self.incident(|it| it.is_disturbed |= may_have_claim);
        let line = format!("{} is killed in {phase}", self.name);
        self.shared.observations.lock().count(line, &format!("runs killed in {phase}"));
    }

    fn probe(&self, machine: u64) -> Result<(), &'static str> {
        let is_off = self.observe(|it| it.copies.broken.contains(&machine));
        let is_silent = is_off || self.incident(|it| it.machine == machine && !it.answers);
        if is_silent { Ok(()) } else { Err("the host still answers") }
    }

    /// Runs the program. A kill may leave the machine off.
    async fn cycle(&mut self) -> Result<(), &'static str> {
        sleep(self.duration(20..200)).await;
        let machine = match self.incident(|it| it.controller) {
            Controller::Works => self.incident(|it| it.machine),
            Controller::Swapped => self.incident(|it| it.neighbor),
            Controller::Fails => return Err("the program has failed"),
            Controller::Hangs => {
                // The report comes before or after the claim has expired.
                let limit_ms = u64::from(CYCLE_TIMEOUT_SECONDS) * 1_000;
                sleep(self.duration(limit_ms - 1_000..limit_ms + 1_000)).await;
                return Err("the program did not end");
            }
        };
        self.observe(|it| it.hardware.push((machine, Hardware::Breaks)));
        sleep(self.duration(20..200)).await;
        self.observe(|it| {
            let incident = it.incident.as_mut().unwrap();
            match incident.fault {
                _ if machine != incident.machine || incident.is_repaired => {}
                Fault::Dead => return,
                Fault::Hung => {
                    incident.answers = true;
                    it.hardware.push((machine, Hardware::RegainsNetwork));
                }
                fault => incident.answers = fault == Fault::Firewalled,
            }
            it.hardware.push((machine, Hardware::Boots));
        });
        Ok(())
    }

    fn duration(&mut self, range_ms: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range_ms))
    }

    fn observe<T>(&self, access: impl FnOnce(&mut Routine) -> T) -> T {
        access(self.shared.observations.lock().routine.as_mut().unwrap())
    }

    fn incident<T>(&self, access: impl FnOnce(&mut Incident) -> T) -> T {
        self.observe(|it| access(it.incident.as_mut().unwrap()))
    }
}
