//! The scenario of healing. While a machine is away, two timers of `holdfast heal` are the only
//! operator. The service is one instance, or the replicated database.
//!
//! - `timer.rs`: the command's loop, its probe and the power controller
//! - `incident.rs`: the true state of the absence, which checks each cycle and rescue
//!
//! `nodes/processes.rs` checks that nothing runs twice, and `copies.rs` that nothing starts empty.

pub(super) mod incident;
mod timer;

use std::collections::BTreeMap;
use std::time::Duration;

use client::schema::{HealRequest, build};
use master::state::jobs::backups::Purpose;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use self::incident::{Controller, Fault, Incident, Program, Protection};
use self::timer::{CYCLE_TIMEOUT_SECONDS, Timer};
use super::database::operator::Administrator;
use super::operator::RoutineOperator;
use super::{Hardware, SERVICE};
use crate::checks::Violation;

/// The part of an incident in which masters may fail. Each election can restart a wait.
const FAULTY_TIME: Duration = Duration::from_secs(9);

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap()
}

/// The state of the scenario.
pub(super) struct Healing<'a> {
    operator: &'a mut RoutineOperator,
    protection: Protection,
}

impl<'a> Healing<'a> {
    pub(super) async fn run(operator: &'a mut RoutineOperator) -> Result<(), Violation> {
        let protection = match operator.random.random_range(0..9) {
            _ if operator.parameters.database.is_some() => Protection::Members,
            0 => Protection::NoBackup,
            1 => Protection::OldBackup,
            2 => Protection::Unlisted,
            _ => Protection::Backup,
        };
        let mut scenario = Self { operator, protection };
        scenario.prepare().await?;
        Box::pin(scenario.run_incident(None)).await?;
        // The record of one absence must neither block nor justify a step in the next.
        if scenario.incident(|it| !it.is_rescued) && scenario.operator.random.random_ratio(1, 4) {
            scenario.operator.observe(|it| it.coverage.count("second absences"));
            let cycled =
                scenario.incident(|it| (it.program != Program::NotStarted).then_some(it.machine));
            let spent = cycled.filter(|_| scenario.operator.random.random());
            Box::pin(scenario.run_incident(spent)).await?;
        }
        scenario.operator.end_faults();
        Ok(())
    }

    fn incident<T>(&self, access: impl FnOnce(&mut Incident) -> T) -> T {
        self.operator.observe(|it| access(it.incident.as_mut().unwrap()))
    }

    async fn prepare(&mut self) -> Result<(), Violation> {
        if self.protection == Protection::Members {
            Administrator::new(self.operator).define();
        }
        self.operator.definition["backup"].as_object_mut().unwrap().remove("every");
        self.operator.apply().await?;
        self.await_service().await?;
        if matches!(self.protection, Protection::Members | Protection::NoBackup) {
            return Ok(());
        }
        loop {
            let state = self.operator.leader_view().await.1.state;
            if state.running_jobs().next().is_none() {
                if state.catalogs().any(|it| it.choose(Purpose::Proven).is_some()) {
                    break;
                }
                self.operator.back_up(0).await;
            }
            self.operator.pause(100..200).await;
        }
        if self.protection == Protection::OldBackup {
            self.operator.pause(2_200..2_500).await;
        }
        self.await_service().await
    }

    fn does_service_run(&mut self) -> bool {
        match self.protection {
            Protection::Members => Administrator::new(self.operator).is_whole(),
            _ => self.operator.do_all_run(),
        }
    }

    /// Waits until all agents serve, and all instances run.
    async fn await_service(&mut self) -> Result<(), Violation> {
        loop {
            self.operator.pause(200..400).await;
            let view = self.operator.leader_view().await.1;
            self.operator.reactivate_all(&view.state).await?;
            if view.state.agents().all(|it| {
                view.absence(it).is_none() && it.presence.is_present() && it.pending.is_empty()
            }) && view.state.running_jobs().next().is_none()
                && self.does_service_run()
            {
                return Ok(());
            }
        }
    }

