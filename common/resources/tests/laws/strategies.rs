//! Generators for the property tests: small sets whose resources often merge, and operations that
//! usually apply to them.

use std::sync::Arc;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;
use resources::operation::Operation;
use resources::resource::value::{ItemSet, Range, Ranges, Scalar, Value};
use resources::resource::{
    Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence, Reservation, ReservationKind,
    Resource, VolumeMode, VolumeMount,
};
use resources::set::Resources;
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;

/// Failing seeds are kept beside this file, and committed.
pub(crate) fn config() -> ProptestConfig {
    let failure_persistence =
        Some(Box::new(FileFailurePersistence::WithSource("regressions")) as _);
    ProptestConfig { failure_persistence, ..ProptestConfig::default() }
}

pub(crate) fn scalar() -> impl Strategy<Value = Scalar> {
    (1_i64..50_000).prop_map(Scalar::from_milli)
}

pub(crate) fn ranges() -> impl Strategy<Value = Ranges> {
    let pair = (0_u64..60, 0_u64..8).prop_map(|(begin, more)| Range { begin, end: begin + more });
    vec(pair, 1..5).prop_map(Ranges::from_unsorted)
}

pub(crate) fn items() -> impl Strategy<Value = ItemSet> {
    btree_set("[a-e]", 1..4).prop_map(ItemSet::from)
}

pub(crate) fn labels() -> impl Strategy<Value = Labels> {
    let label = ("[xy]", proptest::option::of("[12]"));
    let label = label.prop_map(|(key, value): (String, Option<String>)| Label {
        key: key.into(),
        value: value.map(Into::into),
    });
    vec(label, 0..3).prop_map(Labels::from)
}

pub(crate) fn dynamic(role: &str, principal: Option<&str>, labels: Labels) -> Reservation {
    Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse(role).expect("a valid role"),
        principal: principal.map(Principal::new),
        labels,
    }
}

pub(crate) fn stack() -> impl Strategy<Value = Vec<Reservation>> {
    let kind = prop_oneof![Just(ReservationKind::Static), Just(ReservationKind::Dynamic)];
    let principal = prop_oneof![Just(None), Just(Some("ops"))];
    (kind, 0_usize..3, prop_oneof![Just("ads"), Just("web")], principal, labels()).prop_map(
        |(kind, height, role, principal, labels)| {
            let bottom = Reservation { kind, ..dynamic(role, principal, labels) };
            let above = dynamic(&format!("{role}/eu"), principal, Labels::default());
            [bottom, above].into_iter().take(height).collect()
        },
    )
}

pub(crate) fn source() -> impl Strategy<Value = Option<DiskSource>> {
    let source_of = |kind, root: Option<&str>| {
        Some(DiskSource {
            kind,
            root: root.map(str::to_owned),
            id: None,
            metadata: Labels::default(),
            profile: None,
            vendor: None,
        })
    };
    prop_oneof![
        Just(None),
        Just(source_of(DiskSourceKind::Path, Some("/p"))),
        Just(source_of(DiskSourceKind::Mount, Some("/m"))),
        Just(source_of(DiskSourceKind::Raw, None)),
    ]
}

pub(crate) fn volume_disk(source: Option<DiskSource>, id: &str) -> Disk {
    let principal = Some(Principal::new("ops"));
    Disk {
        source: source.map(Box::new),
        persistence: Some(Persistence { id: VolumeId::parse(id).expect("a valid id"), principal }),
        volume: Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw }),
    }
}

pub(crate) fn disk() -> impl Strategy<Value = Resource> {
    let volume = proptest::option::of((prop_oneof![Just("v1"), Just("v2")], any::<bool>()));
    (scalar(), stack(), source(), volume).prop_map(|(size, reservations, source, volume)| {
        let mut disk = Resource::plain("disk", Value::Scalar(size));
        let plain = |source| Disk { source: Some(Box::new(source)), ..Disk::default() };
        disk.disk = source.clone().map(plain).map(Arc::new);
        if let Some((id, shared)) = volume.filter(|_| !reservations.is_empty()) {
            disk.disk = Some(volume_disk(source, id).into());
            disk.shared = shared;
        }
        Resource { reservations: reservations.into(), ..disk }
    })
}

pub(crate) fn resource() -> impl Strategy<Value = Resource> {
    let plain = prop_oneof![
        scalar().prop_map(|s| Resource::plain("cpus", Value::Scalar(s))),
        ranges().prop_map(|r| Resource::plain("ports", Value::Ranges(r))),
        items().prop_map(|i| Resource::plain("zones", Value::Set(i))),
    ];
    let plain = (plain, stack(), any::<bool>()).prop_map(|(resource, reservations, revocable)| {
        let revocable = revocable && reservations.is_empty();
        Resource { reservations: reservations.into(), revocable, ..resource }
    });
    prop_oneof![plain, disk()]
}

pub(crate) fn set() -> impl Strategy<Value = Resources> {
    vec(resource(), 0..8).prop_map(|list| list.iter().collect())
}

/// Returns whether adding the resource can be undone: divisible scalars and indivisible resources.
pub(crate) fn is_scalar(resource: &Resource) -> bool {
    matches!(resource.value, Value::Scalar(_))
}

/// Operations that often, but not always, apply to a set of these resources.
pub(crate) fn operation() -> impl Strategy<Value = Operation> {
    let list = || vec(resource(), 1..3);
    let reserve = list().prop_map(|list| {
        let push = |r: Resource| match r.reservation_role().map(Role::to_string) {
            Some(role) => {
                r.push_reservation(dynamic(&format!("{role}/x"), None, Labels::default()))
            }
            None => r.push_reservation(dynamic("ads", Some("ops"), Labels::default())),
        };
        Operation::Reserve { resources: list.into_iter().map(push).collect(), source: Vec::new() }
    });
    let volumes = || {
        vec((disk(), "[v-w][1-2]"), 1..3).prop_map(|list| {
            let volume = |(disk, id): (Resource, String)| Resource {
                disk: Some(volume_disk(disk.disk_source().cloned(), &id).into()),
                ..disk
            };
            list.into_iter().map(volume).collect::<Vec<_>>()
        })
    };
    // Operations never add or remove static reservations.
    let is_static = |level: &&Reservation| level.kind == ReservationKind::Static;
    let re_reserve = (list(), stack()).prop_map(move |(source, stack)| Operation::Reserve {
        resources: source
            .iter()
            .map(|r| {
                let bottom = r.reservations.iter().filter(is_static);
                let above = stack.iter().filter(|level| !is_static(level));
                Resource { reservations: bottom.chain(above).cloned().collect(), ..r.clone() }
            })
            .collect(),
        source,
    });
    let resize = (volumes(), scalar(), any::<bool>()).prop_map(|(volumes, size, grow)| {
        let volume = volumes[0].clone();
        if grow {
            let addition = Resource { value: Value::Scalar(size), ..volume.to_plain_disk() };
            return Operation::Grow { volume: volume.into(), addition: addition.into() };
        }
        Operation::Shrink { volume: volume.into(), subtract: size }
    });
    prop_oneof![
        3 => reserve,
        1 => re_reserve,
        2 => list().prop_map(|resources| Operation::Unreserve { resources }),
        2 => volumes().prop_map(|volumes| Operation::Create { volumes }),
        2 => volumes().prop_map(|volumes| Operation::Destroy { volumes }),
        1 => resize,
    ]
}
