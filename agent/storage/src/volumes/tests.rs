//! Tests creating, destroying and verifying directories on a real file system.

use std::fs;
use std::sync::Arc;

use agent_core::event::CreateSource::Ordered;
use resources::format::parse;
use resources::resource::{Disk, Labels, Persistence, Reservation, ReservationKind, VolumeMode};
use resources::resource::{DiskSource, VolumeMount};
use resources::types::id::Principal;
use resources::types::role::Role;

use super::*;

/// A volume `v1` of role `eng/web` on the given disk.
fn volume(source: Option<(DiskSourceKind, &Path)>) -> Resource {
    let disk = parse::resources_text("disk:64", &Role::star()).unwrap();
    let mut volume = disk.iter().next().unwrap().clone().push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("eng/web").unwrap(),
        principal: Some(Principal::new("ops")),
        labels: Labels::default(),
    });
    let source = source.map(|(kind, root)| DiskSource {
        kind,
        root: Some(root.to_str().unwrap().to_owned()),
        id: None,
        metadata: Labels::default(),
        profile: None,
        vendor: None,
    });
    let disk = Disk {
        source: source.map(Box::new),
        persistence: Some(Persistence { id: "v1".parse().unwrap(), principal: None }),
        volume: Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw }),
    };
    volume.disk = Some(disk.into());
    volume
}

/// The checkpoint id of the agent under test.
const OWNER: &str = "k1";

struct VolumeFixture {
    folder: tempfile::TempDir,
    volumes: Volumes,
}

/// Returns the volume manager of an agent that declares the disks of these volumes.
fn volumes_of(owner: &str, work_dir: &Path, declared: &[&Resource]) -> Volumes {
    let owner = CheckpointId::parse(owner).unwrap();
    Volumes::new(work_dir, &owner, declared.iter().copied(), |_| false)
}

impl VolumeFixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let volumes = volumes_of(OWNER, folder.path(), &[]);
        Self { folder, volumes }
    }
    fn declare(&mut self, volume: &Resource) {
        self.volumes = volumes_of(OWNER, self.folder.path(), &[volume]);
    }
    fn directory(&self) -> PathBuf {
        self.folder.path().join("volumes/roles/eng web/v1")
    }
    fn create(&self, volume: &Resource) -> VolumeRecord {
        let marker = self
            .volumes
            .create(Seq(1), std::slice::from_ref(volume), &BTreeMap::new(), Ordered)
            .unwrap()[0];
        VolumeRecord { create_seq: Seq(1), marker, uid: None }
    }
    fn destroy(&self, seq: u64, volume: &Resource, record: Option<VolumeRecord>) {
        self.volumes.destroy(Seq(seq), &[(volume.clone(), record)]).unwrap();
    }
    fn trash(&self) -> Vec<String> {
        let own = self.folder.path().join(TRASH).join(OWNER);
        let entries = fs::read_dir(own).into_iter().flatten();
        let mut names: Vec<_> =
            entries.map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

#[test]
fn create_destroy_and_empty_trash() {
    let fixture = VolumeFixture::new();
    let volume = volume(None);
    let record = fixture.create(&volume);
    assert_eq!(fixture.volumes.verify(&volume, &record), Ok(()));
    fs::write(fixture.directory().join("marker"), "x").unwrap();

    fixture.destroy(2, &volume, Some(record));
    assert!(!fixture.directory().exists());
    let reason = fixture.volumes.verify(&volume, &record).unwrap_err();
    assert!(reason.ends_with("eng web/v1: missing"), "{reason}");
    assert_eq!(fixture.trash(), ["2-0"]);

    fixture.volumes.empty_trash(Seq(1));
    assert_eq!(fixture.trash(), ["2-0"], "a later order's trash stays");
    fixture.volumes.empty_trash(Seq(2));
    assert!(fixture.trash().is_empty());
}

#[test]
fn directory_on_a_path_disk() {
    let mut fixture = VolumeFixture::new();
    let root = tempfile::tempdir().unwrap();
    let volume = volume(Some((DiskSourceKind::Path, root.path())));
    fixture.declare(&volume);
    let record = fixture.create(&volume);
    let directory = root.path().join("volumes/roles/eng web/v1");
    assert!(directory.is_dir());
    fixture.destroy(2, &volume, Some(record));
    assert!(!directory.exists());
    assert!(root.path().join(".trash/k1/2-0").is_dir());
    volumes_of(OWNER, fixture.folder.path(), &[&volume]).empty_trash(Seq(2));
    assert!(!root.path().join(".trash/k1/2-0").exists());
}

#[test]
fn agents_that_share_a_root_empty_their_own_trash() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let root = tempfile::tempdir().unwrap();
    let volume = volume(Some((DiskSourceKind::Path, root.path())));
    let agents = [("k1", &one), ("k2", &two)];
    let agents = agents.map(|(name, work_dir)| volumes_of(name, work_dir.path(), &[&volume]));
    for agent in &agents {
        let marker = agent
            .create(Seq(1), std::slice::from_ref(&volume), &BTreeMap::new(), Ordered)
            .unwrap()[0];
        let record = VolumeRecord { create_seq: Seq(1), marker, uid: None };
        agent.destroy(Seq(2), &[(volume.clone(), Some(record))]).unwrap();
    }
    let is_kept = |name: &str| root.path().join(TRASH).join(name).join("2-0").is_dir();
    assert!(is_kept("k1") && is_kept("k2"), "one number, two agents");
    agents[1].empty_trash(Seq(9));
    assert!(is_kept("k1") && !is_kept("k2"));
    agents[0].empty_trash(Seq(9));
    assert!(!is_kept("k1"));
}

