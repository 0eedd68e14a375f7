//! The scenario of absences, in which every machine returns with its disk. One host has an instance
//! and a declared volume. It is away briefly, as planned, for too long or marked gone. It may then
//! be reinstalled, have other hardware or mount its disk late.
//!
//! - `incident.rs`: takes a machine away, and brings it back
//! - `safety.rs`: checks the advice, and that the owners get their volumes back

mod incident;
mod safety;

use std::time::Duration;

use agent_protocol::message::AgentRecord;
use doctor::Finding;
use rand::RngExt as _;
use serde_json::json;
use tokio::time::Instant;

use self::safety::{Outage, steps_for_agents};
use super::operator::RoutineOperator;
use crate::checks::Violation;
use crate::checks::moves::Directory;

/// The declared volume. `Copies` tells volumes apart by the number, which no instance has.
const VOLUME: &str = "files-9";
const ROLE: &str = "declared";
/// The time for which the masters' faults go on during a recovery.
const FAULTY_RECOVERY_MAX: Duration = Duration::from_secs(6);

/// The state in which an agent finds its machine.
#[derive(Debug, Default)]
pub(crate) struct Host {
    /// The detected resources, if they have changed.
    pub(crate) resources: Option<String>,
    /// The time from the next start until the disk is mounted.
    pub(crate) mount_delay: Option<Duration>,
    /// Set if the next start has no checkpoint, but only this record of the masters.
    pub(crate) record: Option<AgentRecord>,
    /// Whether its agent is yet to be refused, because it was marked gone.
    pub(crate) expects_refusal: bool,
}

/// The state of the scenario.
pub(super) struct Absences<'a> {
    operator: &'a mut RoutineOperator,
    /// The machine of the current incident.
    machine: u64,
    outage: Outage,
    declared: Directory,
}

impl<'a> Absences<'a> {
    pub(super) async fn run(operator: &'a mut RoutineOperator) -> Result<(), Violation> {
        let mut scenario = Self::prepare(operator).await?;
        if scenario.operator.random.random_ratio(1, 4) {
            Box::pin(scenario.cause_incident()).await?;
            scenario.converge().await?;
        }
        Box::pin(scenario.cause_incident()).await?;
        scenario.operator.end_faults();
        scenario.converge().await
    }

    /// Starts the instance, and declares a protected volume beside it.
    async fn prepare(operator: &'a mut RoutineOperator) -> Result<Self, Violation> {
        // Scheduled backups would take most of the CPU time.
        if let Some(policy) = operator.definition.get_mut("backup") {
            policy.as_object_mut().unwrap().remove("every");
        }
        operator.apply().await?;
        while operator.machine_of(0).is_none() {
            operator.pause(50..100).await;
        }
        let machine = operator.machine_of(0).unwrap();
        let (agent, declared) = (&operator.agents[&machine], (machine, format!("{ROLE}/{VOLUME}")));
        let volume =
            json!({"id": VOLUME, "role": ROLE, "size": "8MiB", "agent": agent, "protected": true});
        while !operator.observe(|it| it.copies.exists(&declared)) {
            operator.post("/apply", json!({"volumes": [volume]})).await?;
            operator.pause(100..200).await;
        }
        operator.observe(|it| it.copies.write(declared.clone()))?;
        if operator.parameters.has_backups {
            operator.back_up(0).await;
        }
        loop {
            let state = operator.leader_view().await.1.state;
            if state.running_jobs().next().is_none()
                && state.agents().all(|it| it.pending.is_empty())
            {
                return Ok(Self { operator, machine, outage: Outage::None, declared });
            }
            operator.pause(100..200).await;
        }
    }

    fn agent(&self) -> String {
        self.operator.agents[&self.machine].clone()
    }

    fn count(&self, name: &str) {
        self.operator.observe(|it| it.coverage.count(name));
    }

    /// Runs `doctor`, and checks all its steps.
    async fn examine(&mut self) -> Result<Vec<Finding>, Violation> {
        self.record_return().await;
        let findings = self.operator.run_doctor().await;
        steps_for_agents(&findings).try_for_each(|it| self.check_advice(it))?;
        Ok(findings)
    }

    /// Takes one advised step. This is the operator's only reaction to an incident.
    async fn react(&mut self, findings: &[Finding]) -> Result<(), Violation> {
        for finding in findings {
            if let Some(step) = self.operator.choose(&finding.steps)
                && self.operator.take(step).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Follows `doctor` until all is well.
    async fn converge(&mut self) -> Result<(), Violation> {
        let started = Instant::now();
        loop {
            // Some findings last for 10 s of cluster time. An idle leader does not log the time
            // that often, so they never end while it is killed every few seconds.
            if started.elapsed() > FAULTY_RECOVERY_MAX {
                self.operator.end_faults();
            }
            self.operator.pause(200..600).await;
            // A finished drain is no fault, so no advice ends it.
            let state = self.operator.leader_view().await.1.state;
            self.operator.reactivate_all(&state).await?;
            let findings = self.examine().await?;
            if findings.is_empty()
                && self.operator.do_all_run()
                && state.agents().all(|it| it.activation.is_active() && it.presence.is_present())
            {
                return self.check_owners().await;
            }
            self.react(&findings).await?;
        }
    }
}
