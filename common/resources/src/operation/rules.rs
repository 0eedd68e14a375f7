//! The stateless validation rules for operations, shared by operators and frameworks. The errors
//! are defined in `validate.rs`.

use std::collections::BTreeSet;

use crate::cluster::capability::{AgentCapability, FrameworkCapability};
use crate::operation::Operation;
use crate::operation::validate::{
    FrameworkCaller, InvalidOperation, LABEL_BYTES_MAX, LABELS_MAX, ListField,
};
use crate::resource::value::Scalar;
use crate::resource::{
    Disk, DiskSourceKind, Label, Reservation, ReservationKind, Resource, VolumeMode,
};
use crate::set::Resources;
use crate::types::id::{ID_BYTES_MAX, Principal};

/// The sender of an operation.
#[derive(Clone, Copy)]
pub(crate) enum Caller<'a> {
    /// An operator, by its principal.
    Operator(Option<&'a Principal>),
    /// A framework.
    Framework(&'a FrameworkCaller<'a>),
}

impl Caller<'_> {
    fn principal(&self) -> Option<&Principal> {
        match self {
            Self::Operator(principal) => *principal,
            Self::Framework(framework) => framework.principal,
        }
    }
    /// Checks the resource's allocation role against the caller.
    fn check_allocation(&self, resource: &Resource) -> Result<(), InvalidOperation> {
        let framework = match self {
            Self::Operator(_) if resource.allocation_role.is_none() => return Ok(()),
            Self::Operator(_) => return Err(InvalidOperation::Allocated(boxed(resource))),
            Self::Framework(framework) => framework,
        };
        let Some(role) = resource.allocation_role.as_deref() else {
            return Err(InvalidOperation::NotAllocated(boxed(resource)));
        };
        if !framework.roles.contains(role) {
            let (resource, role) = (boxed(resource), role.clone());
            return Err(InvalidOperation::FrameworkRole { resource, role });
        }
        if role != framework.allocation_role {
            return Err(InvalidOperation::OtherAllocation {
                resource: boxed(resource),
                allocated: role.clone(),
                offered: framework.allocation_role.clone(),
            });
        }
        Ok(())
    }
}

/// Validates an operation without any agent state.
pub(crate) fn check(operation: &Operation, caller: Caller<'_>) -> Result<(), InvalidOperation> {
    match operation {
        Operation::Reserve { resources, source } => check_reserve(resources, source, caller),
        Operation::Unreserve { resources } => check_unreserve(resources, caller),
        Operation::Create { volumes } => check_create(volumes, caller),
        Operation::Destroy { volumes } => check_destroy(volumes, caller),
        Operation::Grow { volume, addition } => check_grow(volume, addition, caller),
        Operation::Shrink { volume, subtract } => check_shrink(volume, *subtract, caller),
        Operation::Launch(_) => match caller {
            Caller::Operator(_) => Err(InvalidOperation::LaunchByOperator),
            // The tasks are validated individually.
            Caller::Framework(_) => Ok(()),
        },
    }
}

/// Checks that the agent has the capabilities that the operation needs.
pub(crate) fn agent_capabilities(
    operation: &Operation,
    capabilities: &BTreeSet<AgentCapability>,
) -> Result<(), InvalidOperation> {
    let require = |resource: &Resource, capability| {
        if capabilities.contains(&capability) {
            Ok(())
        } else {
            Err(InvalidOperation::AgentLacks { resource: boxed(resource), capability })
        }
    };
    let check_roles = |resource: &Resource| {
        if resource.reservations.iter().any(|level| level.role.is_hierarchical()) {
            require(resource, AgentCapability::HierarchicalRole)?;
        }
        if resource.is_refined() {
            require(resource, AgentCapability::ReservationRefinement)?;
        }
        Ok(())
    };
    match operation {
        Operation::Reserve { resources, .. } => {
            check_each(ListField::Resources, resources, check_roles)
        }
        Operation::Create { volumes } => check_each(ListField::Volumes, volumes, check_roles),
        Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => {
            require(volume, AgentCapability::ResizeVolume)
        }
        Operation::Unreserve { .. } | Operation::Destroy { .. } | Operation::Launch(_) => Ok(()),
    }
}