#[test]
fn create_keeps_what_an_operator_put_into_its_directory() {
    let fixture = VolumeFixture::new();
    fs::create_dir_all(fixture.directory()).unwrap();
    fs::write(fixture.directory().join("old"), "x").unwrap();
    fixture.create(&volume(None));
    assert_eq!(fs::read_to_string(fixture.directory().join("old")).unwrap(), "x");
}

#[test]
fn failed_create_is_rolled_back() {
    let fixture = VolumeFixture::new();
    let good = volume(None);
    let mut bad = volume(None);
    let disk = Arc::make_mut(bad.disk.as_mut().unwrap());
    disk.persistence.as_mut().unwrap().id = "v2".parse().unwrap();
    let parent = fixture.directory().parent().unwrap().to_owned();
    fs::create_dir_all(&parent).unwrap();
    fs::write(parent.join("v2"), "a file").unwrap();
    let reason =
        fixture.volumes.create(Seq(1), &[good, bad], &BTreeMap::new(), Ordered).unwrap_err();
    assert!(reason.contains("v2"), "{reason}");
    assert!(!fixture.directory().exists(), "the first one is taken back");
}

#[test]
fn destroy_runs_again_after_the_move() {
    let fixture = VolumeFixture::new();
    let volume = volume(None);
    let record = fixture.create(&volume);
    fixture.destroy(2, &volume, Some(record));
    // Order 3 of the same batch recreates the directory. The process then crashes, and order 2 is
    // replayed.
    fixture
        .volumes
        .create(Seq(3), std::slice::from_ref(&volume), &BTreeMap::new(), Ordered)
        .unwrap();
    fs::write(fixture.directory().join("new"), "x").unwrap();
    fixture.destroy(2, &volume, Some(record));
    assert!(fixture.directory().join("new").exists(), "the new volume is not the old one");
}

#[test]
fn destroy_leaves_a_foreign_directory_alone() {
    let fixture = VolumeFixture::new();
    let volume = volume(None);
    let record = fixture.create(&volume);
    fs::rename(fixture.directory(), fixture.folder.path().join("elsewhere")).unwrap();
    fs::create_dir(fixture.directory()).unwrap();
    fs::write(fixture.directory().join("precious"), "x").unwrap();
    let reason = fixture.volumes.verify(&volume, &record).unwrap_err();
    assert!(reason.ends_with("another directory than the one made"), "{reason}");
    fixture.destroy(2, &volume, Some(record));
    fixture.destroy(3, &volume, None);
    assert!(fixture.directory().join("precious").exists());
}

#[test]
fn links_are_not_followed() {
    let fixture = VolumeFixture::new();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("precious"), "x").unwrap();
    fs::create_dir_all(fixture.directory().parent().unwrap()).unwrap();
    std::os::unix::fs::symlink(outside.path(), fixture.directory()).unwrap();
    let volume = volume(None);
    assert!(
        fixture
            .volumes
            .create(Seq(1), std::slice::from_ref(&volume), &BTreeMap::new(), Ordered)
            .is_err()
    );
    let marker = marker_of(&open_root(outside.path()).unwrap()).unwrap();
    fixture.destroy(2, &volume, Some(VolumeRecord { create_seq: Seq(1), marker, uid: None }));
    assert!(outside.path().join("precious").exists());
}

/// A plain directory substitutes for the MOUNT disk, because mounting needs privileges.
#[test]
fn mount_is_emptied_in_place() {
    let mut fixture = VolumeFixture::new();
    let root = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("precious"), "x").unwrap();
    let volume = volume(Some((DiskSourceKind::Mount, root.path())));
    fixture.declare(&volume);
    fs::write(root.path().join("old"), "x").unwrap();
    let record = fixture.create(&volume);
    assert!(root.path().join("old").exists(), "never wiped at CREATE");

    fs::create_dir_all(root.path().join("a/b")).unwrap();
    fs::write(root.path().join("a/b/file"), "x").unwrap();
    std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
    fixture.destroy(2, &volume, Some(record));
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    assert!(outside.path().join("precious").exists());
    fixture.destroy(2, &volume, Some(record));

    fs::write(root.path().join("precious"), "x").unwrap();
    let other = Marker { inode: record.marker.inode + 1, ..record.marker };
    fixture.destroy(3, &volume, Some(VolumeRecord { marker: other, ..record }));
    assert!(root.path().join("precious").exists(), "another file system is mounted there");
}
