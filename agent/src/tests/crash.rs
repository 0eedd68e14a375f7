//! Kills the agent at every step, including during recovery, and restarts it. Each order must take
//! effect either completely and once, or not at all.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use agent_protocol::message::Order;
use resources::set::Resources;

use super::harness::{Agent, DiskKind, Fixture, Mounted, temp_dir};

/// The setup batches and the batches during which the agent is killed. Each is one message.
struct Scenario {
    fixture: Fixture,
    setup: Vec<Vec<Order>>,
    batches: Vec<Vec<Order>>,
}

/// Returns the valid totals after a restart: the initial one and the one after each batch.
fn stages(scenario: &Scenario, start: &Resources) -> Vec<Resources> {
    let mut total = start.clone();
    let mut stages = vec![total.clone()];
    for batch in &scenario.batches {
        for order in batch {
            total.apply(&order.operation).unwrap();
        }
        stages.push(total.clone());
    }
    stages
}

/// Kills the scenario at each failpoint in turn, and each following recovery likewise.
fn kill_at_each_failpoint(
    build_scenario: impl Fn() -> Scenario,
    keep: &[&str],
) -> BTreeSet<&'static str> {
    let mut failpoints = BTreeSet::new();
    for kill_at in 1.. {
        let scenario = build_scenario();
        let fixture = &scenario.fixture;
        let mut agent = fixture.start();
        agent.serve(&scenario.setup);
        let stages = stages(&scenario, agent.total());
        drop(agent);
        for volume in stages[0].volumes() {
            let directory = fixture.directory(volume.volume_id().unwrap().as_str());
            fs::write(directory.join("precious"), "x").unwrap();
        }
        let kept: Vec<u64> = keep.iter().map(|id| inode(&fixture.directory(id))).collect();

        let result = fixture
            .run_until_killed(kill_at, &mut failpoints, |agent| agent.serve(&scenario.batches));
        let mut recoveries = 1;
        while fixture.run_until_killed(recoveries, &mut failpoints, |_| ()).is_none() {
            recoveries += 1;
        }
        let mut agent = fixture.start();
        let stage = stages.iter().position(|stage| stage == agent.total());
        assert!(stage.is_some(), "killed at {kill_at}: {}", agent.total());
        check_directories(&agent, fixture, &stages, kill_at);
        agent.serve(&scenario.batches);
        assert_eq!(agent.total(), stages.last().unwrap(), "killed at {kill_at}");
        assert_eq!(agent.failures(), Vec::<String>::new(), "killed at {kill_at}");
        check_directories(&agent, fixture, &stages, kill_at);
        assert_eq!(fixture.trash(), 0, "killed at {kill_at}");
        let current: Vec<u64> = keep.iter().map(|id| inode(&fixture.directory(id))).collect();
        assert_eq!(current, kept, "killed at {kill_at}");
        for id in keep {
            assert!(fixture.directory(id).join("precious").exists(), "killed at {kill_at}");
        }
        if result.is_some() {
            assert!(kill_at > 3, "the agent was killed only {kill_at} times");
            return failpoints;
        }
    }
    unreachable!("a run eventually passes all failpoints")
}

fn inode(path: &Path) -> u64 {
    fs::metadata(path).unwrap().ino()
}

/// Asserts that exactly the existing volumes have directories.
fn check_directories(agent: &Agent, fixture: &Fixture, stages: &[Resources], kill_at: usize) {
    assert_eq!(agent.unavailable(), Vec::<String>::new(), "killed at {kill_at}");
    if matches!(fixture.kind, DiskKind::Mount(_)) {
        return;
    }
    let ids = |total: &Resources| -> BTreeSet<String> {
        total.volumes().map(|volume| volume.volume_id().unwrap().to_string()).collect()
    };
    let volumes = ids(agent.total());
    for id in stages.iter().flat_map(ids) {
        let exists = fixture.directory(&id).is_dir();
        assert_eq!(exists, volumes.contains(&id), "{id}, killed at {kill_at}");
    }
}

/// Several orders in one batch, and more than one batch.
fn directory_scenario(kind: DiskKind) -> Scenario {
    let mut fixture = Fixture::new(kind);
    let setup = vec![vec![fixture.reserve(300), fixture.create(&[("v1", 64), ("v2", 64)])]];
    let batches = vec![
        vec![
            fixture.destroy(&[("v1", 64)]),
            fixture.create(&[("v1", 64)]),
            fixture.destroy(&[("v1", 64)]),
            fixture.create(&[("v3", 32), ("v4", 32)]),
            fixture.reserve(100),
        ],
        vec![fixture.destroy(&[("v2", 64), ("v3", 32)]), fixture.unreserve(100)],
    ];
    Scenario { fixture, setup, batches }
}

