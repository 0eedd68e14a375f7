//! Processes that end and machines that go dark, and their return.

use std::time::Duration;

use rand::Rng;

use super::World;
use crate::disk::SimDisk;
use crate::nodes::{agent, master};

/// The number of a master's machine; none for others.
fn master_of(machine: &str) -> Option<u64> {
    machine.strip_prefix('m')?.parse().ok()
}

impl World {
    fn disk(&self, machine: &str) -> &SimDisk {
        let id: u64 = machine[1..].parse().expect("a letter and a number");
        match master_of(machine) {
            Some(id) => &self.masters[&id].disk,
            None => &self.agents[&id].disk,
        }
    }

    /// The machine goes dark, and forgets what it had not synced.
    pub(super) fn power_off(&mut self, machine: &str, until: Duration) {
        if !self.is_up(machine) {
            return;
        }
        // The power goes first: a process that ends in good order would still write.
        let seed = self.random.random();
        self.disk(machine).cut(seed);
        if let Some(agent) = self.agents.values().find(|it| agent::name(it.id) == machine) {
            agent.processes.reboot();
        }
        self.end(machine, until);
        if self.random.random_bool(0.7) {
            self.refuse(machine);
        }
    }

    /// The process dies; its machine and its disk live, and connections to it are refused.
    pub(super) fn kill(&mut self, machine: &str, until: Duration) {
        if self.is_up(machine) {
            self.end(machine, until);
            self.refuse(machine);
        }
    }

    /// Whether something may happen to the machine now.
    fn is_up(&self, machine: &str) -> bool {
        !self.down.contains_key(machine)
            && !self.retired.contains(machine)
            && !self.is_restored(machine)
    }

    /// The machine goes for ever.
    pub(super) fn retire(&mut self, machine: &str) {
        self.end(machine, Duration::MAX);
        self.refuse(machine);
        self.down.remove(machine);
        self.retired.insert(machine.to_owned());
    }

    fn end(&mut self, machine: &str, until: Duration) {
        self.note(&format!("{machine} ends"));
        self.sim.crash(machine);
        if let Some(id) = master_of(machine) {
            self.masters[&id].fatal.forget();
            self.running.lock().remove(&id);
        }
        self.down.insert(machine.to_owned(), until);
    }

    fn refuse(&self, machine: &str) {
        if let Some(id) = master_of(machine) {
            let addresses = [master::peer_address(id), master::public_address(id)];
            self.refusing.lock().extend(addresses);
        }
    }

    /// Machines whose power failed in the middle of a write go down.
    pub(super) fn black_out(&mut self) {
        let masters = self.masters.iter().map(|(id, m)| (master::name(*id), &m.disk));
        let agents = self.agents.iter().map(|(id, m)| (agent::name(*id), &m.disk));
        let off = masters.chain(agents).filter(|(_, disk)| disk.is_off()).map(|(name, _)| name);
        for machine in off.collect::<Vec<_>>() {
            let until = self.elapsed() + self.some_time(self.climate.each_ms.clone());
            self.power_off(&machine, until);
        }
    }

    /// A new process, which takes connections.
    pub(super) fn start(&mut self, machine: &str) {
        self.note(&format!("{machine} starts"));
        if let Some(id) = master_of(machine) {
            let mut refusing = self.refusing.lock();
            refusing.remove(&master::peer_address(id));
            refusing.remove(&master::public_address(id));
        }
        self.sim.bounce(machine);
    }

    /// What was down comes back when its time is over.
    pub(super) fn recover(&mut self, now: Duration) {
        let due: Vec<String> = self.down.extract_if(.., |_, at| *at <= now).map(|m| m.0).collect();
        due.iter().for_each(|machine| self.start(machine));
        self.put_back(now);
        self.reunite(now);
    }
}
