//! Checks the agent's configuration against that of the last start, and explains forbidden changes.
//! See `docs/develop/agent-protocol.md`.

use std::fmt;
use std::path::Path;

use serde_json::{Value, json};
use tracing::warn;

use agent_protocol::message::AgentInfo;
use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::format::{downgrade, parse};
use resources::operation::conversion::CheckpointMismatch;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::role::Role;

use super::hardware;
use crate::RunError;
use crate::config::{Config, ReconfigurationPolicy};
use crate::storage::checkpoint::Stored;

/// A forbidden configuration change between two starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The flag, without its dashes.
    pub flag: &'static str,
    /// The value at the last start.
    pub expected: String,
    /// The current value.
    pub found: String,
    /// Whether the `additive` policy would allow the change.
    pub is_addition: bool,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { flag, expected, found, is_addition } = self;
        write!(f, "{flag} was '{expected}' at the last start, now '{found}'; ")?;
        write!(f, "first start again with the previous --{flag}, which loses nothing")?;
        if *is_addition {
            f.write_str("; or with --reconfiguration-policy additive, which loses nothing either")?;
        }
        Ok(())
    }
}

/// Returns whether the agent must register under a new id, which a forbidden change requires after
/// a reboot. Without a reboot, such a change is an error.
pub(crate) fn compare(
    config: &Config,
    stored: &Stored,
    info: &AgentInfo,
    boot_id: &str,
    path: &Path,
) -> Result<bool, RunError> {
    let Some((last_boot_id, last)) = &stored.last_start else { return Ok(false) };
    let mut last = last.clone();
    // A joined agent that is named after its address follows it when a new token certifies another.
    let issued = config.identity.as_ref().and_then(|own| own.tls.issued());
    if last.hostname == last.host && issued.is_some_and(|it| it.grant.host == info.hostname) {
        last.hostname.clone_from(&info.hostname);
    }
    // The policy is about flags. Dropping a name from `--resources` changes one, too.
    let may_change = |it: &Resource| {
        hardware::is_detected(config, it) && !stored.explicit_names.contains(it.name.as_str())
    };
    let resources = hardware::with_last_amounts(&info.resources, &last, may_change);
    let current = AgentInfo { resources: resources.iter().cloned().collect(), ..info.clone() };
    match difference(&last, &current, config.reconfiguration_policy) {
        None => Ok(false),
        Some(difference) if last_boot_id == boot_id => {
            Err(RunError::IncompatibleInfo { path: path.display().to_string(), difference })
        }
        Some(Difference { flag, expected, found, .. }) => {
            warn!(
                flag,
                expected,
                found,
                "incompatible after a reboot: the agent asks for a new id, and keeps its \
                 reservations and volumes"
            );
            Ok(true)
        }
    }
}

/// Returns the first difference that the policy forbids. Address and port may change, because the
/// work directory identifies the agent.
fn difference(
    last: &AgentInfo,
    current: &AgentInfo,
    policy: ReconfigurationPolicy,
) -> Option<Difference> {
    if last.hostname != current.hostname {
        return Some(Difference {
            flag: "hostname",
            expected: last.hostname.clone(),
            found: current.hostname.clone(),
            is_addition: false,
        });
    }
    let is_addition = last.domain.is_none();
    if last.domain != current.domain && !(is_addition && policy == ReconfigurationPolicy::Additive)
    {
        let text = |info: &AgentInfo| {
            info.domain.as_ref().map(|it| format!("{}/{}", it.region, it.zone)).unwrap_or_default()
        };
        let (expected, found) = (text(last), text(current));
        return Some(Difference { flag: "domain", expected, found, is_addition });
    }
    let (before, after) = (&last.attributes, &current.attributes);
    if !attributes_fit(before, after, policy) {
        return Some(Difference {
            flag: "attributes",
            expected: attributes(before),
            found: attributes(after),
            is_addition: attributes_fit(before, after, ReconfigurationPolicy::Additive),
        });
    }
    let before: Resources = last.resources.iter().collect();
    let after: Resources = current.resources.iter().collect();
    let is_addition = after.contains(&before);
    let fits = match policy {
        ReconfigurationPolicy::Equal => before == after,
        ReconfigurationPolicy::Additive => is_addition,
    };
    (!fits).then(|| Difference {
        flag: "resources",
        expected: flag_value(&before),
        found: flag_value(&after),
        is_addition,
    })
}

