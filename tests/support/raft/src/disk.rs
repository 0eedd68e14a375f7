//! An in-memory disk that loses unsynced writes on a power failure and supports fault injection.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::env::{Disk, File, OpenError};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The disk of one host. It outlives the processes that use it.
#[derive(Debug, Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<PathBuf, SimFile>,
    /// Incremented by each power cut, which invalidates the open handles.
    epoch: u64,
    operations: u64,
    syncs: u64,
    lost_sectors: u64,
    fails_at: Option<u64>,
    has_failed: bool,
    ignores_syncs: bool,
    power_fails_in: Option<u64>,
    is_off: bool,
    latency: Option<StdRng>,
    commit_delay: Duration,
}

#[derive(Debug, Default)]
struct SimFile {
    durable: Vec<u8>,
    current: Vec<u8>,
    unsynced: Vec<Write>,
}

#[derive(Debug)]
enum Write {
    Data { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

impl Write {
    /// Splits the write into sectors, each of which is written atomically.
    fn sectors(self) -> Vec<Self> {
        const SECTOR: usize = 512;
        let Self::Data { mut offset, bytes } = self else { return vec![self] };
        let (mut rest, mut sectors) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let (sector, tail) = rest.split_at(rest.len().min(SECTOR - offset % SECTOR));
            sectors.push(Self::Data { offset, bytes: sector.to_vec() });
            offset += sector.len();
            rest = tail;
        }
        sectors
    }

    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Length(length) => content.resize(*length, 0),
            Self::Data { offset, bytes } => {
                let end = offset + bytes.len();
                if content.len() < end {
                    content.resize(end, 0);
                }
                content[*offset..end].copy_from_slice(bytes);
            }
        }
    }
}

impl SimDisk {
    /// Gives commits a random latency of up to 5 ms of simulated time.
    pub fn with_latency(self, seed: u64) -> Self {
        self.0.lock().latency = Some(StdRng::seed_from_u64(seed));
        self
    }

    /// Adds this much simulated time to each later commit.
    pub fn set_commit_delay(&self, time: Duration) {
        self.0.lock().commit_delay = time;
    }

    /// Makes only the n-th write, resize or sync fail.
    pub fn fail_at(&self, n: u64) {
        self.0.lock().fails_at = Some(n);
    }

    /// Returns whether an injected error has occurred.
    pub fn has_failed(&self) -> bool {
        self.0.lock().has_failed
    }

    /// Schedules a power failure after `operations` more writes, resizes or syncs. All I/O then
    /// fails until `cut_power` is called.
    pub fn fail_power_after(&self, operations: u64) {
        self.0.lock().power_fails_in = Some(operations);
    }

    /// Cancels a scheduled power failure.
    pub fn cancel_power_failure(&self) {
        self.0.lock().power_fails_in = None;
    }

    /// Returns whether the power has failed.
    pub fn is_off(&self) -> bool {
        self.0.lock().is_off
    }

    /// Makes fsync a no-op, to check that the simulation detects lost writes.
    pub fn ignore_syncs(&self) {
        self.0.lock().ignores_syncs = true;
    }

    /// Simulates a power cut. Each sector of each unsynced write survives at random, and open
    /// handles return errors.
    pub fn cut_power(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut guard = self.0.lock();
        let state = &mut *guard;
        for image in state.files.values_mut() {
            let sectors = std::mem::take(&mut image.unsynced).into_iter().flat_map(Write::sectors);
            for write in sectors {
                // Always keep length changes: a truncated database is trivial to detect.
                if matches!(write, Write::Length(_)) || random.random_bool(0.5) {
                    write.apply(&mut image.durable);
                } else {
                    state.lost_sectors += 1;
                }
            }
            image.current = image.durable.clone();
        }
        state.epoch += 1;
        state.fails_at = None;
        state.power_fails_in = None;
        state.is_off = false;
    }

    /// Returns the durable contents of all files.
    pub fn image(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.0.lock();
        state.files.iter().map(|(path, file)| (path.clone(), file.durable.clone())).collect()
    }

