//! Converts resources to and from `mesos.v1.Resource` by way of `ResourceForm`, in all three
//! reservation formats.

use resources::format::wire::{
    AllocationForm, DiskForm, Format, IdForm, LabelForm, LabelsForm, PersistenceForm, Presence,
    RangeForm, RangesForm, Refined, ReservationForm, ResourceForm, RootForm, ScalarForm, SetForm,
    SourceForm, VolumeForm,
};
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
    Resource::try_from(to_form(wire))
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

/// Converts the message to an unvalidated form. Unknown enum numbers count as unset.
#[must_use]
pub fn to_form(wire: v1::Resource) -> ResourceForm {
    ResourceForm {
        name: Some(wire.name),
        kind: value::Type::try_from(wire.r#type).ok().map(|kind| kind.as_str_name().to_owned()),
        scalar: wire.scalar.map(|scalar| ScalarForm { value: Some(scalar.value) }),
        ranges: wire.ranges.map(|ranges| RangesForm {
            range: ranges
                .range
                .into_iter()
                .map(|range| RangeForm { begin: Some(range.begin), end: Some(range.end) })
                .collect(),
        }),
        set: wire.set.map(|set| SetForm { item: set.item }),
        role: wire.role,
        disk: wire.disk.map(|disk| disk_to_form(*disk)),
        reservation: wire.reservation.map(reservation_to_form),
        revocable: wire.revocable.map(|RevocableInfo {}| Presence {}),
        shared: wire.shared.map(|SharedInfo {}| Presence {}),
        allocation_info: wire.allocation_info.map(|info| AllocationForm { role: info.role }),
        provider_id: wire.provider_id.map(|id| IdForm { value: Some(id.value) }),
        reservations: wire.reservations.into_iter().map(reservation_to_form).collect(),
    }
}

fn reservation_to_form(info: ReservationInfo) -> ReservationForm {
    ReservationForm {
        kind: info
            .r#type
            .and_then(|kind| reservation_info::Type::try_from(kind).ok())
            .map(|kind| kind.as_str_name().to_owned()),
        role: info.role,
        principal: info.principal,
        labels: info.labels.map(labels_to_form),
    }
}

fn labels_to_form(labels: v1::Labels) -> LabelsForm {
    let label = |label: v1::Label| LabelForm { key: Some(label.key), value: label.value };
    LabelsForm { labels: labels.labels.into_iter().map(label).collect() }
}

fn disk_to_form(disk: DiskInfo) -> DiskForm {
    DiskForm {
        persistence: disk.persistence.map(|persistence| PersistenceForm {
            id: Some(persistence.id),
            principal: persistence.principal,
        }),
        volume: disk.volume.map(|volume| VolumeForm {
            container_path: Some(volume.container_path),
            host_path: volume.host_path,
            mode: volume::Mode::try_from(volume.mode).ok().map(|m| m.as_str_name().to_owned()),
        }),
        source: disk.source.map(|source| SourceForm {
            kind: source::Type::try_from(source.r#type).ok().map(|k| k.as_str_name().to_owned()),
            path: source.path.map(|path| RootForm { root: path.root }),
            mount: source.mount.map(|mount| RootForm { root: mount.root }),
            id: source.id,
            metadata: source.metadata.map(labels_to_form),
            profile: source.profile,
            vendor: source.vendor,
        }),
    }
}

/// Converts a form built from a domain resource, which has all required fields and valid enums.
fn from_form(form: ResourceForm) -> v1::Resource {
    v1::Resource {
        name: form.name.unwrap_or_default(),
        r#type: enum_number(form.kind.as_deref(), value::Type::from_str_name).unwrap_or_default(),
        scalar: form.scalar.map(|scalar| Scalar { value: scalar.value.unwrap_or_default() }),
        ranges: form.ranges.map(|ranges| value::Ranges {
            range: ranges
                .range
                .into_iter()
                .map(|range| value::Range {
                    begin: range.begin.unwrap_or_default(),
                    end: range.end.unwrap_or_default(),
                })
                .collect(),
        }),
        set: form.set.map(|set| Set { item: set.item }),
        role: form.role,
        disk: form.disk.map(|form| Box::new(disk_from_form(form))),
        reservation: form.reservation.map(reservation_from_form),
        revocable: form.revocable.map(|Presence {}| RevocableInfo {}),
        shared: form.shared.map(|Presence {}| SharedInfo {}),
        allocation_info: form.allocation_info.map(|info| AllocationInfo { role: info.role }),
        provider_id: form
            .provider_id
            .map(|id| v1::ResourceProviderId { value: id.value.unwrap_or_default() }),
        reservations: form.reservations.into_iter().map(reservation_from_form).collect(),
    }
}

fn reservation_from_form(form: ReservationForm) -> ReservationInfo {
    ReservationInfo {
        principal: form.principal,
        labels: form.labels.map(labels_from_form),
        role: form.role,
        r#type: enum_number(form.kind.as_deref(), reservation_info::Type::from_str_name),
    }
}

fn labels_from_form(form: LabelsForm) -> v1::Labels {
    let label =
        |form: LabelForm| v1::Label { key: form.key.unwrap_or_default(), value: form.value };
    v1::Labels { labels: form.labels.into_iter().map(label).collect() }
}

fn disk_from_form(form: DiskForm) -> DiskInfo {
    DiskInfo {
        persistence: form.persistence.map(|persistence| Persistence {
            id: persistence.id.unwrap_or_default(),
            principal: persistence.principal,
        }),
        volume: form.volume.map(|volume| v1::Volume {
            container_path: volume.container_path.unwrap_or_default(),
            host_path: volume.host_path,
            mode: enum_number(volume.mode.as_deref(), volume::Mode::from_str_name)
                .unwrap_or_default(),
            image: None,
            source: None,
        }),
        source: form.source.map(|source| Source {
            r#type: enum_number(source.kind.as_deref(), source::Type::from_str_name)
                .unwrap_or_default(),
            path: source.path.map(|form| source::Path { root: form.root }),
            mount: source.mount.map(|form| source::Mount { root: form.root }),
            id: source.id,
            metadata: source.metadata.map(labels_from_form),
            profile: source.profile,
            vendor: source.vendor,
        }),
    }
}

fn enum_number<E: Into<i32>>(name: Option<&str>, parse: impl Fn(&str) -> Option<E>) -> Option<i32> {
    name.and_then(parse).map(Into::into)
}
