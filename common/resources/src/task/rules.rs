//! Stateless validation of the resources of tasks and executors, which must carry their allocation
//! role. The other task fields are validated in the `proto` crate.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use crate::operation::rules;
use crate::operation::validate::InvalidOperation;
use crate::resource::Resource;
use crate::resource::value::{Ranges, Scalar, Value};
use crate::types::id::VolumeId;
use crate::types::role::Role;
use crate::types::truncate;

/// Minimum `cpus` of a task group's executor.
const GROUP_CPUS_MIN: Scalar = Scalar::from_milli(10);
/// Minimum `mem` of a task group's executor, in MB.
const GROUP_MEM_MIN: Scalar = Scalar::from_milli(32_000);

/// Invalid resources of a task or executor.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidTaskResources {
    #[error("Task uses no resources")]
    Nothing,
    #[error("Task uses invalid resources: {0}")]
    Resource(#[source] InvalidOperation),
    #[error(
        "Task uses a duplicate persistence ID '{}' for the role '{}'",
        truncate::text(id.as_str()), truncate::text(role.as_str())
    )]
    DuplicateVolume { role: Role, id: VolumeId },
    #[error(
        "The resources are allocated to the roles '{}' and '{}'",
        truncate::text(first.as_str()), truncate::text(second.as_str())
    )]
    SeveralRoles { first: Role, second: Role },
    #[error(
        "The resources are allocated to '{}', and the offer is not",
        truncate::text(.0.as_str())
    )]
    OtherRole(Role),
    #[error("Resource {} is not allocated to any role", truncate::resource(.0))]
    NotAllocated(Box<Resource>),
    #[error(
        "Cannot use both revocable and non-revocable '{}' at the same time",
        truncate::text(.0)
    )]
    RevocableMixed(String),
    #[error("Executor uses shared resources: {}", truncate::resource(.0))]
    SharedByExecutor(Box<Resource>),
    #[error("'{}' of {} is used twice", truncate::text(name), truncate::text(what))]
    Overlap { name: String, what: String },
    #[error(
        "Executor uses {found} of '{name}', less than {least}, which the executor of a group needs"
    )]
    SmallExecutor { name: &'static str, found: Scalar, least: Scalar },
    #[error("Executor does not have 'disk', which the executor of a group needs")]
    ExecutorWithoutDisk,
}

/// Validates a task's resources.
///
/// # Errors
/// Returns the first violation.
pub fn task(resources: &[Resource], offered: &Role) -> Result<(), InvalidTaskResources> {
    if resources.is_empty() {
        return Err(InvalidTaskResources::Nothing);
    }
    check_list(resources, offered)
}

/// Validates an executor's resources, which may be empty.
///
/// # Errors
/// Returns the first violation.
pub fn executor(resources: &[Resource], offered: &Role) -> Result<(), InvalidTaskResources> {
    check_list(resources, offered)?;
    match resources.iter().find(|resource| resource.shared) {
        Some(shared) => Err(InvalidTaskResources::SharedByExecutor(Box::new(shared.clone()))),
        None => Ok(()),
    }
}

/// Checks the minimum resources of a task group's executor.
///
/// # Errors
/// Names the insufficient resource.
pub fn group_executor(resources: &[Resource]) -> Result<(), InvalidTaskResources> {
    let sum = |name: &str| {
        let amounts = resources.iter().filter(|resource| resource.name == name);
        amounts.filter_map(|resource| resource.value.as_scalar()).reduce(Scalar::saturating_add)
    };
    for (name, least) in [("cpus", GROUP_CPUS_MIN), ("mem", GROUP_MEM_MIN)] {
        let found = sum(name).unwrap_or_default();
        if found < least {
            return Err(InvalidTaskResources::SmallExecutor { name, found, least });
        }
    }
    sum("disk").map(|_| ()).ok_or(InvalidTaskResources::ExecutorWithoutDisk)
}

/// Validates the combined resources of tasks and their new executor: no overlapping ports,
/// conflicting volumes or mix of revocable and non-revocable.
///
/// # Errors
/// Returns the first violation.
pub fn check_combined<'a>(
    resources: impl IntoIterator<Item = &'a Resource> + Clone,
) -> Result<(), InvalidTaskResources> {
    check_unique_volumes(resources.clone())?;
    check_revocable_mix(resources.clone())?;
    check_disjoint(resources)
}

fn check_list(resources: &[Resource], offered: &Role) -> Result<(), InvalidTaskResources> {
    for resource in resources {
        rules::check_resource(resource).map_err(InvalidTaskResources::Resource)?;
        if resource.is_persistent_volume() {
            rules::check_container_path(resource).map_err(InvalidTaskResources::Resource)?;
        }
    }
    check_unique_volumes(resources)?;
    check_single_role(resources, offered)?;
    check_revocable_mix(resources)
}

