//! Converts domain values to the types of the `schema` crate.

use resources::resource::value::Value;
use resources::resource::{
    Disk, DiskSource, DiskSourceKind, Labels, Reservation, ReservationKind, Resource, VolumeMode,
};
use schema::{DiskSourceType, Empty, ReservationInfo, ReservationType, ValueType};

/// Converts a resource. Its JSON is the same as on Mesos' unversioned endpoints.
pub(crate) fn resource(resource: &Resource) -> schema::Resource {
    let (mut scalar, mut ranges, mut set) = (None, None, None);
    let kind = match &resource.value {
        Value::Scalar(amount) => {
            scalar = Some(schema::Scalar { value: amount.to_f64() });
            ValueType::Scalar
        }
        Value::Ranges(numbers) => {
            let range = numbers.iter().map(|it| schema::Range { begin: it.begin, end: it.end });
            ranges = Some(schema::Ranges { range: range.collect() });
            ValueType::Ranges
        }
        Value::Set(items) => {
            set = Some(schema::Set { item: items.iter().cloned().collect() });
            ValueType::Set
        }
    };
    // Mesos' older format cannot express a refined reservation.
    let (role, dynamic) = match &resource.reservations[..] {
        [] => (Some("*".to_owned()), None),
        [only] => {
            (Some(only.role.to_string()), (only.kind == ReservationKind::Dynamic).then_some(only))
        }
        _ => (None, None),
    };
    let allocation_role = resource.allocation_role.as_ref().map(ToString::to_string);
    schema::Resource {
        name: resource.name.to_string(),
        kind,
        scalar,
        ranges,
        set,
        role,
        disk: resource.disk.as_deref().map(disk),
        reservation: dynamic.map(|it| ReservationInfo {
            kind: None,
            role: None,
            ..reservation(it)
        }),
        revocable: resource.revocable.then_some(Empty {}),
        shared: resource.shared.then_some(Empty {}),
        allocation_info: allocation_role.map(|role| schema::AllocationInfo { role: Some(role) }),
        provider_id: resource.provider_id.as_ref().map(|id| schema::Id { value: id.to_string() }),
        reservations: resource.reservations.iter().map(reservation).collect(),
    }
}

fn reservation(reservation: &Reservation) -> ReservationInfo {
    ReservationInfo {
        kind: Some(reservation_type(reservation)),
        role: Some(reservation.role.to_string()),
        principal: reservation.principal.as_ref().map(ToString::to_string),
        labels: optional_labels(&reservation.labels),
    }
}

pub(crate) const fn reservation_type(reservation: &Reservation) -> ReservationType {
    match reservation.kind {
        ReservationKind::Static => ReservationType::Static,
        ReservationKind::Dynamic => ReservationType::Dynamic,
    }
}

pub(crate) fn labels(labels: &Labels) -> Vec<schema::Label> {
    let converted = labels.as_slice().iter().map(|label| schema::Label {
        key: label.key.to_string(),
        value: label.value.as_ref().map(ToString::to_string),
    });
    converted.collect()
}

fn optional_labels(all: &Labels) -> Option<schema::Labels> {
    (!all.is_empty()).then(|| schema::Labels { labels: labels(all) })
}

fn disk(disk: &Disk) -> schema::DiskInfo {
    schema::DiskInfo {
        persistence: disk.persistence.as_ref().map(|it| schema::Persistence {
            id: it.id.to_string(),
            principal: it.principal.as_ref().map(ToString::to_string),
        }),
        volume: disk.volume.as_ref().map(|it| schema::VolumeMount {
            container_path: it.container_path.clone(),
            mode: match it.mode {
                VolumeMode::Rw => schema::VolumeMode::Rw,
                VolumeMode::Ro => schema::VolumeMode::Ro,
            },
        }),
        source: disk.source.as_deref().map(disk_source),
    }
}

fn disk_source(source: &DiskSource) -> schema::DiskSource {
    let DiskSource { kind, root, id, metadata, profile, vendor } = source.clone();
    let root = root.map(|root| schema::DiskRoot { root: Some(root) });
    let (kind, path, mount) = match kind {
        DiskSourceKind::Path => (DiskSourceType::Path, root, None),
        DiskSourceKind::Mount => (DiskSourceType::Mount, None, root),
        DiskSourceKind::Block => (DiskSourceType::Block, None, None),
        DiskSourceKind::Raw => (DiskSourceType::Raw, None, None),
    };
    let metadata = optional_labels(&metadata);
    schema::DiskSource { kind, path, mount, id, metadata, profile, vendor }
}

#[cfg(test)]
mod tests {
    use resources::format::wire::ResourceForm;
    use serde_json::{json, to_string};

    use super::*;
    use crate::api::render::unversioned;

    #[test]
    fn resources_have_the_json_of_the_unversioned_endpoints() {
        let labels = json!({"labels": [{"key": "a", "value": "b"}, {"key": "c"}]});
        let fixed = json!({"type": "STATIC", "role": "a"});
        let dynamic = json!({"type": "DYNAMIC", "role": "a/b", "principal": "p", "labels": labels});
        let forms = json!([
            {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 1, "end": 2}]}},
            {"name": "names", "type": "SET", "set": {"item": ["x"]}, "reservations": [fixed]},
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.5}, "revocable": {},
             "allocation_info": {"role": "a"}},
            {"name": "disk", "type": "SCALAR", "scalar": {"value": 1},
             "reservations": [fixed, dynamic],
             "disk": {"source": {"type": "PATH", "path": {"root": "/a"}}}},
            {"name": "disk", "type": "SCALAR", "scalar": {"value": 1}, "shared": {},
             "reservations": [dynamic],
             "disk": {"source": {"type": "MOUNT", "mount": {"root": "/b"}},
                      "persistence": {"id": "v", "principal": "p"},
                      "volume": {"container_path": "data", "mode": "RW"}}},
        ]);
        for form in serde_json::from_value::<Vec<ResourceForm>>(forms).unwrap() {
            let parsed = Resource::try_from(form).unwrap();
            let expected = to_string(&unversioned::to_form(&parsed)).unwrap();
            assert_eq!(to_string(&resource(&parsed)).unwrap(), expected);
        }
    }
}
