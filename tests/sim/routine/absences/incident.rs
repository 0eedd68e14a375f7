//! Takes the machine of the instance away, changes it, and brings it back.

use std::time::Duration;

use agent_protocol::message::Fence;
use doctor::Kind;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::safety::{Outage, gives_up_copy, steps_for_agents};
use super::{Absences, Host};
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::routine::Hardware;
use crate::routine::losses::Repair;

/// Less memory than the instance has reserved, in MiB.
const TOO_LITTLE_MEM: u64 = 16;

impl Absences<'_> {
    pub(super) async fn cause_incident(&mut self) -> Result<(), Violation> {
        self.machine = self.operator.machine_of(0).unwrap();
        match self.operator.random.random_range(0..10) {
            0 => return self.restart_agent().await,
            1 => return self.remove_memory().await,
            2..5 => {
                self.leave(Hardware::Breaks, Outage::Since(Instant::now())).await;
                self.wait(0..1_200).await?;
            }
            5 => self.maintain().await?,
            6 => self.drain().await?,
            7 => self.outlast_timeout().await?,
            _ => self.mark_gone_and_adopt().await?,
        }
        if self.operator.random.random_ratio(1, 3) {
            self.reinstall().await;
        }
        if self.operator.random.random_ratio(1, 3) {
            self.change_hardware(&[64, 8_192]);
        }
        if self.operator.random.random_ratio(1, 3) {
            let delay = Duration::from_millis(self.operator.random.random_range(100..1_200));
            self.host(|it| it.mount_delay = Some(delay));
        }
        self.come_back(Hardware::Returns);
        Ok(())
    }

    fn host<T>(&self, access: impl FnOnce(&mut Host) -> T) -> T {
        self.operator.observe(|it| access(it.hosts.entry(self.machine).or_default()))
    }

    async fn leave(&mut self, event: Hardware, outage: Outage) {
        self.outage = outage;
        self.operator.broken.insert(self.machine, Repair::Last);
        self.operator.observe(|it| it.hardware.push((self.machine, event)));
        self.operator.pause(50..150).await;
    }

    fn come_back(&mut self, event: Hardware) {
        self.operator.broken.remove(&self.machine);
        self.operator.observe(|it| it.hardware.push((self.machine, event)));
    }

    /// Lets time pass, and checks the advice at its end, when a loss is most likely to be assumed.
    async fn wait(&mut self, range_ms: std::ops::Range<u64>) -> Result<(), Violation> {
        self.operator.pause(range_ms).await;
        self.examine().await?;
        self.check_guard().await
    }

    /// Sends a call of Mesos' operator API, which must succeed.
    async fn call(&mut self, name: &str, arguments: Value) -> Result<(), Violation> {
        let call = json!({"type": name.to_uppercase(), name: arguments});
        let is_accepted = self.operator.post("", call).await?;
        if is_accepted { Ok(()) } else { Err(format!("{name} was refused")) }
    }

    /// Stops only the agent, as an upgrade does. A virtual machine may be resized meanwhile.
    async fn restart_agent(&mut self) -> Result<(), Violation> {
        self.leave(Hardware::LosesAgent, Outage::Since(Instant::now())).await;
        self.wait(0..500).await?;
        if self.operator.random.random_bool(0.5) {
            self.change_hardware(&[64, 8_192]);
        }
        self.come_back(Hardware::RegainsAgent);
        Ok(())
    }

    fn change_hardware(&mut self, sizes_of_mem: &[u64]) {
        let mut any = |all: &[u64]| *all.choose(&mut self.operator.random).unwrap();
        let (cpus, mem, disk) = (any(&[2, 32]), any(sizes_of_mem), any(&[1_024, 16_384]));
        let resources = format!("cpus:{cpus};mem:{mem};disk:{disk};ports:[31000-31099]");
        self.operator.trace(&format!("a{} gets {resources}", self.machine));
        self.host(|it| it.resources = Some(resources));
        self.count("hardware changes");
    }

    /// Boots with too little memory, and adds some once `doctor` has reported that.
    async fn remove_memory(&mut self) -> Result<(), Violation> {
        self.leave(Hardware::Breaks, Outage::Since(Instant::now())).await;
        self.change_hardware(&[TOO_LITTLE_MEM]);
        self.come_back(Hardware::Returns);
        self.operator.pause(200..400).await;
        while !self.examine().await?.iter().any(|it| it.kind == Kind::AgentShortfall) {
            self.operator.pause(200..400).await;
        }
        self.count("reported shortfalls");
        self.change_hardware(&[4_096]);
        self.come_back(Hardware::Returns);
        Ok(())
    }

    /// Keeps the machine off for longer than the timeout.
    async fn stay_away_as_planned(&mut self) -> Result<(), Violation> {
        // The power may be cut before the instance has stopped.
        self.operator.pause(0..500).await;
        self.leave(Hardware::Breaks, Outage::Planned).await;
        self.wait(3_200..4_200).await
    }

    async fn maintain(&mut self) -> Result<(), Violation> {
        let machines = json!([{"hostname": format!("a{}", self.machine)}]);
        let window =
            json!({"machine_ids": machines, "unavailability": {"start": {"nanoseconds": 1}}});
        self.call("update_maintenance_schedule", json!({"schedule": {"windows": [window]}}))
            .await?;
        self.call("start_maintenance", json!({"machines": machines})).await?;
        self.stay_away_as_planned().await?;
        // The timeout starts only now.
        self.outage = Outage::Since(Instant::now());
        self.call("stop_maintenance", json!({"machines": machines})).await?;
        self.count("absences in maintenance");
        self.wait(0..300).await
    }

    async fn drain(&mut self) -> Result<(), Violation> {
        let body = json!({"agent_id": self.agent(), "move_volumes": false});
        while !self.operator.post("/drains", body.clone()).await? {
            self.operator.pause(100..200).await;
        }
        while self
            .operator
            .leader_view()
            .await
            .1
            .state
            .agents()
            .all(|it| it.activation.drain().is_none())
        {
            self.operator.pause(50..100).await;
        }
        self.count("absences after a drain");
        self.stay_away_as_planned().await
    }

    /// Waits for the advice to go on without the machine, which must come, and mostly follows it.
    async fn await_rescue(&mut self) -> Result<(), Violation> {
        let mut findings = self.examine().await?;
        while !steps_for_agents(&findings).any(gives_up_copy) {
            self.operator.pause(700..1_500).await;
            findings = self.examine().await?;
        }
        if self.operator.random.random_ratio(3, 4) {
            self.react(&findings).await?;
            // The machine returns during or after the rescue.
            self.operator.pause(0..1_500).await;
            self.examine().await?;
        }
        Ok(())
    }

    async fn outlast_timeout(&mut self) -> Result<(), Violation> {
        self.leave(Hardware::Breaks, Outage::Since(Instant::now())).await;
        self.operator.pause(1_200..1_700).await;
        self.count("absences beyond the timeout");
        self.await_rescue().await
    }

    async fn mark_gone_and_adopt(&mut self) -> Result<(), Violation> {
        let agent = self.agent();
        self.leave(Hardware::Breaks, Outage::GivenUp).await;
        self.call("mark_agent_gone", json!({"agent_id": {"value": agent}})).await?;
        if self.operator.random.random_bool(0.5) {
            self.await_rescue().await?;
        }
        if self.operator.random.random_bool(0.5) {
            // Its agent must exit while nobody has adopted it.
            self.host(|it| it.expects_refusal = true);
            self.come_back(Hardware::Returns);
            while self.host(|it| it.expects_refusal) {
                self.operator.pause(50..100).await;
            }
        }
        // The adoption waits for the jobs that name the agent.
        while !self.operator.post(&format!("/agents/{agent}/adopt"), json!({})).await? {
            self.operator.pause(200..400).await;
        }
        self.count("adoptions");
        Ok(())
    }

    /// Gets the record as the leader serves it. The agent's own request picks a master by an
    /// unseeded random number.
    async fn reinstall(&mut self) {
        loop {
            let view = self.operator.leader_view().await.1;
            let state = &view.state;
            let agent = state.agents().find(|it| machine_number(&it.info.hostname) == self.machine);
            let cluster_id = state.cluster_id().unwrap().clone();
            let fence = Fence { cluster_id, incarnation: state.incarnation(), term: view.term };
            let checkpoint_id = &agent.unwrap().checkpoint_id;
            match state.agent_record(checkpoint_id, fence, |id| view.is_connected(id)) {
                Ok(record) => return self.host(|it| it.record = Some(record)),
                Err(refusal) => self.operator.trace(&refusal.to_string()),
            }
            self.operator.pause(100..200).await;
        }
    }
}