/// Returns the principal of the top reservation.
pub(crate) fn reserver(resource: &Resource) -> Option<&Principal> {
    resource.reservations.last()?.principal.as_ref()
}

/// Returns the principal that created the volume.
pub(crate) fn creator(volume: &Resource) -> Option<&Principal> {
    volume.disk.as_ref()?.persistence.as_ref()?.principal.as_ref()
}

fn check_reserve(
    resources: &[Resource],
    source: &[Resource],
    caller: Caller<'_>,
) -> Result<(), InvalidOperation> {
    if matches!(caller, Caller::Framework(_)) && !source.is_empty() {
        return Err(InvalidOperation::SourceUnsupported);
    }
    check_list(ListField::Resources, resources)?;
    check_each(ListField::Source, source, check_resource)?;
    if !source.is_empty() {
        check_re_reserve(resources, source)?;
    }
    check_single_provider(resources.iter().chain(source))?;
    check_each(ListField::Resources, resources, |resource| {
        if !resource.is_dynamically_reserved() {
            return Err(InvalidOperation::NotDynamicallyReserved(boxed(resource)));
        }
        if let Some(principal) = principal_mismatch(caller.principal(), reserver(resource)) {
            let resource = boxed(resource);
            return Err(InvalidOperation::ReservationPrincipal { resource, principal });
        }
        caller.check_allocation(resource)?;
        if let Caller::Framework(framework) = caller
            && resource.reservation_role() != Some(framework.allocation_role)
        {
            let (resource, allocated) = (boxed(resource), framework.allocation_role.clone());
            return Err(InvalidOperation::ReservationRole { resource, allocated });
        }
        reject_volume(resource)
    })?;
    check_each(ListField::Source, source, |resource| {
        caller.check_allocation(resource)?;
        reject_volume(resource)
    })
}

/// Rejects volumes: a volume's directory depends on its top role, so changing that loses the data.
fn reject_volume(resource: &Resource) -> Result<(), InvalidOperation> {
    if resource.is_persistent_volume() {
        return Err(InvalidOperation::PersistentVolume(boxed(resource)));
    }
    Ok(())
}

fn check_re_reserve(resources: &[Resource], source: &[Resource]) -> Result<(), InvalidOperation> {
    let same_stack =
        |list: &[Resource]| list.windows(2).all(|p| p[0].reservations == p[1].reservations);
    if !same_stack(source) || !same_stack(resources) {
        return Err(InvalidOperation::DifferentReservations);
    }
    let unreserved =
        |list: &[Resource]| list.iter().map(Resource::to_unreserved).collect::<Resources>();
    if unreserved(source) != unreserved(resources) {
        return Err(InvalidOperation::DifferentSource);
    }
    // Static reservations must not change, or they would not match the agent's flags on restart.
    let declared = |list: &[Resource]| list.first().and_then(static_bottom).cloned();
    if declared(source) != declared(resources) {
        return Err(InvalidOperation::StaticReservation);
    }
    Ok(())
}

fn static_bottom(resource: &Resource) -> Option<&Reservation> {
    resource.reservations.first().filter(|bottom| bottom.kind == ReservationKind::Static)
}

fn check_unreserve(resources: &[Resource], caller: Caller<'_>) -> Result<(), InvalidOperation> {
    check_list(ListField::Resources, resources)?;
    check_single_provider(resources)?;
    check_each(ListField::Resources, resources, |resource| {
        if !resource.is_dynamically_reserved() {
            return Err(InvalidOperation::NotDynamicallyReserved(boxed(resource)));
        }
        reject_volume(resource)?;
        caller.check_allocation(resource)
    })
}

