//! Tests that files, services, moves and recoveries rank disks by their real condition, and that no
//! report decides whether something is accepted.

use agent_protocol::transfer::Scheme;
use agent_protocol::usage::{DiskCondition, Enforcement, HostCondition, Measurements, VolumeUsage};
use master_leader::jobs::targets::Planner;
use master_leader::state::command::moves::{CopyOptions, MoveCommand};
use master_leader::state::placement::disks::{DiskFault, DiskSpace, Disks, root_of};

use super::addresses::move_to;
use super::desired::Rig;
use super::world::backups::{RECOVER, policy};
use super::*;
use crate::preview::disk_warning;

/// Starts an agent for each list of disks: `100` is its ROOT disk, `p100` a PATH disk and `m100` a
/// MOUNT disk. The root of a disk is `/` and its position.
fn cluster(level: u32, agents: &[&str]) -> World {
    let mut world = World::at_level(level, &[]);
    for disks in agents {
        let mut declared = plain("cpus:4;mem:1024;ports:[100-199]");
        for (position, word) in disks.split(' ').enumerate() {
            let size = word.trim_start_matches(['p', 'm']);
            let kind =
                if word.starts_with('p') { DiskSourceKind::Path } else { DiskSourceKind::Mount };
            let (root, metadata) = (Some(format!("/{position}")), Labels::default());
            let source = DiskSource { kind, root, id: None, metadata, profile: None, vendor: None };
            let disk = (size != word)
                .then(|| Disk { source: Some(source.into()), ..Disk::default() }.into());
            declared.push(Resource { disk, ..plain(&format!("disk:{size}")).remove(0) });
        }
        world.add_agent("", declared);
    }
    world
}

fn rig(agents: &[&str]) -> Rig {
    let mut rig = Rig::new();
    rig.world = cluster(level::REAL_DISKS, agents);
    rig
}

fn free(root: Option<&str>, megabytes: u64) -> DiskSpace {
    DiskSpace {
        root: root.map(str::to_owned),
        free_bytes: Some(megabytes << 20),
        ..DiskSpace::default()
    }
}

fn faulty(root: Option<&str>, fault: DiskFault) -> DiskSpace {
    DiskSpace { fault: Some(fault), ..free(root, 1 << 20) }
}

fn volumes(sizes: &[u32]) -> String {
    let items = sizes
        .iter()
        .enumerate()
        .map(|(at, size)| format!("{{id: v{at}, role: data, size: {size}MiB}}"));
    format!("volumes: [{}]", Vec::from_iter(items).join(", "))
}

impl World {
    fn report(&mut self, number: u32, disk: DiskSpace) {
        self.disks.entry(agent(number)).or_default().0.push(disk);
    }

    /// Lists the agent and the root of each volume outside the trash, in the order of the ids.
    fn places(&self) -> String {
        let all = self.state.agents().flat_map(|agent| {
            let live = agent.total.volumes().filter(|it| !agent.is_trashed(it));
            live.map(|it| {
                (
                    it.volume_id(),
                    format!("{}{}", &agent.id.as_str()[2..], root_of(it).unwrap_or("")),
                )
            })
        });
        Vec::from_iter(BTreeSet::from_iter(all).into_iter().map(|it| it.1)).join(" ")
    }
}

#[test]
fn a_file_prefers_safe_disks_and_warns_if_there_is_none() {
    use DiskFault::{FailedCreate, Full, ReadOnly};
    let promised = DiskSpace { promised_bytes: 450 << 20, ..free(None, 500) };
    for (disk, warning) in [
        (free(None, 10), "is too full: it lacks 90MiB"),
        (promised, "will lack 50MiB once its volumes are full"),
        (faulty(None, Full), "is full"),
        (faulty(None, ReadOnly), "is read-only"),
        (faulty(None, FailedCreate), "has failed its last CREATE"),
    ] {
        let mut rig = rig(&["600", "400"]);
        rig.world.report(0, disk);
        rig.check(&volumes(&[100]), "Created c-S1");
        let warning = format!("is placed on agent c-S0, whose disk {warning}");
        rig.check("volumes: [{id: w, role: data, size: 100MiB, agent: S0}]", &warning);
        rig.world.apply(CommandKind::Deactivate { agent_id: agent(1) });
        rig.check(&volumes(&[100, 100]), &warning);
    }
}