    /// With `spent`, the timers allow one power cycle for each machine, which that one has had.
    async fn run_incident(&mut self, spent: Option<u64>) -> Result<(), Violation> {
        // One is shorter than the agents' timeout, and one is longer.
        let after_seconds = *[1, 1, 4].choose(&mut self.operator.random).unwrap();
        self.take_machine_away(after_seconds).await?;
        self.incident(|it| it.is_left_alone = spent == Some(it.machine));
        let age = match self.protection {
            Protection::Unlisted => None,
            Protection::OldBackup => Some(1),
            _ => Some(3_600),
        };
        let recover = BTreeMap::from_iter(age.map(|it| (SERVICE.to_owned(), it)));
        let cycle_timeout_seconds = CYCLE_TIMEOUT_SECONDS;
        let max_cycles = spent.map(|_| 1);
        let request =
            build!(HealRequest { after_seconds, cycle_timeout_seconds, recover, max_cycles });
        let [one, two] = ["timer-1", "timer-2"].map(|name| {
            let timer = Timer::new(name, self.operator.random.random(), &self.operator.shared);
            Box::pin(timer.run(request.clone()))
        });
        tokio::select! {
            biased;
            result = one => result?,
            result = two => result?,
            () = self.await_outcome() => {}
        }
        // The simulation loop has yet to carry out the timers' last events.
        self.operator.pause(20..40).await;
        self.repair();
        self.await_service().await?;
        if self.incident(|it| it.fault == Fault::DeadInPause) {
            self.operator.post("/heal/pause", json!({"seconds": 0})).await?;
        }
        Ok(())
    }

    async fn take_machine_away(&mut self, after_seconds: u32) -> Result<(), Violation> {
        let operator = &mut *self.operator;
        let index = operator.random.random_range(0..operator.parameters.members);
        let (machine, agents) = (operator.machine_of(index).unwrap(), operator.shared.agents);
        let neighbor = machine % agents + 1;
        let fault = Fault::random(&mut operator.random);
        let plan = match fault {
            Fault::Drained => {
                let agent = &operator.agents[&machine];
                Some(("/drains", json!({"agent_id": agent, "move_volumes": false})))
            }
            Fault::DeadInPause => Some(("/heal/pause", json!({"seconds": 3_600}))),
            _ => None,
        };
        if let Some((path, body)) = plan {
            while !operator.post(path, body.clone()).await? {
                operator.pause(100..200).await;
            }
        }
        let causes = (fault, Controller::random(&mut operator.random), self.protection);
        let incident = Incident::new((machine, neighbor), agents, causes, after_seconds);
        operator.trace(&format!("a{machine} leaves: {causes:?}, after {after_seconds} s"));
        operator.observe(|it| {
            it.incident = Some(incident);
            it.hardware.push((machine, fault.event()));
            it.hardware.extend((fault == Fault::TwoDead).then_some((neighbor, Hardware::Breaks)));
        });
        Ok(())
    }

    /// Waits until healing has done all that it should, or lets the machine return in any phase.
    async fn await_outcome(&mut self) {
        let (started, fault) = (now(), self.incident(|it| it.fault));
        let is_interrupted = matches!(fault, Fault::Dead | Fault::Partitioned)
            && self.operator.random.random_ratio(1, 5);
        let outcome = if fault == Fault::Brief || is_interrupted {
            self.operator.pause(if is_interrupted { 2_500..8_000 } else { 100..1_500 }).await;
            self.repair();
            self.operator.pause(500..1_500).await;
            if is_interrupted { "returns during healing" } else { "brief absences" }.to_owned()
        } else {
            loop {
                self.operator.pause(100..200).await;
                if now() > started + FAULTY_TIME {
                    self.operator.end_faults();
                }
                let does_service_run = self.does_service_run();
                if let Some(outcome) = self.incident(|it| it.outcome(does_service_run)) {
                    break outcome;
                }
            }
        };
        self.operator.observe(|it| it.coverage.count(&outcome));
    }

    /// Repairs the machine, and switches on any that a run has left off.
    fn repair(&self) {
        self.operator.observe(|it| {
            let incident = it.incident.as_mut().unwrap();
            (incident.is_repaired, incident.answers) = (true, true);
            let event = match incident.fault {
                Fault::AgentDown => Hardware::RegainsAgent,
                _ => Hardware::RegainsNetwork,
            };
            it.hardware.push((incident.machine, event));
            it.hardware.extend(it.copies.broken.iter().map(|id| (*id, Hardware::Returns)));
        });
    }
}