fn check_create(volumes: &[Resource], caller: Caller<'_>) -> Result<(), InvalidOperation> {
    check_list(ListField::Volumes, volumes)?;
    check_single_provider(volumes)?;
    let mut names = BTreeSet::new();
    check_each(ListField::Volumes, volumes, |volume| {
        check_writable_volume(volume)?;
        if let Some((role, id)) = volume.reservation_role().zip(volume.volume_id())
            && !names.insert((role, id))
        {
            return Err(InvalidOperation::DuplicateVolume { role: role.clone(), id: id.clone() });
        }
        if let Caller::Framework(framework) = caller
            && volume.shared
            && !framework.capabilities.contains(&FrameworkCapability::SharedResources)
        {
            return Err(InvalidOperation::SharedUnsupported(boxed(volume)));
        }
        if let Some(principal) = principal_mismatch(caller.principal(), creator(volume)) {
            let resource = boxed(volume);
            return Err(InvalidOperation::VolumePrincipal { resource, principal });
        }
        caller.check_allocation(volume)?;
        check_container_path(volume)
    })
}

/// Checks that the container path is a single file name in the sandbox.
pub(crate) fn check_container_path(volume: &Resource) -> Result<(), InvalidOperation> {
    let mount = volume.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    let path = mount.map(|mount| mount.container_path.as_str()).unwrap_or_default();
    if is_file_name(path) {
        Ok(())
    } else {
        Err(InvalidOperation::ContainerPath { path: path.to_owned() })
    }
}

/// Returns whether a text can be the container path of a new volume.
#[must_use]
pub fn is_file_name(path: &str) -> bool {
    !matches!(path, "" | "." | "..")
        && path.len() <= ID_BYTES_MAX
        && !path.contains(|c: char| c == '/' || c.is_control())
}

fn check_destroy(volumes: &[Resource], caller: Caller<'_>) -> Result<(), InvalidOperation> {
    check_list(ListField::Volumes, volumes)?;
    check_single_provider(volumes)?;
    check_each(ListField::Volumes, volumes, |volume| {
        check_writable_volume(volume)?;
        caller.check_allocation(volume)
    })
}

fn check_grow(
    volume: &Resource,
    addition: &Resource,
    caller: Caller<'_>,
) -> Result<(), InvalidOperation> {
    check_resizable(volume)?;
    check_resource(addition)?;
    check_nonempty(addition)?;
    let plain = volume.to_plain_disk();
    let merged: Resources = [&plain, addition].into_iter().collect();
    if merged.len() != 1 {
        let [volume, addition] = [volume, addition].map(boxed);
        return Err(InvalidOperation::NotAddable { volume, addition });
    }
    [volume, addition].into_iter().try_for_each(|resource| caller.check_allocation(resource))
}

fn check_shrink(
    volume: &Resource,
    subtract: Scalar,
    caller: Caller<'_>,
) -> Result<(), InvalidOperation> {
    check_resizable(volume)?;
    if volume.disk_source().is_some_and(|source| source.kind == DiskSourceKind::Mount) {
        return Err(InvalidOperation::MountShrink(boxed(volume)));
    }
    let size = volume.value.as_scalar().unwrap_or_default();
    if !subtract.is_positive() || subtract >= size {
        return Err(InvalidOperation::ShrinkSize { volume: boxed(volume), subtract });
    }
    caller.check_allocation(volume)
}

fn check_resizable(volume: &Resource) -> Result<(), InvalidOperation> {
    if volume.provider_id.is_some() {
        return Err(InvalidOperation::ProviderVolume(boxed(volume)));
    }
    check_writable_volume(volume)?;
    if volume.shared {
        return Err(InvalidOperation::SharedResize(boxed(volume)));
    }
    check_resource(volume)
}

/// Checks that a list is non-empty and that each resource is valid.
fn check_list(name: ListField, resources: &[Resource]) -> Result<(), InvalidOperation> {
    if resources.is_empty() {
        return Err(InvalidOperation::Empty);
    }
    check_each(name, resources, check_resource)
}

