//! Regression tests for the agent failures in `tests/field-reports.md`. Each name starts with its
//! report id. Others are in `crash.rs`, `volume_reports.rs`, `startup/` and `session/tests.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use agent_protocol::message::{AgentMessage, Order};
use resources::types::id::{AgentId, Seq};

use super::harness::{Agent, DiskKind, Fixture, Mounted, config, snapshot_tree};

/// An agent `S0` with 200 MiB reserved, and the volume `v1` with a file in it.
pub(crate) fn with_volume(kind: DiskKind) -> Fixture {
    let mut fixture = Fixture::new(kind);
    let mb = if matches!(fixture.kind, DiskKind::Mount(_)) { 64 } else { 200 };
    let batch = vec![fixture.reserve(mb), fixture.create(&[("v1", 64)])];
    fixture.start().serve(&[batch]);
    fs::write(fixture.directory("v1").join("precious"), "x").unwrap();
    fixture
}

type Damage = fn(&Path);

#[test]
fn a01_damaged_files_are_named_and_nothing_is_removed() {
    let damages: [(&str, Damage); 7] = [
        ("emptied", |path| fs::write(path, "").unwrap()),
        ("cut in half", |path| {
            let bytes = fs::read(path).unwrap();
            fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
        }),
        ("garbled", |path| {
            let len = fs::read(path).unwrap().len();
            fs::write(path, vec![0xA5; len]).unwrap();
        }),
        ("deleted", |path| fs::remove_file(path).unwrap()),
        ("a directory", |path| {
            fs::remove_file(path).unwrap();
            fs::create_dir(path).unwrap();
        }),
        ("a link to nowhere", |path| {
            fs::remove_file(path).unwrap();
            symlink("/does/not/exist", path).unwrap();
        }),
        ("a pipe", |path| {
            fs::remove_file(path).unwrap();
            let mode = rustix::fs::Mode::from_raw_mode(0o600);
            let kind = rustix::fs::FileType::Fifo;
            rustix::fs::mknodat(rustix::fs::CWD, path, kind, mode, 0).unwrap();
        }),
    ];
    let fixture = with_volume(DiskKind::Root);
    let good = fs::read(fixture.checkpoint()).unwrap();
    for (name, damage) in damages {
        damage(&fixture.checkpoint());
        let is_pipe = name == "a pipe";
        let before = if is_pipe { Vec::new() } else { snapshot_tree(fixture.work_dir()) };
        let text = fixture.start_error(&[]);
        assert!(text.contains("agent.redb"), "{name}: {text}");
        if !is_pipe {
            assert_eq!(snapshot_tree(fixture.work_dir()), before, "{name}");
        }
        assert!(fixture.directory("v1").join("precious").exists(), "{name}");
        let path = fixture.checkpoint();
        if path.is_dir() {
            fs::remove_dir(&path).unwrap()
        } else {
            let _ignored = fs::remove_file(&path);
        }
        fs::write(&path, &good).unwrap();
        assert_eq!(fixture.start().total().volumes().count(), 1, "{name}: repaired");
    }
    // The id file can be recreated from the checkpoint.
    let name = fixture.work_dir().join("meta/checkpoint_id");
    fs::write(&name, "garbled").unwrap();
    let text = fixture.start_error(&[]);
    assert!(text.contains("meta/checkpoint_id"), "{text}");
    fs::remove_file(&name).unwrap();
    assert_eq!(fixture.start().total().volumes().count(), 1, "made again");
    assert!(name.exists());
}

/// Runs random orders with a crash in each batch. Every order must be applied exactly once, and
/// resources and outcomes must stay consistent.
#[test]
fn a03_operations_and_resources_are_one_record() {
    for seed in 0..6 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut fixture = Fixture::new(DiskKind::Root);
        let mut model = fixture.start().total().clone();
        let mut orders: Vec<Order> = vec![fixture.reserve(500)];
        model.apply(&orders[0].operation).unwrap();
        let mut sizes: [Option<i64>; 4] = [None; 4];
        let mut failpoints = BTreeSet::new();
        for _ in 0..12 {
            for _ in 0..rng.random_range(1..5) {
                let index = rng.random_range(0..sizes.len());
                let id = format!("v{index}");
                let order = match (sizes[index], rng.random_range(0..4)) {
                    (None, _) => {
                        sizes[index] = Some(20);
                        fixture.create(&[(&id, 20)])
                    }
                    (Some(mb), 0) => {
                        sizes[index] = None;
                        fixture.destroy(&[(&id, mb)])
                    }
                    (Some(mb), 1) if mb > 5 => {
                        sizes[index] = Some(mb - 5);
                        fixture.shrink(&id, mb, 5)
                    }
                    (Some(mb), 2) if mb < 60 => {
                        sizes[index] = Some(mb + 7);
                        fixture.grow(&id, mb, 7)
                    }
                    (Some(_), _) => fixture.reserve(1),
                };
                model.apply(&order.operation).unwrap();
                orders.push(order);
            }
            let batch = [orders.clone()];
            let kill_at = rng.random_range(1..40);
            fixture.run_until_killed(kill_at, &mut failpoints, |agent| agent.serve(&batch));
            fixture.run_until_killed(rng.random_range(1..10), &mut failpoints, |_| ());
        }
        let mut agent = fixture.start();
        agent.serve(&[orders.clone()]);
        assert_eq!(*agent.total(), model, "seed {seed}");
        assert_eq!(agent.applied(), orders.last().unwrap().seq, "seed {seed}");
        assert_eq!(agent.failures(), Vec::<String>::new(), "seed {seed}");
        for (index, size) in sizes.iter().enumerate() {
            let exists = fixture.directory(&format!("v{index}")).is_dir();
            assert_eq!(exists, size.is_some(), "seed {seed}");
        }
    }
}