#[test]
fn a_file_takes_the_best_disks_of_all_agents() {
    let read_only = |root| faulty(Some(root), DiskFault::ReadOnly);
    for (agents, disk, sizes, expected) in [
        // The largest item goes first, and the smallest MOUNT disk of any agent is taken.
        (&["1000", "700"][..], None, &[200, 900][..], "S1 S0"),
        (&["m200", "m100 m100"], None, &[100], "S1/0"),
        (&["m200 m200", "m100 m100"], None, &[100, 100, 200, 200], "S1/0 S1/1 S0/0 S0/1"),
        (&["m100", "m200 m150"], Some(read_only("/0")), &[100], "S1/1"),
        (&["p500 p200", "100"], Some(read_only("/0")), &[100], "S0/1"),
        // The file's own volumes use up the free space.
        (&["1000", "400"], Some(free(None, 250)), &[100, 100, 100], "S0 S0 S1"),
        // A full work directory refuses volumes on the other disks too.
        (&["p500", "400"], Some(faulty(None, DiskFault::Full)), &[100], "S1"),
        // One file fits only in its written order, and one only without the report.
        (&["600", "500"], None, &[300, 500, 300], "S0 S1 S0"),
        (&["700", "600"], Some(free(None, 0)), &[400, 300, 300, 300], "S0 S1 S0 S1"),
    ] {
        let mut rig = rig(agents);
        disk.into_iter().for_each(|it| rig.world.report(0, it));
        rig.check(&volumes(sizes), "Created");
        assert_eq!(rig.world.places(), expected, "{agents:?} {sizes:?}");
    }
}

/// Predicts whether sizes fit in their order, each on the agent with the most unreserved disk.
fn fits_in_order(mut free: [u32; 3], sizes: &[u32]) -> bool {
    sizes.iter().all(|size| {
        free.sort_unstable();
        free[2].checked_sub(*size).inspect(|rest| free[2] = *rest).is_some()
    })
}

#[test]
fn no_report_and_no_sorting_makes_a_file_fail() {
    let (mut seed, mut accepted) = (1_u64, 0);
    let mut random = |limit: u32| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        u32::try_from(seed >> 33).unwrap() % limit
    };
    for _ in 0..150 {
        let capacities = [(); 3].map(|()| 4 + random(6));
        let sizes = [(); 6].map(|()| 1 + random(5));
        let agents = capacities.map(|it| it.to_string());
        let (mut rig, file) = (rig(&agents.each_ref().map(String::as_str)), volumes(&sizes));
        let fits = rig.plan(&file).is_ok();
        assert!(fits || !fits_in_order(capacities, &sizes), "{capacities:?} {sizes:?}");
        (0..3).for_each(|number| rig.world.report(number, free(None, random(10).into())));
        assert!(!fits || rig.plan(&file).is_ok(), "{capacities:?} {sizes:?} {:?}", rig.world.disks);
        accepted += u32::from(fits);
    }
    assert!((30..140).contains(&accepted), "{accepted} files fit, so few are near the limit");
}

#[test]
fn a_failed_create_leaves_only_what_existed_before() {
    let reservation = |ids: &[&str]| {
        let volumes =
            Vec::from_iter(ids.iter().map(|id| format!("{{id: {id}, size: 8MiB}}"))).join(", ");
        format!(
            "reservations: [{{name: r, role: data, resources: {{cpus: 1}}, volumes: [{volumes}]}}]"
        )
    };
    let unnamed =
        |ids: &[&str]| reservation(ids).replace("name: r", "principal: p, labels: {k: v}");
    for (level, before, file, left, places) in [
        (level::REAL_DISKS, None, unnamed(&["a", "b"]), "", "S1 S1"),
        (level::REAL_DISKS, Some(unnamed(&[])), unnamed(&["a"]), "data/cpus:1", "S0"),
        (level::REAL_DISKS, None, volumes(&[8]), "", "S1"),
        (level::REAL_DISKS, None, reservation(&["a", "b"]), "", "S1 S1"),
        (level::REAL_DISKS, Some(reservation(&[])), reservation(&["a"]), "data/cpus:1", "S0"),
        (
            level::REAL_DISKS,
            Some(reservation(&["a"])),
            reservation(&["a", "b"]),
            "data/a:8 data/cpus:1",
            "S0 S0",
        ),
        // Until the upgrade is finished, the next plan releases the disk.
        (level::REAL_DISKS - 1, None, volumes(&[8]), "data/disk:8", "S1"),
    ] {
        let mut rig = Rig::new();
        rig.world = cluster(level, &["600", "400"]);
        before.iter().for_each(|it| rig.check(it, "Created c-S0"));
        rig.world.obey();
        rig.check(&file, "Created c-S0");
        rig.world.fails_creates.insert(agent(0));
        rig.world.obey();
        assert_eq!(rig.world.reserved(0), left, "{file}");
        rig.world.report(0, faulty(None, DiskFault::FailedCreate));
        rig.check(&file, "Created");
        assert_eq!(rig.world.places(), places, "{file}");
        assert_eq!(rig.world.reserved(0).is_empty(), before.is_none(), "{file}");
    }
}

