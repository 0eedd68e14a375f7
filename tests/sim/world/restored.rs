//! Restarts an agent with an old copy of its disk. The masters must detect this, send it no orders
//! and allow no removals. Once it has its current disk back, it must continue normally.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use resources::types::id::Seq;

use super::World;
use crate::nodes::agent;

type DiskImage = BTreeMap<PathBuf, Vec<u8>>;

/// Old copies of agent disks, and the current disks that are swapped out.
#[derive(Default)]
pub(super) struct DiskSwaps {
    /// By agent, with the last order that the copy holds or will replay.
    copies: BTreeMap<u64, (Seq, DiskImage)>,
    /// By agent: the current disk, and the time at which it is swapped back in.
    originals: BTreeMap<u64, (DiskImage, Duration)>,
}

impl World {
    /// Returns whether the agent is running on an old disk copy.
    pub(super) fn is_restored(&self, machine: &str) -> bool {
        self.disk_swaps.originals.keys().any(|id| agent::name(*id) == machine)
    }

    /// Copies the agent's disk on the first call. The next call swaps the copy in, if later orders
    /// have been confirmed since.
    pub(super) fn restore(&mut self, id: u64, until: Duration) {
        let (machine, disk) = (agent::name(id), self.agents[&id].disk.clone());
        if self.down.contains_key(&machine) || self.is_restored(&machine) || disk.is_off() {
            return;
        }
        let Some((saved, copy)) = self.disk_swaps.copies.remove(&id) else {
            let saved =
                self.agents[&id].read_checkpoint_copy().expect("a synced checkpoint is readable");
            self.disk_swaps.copies.insert(id, (saved.begun_seq, disk.image()));
            return;
        };
        if self.confirmed(id) <= saved {
            return;
        }
        // The current disk loses its unsynced writes, as in any power cut.
        disk.cancel_power_failure();
        disk.cut_power(0);
        self.sim.crash(machine.as_str());
        self.disk_swaps.originals.insert(id, (disk.image(), until));
        disk.restore_image(copy);
        self.agents[&id].processes.reboot();
        self.observations.lock().set_restored(id, true);
        self.sim.bounce(machine);
    }

    /// Returns the last order that every running master has applied as confirmed.
    fn confirmed(&self, id: u64) -> Seq {
        let running = self.running.lock();
        let confirmed = running.values().map(|running| {
            running.master.node().read(|replica| {
                let mut agents = replica.state().agents();
                let agent = agents.find(|agent| agent.info.hostname == agent::name(id));
                agent.map_or(Seq(0), |agent| agent.confirmed_seq)
            })
        });
        confirmed.min().unwrap_or(Seq(0))
    }

    /// Swaps back the current disks that are due at `now`.
    pub(super) fn swap_disks_back(&mut self, now: Duration) {
        let due: Vec<(u64, DiskImage)> = self
            .disk_swaps
            .originals
            .extract_if(.., |_, (_, until)| *until <= now)
            .map(|(id, (image, _))| (id, image))
            .collect();
        for (id, image) in due {
            self.trace_event(&format!("a{id} has its own disk again"));
            self.sim.crash(agent::name(id));
            self.agents[&id].disk.restore_image(image);
            self.agents[&id].processes.reboot();
            self.observations.lock().set_restored(id, false);
            self.sim.bounce(agent::name(id));
        }
    }
}