/// Checks that volume ids are unique, except for shares of the same shared volume.
fn check_unique_volumes<'a>(
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Result<(), InvalidTaskResources> {
    let mut seen: BTreeMap<(&Role, &VolumeId), &Resource> = BTreeMap::new();
    for volume in resources {
        let Some((role, id)) = volume.reservation_role().zip(volume.volume_id()) else { continue };
        let Some(first) = seen.insert((role, id), volume) else { continue };
        let is_share = first.shared && volume.shared && first.value == volume.value;
        if !is_share {
            return Err(InvalidTaskResources::DuplicateVolume {
                role: role.clone(),
                id: id.clone(),
            });
        }
    }
    Ok(())
}

fn check_single_role(resources: &[Resource], offered: &Role) -> Result<(), InvalidTaskResources> {
    let mut seen: Option<&Role> = None;
    for resource in resources {
        let Some(role) = resource.allocation_role.as_deref() else {
            return Err(InvalidTaskResources::NotAllocated(Box::new(resource.clone())));
        };
        let first = *seen.get_or_insert(role);
        if first != role {
            let (first, second) = (first.clone(), role.clone());
            return Err(InvalidTaskResources::SeveralRoles { first, second });
        }
    }
    match seen.filter(|role| *role != offered) {
        Some(other) => Err(InvalidTaskResources::OtherRole(other.clone())),
        None => Ok(()),
    }
}

fn check_revocable_mix<'a>(
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Result<(), InvalidTaskResources> {
    let mut seen: BTreeMap<&str, bool> = BTreeMap::new();
    for resource in resources {
        let first = *seen.entry(resource.name.as_str()).or_insert(resource.revocable);
        if first != resource.revocable {
            return Err(InvalidTaskResources::RevocableMixed(resource.name.to_string()));
        }
    }
    Ok(())
}

/// Checks that no range element or set item is used twice, even under different reservations.
fn check_disjoint<'a>(
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Result<(), InvalidTaskResources> {
    let mut numbers: BTreeMap<&str, Ranges> = BTreeMap::new();
    let mut items: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for resource in resources {
        let overlap_error =
            |what: String| InvalidTaskResources::Overlap { name: resource.name.to_string(), what };
        match &resource.value {
            Value::Scalar(_) => {}
            Value::Ranges(ranges) => {
                let used = numbers.entry(&resource.name).or_default();
                let unused = ranges.difference(used);
                if unused != *ranges {
                    return Err(overlap_error(ranges.difference(&unused).to_string()));
                }
                *used = used.union(ranges);
            }
            Value::Set(set) => {
                let used = items.entry(&resource.name).or_default();
                if let Some(item) = set.iter().find(|item| !used.insert(item)) {
                    return Err(overlap_error(item.clone()));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::parse;

    fn allocated(text: &str, role: &str) -> Vec<Resource> {
        let role = Role::parse(role).unwrap();
        let parsed = parse::resources_text(text, &Role::star()).unwrap();
        let allocate = |r: &Resource| r.clone().allocated_to(&role);
        parsed.iter().map(allocate).collect()
    }

    #[test]
    fn roles_and_revocability_must_not_mix() {
        let ads = Role::parse("ads").unwrap();
        assert_eq!(task(&[], &ads), Err(InvalidTaskResources::Nothing));
        assert_eq!(executor(&[], &ads), Ok(()));
        let mut mixed = allocated("cpus:1", "ads");
        assert_eq!(task(&mixed, &ads), Ok(()));
        mixed.extend(allocated("mem:1", "web"));
        assert!(matches!(task(&mixed, &ads), Err(InvalidTaskResources::SeveralRoles { .. })));
        let other = allocated("mem:1", "web");
        assert!(matches!(task(&other, &ads), Err(InvalidTaskResources::OtherRole(_))));
        let mut revocable = allocated("cpus:1", "ads");
        revocable.extend(allocated("cpus:1", "ads"));
        revocable[1].revocable = true;
        assert!(matches!(task(&revocable, &ads), Err(InvalidTaskResources::RevocableMixed(_))));
        assert!(matches!(
            task(&allocated("gpus:0.5", "ads"), &ads),
            Err(InvalidTaskResources::Resource(InvalidOperation::FractionalGpus(_)))
        ));
    }

    #[test]
    fn ports_and_items_must_not_overlap() {
        let check = |left: &str, right: &str| {
            let (left, right) = (allocated(left, "ads"), allocated(right, "ads"));
            check_combined(left.iter().chain(&right)).is_ok()
        };
        assert!(check("ports:[1-5]", "ports:[6-9];disks:{a}"));
        assert!(!check("ports:[1-5]", "ports:[5-9]"));
        assert!(check("disks:{a,b}", "disks:{c}"));
        assert!(!check("disks:{a,b}", "disks:{b}"));
    }

    #[test]
    fn group_executor_needs_minimum_resources() {
        let check = |text: &str| group_executor(&allocated(text, "ads")).is_ok();
        assert!(check("cpus:0.01;mem:32;disk:1"));
        for small in ["cpus:0.01;mem:32", "cpus:0.009;mem:32;disk:1", "cpus:1;mem:31;disk:1"] {
            assert!(!check(small), "{small}");
        }
    }
}