#[test]
fn a04_orders_issued_while_offline_are_executed() {
    let mut fixture = with_volume(DiskKind::Root);
    let offline_orders = vec![
        fixture.destroy(&[("v1", 64)]),
        fixture.reserve(100),
        fixture.create(&[("v2", 128)]),
        fixture.unreserve(100),
    ];
    // The agent restarts several times before it receives them.
    for _ in 0..3 {
        let mut agent = fixture.start();
        agent.register();
        assert_eq!(agent.registration().applied_seq, Seq(2));
    }
    let mut agent = fixture.start();
    agent.serve(&[offline_orders]);
    assert_eq!(agent.applied(), Seq(6));
    assert_eq!(agent.failures(), Vec::<String>::new());
    assert!(!fixture.directory("v1").exists() && fixture.directory("v2").is_dir());
    let Some(AgentMessage::Report { upto, exceptions }) = agent.sent.last() else { panic!() };
    assert!(*upto == Seq(6) && exceptions.is_empty());
}

#[test]
fn a05_reboot_keeps_id_and_volumes() {
    let fixture = with_volume(DiskKind::Root);
    let before = fixture.start().total().clone();
    let mut agent = Agent::try_start(&fixture.config(&["--boot-id", "b2"])).unwrap();
    assert_eq!(agent.recovered.core.agent_id().map(AgentId::as_str), Some("S0"));
    assert_eq!(*agent.total(), before);
    agent.register();
    assert_eq!(agent.registration().unavailable, []);
    assert!(fixture.directory("v1").join("precious").exists());
}

#[test]
fn a08_changed_flags_are_taken_or_explained() {
    let mut fixture = Fixture::new(DiskKind::Root);
    fixture.flags = ["--resources", "cpus:4;mem:64;disk:1000"].map(String::from).into();
    let batch = vec![fixture.reserve(200), fixture.create(&[("v1", 64)])];
    fixture.start().serve(&[batch]);
    let start = |resources: &str| {
        let flags = ["--reconfiguration-policy", "additive", "--resources", resources];
        Agent::try_start(&config(fixture.work_dir(), &flags))
    };
    let before = snapshot_tree(fixture.work_dir());
    for less in ["cpus:4;mem:64;disk:900", "cpus:4;mem:63;disk:1000", "cpus:4;mem:64;disk:20"] {
        let text = super::harness::one_line(&start(less).unwrap_err());
        assert!(text.contains("'cpus(*):4;disk(*):1000;mem(*):64;"), "{text}");
        assert_eq!(snapshot_tree(fixture.work_dir()), before, "{text}");
    }
    for more in
        ["cpus:8;mem:64;disk:1000", "cpus:8;mem:64;disk:2000", "cpus:8;mem:64;disk:2000;x:1"]
    {
        let agent = start(more).unwrap();
        assert_eq!(agent.recovered.core.agent_id().map(AgentId::as_str), Some("S0"));
    }
}

#[test]
#[ignore = "system: needs root"]
fn a09_detected_disk_is_its_capacity_and_stays() {
    let mounted = Mounted::tmpfs("size=40m");
    let work_dir = mounted.path().join("w");
    let flags = ["--resources", "cpus:4;mem:64"];
    let total = |flags: &[&str]| {
        let agent = Agent::try_start(&config(&work_dir, flags)).unwrap();
        agent.total().scalar("disk").unwrap().milli()
    };
    let first = total(&flags);
    assert_eq!(first, 20_000, "half of a small disk");
    fs::write(mounted.path().join("data"), vec![7; 30 << 20]).unwrap();
    for _ in 0..3 {
        assert_eq!(total(&flags), first);
    }
    mounted.mount("remount,size=42m");
    assert_eq!(total(&flags), 21_000);
}

#[test]
#[ignore = "system: needs root"]
fn a_disk_that_shrinks_below_its_reservations_is_a_shortfall() {
    let (mounted, mut orders) = (Mounted::tmpfs("size=80m"), Fixture::new(DiskKind::Root));
    let start = || Agent::try_start(&config(&mounted.path().join("w"), &[])).unwrap();
    let amounts = |agent: &Agent| {
        let shortfall = agent.registration().info.shortfall.iter();
        let lacking: i64 = shortfall.map(|it| it.value.quantity().milli()).sum();
        (agent.total().scalar("disk").unwrap().milli(), lacking)
    };
    start().serve(&[vec![orders.reserve(30)]]);
    mounted.mount("remount,size=40m");
    let mut agent = start();
    assert_eq!(agent.recovered.core.agent_id().map(AgentId::as_str), Some("S0"));
    // The masters issued this order while the agent still declared 40 MB.
    agent.serve(&[vec![orders.reserve(5)]]);
    assert_eq!((amounts(&agent), agent.applied()), ((30_000, 10_000), Seq(2)));
    drop(agent);
    mounted.mount("remount,size=100m");
    let mut agent = start();
    agent.register();
    assert_eq!(amounts(&agent), (50_000, 0));
}
