//! Metrics of each role's reserved, used and offered resources, by resource name and disk type.

use std::collections::BTreeMap;

use resources::resource::value::{Scalar, Value};
use resources::resource::{DiskSourceKind, Resource};
use resources::types::role::Role;

use super::Sample;
use super::inputs::{MetricInputs, RESOURCE_NAMES};

/// Maximum number of roles with their own series, since frameworks choose role names freely.
/// Further roles are summed in series without a `role` label.
const ROLES_MAX: usize = 1_000;

/// The way in which a role holds a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Reserved,
    Used,
    Offered,
}

/// The labels that distinguish one role's series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    usage: Usage,
    resource: &'static str,
    /// The disk source type; empty for other resources.
    disk: &'static str,
}

/// Amounts by role. The key `None` sums the roles beyond [`ROLES_MAX`].
#[derive(Debug, Clone, Default)]
pub(super) struct RoleTotals(BTreeMap<Option<Role>, BTreeMap<Kind, Scalar>>);

impl RoleTotals {
    /// Adds a resource to a role's totals.
    pub(super) fn add(&mut self, role: &Role, usage: Usage, resource: &Resource) {
        let name = RESOURCE_NAMES.into_iter().find(|name| *name == resource.name);
        let (Some(name), Value::Scalar(amount)) = (name, &resource.value) else { return };
        let key = Some(role.clone());
        let has_series = self.0.contains_key(&key) || self.0.len() < ROLES_MAX;
        let sums = self.0.entry(key.filter(|_| has_series)).or_default();
        let sum = sums.entry(Kind { usage, resource: name, disk: disk(resource) }).or_default();
        *sum = sum.saturating_add(*amount);
    }
}

fn disk(resource: &Resource) -> &'static str {
    if resource.name != "disk" {
        return "";
    }
    match resource.disk_source().map(|source| source.kind) {
        None => "root",
        Some(DiskSourceKind::Path) => "path",
        Some(DiskSourceKind::Mount) => "mount",
        Some(DiskSourceKind::Block) => "block",
        Some(DiskSourceKind::Raw) => "raw",
    }
}

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let rows = inputs.state.by_role.0.iter();
    let rows = rows.flat_map(|(role, sums)| sums.iter().map(move |(kind, sum)| (role, kind, sum)));
    rows.map(|(role, kind, sum)| sample(role.as_ref(), *kind, *sum)).collect()
}

fn sample(role: Option<&Role>, kind: Kind, sum: Scalar) -> Sample {
    let (family, help) = match kind.usage {
        Usage::Reserved => (
            "master_role_resources_reserved",
            "Resources reserved for a role itself; mem and disk in megabytes.",
        ),
        Usage::Used => (
            "master_role_resources_used",
            "Resources used by tasks and executors of a role; mem and disk in megabytes.",
        ),
        Usage::Offered => (
            "master_role_resources_offered",
            "Resources offered to frameworks of a role; mem and disk in megabytes.",
        ),
    };
    let sample = Sample::gauge(family, help, sum.to_f64());
    let sample = match role {
        Some(role) => sample.label("role", role.to_string()),
        None => sample,
    };
    let sample = sample.label("resource", kind.resource);
    if kind.disk.is_empty() { sample } else { sample.label("disk", kind.disk) }
}

#[cfg(test)]
mod tests {
    use super::super::{StateTotals, prometheus};
    use super::*;

    fn text(by_role: RoleTotals) -> String {
        let state = StateTotals { by_role, ..StateTotals::default() };
        prometheus(&samples(&MetricInputs { state, ..MetricInputs::default() }))
    }

    fn amount(name: &str) -> Resource {
        Resource::plain(name, Value::Scalar(Scalar::from_milli(1_500)))
    }

    #[test]
    fn by_role_and_kind() {
        let mut by_role = RoleTotals::default();
        let ads = Role::parse("ads").unwrap();
        for usage in [Usage::Reserved, Usage::Reserved, Usage::Offered] {
            by_role.add(&ads, usage, &amount("disk"));
        }
        by_role.add(&ads, Usage::Used, &amount("cpus"));
        by_role.add(&ads, Usage::Used, &amount("something-else"));
        let text = text(by_role);
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            r#"master_role_resources_offered{role="ads",resource="disk",disk="root"} 1.5"#,
            r#"master_role_resources_reserved{role="ads",resource="disk",disk="root"} 3"#,
            r#"master_role_resources_used{role="ads",resource="cpus"} 1.5"#,
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn number_of_series_is_bounded() {
        let mut by_role = RoleTotals::default();
        for number in 0..ROLES_MAX + 10 {
            let role = Role::parse(format!("r{number}")).unwrap();
            by_role.add(&role, Usage::Reserved, &amount("cpus"));
        }
        let text = text(by_role);
        assert!(text.contains("master_role_resources_reserved{resource=\"cpus\"} 15\n"), "{text}");
    }
}
