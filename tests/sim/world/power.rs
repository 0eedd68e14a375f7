//! Power cuts, process kills and restarts.

use std::time::Duration;

use raft_test_support::disk::SimDisk;
use rand::RngExt;

use super::World;
use crate::nodes::{agent, master};

/// Returns the master id in a host name, or `None` for other hosts.
fn master_id(machine: &str) -> Option<u64> {
    machine.strip_prefix('m')?.parse().ok()
}

impl World {
    fn disk(&self, machine: &str) -> &SimDisk {
        let id: u64 = machine[1..].parse().expect("a letter and a number");
        match master_id(machine) {
            Some(id) => &self.masters[&id].disk,
            None => &self.agents[&id].disk,
        }
    }

    /// Cuts the machine's power, which discards unsynced writes.
    pub(super) fn power_off(&mut self, machine: &str, until: Duration) {
        if !self.is_up(machine) {
            return;
        }
        // Cut the disk first, because the process could still write while it is dropped.
        let seed = self.random.random();
        self.disk(machine).cut_power(seed);
        if let Some(agent) = self.agents.values().find(|it| agent::name(it.id) == machine) {
            agent.processes.reboot();
        }
        self.crash(machine, until);
        if self.random.random_bool(0.7) {
            self.refuse_connections(machine);
        }
    }

    /// Kills the process. The disk keeps its contents, and the host refuses connections.
    pub(super) fn kill(&mut self, machine: &str, until: Duration) {
        if self.is_up(machine) {
            self.crash(machine, until);
            self.refuse_connections(machine);
        }
    }

    /// Returns whether the machine is running normally and can take a fault.
    pub(super) fn is_up(&self, machine: &str) -> bool {
        !self.down.contains_key(machine)
            && !self.retired.contains(machine)
            && !self.is_restored(machine)
    }

    /// Shuts the machine down permanently.
    pub(super) fn retire(&mut self, machine: &str) {
        self.crash(machine, Duration::MAX);
        self.refuse_connections(machine);
        self.down.remove(machine);
        self.retired.insert(machine.to_owned());
    }

    fn crash(&mut self, machine: &str, until: Duration) {
        self.trace_event(&format!("{machine} ends"));
        self.sim.crash(machine);
        if let Some(id) = master_id(machine) {
            self.masters[&id].fatal.clear();
            self.running.lock().remove(&id);
        }
        self.down.insert(machine.to_owned(), until);
    }

    fn refuse_connections(&self, machine: &str) {
        if let Some(id) = master_id(machine) {
            let addresses = [master::peer_address(id), master::public_address(id)];
            self.refused_addresses.lock().extend(addresses);
        }
    }

    /// Takes down the machines whose disk lost power in the middle of a write.
    pub(super) fn crash_unpowered(&mut self) {
        let masters = self.masters.iter().map(|(id, m)| (master::name(*id), &m.disk));
        let agents = self.agents.iter().map(|(id, m)| (agent::name(*id), &m.disk));
        let off = masters.chain(agents).filter(|(_, disk)| disk.is_off()).map(|(name, _)| name);
        for machine in off.collect::<Vec<_>>() {
            let until =
                self.elapsed() + self.random_duration(self.profile.fault_duration_ms.clone());
            self.power_off(&machine, until);
        }
    }

    /// Starts the machine's process and accepts connections again.
    pub(super) fn start(&mut self, machine: &str) {
        self.trace_event(&format!("{machine} starts"));
        if let Some(id) = master_id(machine) {
            let mut refused = self.refused_addresses.lock();
            refused.remove(&master::peer_address(id));
            refused.remove(&master::public_address(id));
        }
        self.sim.bounce(machine);
    }

    /// Ends the outages, disk swaps and partitions that are due at `now`.
    pub(super) fn recover(&mut self, now: Duration) {
        let due: Vec<String> = self.down.extract_if(.., |_, at| *at <= now).map(|m| m.0).collect();
        due.iter().for_each(|machine| self.start(machine));
        self.swap_disks_back(now);
        self.heal_partitions(now);
    }
}
