//! Converts resources to and from `mesos.v1.Resource` by way of `ResourceForm`, in all three
//! reservation formats.

use forms::resource::{
    self as form, DiskSourceType, Empty, ReservationType, ValueType, VolumeMode,
};
use resources::format::wire::{Format, Refined, ResourceForm};
use resources::operation::validate::InvalidResource;
use resources::resource::Resource;

use crate::convert::InvalidWire;
use crate::mesos::v1;
use crate::mesos::v1::resource::disk_info::{Persistence, Source, source};
use crate::mesos::v1::resource::{
    AllocationInfo, DiskInfo, ReservationInfo, RevocableInfo, SharedInfo, reservation_info,
};
use crate::mesos::v1::value::{self, Scalar, Set};
use crate::mesos::v1::volume;

/// Converts a resource in any format.
///
/// # Errors
/// Fails if the resource is invalid.
pub fn from_wire(wire: v1::Resource) -> Result<Resource, InvalidResource> {
    Resource::try_from(to_form(wire)?)
}

/// Converts a list of resources. `field` names the list in errors.
///
/// # Errors
/// Reports the first invalid resource and its index.
pub fn list_from_wire(
    field: &'static str,
    wire: Vec<v1::Resource>,
) -> Result<Vec<Resource>, InvalidWire> {
    let convert = |(index, resource)| {
        from_wire(resource).map_err(|source| InvalidWire::Element { field, index, source })
    };
    wire.into_iter().enumerate().map(convert).collect()
}

/// Converts a resource to `format`, falling back to `Post` for a refined reservation in `Pre`. Use
/// [`try_to_wire`] to omit such resources for clients without RESERVATION_REFINEMENT.
///
/// # Panics
/// Never: `Post` can express every stack.
#[must_use]
pub fn to_wire(resource: &Resource, format: Format) -> v1::Resource {
    try_to_wire(resource, format)
        .or_else(|_| try_to_wire(resource, Format::Post))
        .expect("the post-refinement format can express every stack")
}

/// Converts a resource to `format`.
///
/// # Errors
/// Fails if `format` is `Pre` and the reservation is refined.
pub fn try_to_wire(resource: &Resource, format: Format) -> Result<v1::Resource, Refined> {
    resource.to_form(format).map(from_form)
}

/// Converts each resource with [`to_wire`].
pub fn list_to_wire<'r>(
    resources: impl IntoIterator<Item = &'r Resource>,
    format: Format,
) -> Vec<v1::Resource> {
    resources.into_iter().map(|resource| to_wire(resource, format)).collect()
}

/// Converts the message, and refuses the values that a form cannot hold. Unknown enum numbers count
/// as unset.
fn to_form(wire: v1::Resource) -> Result<ResourceForm, InvalidResource> {
    let kind = match value::Type::try_from(wire.r#type) {
        Ok(value::Type::Scalar) => ValueType::Scalar,
        Ok(value::Type::Ranges) => ValueType::Ranges,
        Ok(value::Type::Set) => ValueType::Set,
        Ok(it) => return Err(InvalidResource::UnsupportedType { kind: it.as_str_name().into() }),
        Err(_) => return Err(InvalidResource::MissingField { field: "type" }),
    };
    let legacy_type = wire.reservation.as_ref().and_then(|it| it.r#type);
    if wire.reservations.is_empty() && legacy_type == Some(reservation_info::Type::Unknown.into()) {
        return Err(InvalidResource::LegacyReservationType);
    }
    Ok(ResourceForm {
        name: wire.name,
        kind,
        scalar: wire.scalar.map(|scalar| form::Scalar { value: scalar.value }),
        ranges: wire.ranges.map(|ranges| form::Ranges {
            range: ranges
                .range
                .into_iter()
                .map(|range| form::Range { begin: range.begin, end: range.end })
                .collect(),
        }),
        set: wire.set.map(|set| form::Set { item: set.item }),
        role: wire.role,
        disk: wire.disk.map(|disk| disk_to_form(*disk)).transpose()?,
        reservation: wire.reservation.map(reservation_to_form),
        revocable: wire.revocable.map(|RevocableInfo {}| Empty {}),
        shared: wire.shared.map(|SharedInfo {}| Empty {}),
        allocation_info: wire.allocation_info.map(|info| form::AllocationInfo { role: info.role }),
        provider_id: wire.provider_id.map(|id| form::Id { value: id.value }),
        reservations: wire.reservations.into_iter().map(reservation_to_form).collect(),
    })
}

fn reservation_to_form(info: ReservationInfo) -> form::ReservationInfo {
    form::ReservationInfo {
        kind: match info.r#type.map(reservation_info::Type::try_from) {
            Some(Ok(reservation_info::Type::Static)) => Some(ReservationType::Static),
            Some(Ok(reservation_info::Type::Dynamic)) => Some(ReservationType::Dynamic),
            _ => None,
        },
        role: info.role,
        principal: info.principal,
        labels: info.labels.map(labels_to_form),
    }
}

fn labels_to_form(labels: v1::Labels) -> form::Labels {
    let label = |label: v1::Label| form::Label { key: label.key, value: label.value };
    form::Labels { labels: labels.labels.into_iter().map(label).collect() }
}

fn disk_to_form(disk: DiskInfo) -> Result<form::DiskInfo, InvalidResource> {
    let persistence = |Persistence { id, principal }| form::Persistence { id, principal };
    Ok(form::DiskInfo {
        source: disk.source.map(source_to_form).transpose()?,
        volume: disk.volume.map(volume_to_form).transpose()?,
        persistence: disk.persistence.map(persistence),
    })
}