    /// Replaces all files with an earlier image. Open handles return errors.
    pub fn restore_image(&self, image: BTreeMap<PathBuf, Vec<u8>>) {
        let file = |durable: Vec<u8>| {
            let (current, unsynced) = (durable.clone(), Vec::new());
            SimFile { durable, current, unsynced }
        };
        let mut state = self.0.lock();
        state.files = image.into_iter().map(|(path, durable)| (path, file(durable))).collect();
        state.epoch += 1;
    }

    /// Returns another disk with the same content.
    pub fn copy(&self) -> Self {
        let copy = Self::default();
        for (path, SimFile { current, .. }) in &self.0.lock().files {
            let (durable, current) = (current.clone(), current.clone());
            let file = SimFile { durable, current, unsynced: Vec::new() };
            copy.0.lock().files.insert(path.clone(), file);
        }
        copy
    }

    /// Erases all files, as a disk replacement does.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        state.files.clear();
        state.epoch += 1;
    }

    /// Returns the number of syncs and of lost sector writes, for traces.
    pub fn counts(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.syncs, state.lost_sectors)
    }
}

impl Disk for SimDisk {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        Ok(self.0.lock().files.get(path).is_some_and(|image| !image.current.is_empty()))
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        let mut state = self.0.lock();
        state.files.entry(path.to_owned()).or_default();
        let epoch = state.epoch;
        Ok(Box::new(Handle { disk: self.clone(), path: path.to_owned(), epoch }))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let image = state.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.files.insert(to.to_owned(), image);
        Ok(())
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = self.0.lock().files.remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }
    fn latency(&self) -> Duration {
        let mut state = self.0.lock();
        let micros = state.latency.as_mut().map_or(0, |random| random.random_range(0..5_000));
        Duration::from_micros(micros) + state.commit_delay
    }
}

#[derive(Debug)]
struct Handle {
    disk: SimDisk,
    path: PathBuf,
    epoch: u64,
}

impl Handle {
    fn with_state<T>(
        &self,
        f: impl FnOnce(&mut State, &PathBuf) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.disk.0.lock();
        if state.epoch != self.epoch {
            return Err(io::Error::other("the process is dead"));
        }
        if state.is_off {
            return Err(io::Error::other("the power is off"));
        }
        f(&mut state, &self.path)
    }

    /// Like `with`, for operations that are subject to fault injection.
    fn modify<T>(&self, f: impl FnOnce(&mut SimFile) -> T) -> io::Result<T> {
        self.with_state(|state, path| {
            state.operations += 1;
            match &mut state.power_fails_in {
                Some(0) => {
                    state.is_off = true;
                    return Err(io::Error::other("the power failed"));
                }
                Some(left) => *left -= 1,
                None => {}
            }
            if state.fails_at == Some(state.operations) {
                state.has_failed = true;
                return Err(io::Error::other("the disk failed"));
            }
            Ok(f(state.files.get_mut(path).expect("opened files exist")))
        })
    }
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        self.with_state(|state, path| Ok(state.files[path].current.len() as u64))
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.with_state(|state, path| {
            let start = usize::try_from(offset).expect("files fit into memory");
            let content = &state.files[path].current;
            let bytes = content.get(start..start + out.len());
            out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        let length = usize::try_from(len).expect("files fit into memory");
        self.modify(|image| {
            image.current.resize(length, 0);
            image.unsynced.push(Write::Length(length));
        })
    }
    fn sync_data(&self) -> io::Result<()> {
        let ignores_syncs = self.with_state(|state, _| {
            state.syncs += 1;
            Ok(state.ignores_syncs)
        })?;
        self.modify(|image| {
            if !ignores_syncs {
                for write in std::mem::take(&mut image.unsynced) {
                    write.apply(&mut image.durable);
                }
            }
        })
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).expect("files fit into memory");
        self.modify(|image| {
            let write = Write::Data { offset, bytes: data.to_vec() };
            write.apply(&mut image.current);
            image.unsynced.push(write);
        })
    }
}