/// Runs `check` on each resource and adds its index to any error.
fn check_each<'a>(
    list: ListField,
    resources: &'a [Resource],
    mut check: impl FnMut(&'a Resource) -> Result<(), InvalidOperation>,
) -> Result<(), InvalidOperation> {
    resources.iter().enumerate().try_for_each(|(index, resource)| {
        let with_index =
            |reason| InvalidOperation::Element { list, index, reason: Box::new(reason) };
        check(resource).map_err(with_index)
    })
}

/// Checks the rules that every resource in an operation must satisfy.
pub(crate) fn check_resource(resource: &Resource) -> Result<(), InvalidOperation> {
    if let Some(gpus) =
        resource.value.as_scalar().filter(|s| resource.name == "gpus" && !s.is_whole())
    {
        return Err(InvalidOperation::FractionalGpus(gpus));
    }
    if let Some(info) = &resource.disk {
        check_disk(resource, info)?;
    }
    if resource.revocable && resource.is_dynamically_reserved() {
        return Err(InvalidOperation::RevocableReservation(boxed(resource)));
    }
    resource.reservations.iter().try_for_each(check_labels)
}

fn check_disk(resource: &Resource, disk: &Disk) -> Result<(), InvalidOperation> {
    match (&disk.persistence, &disk.volume, &disk.source) {
        (Some(_), _, _) if resource.revocable => {
            Err(InvalidOperation::RevocableVolume(boxed(resource)))
        }
        (Some(_), _, _) if !resource.is_reserved() => {
            Err(InvalidOperation::UnreservedVolume(boxed(resource)))
        }
        (Some(_), None, _) => Err(InvalidOperation::VolumeMissing(boxed(resource))),
        (None, Some(_), _) => Err(InvalidOperation::VolumeWithoutPersistence(boxed(resource))),
        (None, None, None) => Err(InvalidOperation::EmptyDisk(boxed(resource))),
        (Some(_), Some(_), _) | (None, None, Some(_)) => Ok(()),
    }
}

fn check_labels(reservation: &Reservation) -> Result<(), InvalidOperation> {
    let list = reservation.labels.as_slice();
    let role = || reservation.role.clone();
    if list.len() > LABELS_MAX {
        return Err(InvalidOperation::TooManyLabels { role: role(), labels: list.len() });
    }
    let bytes = |label: &Label| label.key.len() + label.value.as_deref().map_or(0, str::len);
    let longest = list.iter().map(bytes).max();
    match longest {
        Some(bytes) if bytes > LABEL_BYTES_MAX => {
            Err(InvalidOperation::LabelTooLong { role: role(), bytes })
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that a volume can be created, destroyed or resized. An empty volume would have a
/// directory but no entry in any set.
fn check_writable_volume(volume: &Resource) -> Result<(), InvalidOperation> {
    check_nonempty(volume)?;
    let mount = volume.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    match mount {
        Some(mount) if volume.is_persistent_volume() => match mount.mode {
            VolumeMode::Rw => Ok(()),
            VolumeMode::Ro => Err(InvalidOperation::ReadOnlyVolume(boxed(volume))),
        },
        Some(_) | None => Err(InvalidOperation::NotPersistentVolume(boxed(volume))),
    }
}

fn check_nonempty(resource: &Resource) -> Result<(), InvalidOperation> {
    if resource.value.is_empty() {
        return Err(InvalidOperation::NoSize(boxed(resource)));
    }
    Ok(())
}

fn check_single_provider<'a>(
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Result<(), InvalidOperation> {
    let mut providers = resources.into_iter().map(|resource| &resource.provider_id);
    let first = providers.next();
    let is_single = providers.all(|provider| Some(provider) == first);
    if is_single { Ok(()) } else { Err(InvalidOperation::SeveralProviders) }
}

/// Returns the caller's principal if there is one and the resource does not name it.
fn principal_mismatch(caller: Option<&Principal>, named: Option<&Principal>) -> Option<Principal> {
    caller.filter(|caller| named != Some(caller)).cloned()
}

fn boxed(resource: &Resource) -> Box<Resource> {
    Box::new(resource.clone())
}