const DIRECTORY_FAILPOINTS: [&str; 13] = [
    "a directory is made",
    "a volume is moved to the trash",
    "a volume's directory is stamped",
    "a volume's directory is synced",
    "an earlier move is synced",
    "an entry is removed",
    "an entry of the trash is removed",
    "its parent is synced",
    "the next action",
    "the trash is synced",
    "the volume's parent is synced",
    "the volumes are made",
    "the volumes are out of the way",
];

#[test]
fn killed_anywhere_on_the_root_disk() {
    let failpoints = kill_at_each_failpoint(|| directory_scenario(DiskKind::Root), &[]);
    assert_eq!(Vec::from_iter(failpoints), DIRECTORY_FAILPOINTS);
}

#[test]
fn killed_anywhere_on_a_path_disk() {
    let disks = temp_dir();
    let n = std::cell::Cell::new(0);
    let fresh = || {
        n.set(n.get() + 1);
        directory_scenario(DiskKind::Path(disks.path().join(n.get().to_string())))
    };
    let failpoints = kill_at_each_failpoint(fresh, &[]);
    assert_eq!(Vec::from_iter(failpoints), DIRECTORY_FAILPOINTS);
}

#[test]
#[ignore = "system: needs root"]
fn killed_anywhere_on_a_mount_disk() {
    let mounted = Mounted::tmpfs("size=1m");
    let build_scenario = || {
        for entry in fs::read_dir(mounted.path()).unwrap().flatten() {
            let path = entry.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
        }
        let mut fixture = Fixture::new(DiskKind::Mount(mounted.path().to_owned()));
        let setup = vec![vec![fixture.reserve(64), fixture.create(&[("v1", 64)])]];
        let batches = vec![
            vec![fixture.destroy(&[("v1", 64)]), fixture.create(&[("v2", 64)])],
            vec![fixture.destroy(&[("v2", 64)]), fixture.unreserve(64)],
        ];
        fs::create_dir(mounted.path().join("folder")).unwrap();
        fs::write(mounted.path().join("folder/file"), "x").unwrap();
        Scenario { fixture, setup, batches }
    };
    let failpoints = kill_at_each_failpoint(build_scenario, &[]);
    assert_eq!(fs::read_dir(mounted.path()).unwrap().count(), 0, "emptied in place");
    assert!(failpoints.contains("an emptied mount is synced"), "{failpoints:?}");
    assert!(failpoints.contains("an entry is removed"), "{failpoints:?}");
}

/// Builds a scenario with a single operation on a divisible disk.
fn single_operation(kind: DiskKind, name: &str) -> Scenario {
    let mut fixture = Fixture::new(kind);
    let setup = vec![vec![fixture.reserve(300), fixture.create(&[("v1", 64), ("v2", 64)])]];
    let order = match name {
        "reserve" => fixture.reserve(50),
        "unreserve" => fixture.unreserve(50),
        "create" => fixture.create(&[("v3", 32), ("v4", 32)]),
        "destroy" => fixture.destroy(&[("v2", 64)]),
        "grow" => fixture.grow("v1", 64, 36),
        _ => fixture.shrink("v1", 64, 24),
    };
    Scenario { fixture, setup, batches: vec![vec![order]] }
}

#[test]
fn killed_anywhere_in_each_operation() {
    let disks = temp_dir();
    let n = std::cell::Cell::new(0);
    let path = || {
        n.set(n.get() + 1);
        DiskKind::Path(disks.path().join(n.get().to_string()))
    };
    for name in ["reserve", "unreserve", "create", "destroy", "grow", "shrink"] {
        let keep: &[&str] = if name == "destroy" { &["v1"] } else { &["v1", "v2"] };
        kill_at_each_failpoint(|| single_operation(DiskKind::Root, name), keep);
        kill_at_each_failpoint(|| single_operation(path(), name), keep);
    }
}

/// A MOUNT disk is indivisible, so its volume cannot be resized.
#[test]
#[ignore = "system: needs root"]
fn killed_anywhere_in_each_operation_on_a_mount_disk() {
    let mounted = Mounted::tmpfs("size=1m");
    for name in ["reserve", "create", "destroy", "unreserve"] {
        let build_scenario = || {
            for entry in fs::read_dir(mounted.path()).unwrap().flatten() {
                fs::remove_file(entry.path()).unwrap();
            }
            let mut fixture = Fixture::new(DiskKind::Mount(mounted.path().to_owned()));
            let (reserve, create) = (fixture.reserve(64), fixture.create(&[("v1", 64)]));
            let (destroy, unreserve) = (fixture.destroy(&[("v1", 64)]), fixture.unreserve(64));
            let orders = [reserve, create, destroy, unreserve];
            let names = ["reserve", "create", "destroy", "unreserve"];
            let index = names.iter().position(|other| *other == name).unwrap();
            let setup = vec![orders[..index].to_vec()];
            Scenario { fixture, setup, batches: vec![vec![orders[index].clone()]] }
        };
        kill_at_each_failpoint(build_scenario, &[]);
    }
}

