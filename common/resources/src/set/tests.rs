//! Tests of volume mounts, lookups, digests and memory sharing, which the property tests omit.

use std::sync::Arc;

use super::*;
use crate::operation::Operation;
use crate::resource::value::{Scalar, Value};
use crate::resource::{Disk, Persistence, Reservation, ReservationKind, VolumeMode, VolumeMount};
use crate::types::id::Principal;

fn volume(role: &str, id: &str, path: &str) -> Resource {
    let mut volume = Resource::plain("disk", Value::Scalar(Scalar::from_milli(10_000)));
    volume.reservations.push(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse(role).unwrap(),
        principal: None,
        labels: Vec::new().into(),
    });
    let disk = Disk {
        source: None,
        persistence: Some(Persistence {
            id: VolumeId::parse(id).unwrap(),
            principal: Some(Principal::new(path)),
        }),
        volume: Some(VolumeMount { container_path: path.to_owned(), mode: VolumeMode::Rw }),
    };
    volume.disk = Some(disk.into());
    volume
}

#[test]
fn overlap_keeps_only_the_touched_numbers_and_items() {
    let parse = |text| crate::format::parse::resources_text(text, &Role::star()).unwrap();
    let used = parse("cpus:3;mem:9;ports:[1-10,20-30];ids:[1-2];disks:{a,b,c}");
    let touched = parse("cpus:1;gpus:1;ports:[8-21];ids:[5-6];disks:{c,d}");
    let overlap = used.overlap(&touched.iter().cloned().collect::<Vec<_>>());
    assert_eq!(overlap, parse("cpus:3;ports:[8-10,20-21];disks:{c}"));
}

#[test]
fn volumes_of_one_reservation_share_its_stack() {
    let volumes = ["v1", "v2"].map(|id| volume("ads", id, "data"));
    let mut created = Resources::from_iter(volumes.iter().map(Resource::to_plain_disk));
    for volume in &volumes {
        created.apply(&Operation::Create { volumes: vec![volume.clone()] }).unwrap();
    }
    let decoded = Resources::from(volumes.map(|it| (it, 1)).to_vec());
    for set in [created, decoded] {
        let stacks = Vec::from_iter(set.iter().map(|it| it.reservations.as_ptr()));
        assert_eq!(stacks, [stacks[0]; 2]);
    }
}

#[test]
fn the_first_mount_and_creator_stay() {
    let mut set = Resources::new();
    let first = Resource { shared: true, ..volume("ads", "v1", "first") };
    set.add(&first);
    set.add(&Resource { shared: true, ..volume("ads", "v1", "second") });
    assert_eq!(set.entries().collect::<Vec<_>>(), [(&first, 2)]);
    set.subtract(&Resource { shared: true, ..volume("ads", "v1", "third") });
    assert_eq!(set.entries().collect::<Vec<_>>(), [(&first, 1)]);
}

#[test]
fn volumes_are_found_by_role_and_id() {
    let names = [("ads", "v1"), ("ads", "v2"), ("web", "v1"), ("ads/eu", "v1")];
    let set: Resources = names.iter().map(|(role, id)| volume(role, id, "data")).collect();
    let find = |role: &str, id: &str| {
        set.find_volume(&Role::parse(role).unwrap(), &VolumeId::parse(id).unwrap())
    };
    for (role, id) in names {
        assert_eq!(find(role, id), Some(&volume(role, id, "data")));
    }
    for (role, id) in [("ads", "v"), ("ads", "v3"), ("web", "v2"), ("a", "v1"), ("zoo", "v1")] {
        assert_eq!(find(role, id), None);
    }
}

#[test]
fn digests_distinguish_sets() {
    let changed = |change: fn(&mut Disk)| {
        let mut volume = volume("ads", "v1", "a");
        change(Arc::make_mut(volume.disk.as_mut().unwrap()));
        vec![volume]
    };
    let cpus = |milli| Resource::plain("cpus", Value::Scalar(Scalar::from_milli(milli)));
    let sets = [
        vec![],
        vec![cpus(1)],
        vec![cpus(2)],
        vec![volume("ads", "v1", "a")],
        vec![volume("ads", "v1", "a"); 2],
        vec![volume("ads", "v2", "a")],
        changed(|disk| disk.volume.as_mut().unwrap().container_path = "b".to_owned()),
        changed(|disk| disk.volume.as_mut().unwrap().mode = VolumeMode::Ro),
        changed(|disk| disk.persistence.as_mut().unwrap().principal = Some(Principal::new("x"))),
    ];
    let sets = sets.map(Resources::from_iter);
    for (one, set) in sets.iter().enumerate() {
        for (another, other) in sets.iter().enumerate() {
            for digest in [other.digest(), other.quick_digest()] {
                assert_eq!(set.has_digest(digest), one == another, "{set}, {other}");
            }
        }
    }
}

#[test]
fn digests_never_change() {
    // The FNV-1a and XXH64 hashes of empty input.
    assert_eq!(Resources::new().digest(), 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d);
    assert_eq!(Resources::new().quick_digest(), 0xef46_db37_51d8_e999);
    let set = Resources::from_iter([volume("ads", "v1", "a")]);
    assert_eq!(set.quick_digest(), 0xffa2_5407_7d86_2654);
}

#[test]
fn only_large_sets_report_the_quick_digest() {
    let volumes = |count| -> Resources {
        (0..count).map(|number| volume("ads", &format!("{number:0200}"), "a")).collect()
    };
    assert_eq!(volumes(1_000).reported_digest(), volumes(1_000).digest());
    assert_eq!(volumes(1_200).reported_digest(), volumes(1_200).quick_digest());
}

#[test]
fn sharing_changes_nothing_but_the_memory() {
    let set = |all: [(&str, &str); 3]| -> Resources {
        all.iter().map(|(id, path)| volume("ads", id, path)).collect()
    };
    let own = set([("v1", "a"), ("v2", "a"), ("v3", "a")]);
    let other = set([("v1", "a"), ("v2", "b"), ("v4", "a")]);
    let shared = own.shared_with(&other);
    assert!(shared.entries().eq(own.entries()));
    assert!(std::ptr::eq(shared.iter().next().unwrap(), other.iter().next().unwrap()));
}

#[test]
fn equal_entries_of_two_sets_are_kept_once() {
    let [a, b, c] = ["a", "b", "c"].map(|id| volume("ads", id, "data"));
    let other = Resources::from_iter([a.clone(), volume("ads", "b", "elsewhere")]);
    let mut own = Resources::from_iter([&a, &b, &c]);
    own.share_entries(&other);
    assert!(own.iter().eq([&a, &b, &c]));
    assert!(std::ptr::eq(own.counterpart(&a).unwrap(), other.counterpart(&a).unwrap()));
}