/// Returns a value of `--resources` that declares exactly these resources. It names every role and
/// every detectable resource, so that neither `--default-role` nor the machine changes its meaning.
pub(crate) fn flag_value(resources: &Resources) -> String {
    let absent = ["cpus", "mem", "disk", "ports"];
    let absent = absent.into_iter().filter(|name| resources.iter().all(|it| it.name != *name));
    let items = resources.iter().map(|it| {
        format!("{}({}):{}", it.name, it.reservation_role().map_or("*", Role::as_str), it.value)
    });
    let zeros =
        absent.clone().map(|name| format!("{name}:{}", if name == "ports" { "[]" } else { "0" }));
    let text = Vec::from_iter(items.chain(zeros)).join(";");
    if parse::resources_text(&text, &Role::star()).is_ok_and(|it| it == *resources) {
        return text;
    }
    // Only JSON can describe the source of a disk.
    let zeros = absent.map(|name| match name {
        "ports" => json!({"name": name, "type": "RANGES", "ranges": {"range": []}}),
        _ => json!({"name": name, "type": "SCALAR", "scalar": {"value": 0}}),
    });
    let forms = resources.iter().map(|it| json!(downgrade::resource(it)));
    forms.chain(zeros).collect::<Value>().to_string()
}

/// Lists resources for an operator, such as `cpus 4; disk 512 MiB (role ads, static)`.
pub(crate) fn describe(resources: &Resources) -> String {
    resources
        .iter()
        .map(|resource| resource.human().mib().to_string())
        .collect::<Vec<_>>()
        .join("; ")
}

/// Explains a mismatch to an operator. Its `Display` text is in the Mesos notation and must stay
/// so, because the masters' replicated state machine returns it.
pub(crate) fn describe_mismatch(mismatch: &CheckpointMismatch) -> String {
    match mismatch {
        CheckpointMismatch::NotCheckpointable { resource } => {
            format!("unexpected checkpointed resource {}", resource.human().mib())
        }
        CheckpointMismatch::Missing { resource, stripped } => format!(
            "incompatible agent resources: the checkpointed {} needs {}, which is missing",
            resource.human().mib(),
            stripped.human().mib()
        ),
    }
}

fn attributes_fit(
    last: &[Attribute],
    current: &[Attribute],
    policy: ReconfigurationPolicy,
) -> bool {
    let sorted = |attributes: &[Attribute]| {
        let mut attributes = attributes.to_vec();
        attributes.sort();
        attributes
    };
    match policy {
        ReconfigurationPolicy::Equal => sorted(last) == sorted(current),
        ReconfigurationPolicy::Additive => last.iter().all(|old| {
            current.iter().any(|new| new.name == old.name && is_same_or_extended(old, new))
        }),
    }
}

fn is_same_or_extended(old: &Attribute, new: &Attribute) -> bool {
    match (&old.value, &new.value) {
        (AttributeValue::Ranges(old), AttributeValue::Ranges(new)) => new.contains(old),
        (old, new) => old == new,
    }
}

