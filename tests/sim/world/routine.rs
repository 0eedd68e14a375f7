//! The loop of the scenario in `routine/`, and the restore of the masters' disks.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::master::offline::backup::Backup;
use raft::adapter::runtime::SeedGuard;
use rand::RngExt as _;
use resources::types::id::MasterId;

use super::faults::Direction;
use super::{SETTLE_TIMEOUT, World};
use crate::checks::{InvariantChecker, Violation};
use crate::nodes::{agent, master};
use crate::routine::Hardware;

impl World {
    /// Injects faults while the operator makes changes, and runs until the service has recovered.
    pub(super) fn run_routine(&mut self) -> Result<(), Violation> {
        self.shared.is_idle.store(false, Ordering::Relaxed);
        let interval_ms = self.profile.fault_interval_ms.clone();
        let mut next = self.elapsed() + self.random_duration(interval_ms.clone());
        let mut is_done = false;
        while !(is_done && self.down.is_empty() && self.is_quiescent()) {
            is_done = self.tick()?;
            if self.elapsed() >= next && !self.shared.should_stop.load(Ordering::Relaxed) {
                next += self.random_duration(interval_ms.clone());
                self.inject_fault();
            }
            let backup =
                self.observations.lock().routine.as_mut().unwrap().backup_to_restore.take();
            if let Some(backup) = backup {
                self.restore_masters(&backup);
            }
            self.inject_requested_fault();
            self.lose_machine();
            self.change_hardware();
            self.recover(self.elapsed());
            if self.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("the service has not recovered after {SETTLE_TIMEOUT:?}"));
            }
        }
        Ok(())
    }

    fn inject_requested_fault(&mut self) {
        let is_due = |at: &mut Duration| *at <= self.elapsed();
        let due = self.observations.lock().routine.as_mut().unwrap().fault_at.take_if(is_due);
        if due.is_some() {
            self.inject_fault();
        }
    }

    fn lose_machine(&mut self) {
        let wanted = self.observations.lock().routine.as_mut().unwrap().machine_to_lose.take();
        let Some(id) = wanted else { return };
        let until = self.elapsed() + self.random_duration(400..2_000);
        self.trace_event(&format!("a{id} is lost"));
        self.power_off(&agent::name(id), until);
        // A machine that has another fault takes no power cut.
        let is_off = self.agents[&id].processes.running().is_empty();
        self.observations.lock().routine.as_mut().unwrap().lost_machine = wanted.filter(|_| is_off);
    }

    fn change_hardware(&mut self) {
        let events =
            std::mem::take(&mut self.observations.lock().routine.as_mut().unwrap().hardware);
        for (id, event) in events {
            let name = agent::name(id);
            self.trace_event(&format!("{name} {event:?}"));
            match event {
                Hardware::LosesNetwork => {
                    let masters = Vec::from_iter(self.masters.keys().map(|id| master::name(*id)));
                    self.partition(&name, &masters, Direction::Both, Duration::MAX);
                }
                // The scenario of healing has no other partitions.
                Hardware::RegainsNetwork => self.heal_partitions(Duration::MAX),
                _ => self.stop_agent(&name, event),
            }
            let mut observations = self.observations.lock();
            let routine = observations.routine.as_mut().unwrap();
            match event {
                Hardware::Breaks => {
                    self.down.remove(&name);
                    self.retired.insert(name);
                    routine.copies.broken.insert(id);
                    routine.copies.transfers.remove(&id);
                    routine.coverage.count("broken machines");
                }
                Hardware::LosesAgent => {
                    self.down.remove(&name);
                    self.retired.insert(name);
                    routine.coverage.count("silent agents");
                }
                Hardware::LosesNetwork | Hardware::RegainsNetwork => {}
                Hardware::Returns | Hardware::Boots | Hardware::RegainsAgent => {
                    routine.copies.broken.remove(&id);
                    routine.coverage.count("repaired machines");
                }
                Hardware::LosesDisk => {
                    self.agents[&id].volume_dirs.erase();
                    routine.copies.erase(id);
                    routine.database.iter_mut().for_each(|it| it.erase(id));
                    routine.coverage.count("lost disks");
                }
            }
        }
    }

    fn stop_agent(&mut self, name: &str, event: Hardware) {
        // This takes the place of any other outage, in which tasks may still run.
        self.down.remove(name);
        self.retired.remove(name);
        match event {
            Hardware::LosesAgent | Hardware::RegainsAgent => self.kill(name, self.elapsed()),
            Hardware::Boots => {
                let until = self.elapsed() + self.random_duration(0..1_500);
                self.power_off(name, until);
            }
            _ => self.power_off(name, self.elapsed()),
        }
    }

    fn restore_masters(&mut self, backup: &[u8]) {
        self.trace_event("the masters are restored");
        let size = self.profile.size.masters;
        for id in 1..=size {
            self.kill(&master::name(id), Duration::ZERO);
            let seed = self.random.random();
            // The restore uses real files and threads, so it needs a runtime of its own.
            let files = std::thread::scope(|scope| {
                scope.spawn(|| restored_files(backup, id, 1..=size, seed)).join().unwrap()
            });
            self.masters[&id].disk.restore_image(files);
        }
        self.checker = InvariantChecker::after_restore();
        self.observations.lock().routine.as_mut().unwrap().record_restore();
    }
}

/// Does what `holdfast snapshot restore` does, and returns the files of the work directory.
pub(super) fn restored_files(
    backup: &[u8],
    id: u64,
    ids: RangeInclusive<u64>,
    seed: u64,
) -> BTreeMap<PathBuf, Vec<u8>> {
    let _seed_guard = SeedGuard::new(seed);
    let dir = tempfile::tempdir().unwrap();
    let (file, work_dir) = (dir.path().join("backup"), dir.path().join("master"));
    fs::write(&file, backup).unwrap();
    let peers = ids.map(|id| (MasterId(id), master::peer_address(id))).collect();
    let restore = Backup::read(&file).unwrap().restore(MasterId(id), peers, work_dir.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(restore).unwrap();
    read_work_dir(&work_dir)
}

/// Returns a real directory's files as those of a simulated master.
pub(super) fn read_work_dir(work_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files =
        fs::read_dir(work_dir).unwrap().map(Result::unwrap).filter(|it| it.path().is_file());
    files
        .map(|it| (Path::new("master").join(it.file_name()), fs::read(it.path()).unwrap()))
        .collect()
}
