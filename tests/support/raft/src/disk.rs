//! An in-memory disk that loses unsynced writes on a power failure and supports fault injection.
//! Its files are sparse, so a write into a hole needs space, and a change of length does not.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::env::{Disk, File, OpenError, PAGE_CACHE_BYTES};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The unit in which space is allocated.
const BLOCK: usize = 4_096;

/// The behaviour of another file that has filled a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filler {
    /// It keeps its size.
    Idle,
    /// It takes all space that is freed, at once.
    Growing,
}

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
    /// The size in blocks, or `None` if it is unlimited.
    capacity: Option<usize>,
    /// The blocks of the other file.
    filled: usize,
    /// The free blocks that a growing file leaves at most.
    free_max: Option<usize>,
    refused_writes: u64,
    page_cache_bytes: Option<usize>,
}

impl State {
    /// Returns the free blocks, after a growing file has taken its share.
    fn free_blocks(&mut self) -> Option<usize> {
        let capacity = self.capacity?;
        let used: usize = self.files.values().map(|file| file.blocks.len()).sum();
        let free = capacity.saturating_sub(used + self.filled);
        let left = free.min(self.free_max.unwrap_or(free));
        self.filled += free - left;
        // A growing file also keeps what the others free later.
        self.free_max = self.free_max.map(|_| left);
        Some(left)
    }

    /// Allocates the blocks of a range in ascending order, while there is space. Returns the end of
    /// the allocated part.
    fn allocate(&mut self, path: &Path, bytes: Range<usize>) -> usize {
        let mut free = self.free_blocks().unwrap_or(usize::MAX);
        let file = self.files.get_mut(path).expect("opened files exist");
        let mut end = bytes.end;
        for block in bytes.start / BLOCK..bytes.end.div_ceil(BLOCK) {
            if free == 0 && !file.blocks.contains(&block) {
                end = bytes.start.max(block * BLOCK);
                break;
            }
            free -= usize::from(file.blocks.insert(block));
        }
        self.free_max = self.free_max.map(|_| free);
        self.refused_writes += u64::from(end < bytes.end);
        end
    }
}

#[derive(Debug, Default)]
struct SimFile {
    durable: Vec<u8>,
    current: Vec<u8>,
    unsynced: Vec<Write>,
    /// The numbers of the allocated blocks.
    blocks: BTreeSet<usize>,
}

impl SimFile {
    /// Returns a synced file without holes.
    fn with_content(durable: Vec<u8>) -> Self {
        let (current, blocks) = (durable.clone(), (0..durable.len().div_ceil(BLOCK)).collect());
        Self { durable, current, unsynced: Vec::new(), blocks }
    }

    fn free_blocks_past_end(&mut self) {
        self.blocks.split_off(&self.current.len().div_ceil(BLOCK));
    }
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

    /// Limits the size of the disk, which then reports its free space.
    pub fn with_capacity(self, bytes: usize) -> Self {
        self.0.lock().capacity = Some(bytes / BLOCK);
        self
    }

    /// Sets the page cache of the databases. Damage to a cached page goes unnoticed.
    pub fn with_page_cache(self, bytes: usize) -> Self {
        self.0.lock().page_cache_bytes = Some(bytes);
        self
    }

    /// Lets another file take all free space but `left` bytes. An unlimited disk gets 1 GiB first.
    pub fn fill(&self, left: usize, filler: Filler) {
        let mut state = self.0.lock();
        state.capacity.get_or_insert((1 << 30) / BLOCK);
        state.free_blocks();
        state.free_max = Some(left / BLOCK);
        state.free_blocks();
        state.free_max.take_if(|_| filler == Filler::Idle);
    }

    /// Removes the file that has filled the disk.
    pub fn free_space(&self) {
        let mut state = self.0.lock();
        (state.filled, state.free_max) = (0, None);
    }

    /// Returns the number of writes that have failed for lack of space.
    pub fn refused_writes(&self) -> u64 {
        self.0.lock().refused_writes
    }

    /// Returns what a read of a whole file would return, or nothing if there is no such file.
    pub fn content(&self, path: &Path) -> Vec<u8> {
        self.0.lock().files.get(path).map(|file| file.current.clone()).unwrap_or_default()
    }

    /// Flips the bits of `mask` in one stored byte. An unsynced write of that byte repairs it after
    /// a power cut.
    pub fn damage(&self, path: &Path, offset: usize, mask: u8) {
        let mut state = self.0.lock();
        let file = state.files.get_mut(path).expect("the damaged file exists");
        for content in [&mut file.current, &mut file.durable] {
            content.get_mut(offset).into_iter().for_each(|byte| *byte ^= mask);
        }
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
        let file = SimFile::with_content;
        let mut state = self.0.lock();
        state.files = image.into_iter().map(|(path, durable)| (path, file(durable))).collect();
        state.epoch += 1;
    }

    /// Returns another disk with the same content.
    pub fn copy(&self) -> Self {
        let copy = Self::default();
        for (path, SimFile { current, .. }) in &self.0.lock().files {
            copy.0.lock().files.insert(path.clone(), SimFile::with_content(current.clone()));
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
    fn free_bytes(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(self.0.lock().free_blocks().map(|blocks| (blocks * BLOCK) as u64))
    }
    fn page_cache_bytes(&self) -> usize {
        self.0.lock().page_cache_bytes.unwrap_or(PAGE_CACHE_BYTES)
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
            image.free_blocks_past_end();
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
        let range = offset..offset + data.len();
        let end = self.with_state(|state, path| Ok(state.allocate(path, range.clone())))?;
        // As on a real file system, the part that fits is written.
        self.modify(|image| {
            if end > offset {
                let write = Write::Data { offset, bytes: data[..end - offset].to_vec() };
                write.apply(&mut image.current);
                image.unsynced.push(write);
            }
        })?;
        if end < range.end { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}