pub(super) fn attributes(attributes: &[Attribute]) -> String {
    let text = |attribute: &Attribute| match &attribute.value {
        AttributeValue::Scalar(scalar) => format!("{}:{scalar}", attribute.name),
        AttributeValue::Ranges(ranges) => format!("{}:{ranges}", attribute.name),
        AttributeValue::Text(text) => format!("{}:{text}", attribute.name),
    };
    attributes.iter().map(text).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use agent_protocol::message::Domain;

    use super::*;

    fn info(resources: &str, attributes: &str) -> AgentInfo {
        AgentInfo {
            hostname: "h".to_owned(),
            host: "h".to_owned(),
            port: 5051,
            version: "1".to_owned(),
            attributes: parse::attributes(attributes).unwrap(),
            resources: parse::resources_text(resources, &Role::star())
                .unwrap()
                .iter()
                .cloned()
                .collect(),
            shortfall: Vec::new(),
            domain: None,
        }
    }

    #[test]
    fn what_each_policy_allows() {
        const LAST: (&str, &str) = ("cpus:4;disk(ads):9;ports:[1-9]", "rack:a;n:2;r:[1-5]");
        for (resources, attributes, is_equal, is_additive) in [
            (LAST.0, LAST.1, true, true),
            ("disk(ads):9;ports:[5-9,1-4];cpus:4", "r:[1-5];n:2;rack:a", true, true),
            ("cpus:5;disk(ads):9;ports:[1-10];gpus:1", LAST.1, false, true),
            ("cpus:3;disk(ads):9;ports:[1-9]", LAST.1, false, false),
            ("cpus:4;disk(ads):9;ports:[1-8]", LAST.1, false, false),
            ("cpus:4;disk(web):9;ports:[1-9]", LAST.1, false, false),
            ("cpus:4;ports:[1-9]", LAST.1, false, false),
            (LAST.0, "rack:a;n:2;r:[1-6];more:x", false, true),
            (LAST.0, "rack:b;n:2;r:[1-5]", false, false),
            (LAST.0, "rack:a;n:3;r:[1-5]", false, false),
            (LAST.0, "rack:a;n:2;r:[2-5]", false, false),
            (LAST.0, "rack:a;n:two;r:[1-5]", false, false),
            (LAST.0, "rack:a;n:2", false, false),
        ] {
            let (last, current) = (info(LAST.0, LAST.1), info(resources, attributes));
            for (policy, expected) in [
                (ReconfigurationPolicy::Equal, is_equal),
                (ReconfigurationPolicy::Additive, is_additive),
            ] {
                let found = difference(&last, &current, policy);
                assert_eq!(found.is_none(), expected, "{resources} {attributes}: {found:?}");
            }
        }
    }

    #[test]
    fn a_domain_may_be_added_but_not_changed() {
        let in_zone = |zone: Option<&str>| {
            let domain = zone.map(|zone| Domain { region: "eu".into(), zone: zone.into() });
            AgentInfo { domain: domain.map(Box::new), ..info("cpus:4", "") }
        };
        for (last, current, allowed) in [
            (Some("a"), Some("a"), [true, true]),
            (None, Some("a"), [false, true]),
            (Some("a"), Some("b"), [false, false]),
            (Some("a"), None, [false, false]),
        ] {
            let allows = |policy| difference(&in_zone(last), &in_zone(current), policy).is_none();
            let policies = [ReconfigurationPolicy::Equal, ReconfigurationPolicy::Additive];
            assert_eq!(policies.map(allows), allowed);
        }
    }

    #[test]
    fn a14_address_and_port_may_change_and_the_hostname_may_not() {
        let last = info("cpus:4", "");
        let moved = AgentInfo { host: "10.0.0.2".to_owned(), port: 99, ..last.clone() };
        assert_eq!(difference(&last, &moved, ReconfigurationPolicy::Equal), None);
        let renamed = AgentInfo { hostname: "other".to_owned(), ..last.clone() };
        for policy in [ReconfigurationPolicy::Equal, ReconfigurationPolicy::Additive] {
            let found = difference(&last, &renamed, policy).unwrap();
            assert_eq!((found.flag, found.is_addition), ("hostname", false));
        }
    }
}
