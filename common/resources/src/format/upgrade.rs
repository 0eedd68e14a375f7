//! Validates a resource in any of the three wire formats and converts it to a `Resource`. The
//! checks run in the same order as in Mesos. Operations add their own in `operation/rules.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use forms::resource::{self as form, DiskSourceType, ReservationType, ValueType};

use crate::format::wire::ResourceForm;
use crate::operation::validate::InvalidResource;
use crate::resource::value::{ItemSet, Range, Ranges, Scalar, Value};
use crate::resource::{
    Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence, Reservation, ReservationKind,
    Resource, VolumeMode, VolumeMount,
};
use crate::types::id::{Principal, ProviderId, VolumeId};
use crate::types::role::Role;

impl TryFrom<ResourceForm> for Resource {
    type Error = InvalidResource;

    fn try_from(form: ResourceForm) -> Result<Self, InvalidResource> {
        let name = form.name.clone();
        if name.is_empty() {
            return Err(InvalidResource::EmptyName);
        }
        let value = value(&form)?;
        if form.disk.is_some() && name != "disk" {
            return Err(InvalidResource::DiskInfoNotDisk { name });
        }
        let disk = form.disk.as_ref().map(disk).transpose()?;
        let reservations = reservations(&form)?;
        let shared = form.shared.is_some();
        if shared && disk.as_ref().is_none_or(|disk| disk.persistence.is_none()) {
            return Err(InvalidResource::NotShareable { name });
        }
        let allocation_role = match form.allocation_info {
            None => None,
            Some(info) => {
                let missing = InvalidResource::MissingField { field: "allocation_info.role" };
                Some(role(&info.role.ok_or(missing)?)?)
            }
        };
        Ok(Self {
            name: name.into(),
            value,
            reservations: reservations.into(),
            disk: disk.map(Arc::new),
            allocation_role: allocation_role.map(Box::new),
            revocable: form.revocable.is_some(),
            shared,
            provider_id: form
                .provider_id
                .map(|id| ProviderId::parse(id.value))
                .transpose()
                .map_err(InvalidResource::ProviderId)?
                .map(Box::new),
        })
    }
}

fn value(form: &ResourceForm) -> Result<Value, InvalidResource> {
    match (form.kind, &form.scalar, &form.ranges, &form.set) {
        (ValueType::Scalar, Some(it), None, None) => scalar_value(it.value).map(Value::Scalar),
        (ValueType::Ranges, None, Some(it), None) => ranges_value(&it.range).map(Value::Ranges),
        (ValueType::Set, None, None, Some(it)) => set_value(&it.item).map(Value::Set),
        (ValueType::Scalar, ..) => Err(InvalidResource::ScalarFields),
        (ValueType::Ranges, ..) => Err(InvalidResource::RangesFields),
        (ValueType::Set, ..) => Err(InvalidResource::SetFields),
    }
}

fn scalar_value(value: f64) -> Result<Scalar, InvalidResource> {
    let scalar = Scalar::from_f64(value).ok_or(InvalidResource::ScalarRange { value })?;
    // Zero is valid, but a nonzero value that rounds to zero is not.
    if value == 0.0 || scalar.is_positive() {
        return Ok(scalar);
    }
    Err(InvalidResource::ScalarNotPositive { value })
}

fn ranges_value(pairs: &[form::Range]) -> Result<Ranges, InvalidResource> {
    let mut ranges = Vec::with_capacity(pairs.len());
    for &form::Range { begin, end } in pairs {
        if begin > end {
            return Err(InvalidResource::RangesInverted { begin, end });
        }
        ranges.push(Range { begin, end });
    }
    ranges.sort_unstable();
    for pair in ranges.windows(2) {
        if pair[1].begin <= pair[0].end {
            return Err(InvalidResource::RangesOverlap { first: pair[0], second: pair[1] });
        }
    }
    Ok(Ranges::from_unsorted(ranges))
}

fn set_value(items: &[String]) -> Result<ItemSet, InvalidResource> {
    let mut set = BTreeSet::new();
    for item in items {
        if !set.insert(item.clone()) {
            return Err(InvalidResource::SetDuplicate { item: item.clone() });
        }
    }
    Ok(set.into())
}

fn disk(form: &form::DiskInfo) -> Result<Disk, InvalidResource> {
    let source = form.source.as_ref().map(disk_source).transpose()?.map(Box::new);
    let volume = form.volume.as_ref().map(volume_mount);
    let persistence = match &form.persistence {
        None => None,
        Some(form) => Some(Persistence {
            id: VolumeId::parse(form.id.clone()).map_err(InvalidResource::VolumeId)?,
            principal: form.principal.clone().map(Principal::new),
        }),
    };
    Ok(Disk { source, persistence, volume })
}

fn disk_source(form: &form::DiskSource) -> Result<DiskSource, InvalidResource> {
    let (kind, root) = match form.kind {
        DiskSourceType::Path => (DiskSourceKind::Path, &form.path),
        DiskSourceType::Mount => (DiskSourceKind::Mount, &form.mount),
        DiskSourceType::Block => (DiskSourceKind::Block, &None),
        DiskSourceType::Raw => (DiskSourceKind::Raw, &None),
    };
    if matches!(kind, DiskSourceKind::Block | DiskSourceKind::Raw) {
        if form.path.is_some() {
            return Err(InvalidResource::DiskSourcePathForbidden { kind });
        }
        if form.mount.is_some() {
            return Err(InvalidResource::DiskSourceMountForbidden { kind });
        }
    }
    Ok(DiskSource {
        kind,
        root: root.as_ref().and_then(|root| root.root.clone()),
        id: form.id.clone(),
        metadata: labels(form.metadata.as_ref()),
        profile: form.profile.clone(),
        vendor: form.vendor.clone(),
    })
}

