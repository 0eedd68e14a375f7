//! Changes stored bytes of one master, which may be running or stopped. That master may stop or
//! refuse to start if it names the file, and is replaced in the end. The digests of the invariant
//! checker show whether any master applies damaged data.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use crate::checks::Violation;
use crate::clients::steady;
use crate::nodes::master;
use crate::world::World;

const LOG: &str = "raft-log.redb";
const SNAPSHOT: &str = "raft-snapshot.redb";
/// A running master never reads its journal, so that is damaged less often.
const FILES: [&str; 8] =
    [LOG, LOG, LOG, SNAPSHOT, SNAPSHOT, SNAPSHOT, "raft-log-0.journal", "raft-log-1.journal"];
const SECTOR: usize = 512;

/// The master whose bytes change. There is only one, because there is one spare machine.
pub(super) struct BadDisk {
    id: u64,
    files: BTreeSet<&'static str>,
}

#[derive(Debug, Clone, Copy)]
enum Pattern {
    /// Each copy of a role's name becomes another valid name, so only a checksum can notice.
    Name,
    /// Some bytes change, in data or in the structure of the file.
    Bytes,
    ZeroedSector,
}

impl World {
    pub(super) fn has_bad_disk(&self, id: u64) -> bool {
        self.degradations.bad_disk.as_ref().is_some_and(|it| it.id == id)
    }

    /// Damages a file of the master with the bad disk, which is `id` if there was none.
    pub(super) fn damage(&mut self, id: u64, time: Duration) -> Result<(), Violation> {
        let id = self.degradations.bad_disk.as_ref().map_or(id, |it| it.id);
        let stopped = match self.random.random_range(0..4) {
            0 => None,
            1 => Some(id),
            // A master that has fallen behind makes the leader read its files.
            _ => (1..=self.profile.size.masters).filter(|it| *it != id).choose(&mut self.random),
        };
        let stopped = stopped.filter(|id| self.is_up(&master::name(*id)));
        if let Some(stopped) = stopped {
            self.stop_at_random(&master::name(stopped), Duration::MAX);
            self.run_for(time)?;
        }
        self.change_bytes(id);
        stopped.into_iter().for_each(|id| self.start_if_down(id));
        Ok(())
    }

    fn change_bytes(&mut self, id: u64) {
        let file = *FILES.choose(&mut self.random).unwrap();
        let patterns = [Pattern::Name, Pattern::Name, Pattern::Bytes, Pattern::ZeroedSector];
        let pattern = *patterns.choose(&mut self.random).unwrap();
        let (disk, path) = (self.masters[&id].disk.clone(), Path::new(master::WORK_DIR).join(file));
        let content = disk.content(&path);
        // Most of a file is unused, and zero.
        let used = Vec::from_iter((0..content.len()).filter(|at| content[*at] != 0));
        let changes: Vec<(usize, u8)> = match pattern {
            Pattern::Name => {
                let is_name = |at: &usize| content[*at..].starts_with(steady::ROLE.as_bytes());
                used.into_iter().filter(is_name).map(|at| (at, 1)).collect()
            }
            Pattern::Bytes => {
                let offsets: Vec<usize> = used.sample(&mut self.random, 8).copied().collect();
                offsets.into_iter().map(|at| (at, self.random.random_range(1..=255))).collect()
            }
            Pattern::ZeroedSector => {
                let sector = used.choose(&mut self.random).map(|at| at / SECTOR);
                let offsets = used.into_iter().filter(|at| Some(at / SECTOR) == sector);
                offsets.map(|at| (at, content[at])).collect()
            }
        };
        if changes.is_empty() {
            return;
        }
        changes.iter().for_each(|(at, mask)| disk.damage(&path, *at, *mask));
        let new = BadDisk { id, files: BTreeSet::new() };
        self.degradations.bad_disk.get_or_insert(new).files.insert(file);
        self.degradations.impaired.insert(id);
        self.trace_event(&format!("{pattern:?} in {file} of m{id}: {} bytes", changes.len()));
        let state = if self.is_up(&master::name(id)) { "running" } else { "stopped" };
        self.count(&format!("damaged files of {state} masters"));
    }

    /// Ends the process of the master with the bad disk if it has failed and named a damaged file.
    /// It starts again later, as under a service manager.
    pub(in crate::world) fn stop_damaged_master(&mut self) -> Result<(), Violation> {
        let Some(BadDisk { id, files }) = &self.degradations.bad_disk else { return Ok(()) };
        let (id, machine) = (*id, &self.masters[id]);
        let Some(reason) = machine.fatal.errors().into_iter().next() else { return Ok(()) };
        let Some(file) = files.iter().find(|file| reason.contains(**file)) else { return Ok(()) };
        if machine.disk.content(&Path::new(master::WORK_DIR).join(file)).is_empty() {
            return Err(format!("master {id} has deleted the damaged {file}"));
        }
        let has_started = self.running.lock().contains_key(&id);
        self.trace_event(&format!("m{id} exits: {reason}"));
        self.count(if has_started { "stops for damage" } else { "starts refused for damage" });
        self.trace_repairs();
        let until = self.elapsed() + self.random_duration(self.profile.fault_duration_ms.clone());
        self.kill(&master::name(id), until);
        Ok(())
    }

    /// Replaces the master with the bad disk if it has stopped, as the manual advises. Returns
    /// whether it has.
    pub(in crate::world) fn replace_damaged_master(&mut self) -> bool {
        let id = self.degradations.bad_disk.as_ref().map(|it| it.id);
        let stopped = id.filter(|id| self.down.contains_key(&master::name(*id)));
        stopped.inspect(|id| self.replace(*id)).is_some()
    }

    pub(super) fn trace_repairs(&mut self) {
        for running in self.running.lock().values() {
            for damage in running.master.node().damage().iter().filter(|it| it.is_repaired) {
                let file = damage.path.file_name().unwrap_or_default().display();
                self.trace.push(format!("covered repairs of {file}: 1"));
            }
        }
    }
}