/// Grow and shrink never touch the files of a directory volume (V04).
#[test]
fn v04_killed_anywhere_while_a_volume_is_resized() {
    let build_scenario = || {
        let mut fixture = Fixture::new(DiskKind::Root);
        let setup = vec![vec![fixture.reserve(300), fixture.create(&[("v1", 64), ("v2", 64)])]];
        let batches = vec![
            vec![
                fixture.grow("v1", 64, 100),
                fixture.shrink("v1", 164, 50),
                fixture.grow("v1", 114, 6),
            ],
            vec![
                fixture.shrink("v1", 120, 20),
                fixture.create(&[("v3", 8)]),
                fixture.grow("v3", 8, 8),
            ],
            vec![fixture.destroy(&[("v3", 16)]), fixture.shrink("v1", 100, 36)],
        ];
        Scenario { fixture, setup, batches }
    };
    kill_at_each_failpoint(build_scenario, &["v1", "v2"]);
}

/// The checkpoint is created only once, wherever the first start is killed.
#[test]
fn killed_anywhere_at_the_first_start() {
    let mut failpoints = BTreeSet::new();
    for kill_at in 1.. {
        let mut fixture = Fixture::new(DiskKind::Root);
        let orders = [vec![fixture.reserve(64)], vec![fixture.create(&[("v1", 64)])]];
        let mut known = None;
        let mut is_complete = false;
        for kill_at in [kill_at, kill_at / 2, kill_at / 3] {
            let result = fixture.run_until_killed(kill_at.max(1), &mut failpoints, |agent| {
                agent.serve(&orders);
                known = Some(agent.recovered.core.identity().checkpoint_id.clone());
            });
            is_complete |= result.is_some();
        }
        let mut agent = fixture.start();
        let id = agent.recovered.core.identity().checkpoint_id.clone();
        assert!(known.is_none_or(|known| known == id), "killed at {kill_at}");
        agent.serve(&orders);
        assert!(fixture.directory("v1").is_dir());
        assert_eq!(agent.total().volumes().count(), 1);
        if is_complete {
            break;
        }
    }
    for failpoint in [
        "the checkpoint is made under another name",
        "the checkpoint has its name",
        "the id file is written",
    ] {
        assert!(failpoints.contains(failpoint), "{failpoints:?}");
    }
}

/// Tries every pair of a crash and a second crash during the following recovery.
#[test]
fn v02_killed_twice_anywhere() {
    let build_scenario = || {
        let mut fixture = Fixture::new(DiskKind::Root);
        let setup = vec![vec![fixture.reserve(300), fixture.create(&[("v1", 64)])]];
        let batches = vec![vec![fixture.destroy(&[("v1", 64)]), fixture.create(&[("v1", 64)])]];
        Scenario { fixture, setup, batches }
    };
    let mut failpoints = BTreeSet::new();
    for first in 1.. {
        let mut is_complete = false;
        for second in 1.. {
            let scenario = build_scenario();
            let mut agent = scenario.fixture.start();
            agent.serve(&scenario.setup);
            let expected = agent.total().clone();
            drop(agent);
            fs::write(scenario.fixture.directory("v1").join("old"), "x").unwrap();
            let first_run = scenario
                .fixture
                .run_until_killed(first, &mut failpoints, |agent| agent.serve(&scenario.batches));
            is_complete = first_run.is_some();
            let recovery = scenario.fixture.run_until_killed(second, &mut failpoints, |_| ());
            let mut agent = scenario.fixture.start();
            assert_eq!(*agent.total(), expected, "killed at {first} and {second}");
            agent.serve(&scenario.batches);
            assert_eq!(*agent.total(), expected, "killed at {first} and {second}");
            let v1 = scenario.fixture.directory("v1");
            assert_eq!(fs::read_dir(v1).unwrap().count(), 0, "killed at {first} and {second}");
            assert_eq!(scenario.fixture.trash(), 0, "killed at {first} and {second}");
            if recovery.is_some() {
                break;
            }
        }
        if is_complete {
            break;
        }
    }
}