#[test]
fn failed_creates_release_no_older_disk_of_their_reservation() {
    let file = |volumes: &str| {
        let item = "role: data, principal: p, labels: {k: v}, resources: {disk: 4MiB}";
        format!("reservations: [{{{item}, volumes: [{volumes}]}}]")
    };
    let mut rig = rig(&["600"]);
    rig.check(&file(""), "Created");
    rig.world.obey();
    rig.check(&file("{id: a, size: 8MiB}, {id: b, size: 8MiB}"), "Created");
    rig.world.fails_creates.insert(agent(0));
    rig.world.obey();
    assert_eq!(rig.world.reserved(0), "data/disk:4");
}

#[test]
fn an_instance_reports_the_failure_of_its_create() {
    let reasons = [(level::REAL_DISKS, "no space left"), (level::REAL_DISKS - 1, "no such volume")];
    for (level, expected) in reasons {
        let mut world = cluster(level, &["600"]);
        world.fails_creates.insert(agent(0));
        world.deploy(&json!({"instances": 1}));
        assert_eq!(world.each("last_exit")[0]["message"], expected);
    }
}

#[test]
fn a_move_back_keeps_an_old_copy_on_a_read_only_disk_unless_another_disk_fits() {
    for (disks, fault, is_refused) in [
        ("p600", DiskFault::ReadOnly, true),
        ("p64", DiskFault::ReadOnly, true),
        ("p600 p100", DiskFault::ReadOnly, false),
        ("p600", DiskFault::Full, false),
    ] {
        let mut world = cluster(level::REAL_DISKS, &[disks]);
        world.deploy(&json!({"instances": 1}));
        let held = world.state.agent(&agent(0)).unwrap().total.volumes().next().unwrap().clone();
        world.add_agent("", plain("cpus:4;mem:1024;ports:[100-199];disk:600"));
        world.begin_move(1);
        // The warning of a running move is about these copies.
        let (job, target) = (world.state.moves().next().unwrap(), world.state.agent(&agent(1)));
        assert_eq!(target.unwrap().volumes_of_job(job.id).len(), 1);
        world.complete_move();
        world.report(0, faulty(root_of(&held), fault));
        let planner = Planner {
            state: &world.state,
            scheme: &|_| Some(Scheme::Http),
            features: &|_| None,
            disks: &|it| world.disks_of(it),
        };
        let checked = planner.check_move_back(&move_to(&world, 0));
        assert_eq!(checked.is_err(), is_refused, "{disks} {fault:?}: {checked:?}");
    }
}

#[test]
fn an_instance_takes_the_best_disk_of_all_agents() {
    let read_only = faulty(Some("/0"), DiskFault::ReadOnly);
    for (agents, disk, instances, expected) in [
        (["600", "400"], free(None, 10), 2, "S1 S1"),
        (["600", "400"], free(None, 100), 3, "S0 S1 S1"),
        (["600", "64"], free(None, 10), 2, "S1 S0"),
        (["p600 p100", "400"], read_only, 2, "S0/1 S1"),
        (["m200", "m100"], free(None, 1), 1, "S1/0"),
    ] {
        let mut world = cluster(level::REAL_DISKS, &agents);
        world.report(0, disk);
        world.deploy(&json!({"instances": instances}));
        assert_eq!(world.places(), expected, "{agents:?}");
    }
}

#[test]
fn an_instance_waits_briefly_for_the_offer_of_a_safe_disk() {
    for (is_offered_later, expected) in [(true, "S1"), (false, "S0")] {
        let mut world = cluster(level::REAL_DISKS, &["600", "400"]);
        world.report(0, free(None, 10));
        world.unoffered.insert(agent(1));
        world.define(&json!({"instances": 1}), false).unwrap();
        world.run_passes(3);
        assert_eq!(world.places(), "");
        world.unoffered.retain(|_| !is_offered_later);
        world.settle();
        assert_eq!(world.places(), expected);
    }
}

#[test]
fn a_service_is_warned_only_if_no_agent_has_a_safe_disk() {
    let mut world = cluster(level::REAL_DISKS, &["600", "400"]);
    world.define(&json!({}), false).unwrap();
    world.report(0, faulty(None, DiskFault::Full));
    assert_eq!(world.read(|context, _| disk_warning(context)), None);
    world.report(1, free(None, 60));
    let expected = "warning: at best, db-0 goes to an agent whose disk is too full: it lacks 4MiB";
    assert_eq!(world.read(|context, _| disk_warning(context)).unwrap(), expected);
}

