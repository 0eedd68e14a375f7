//! Probes, checks, origins and passwords.

use agent_protocol::backup::{Capture, Health, Origin, Probe, Snapshot, WorkKind, WorkStatus};

use super::Rig;
use super::repositories::{forget, scan};
use crate::backup::bucket::move_to_region;
use crate::tests::harness::DiskKind;

fn probe(snapshots: &[&Snapshot]) -> WorkKind {
    let snapshots = snapshots.iter().map(|it| it.id[..12].to_owned()).collect();
    WorkKind::Probe(Probe { snapshots, known: [("own".to_owned(), u64::MAX)].into(), writes: true })
}

fn back_up_as(rig: &Rig, origin: Option<Origin>, token: &str) -> Snapshot {
    let WorkKind::Backup(capture) = rig.capture(60_000) else { unreachable!() };
    let capture = Capture { origin: origin.clone(), token: token.to_owned(), ..capture };
    let WorkStatus::Stored(snapshot) = rig.run(WorkKind::Backup(capture)) else { panic!() };
    Snapshot { origin, ..snapshot }
}

fn origin(cluster: &str, generation: u64) -> Option<Origin> {
    let (parents, definition) = ([("earlier".to_owned(), 3)].into(), "ab".to_owned());
    Some(Origin {
        cluster: cluster.into(),
        generation,
        parents,
        health: Health::Healthy,
        definition,
        round: Some(agent_protocol::backup::Round { id: 4, started_at_ms: 2, instances: 3 }),
    })
}

#[test]
#[ignore = "system: needs restic"]
fn snapshots_are_ordered_by_the_leader_and_probed_for_strangers() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    let (newer, older) =
        (back_up_as(&rig, origin("own", 9), "1"), back_up_as(&rig, origin("own", 5), "2"));
    let released = back_up_as(&rig, None, "3-7000000");
    let released =
        Snapshot { origin: Some(Origin { generation: 7, ..Origin::default() }), ..released };
    assert_eq!(scan(&mut rig)[0].snapshots, [older.clone(), released, newer.clone()]);
    assert_eq!(rig.run(probe(&[&older, &newer])), WorkStatus::Done);
    rig.fails(probe(&[]), "another cluster");

    rig.shell(&format!("rm $RESTIC_REPOSITORY/snapshots/{}", older.id));
    rig.fails(probe(&[&older, &newer]), "lacks 1 of the listed backups");
    back_up_as(&rig, origin("staging", 1), "4");
    rig.fails(probe(&[&newer]), "another cluster");
    rig.shell("rm $RESTIC_REPOSITORY/snapshots/*");
    rig.fails(probe(&[&newer]), "lacks 1 of the listed backups");
    rig.shell("rm -r $RESTIC_REPOSITORY/*");
    rig.fails(probe(&[&newer]), "earlier backups is missing");
    rig.shell("rm -r $WORK/target/db");
    rig.fails(probe(&[&newer]), "earlier backups is missing");
    assert_eq!(rig.run(probe(&[])), WorkStatus::Done);
    assert_eq!(rig.shell("ls -A $WORK/target"), "");
}

#[test]
#[ignore = "system: needs restic"]
fn a_missing_pack_and_a_refused_delete_are_found() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.shell("head -c 200K /dev/urandom >data/table");
    let snapshot = rig.back_up();
    let check =
        || WorkKind::Verify { snapshot: snapshot.id.clone(), only_structure: true, scans: true };
    assert_eq!(rig.run(check()), WorkStatus::Done);
    rig.before_restic("[ $1 != forget ] || exit 0");
    rig.fails(forget(&snapshot), "refuses deletes");
    assert!(!rig.reports.recv().unwrap().found_damage);
    rig.shell("find $RESTIC_REPOSITORY/data -type f -size +100k -delete");
    for work in [check(), super::restore(&snapshot)] {
        rig.fails(work, "");
        assert!(rig.reports.recv().unwrap().found_damage);
    }
}

#[test]
#[ignore = "system: needs restic"]
fn a_changed_password_opens_the_repository_from_its_file() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    let snapshot = rig.back_up();
    test_support::restic::seed(&rig.path("target/db/db-0.7"));
    for _ in 0..2 {
        let (repositories, new_password) = (vec![rig.repository.clone()], "spaced".to_owned());
        assert_eq!(rig.run(WorkKind::Rekey { repositories, new_password }), WorkStatus::Done);
    }
    rig.fails(rig.capture(0), "wrong password");
    rig.repository.password = "spaced".to_owned();
    assert_eq!(
        scan(&mut rig)[0].snapshots,
        [snapshot],
        "the empty repository has the old password"
    );
    rig.shell(
        "printf '\u{feff}other \\n\\n' >$WORK/key; unset RESTIC_PASSWORD; \
         restic -p $WORK/key ls latest",
    );

    // This is how 0.3.0 passed the secret.
    rig.repository.path = "db/db-1".to_owned();
    rig.shell("RESTIC_PASSWORD='\u{feff}other \n' restic -r $WORK/target/db/db-1 init");
    rig.back_up();
}

#[test]
#[ignore = "system: needs restic"]
fn a_power_failure_in_a_first_backup_has_no_lasting_effect() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.shell("mv $RESTIC_REPOSITORY/config $WORK/config");
    rig.fails(rig.capture(60_000), "starts a new repository");
    assert!(rig.reports.recv().unwrap().found_damage);

    rig.shell("mv $WORK/config $RESTIC_REPOSITORY/config");
    rig.back_up();
    rig.shell("truncate -s 0 $WORK/restic-cache/*/version");
    rig.back_up();
    assert_eq!(rig.shell("find $WORK/restic-cache -name version -empty"), "");
}

#[test]
fn only_a_host_of_amazon_follows_the_region() {
    for (url, region, host) in [
        ("https://s3.amazonaws.com/b", "eu-west-1", "s3.eu-west-1.amazonaws.com"),
        ("https://s3.amazonaws.com/b", "example.com/", "s3.amazonaws.com"),
        ("https://s3.example.com/b", "eu-west-1", "s3.example.com"),
    ] {
        let mut url = url.parse().unwrap();
        move_to_region(&mut url, region);
        assert_eq!(url.host_str(), Some(host));
    }
}