fn volume_mount(form: &form::VolumeMount) -> VolumeMount {
    let mode = match form.mode {
        form::VolumeMode::Rw => VolumeMode::Rw,
        form::VolumeMode::Ro => VolumeMode::Ro,
    };
    VolumeMount { container_path: form.container_path.clone(), mode }
}

fn labels(form: Option<&form::Labels>) -> Labels {
    let labels = form.into_iter().flat_map(|form| form.labels.clone());
    let labels = labels.map(|it| Label { key: it.key.into(), value: it.value.map(Into::into) });
    labels.collect::<Vec<_>>().into()
}

fn role(text: &str) -> Result<Role, InvalidResource> {
    Role::parse(text).map_err(InvalidResource::Role)
}

fn reservations(form: &ResourceForm) -> Result<Vec<Reservation>, InvalidResource> {
    if form.reservations.is_empty() {
        return legacy_reservation(form);
    }
    let stack: Vec<Reservation> =
        form.reservations.iter().map(stack_entry).collect::<Result<_, _>>()?;
    for pair in stack.windows(2) {
        if pair[1].kind == ReservationKind::Static {
            return Err(InvalidResource::RefinementStatic { role: pair[1].role.clone() });
        }
        if !pair[1].role.is_strict_subrole_of(&pair[0].role) {
            let [below, above] = [&pair[0], &pair[1]].map(|entry| entry.role.clone());
            return Err(InvalidResource::RefinementNotSubrole { below, above });
        }
    }
    match &stack[..] {
        [only] => check_legacy_fields(form, only)?,
        _ if form.role.is_some() => return Err(InvalidResource::EndpointRoleWithRefinement),
        _ if form.reservation.is_some() => {
            return Err(InvalidResource::EndpointReservationWithRefinement);
        }
        _ => {}
    }
    Ok(stack)
}

fn stack_entry(form: &form::ReservationInfo) -> Result<Reservation, InvalidResource> {
    let kind = match form.kind {
        Some(ReservationType::Static) => ReservationKind::Static,
        Some(ReservationType::Dynamic) => ReservationKind::Dynamic,
        None => return Err(InvalidResource::ReservationTypeMissing),
    };
    let role = role(form.role.as_deref().ok_or(InvalidResource::ReservationRoleMissing)?)?;
    if role.is_star() {
        return Err(InvalidResource::StarCannotBeReserved);
    }
    let principal = form.principal.clone().map(Principal::new);
    Ok(Reservation { kind, role, principal, labels: labels(form.labels.as_ref()) })
}

/// Reads the pre-refinement fields, which describe at most one reservation.
fn legacy_reservation(form: &ResourceForm) -> Result<Vec<Reservation>, InvalidResource> {
    let role = form.role.as_deref().map_or_else(|| Ok(Role::star()), role)?;
    let Some(reservation) = &form.reservation else {
        let (kind, principal, labels) = (ReservationKind::Static, None, Labels::default());
        let reserved = !role.is_star();
        return Ok(reserved
            .then_some(Reservation { kind, role, principal, labels })
            .into_iter()
            .collect());
    };
    if reservation.kind.is_some() {
        return Err(InvalidResource::LegacyReservationType);
    }
    if reservation.role.is_some() {
        return Err(InvalidResource::LegacyReservationRole);
    }
    if role.is_star() {
        return Err(InvalidResource::StarCannotBeReserved);
    }
    Ok(vec![Reservation {
        kind: ReservationKind::Dynamic,
        role,
        principal: reservation.principal.clone().map(Principal::new),
        labels: labels(reservation.labels.as_ref()),
    }])
}

/// Checks that the pre-refinement fields agree with a single-entry reservation stack.
fn check_legacy_fields(form: &ResourceForm, only: &Reservation) -> Result<(), InvalidResource> {
    if let Some(role) = form.role.as_deref().filter(|role| *role != only.role.as_str()) {
        let (role, reserved) = (role.to_owned(), only.role.clone());
        return Err(InvalidResource::EndpointRoleMismatch { role, reserved });
    }
    match (only.kind, &form.reservation) {
        (ReservationKind::Static, Some(_)) => Err(InvalidResource::EndpointStaticWithReservation),
        (ReservationKind::Static, None) => Ok(()),
        (ReservationKind::Dynamic, reservation) => {
            if form.role.is_some() != reservation.is_some() {
                return Err(InvalidResource::EndpointRoleReservationPair);
            }
            let Some(reservation) = reservation else { return Ok(()) };
            if reservation.principal.as_deref() != only.principal.as_ref().map(Principal::as_str) {
                return Err(InvalidResource::EndpointPrincipalMismatch);
            }
            if labels(reservation.labels.as_ref()) != only.labels {
                return Err(InvalidResource::EndpointLabelsMismatch);
            }
            Ok(())
        }
    }
}