fn volume_to_form(volume: v1::Volume) -> Result<form::VolumeMount, InvalidResource> {
    let mode = match (volume.host_path, volume::Mode::try_from(volume.mode)) {
        (Some(path), _) => return Err(InvalidResource::VolumeHostPath { path }),
        (None, Ok(volume::Mode::Rw)) => VolumeMode::Rw,
        (None, Ok(volume::Mode::Ro)) => VolumeMode::Ro,
        (None, Err(_)) => return Err(InvalidResource::MissingField { field: "disk.volume.mode" }),
    };
    Ok(form::VolumeMount { container_path: volume.container_path, mode })
}

fn source_to_form(source: Source) -> Result<form::DiskSource, InvalidResource> {
    let kind = match source::Type::try_from(source.r#type) {
        Ok(source::Type::Path) => DiskSourceType::Path,
        Ok(source::Type::Mount) => DiskSourceType::Mount,
        Ok(source::Type::Block) => DiskSourceType::Block,
        Ok(source::Type::Raw) => DiskSourceType::Raw,
        Ok(it) => return Err(InvalidResource::DiskSourceType { kind: it.as_str_name().into() }),
        Err(_) => return Err(InvalidResource::MissingField { field: "disk.source.type" }),
    };
    Ok(form::DiskSource {
        kind,
        path: source.path.map(|path| form::DiskRoot { root: path.root }),
        mount: source.mount.map(|mount| form::DiskRoot { root: mount.root }),
        id: source.id,
        metadata: source.metadata.map(labels_to_form),
        profile: source.profile,
        vendor: source.vendor,
    })
}

fn from_form(form: ResourceForm) -> v1::Resource {
    v1::Resource {
        name: form.name,
        r#type: enum_number(form.kind.as_str(), value::Type::from_str_name),
        scalar: form.scalar.map(|scalar| Scalar { value: scalar.value }),
        ranges: form.ranges.map(|ranges| value::Ranges {
            range: ranges
                .range
                .into_iter()
                .map(|range| value::Range { begin: range.begin, end: range.end })
                .collect(),
        }),
        set: form.set.map(|set| Set { item: set.item }),
        role: form.role,
        disk: form.disk.map(|form| Box::new(disk_from_form(form))),
        reservation: form.reservation.map(reservation_from_form),
        revocable: form.revocable.map(|Empty {}| RevocableInfo {}),
        shared: form.shared.map(|Empty {}| SharedInfo {}),
        allocation_info: form.allocation_info.map(|info| AllocationInfo { role: info.role }),
        provider_id: form.provider_id.map(|id| v1::ResourceProviderId { value: id.value }),
        reservations: form.reservations.into_iter().map(reservation_from_form).collect(),
    }
}

fn reservation_from_form(form: form::ReservationInfo) -> ReservationInfo {
    ReservationInfo {
        principal: form.principal,
        labels: form.labels.map(labels_from_form),
        role: form.role,
        r#type: form.kind.map(|it| enum_number(it.as_str(), reservation_info::Type::from_str_name)),
    }
}

fn labels_from_form(form: form::Labels) -> v1::Labels {
    let label = |form: form::Label| v1::Label { key: form.key, value: form.value };
    v1::Labels { labels: form.labels.into_iter().map(label).collect() }
}

fn disk_from_form(form: form::DiskInfo) -> DiskInfo {
    DiskInfo {
        persistence: form.persistence.map(|persistence| Persistence {
            id: persistence.id,
            principal: persistence.principal,
        }),
        volume: form.volume.map(|volume| v1::Volume {
            container_path: volume.container_path,
            host_path: None,
            mode: enum_number(volume.mode.as_str(), volume::Mode::from_str_name),
            image: None,
            source: None,
        }),
        source: form.source.map(|source| Source {
            r#type: enum_number(source.kind.as_str(), source::Type::from_str_name),
            path: source.path.map(|form| source::Path { root: form.root }),
            mount: source.mount.map(|form| source::Mount { root: form.root }),
            id: source.id,
            metadata: source.metadata.map(labels_from_form),
            profile: source.profile,
            vendor: source.vendor,
        }),
    }
}

fn enum_number<E: Into<i32>>(name: &str, parse: impl Fn(&str) -> Option<E>) -> i32 {
    parse(name).expect("a form has only enum values of the message").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_a_form_cannot_hold_are_refused() {
        let mount = r#"{"container_path": "a", "mode": "RW", "host_path": "/b"}"#;
        for (kind, field, expected) in [
            ("TEXT", r#""role": "a""#, "resource type TEXT is not supported"),
            ("SCALAR", r#""disk": {"source": {"type": "UNKNOWN"}}"#, "disk source type UNKNOWN"),
            ("SCALAR", &*format!(r#""disk": {{"volume": {mount}}}"#), "'host_path' is set to '/b'"),
            ("SCALAR", r#""role": "a", "reservation": {"type": "UNKNOWN"}"#, "belongs into"),
            ("SCALAR", r#""reservations": [{"type": "UNKNOWN", "role": "a"}]"#, "without 'type'"),
        ] {
            let json =
                format!(r#"{{"name":"disk","type":"{kind}","scalar":{{"value":1}},{field}}}"#);
            let error = from_wire(crate::json::decode(json.as_bytes()).unwrap()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
