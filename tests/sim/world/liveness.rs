//! Checks liveness under a degraded network. Other faults may legitimately stop the cluster, so
//! these scenarios run before the fault phase.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::World;
use crate::checks::Violation;
use crate::clients::probe;
use crate::fault_profile::LivenessScenario;
use crate::nodes::master;

/// Longer than any lease or election timeout, so that only heartbeats keep the leader in place.
const IDLE: Duration = Duration::from_millis(1_200);

impl World {
    /// Runs the profile's liveness scenario, if it has one, and then starts the load.
    pub(super) fn run_liveness_scenario(&mut self) -> Result<(), Violation> {
        let Some(scenario) = self.profile.scenario else { return Ok(()) };
        let leader = self.leader().expect("the cluster has just formed");
        match scenario {
            LivenessScenario::Bridge { .. } => {
                self.bridge(leader, Duration::MAX);
                self.expect_service("behind a bridge")?;
                // The old leader keeps trying, and must not disrupt its successor for good.
                self.run_for(IDLE)?;
                self.expect_service("once the bridge has lasted")?;
            }
            LivenessScenario::SlowLinks { round_trip_ms } => {
                self.set_latency(round_trip_ms / 2 - 4..=round_trip_ms / 2);
                self.run_for(IDLE)?;
                self.expect_service(&format!("at {round_trip_ms} ms round trip"))?;
                let leader = master::name(self.leader().unwrap_or(leader));
                self.power_off(&leader, Duration::MAX);
                self.expect_service(&format!("at {round_trip_ms} ms round trip without {leader}"))?;
            }
        }
        self.recover(Duration::MAX);
        self.shared.is_idle.store(false, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Result<(), Violation> {
        let end = self.elapsed() + time;
        while self.elapsed() < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Runs until some master has served a write and a linearizable read.
    fn expect_service(&mut self, condition: &str) -> Result<(), Violation> {
        let agent_id = self.running.lock().values().find_map(|running| {
            let node = running.master.node();
            node.read(|replica| Some(replica.state().agents().next()?.id.to_string()))
        });
        let (agent_id, masters) = (agent_id.expect("agents have registered"), self.shared.masters);
        let probe = move || probe::run(masters, agent_id.clone());
        self.run_probe(probe::DEADLINE, condition, probe)
    }

    /// Runs until a client has exited.
    pub(super) fn run_probe<F: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        limit: Duration,
        condition: &str,
        client: impl Fn() -> F + 'static,
    ) -> Result<(), Violation> {
        self.run_probe_unless(limit, condition, client, |_| false).map(drop)
    }

    /// Like `run_probe`, but returns false if the limit has passed and the cluster is excused.
    pub(super) fn run_probe_unless<F: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        limit: Duration,
        condition: &str,
        client: impl Fn() -> F + 'static,
        is_excused: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let (machine, started) = (format!("probe{}", self.elapsed().as_millis()), self.elapsed());
        self.sim.host(machine.as_str(), client);
        while self.sim.is_host_running(machine.as_str()) {
            self.tick()?;
            if self.elapsed() > started + limit {
                if is_excused(self) {
                    self.sim.crash(machine.as_str());
                    return Ok(false);
                }
                return Err(format!(
                    "a connected majority served no request for {limit:?} {condition}"
                ));
            }
        }
        self.trace_event(&format!("served {condition} after {:?}", self.elapsed() - started));
        Ok(true)
    }
}
