//! Tests that the work for volumes follows their changes, and stays within its share of the time.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::field_reports::with_volume;
use super::harness::{DiskKind, Fixture, temp_dir};
use crate::core::event::VolumeKey;
use crate::exec::isolation::disk::{self, Survey};
use crate::exec::isolation::limits::VolumeQuota;
use crate::storage::usage::schedule::{Measurement, Schedule, Trigger, cooldown};
use crate::storage::usage::{self, INTERVAL, Walks};

/// Volumes that are named by their index, and take a given time to measure.
struct Rig {
    fixture: Fixture,
    schedule: Schedule,
    millis: Vec<u64>,
    now: Instant,
}

impl Rig {
    fn new(millis: Vec<u64>) -> Self {
        let (fixture, count) = (Fixture::new(DiskKind::Root), millis.len());
        let mut rig = Self { fixture, schedule: Schedule::default(), millis, now: Instant::now() };
        (0..count).for_each(|index| rig.change(index, true));
        assert_eq!(rig.round(Trigger::Change).len(), count);
        rig
    }

    fn change(&mut self, index: usize, exists: bool) {
        let volume = self.fixture.volume(&index.to_string(), 1);
        self.schedule.change(VolumeKey::of(&volume).unwrap(), exists.then_some(volume), UNIX_EPOCH);
    }

    /// Lets one interval pass, and returns the volumes that are then measured.
    fn round(&mut self, trigger: Trigger) -> Vec<usize> {
        self.now += INTERVAL;
        let mut measured = Vec::new();
        self.schedule.round(trigger, self.now, |volume, _| {
            let index: usize = volume.volume_id().unwrap().as_str().parse().unwrap();
            measured.push(index);
            let cooldown = cooldown(Duration::from_millis(self.millis[index]), 1_000_000);
            Measurement { usage: None, ended_at: self.now, cooldown }
        });
        measured
    }
}

#[test]
fn a_change_measures_only_its_volume_and_respects_the_cooldown() {
    let mut rig = Rig::new(vec![1, 1, 400]);
    rig.change(1, true);
    rig.change(2, true);
    assert_eq!(rig.round(Trigger::Change), [1]);
    rig.change(1, false);
    assert_eq!(rig.round(Trigger::Interval), [0]);
    assert_eq!(rig.round(Trigger::Change), [2]);
    rig.change(2, false);
    rig.change(2, true);
    assert_eq!(rig.round(Trigger::Change), [2], "a new volume does not inherit the cooldown");
}

#[test]
fn all_volumes_are_measured_within_a_fiftieth_of_the_time() {
    for millis in [vec![2_000, 1, 1], vec![100; 25], [vec![1; 500], vec![1_000; 2]].concat()] {
        let mut rig = Rig::new(millis.clone());
        let mut measured: Vec<_> = (0..60).flat_map(|_| rig.round(Trigger::Interval)).collect();
        let spent = Duration::from_millis(measured.iter().map(|index| millis[*index]).sum());
        assert!(spent <= INTERVAL * 60 / 50, "{spent:?}");
        measured.sort_unstable();
        measured.dedup();
        assert_eq!(measured.len(), millis.len());
    }
}

#[test]
fn a_stall_does_not_suspend_measuring() {
    let hour = Duration::from_secs(3_600);
    assert_eq!(cooldown(hour, 100), Duration::from_secs(1));
    assert_eq!(cooldown(hour, usize::MAX), Duration::from_secs(300));
}

#[test]
fn one_walk_serves_all_tasks_of_a_supervisor_and_the_agent() {
    let (fixture, run) = (with_volume(DiskKind::Root), temp_dir());
    let (volumes, volume) = (fixture.start().recovered.volumes.clone(), fixture.volume("v1", 64));
    let inodes = |changed_at, walks: &Walks| {
        usage::measure(&volumes, &volume, changed_at, walks).usage.unwrap().inodes
    };
    let path = volumes.path_of(&volume).unwrap();
    let quota = VolumeQuota { id: "v1".to_owned(), path, bytes: 100_000 };
    assert_eq!(disk::recent_walks(run.path()), None);

    let mut survey = Survey::begin(run.path());
    assert_eq!(survey.check_volume(&quota), None);
    fs::write(quota.path.join("later"), vec![1; 200_000]).unwrap();
    assert_eq!(survey.check_volume(&quota), None);
    survey.finish();
    let walks = disk::recent_walks(run.path()).unwrap();
    assert_eq!(inodes(UNIX_EPOCH, &walks), 1);
    assert_eq!(inodes(SystemTime::now(), &walks), 2, "the walk precedes a change");
    assert_eq!(inodes(UNIX_EPOCH, &Walks::new()), 2);
    assert!(Survey::begin(run.path()).check_volume(&quota).is_some());

    let file = fs::File::open(run.path().join("walks")).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    assert_eq!(disk::recent_walks(run.path()), None, "the supervisor has stopped measuring");
}

#[test]
fn the_index_of_recorded_volumes_matches_a_full_count() {
    for seed in 0..8 {
        let (mut fixture, mut random) = (Fixture::new(DiskKind::Root), StdRng::seed_from_u64(seed));
        let (mut agent, mut sizes) = (fixture.start(), BTreeMap::new());
        agent.serve(&[vec![fixture.reserve(200)]]);
        for _ in 0..10 {
            let mut batch = Vec::new();
            for _ in 0..random.random_range(1..5) {
                let id = ["a", "b", "c"][random.random_range(0..3_usize)];
                let (order, size) = match (sizes.remove(id), random.random_range(0..3)) {
                    (None, _) => (fixture.create(&[(id, 20)]), Some(20)),
                    (Some(mb), 0) => (fixture.grow(id, mb, 1), Some(mb + 1)),
                    (Some(mb), 1) => (fixture.shrink(id, mb, 1), Some(mb - 1)),
                    (Some(mb), _) => (fixture.destroy(&[(id, mb)]), None),
                };
                sizes.extend(size.map(|mb: i64| (id, mb)));
                batch.push(order);
            }
            agent.serve(&[batch]);
            let core = &agent.recovered.core;
            let all = core.total().volumes().map(|it| (it.clone(), *core.record_of(it).unwrap()));
            let indexed: Vec<_> = core.recorded_volumes().values().cloned().collect();
            assert_eq!(indexed, all.collect::<Vec<_>>(), "seed {seed}");
            assert_eq!(indexed.len(), sizes.len(), "seed {seed}");
        }
    }
}