#[test]
fn an_instance_leaves_an_agent_that_cannot_create_its_first_volume() {
    let mut world = cluster(level::REAL_DISKS, &["600", "400"]);
    // It waits for another service, so it gets its volume without a launch.
    world.define(&json!({"instances": 1, "after": ["absent"]}), false).unwrap();
    world.plan().accepts.into_iter().for_each(|call| world.accept(call));
    assert_eq!(world.places(), "S0");
    world.fails_creates.insert(agent(0));
    world.obey();
    world.report(0, faulty(None, DiskFault::FailedCreate));
    world.settle();
    assert_eq!((world.places(), world.reserved(0)), ("S1".to_owned(), String::new()));
}

#[test]
fn an_instance_with_a_volume_stays_on_a_faulty_disk() {
    let mut world = cluster(level::REAL_DISKS, &["600", "400"]);
    world.deploy(&json!({"instances": 1}));
    world.fails_creates.insert(agent(0));
    world.report(0, faulty(None, DiskFault::ReadOnly));
    let volume = |name| json!({"name": name, "size": "64MiB"});
    world.deploy(&json!({"instances": 1, "volumes": [volume("data"), volume("more")]}));
    assert!(world.reserved(0).contains("data/cpus:1 data/db-0-data:64"), "{}", world.reserved(0));
    assert_eq!(world.reserved(1), "");
}

#[test]
fn a_move_and_a_recovery_take_the_best_disk_of_all_agents() {
    let read_only = |root| faulty(Some(root), DiskFault::ReadOnly);
    for (agents, disk, expected) in [
        (["64", "600", "400"], free(None, 10), "S2"),
        (["64", "600", "32"], free(None, 10), "S1"),
        (["64", "p600 p100", "32"], read_only("/0"), "S1/1"),
        (["m64", "m200", "m100"], free(None, 1), "S2/0"),
    ] {
        let deployed = || {
            let mut world = cluster(level::REAL_DISKS, &agents);
            world.set_secret("data", "key", "value").unwrap();
            world.deploy(&policy(&json!({})));
            world.back_up();
            world.report(1, disk.clone());
            world
        };
        let mut world = deployed();
        let (subject, source) = world.state.locate_instance("db-0").unwrap();
        let disks = |it: &_| world.disks_of(it);
        let planner = Planner {
            state: &world.state,
            scheme: &|_| Some(Scheme::Http),
            features: &|_| None,
            disks: &disks,
        };
        let copy = CopyOptions {
            bytes_per_second: None,
            grace: Duration::from_secs(3_600),
            moves_reservations: false,
        };
        let request = planner.evacuate(&source, subject, copy, None, &[]).unwrap();
        world.apply(CommandKind::Move(MoveCommand::Start(Box::new(request))));
        assert_eq!(world.places(), format!("{} {expected}", deployed().places()), "{agents:?}");
        assert!(world.state.moves().all(|it| it.request.target_disks.is_empty()));

        let mut world = deployed();
        world.disconnected.insert(agent(0));
        world.start_job(RECOVER).unwrap();
        assert!(world.places().ends_with(expected), "{agents:?}: {}", world.places());
    }
}

#[test]
fn a_report_gives_each_disk_its_space_and_fault() {
    let mut rig = rig(&["1000 p1000 m1000"]);
    rig.check(&volumes(&[100, 100, 100]), "Created");
    let agent = rig.world.state.agent(&agent(0)).unwrap();
    let disk = |path: &str, used_percent, free: Option<u64>, is_read_only| DiskCondition {
        path: path.to_owned(),
        used_percent: Some(used_percent),
        free_bytes: free.map(|it| it << 20),
        is_read_only,
    };
    let usage = |id: &str, enforcement| {
        let usage = VolumeUsage { bytes: 30 << 20, enforcement, ..VolumeUsage::default() };
        ((Role::parse("data").unwrap(), id.parse().unwrap()), usage)
    };
    let disks = vec![
        disk("/work", 99, Some(7), false),
        disk("/1", 95, None, false),
        disk("/2", 5, Some(900), true),
    ];
    let report = Measurements {
        volumes: [usage("v0", Enforcement::None), usage("v1", Enforcement::Image)].into(),
        host: Some(HostCondition { disks, ..HostCondition::default() }),
        ..Measurements::default()
    };
    let mut found = Disks::of(agent, Some(&report)).0;
    found.sort_by(|left, right| left.root.cmp(&right.root));
    let expected = [
        DiskSpace { promised_bytes: 170 << 20, ..free(None, 7) },
        DiskSpace { free_bytes: None, ..faulty(Some("/1"), DiskFault::Full) },
        DiskSpace { fault: Some(DiskFault::ReadOnly), ..free(Some("/2"), 1_100) },
    ];
    assert_eq!(found, expected);
    assert!(Disks::of(agent, None).at_risk(u64::MAX).is_empty());
}
