//! All masters go back to copies of their disks, on which a volume is in the trash. It was taken
//! out since, so it must survive. The evidence may come from another agent than the volume's.

use std::time::Duration;

use ::master::state::{State, StateSnapshot};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{SETTLE_TIMEOUT, World};
use crate::checks::{self, InvariantChecker, Violation};
use crate::clients::http::HttpRequest;
use crate::clients::leader::LeaderClient;
use crate::clients::operator_model::{call, reserved};
use crate::nodes::{agent, master};

/// The kinds of evidence that the default seeds must reach.
pub(crate) const REQUIRED: [&str; 2] = ["rollbacks of terms", "rollbacks of orders"];
const GRACE: Duration = Duration::from_secs(1);
/// Long enough for agents to find a new leader, and for it to empty the trash.
const PAUSE: Duration = Duration::from_secs(5);

impl World {
    pub(super) fn run_rollback(&mut self) -> Result<(), Violation> {
        let mut volume = reserved("ads", "disk", 8);
        self.operate(1, "RESERVE", json!({"resources": [volume]}))?;
        volume["disk"] =
            json!({"persistence": {"id": "v"}, "volume": {"container_path": "d", "mode": "RW"}});
        self.operate(1, "CREATE", json!({"volumes": [volume]}))?;
        let grace = json!({"nanoseconds": GRACE.as_nanos()});
        let trash = json!({"volumes": [volume], "change": "TRASH", "grace_period": grace});
        let untrash = json!({"volumes": [volume], "change": "RESTORE"});
        self.operate(1, "SAFEGUARD_VOLUMES", trash.clone())?;
        let ids = 1..=self.profile.size.masters;
        let images: Vec<_> = ids.map(|id| (id, self.masters[&id].disk.image())).collect();
        self.operate(1, "SAFEGUARD_VOLUMES", untrash.clone())?;
        let witness = self.random.random_range(1..=self.profile.size.agents);
        let loses_terms = self.random.random_bool(0.5);
        if loses_terms {
            (0..8).try_for_each(|_| self.restart_masters())?;
        } else {
            self.reserve_and_unreserve(witness)?;
        }
        self.expect_restore(false)?;

        self.trace_event("the masters go back");
        for (id, image) in images {
            self.kill(&master::name(id), Duration::ZERO);
            self.masters[&id].disk.restore_image(image);
        }
        self.checker = InvariantChecker::after_restore();
        // The volume may be due before this agent is back.
        let back_at = self.elapsed() + self.random_duration(0..3_000);
        self.power_off(&agent::name(witness), back_at);
        self.run_until(|it| it.is_quiescent() && it.newest_state().is_restore_unfinished())?;
        self.restart_masters()?;
        self.expect_restore(true)?;
        (1..=self.profile.size.agents).try_for_each(|id| self.reserve_and_unreserve(id))?;

        self.operate(1, "SAFEGUARD_VOLUMES", untrash)?;
        self.post("/api/v1/restore", &json!({"finish": {}}))?;
        self.restart_masters()?;
        self.expect_restore(false)?;
        self.operate(1, "SAFEGUARD_VOLUMES", trash)?;
        self.run_until(|it| it.agents[&1].volume_dirs.list().is_empty() && it.is_quiescent())?;
        self.trace.push(format!("covered {}: 1", REQUIRED[usize::from(!loses_terms)]));
        checks::masters_are_equal(&self.running.lock().clone())
    }

    fn newest_state(&self) -> StateSnapshot {
        let running = self.running.lock();
        let states = running.values().map(|it| it.master.node().state_snapshot());
        states.max_by_key(|it| it.0).unwrap().1
    }

    fn expect_restore(&self, is_expected: bool) -> Result<(), Violation> {
        if self.agents[&1].volume_dirs.list().is_empty() {
            return Err("the volume was destroyed".to_owned());
        }
        let state: &State = &self.newest_state();
        let found = (state.is_restore_unfinished(), state.is_restore_open());
        if found != (is_expected, false) {
            return Err(format!("the restore is (unfinished, confirmed) = {found:?}"));
        }
        Ok(())
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let deadline = self.elapsed() + SETTLE_TIMEOUT;
        while !(self.tick()? && is_done(self)) {
            self.recover(self.elapsed());
            if self.elapsed() > deadline {
                return Err(format!("no progress for {SETTLE_TIMEOUT:?}"));
            }
        }
        Ok(())
    }

    fn restart_masters(&mut self) -> Result<(), Violation> {
        for id in 1..=self.profile.size.masters {
            self.power_off(&master::name(id), Duration::ZERO);
        }
        let end = self.elapsed() + PAUSE;
        self.run_until(|it| it.elapsed() >= end && it.is_quiescent())
    }

    fn reserve_and_unreserve(&mut self, id: u64) -> Result<(), Violation> {
        let body = json!({"resources": [reserved("ads", "cpus", 1)]});
        self.operate(id, "RESERVE", body.clone())?;
        self.operate(id, "UNRESERVE", body)
    }

    fn operate(&mut self, id: u64, kind: &str, body: Value) -> Result<(), Violation> {
        let state = self.newest_state();
        let agent = state.agents().find(|it| it.info.hostname == agent::name(id)).unwrap();
        self.trace_event(&format!("{kind} on a{id}"));
        self.post("/api/v1", &call(agent.id.as_str(), kind, body))
    }

    /// Sends a request from a new host, and waits until the agents have confirmed all orders.
    fn post(&mut self, path: &str, body: &Value) -> Result<(), Violation> {
        let name: &'static str = format!("c{}", self.elapsed().as_millis()).leak();
        let mut random = StdRng::seed_from_u64(self.random.random());
        let mut client = LeaderClient::new(name, self.shared.clone(), &mut random);
        let request = HttpRequest::post(path, body);
        self.sim.client(name, async move {
            let response = client.send(request, &mut random).await?;
            if response.status.is_success() { Ok(()) } else { Err(response.text().into()) }
        });
        self.run_until(Self::is_quiescent)
    }
}
