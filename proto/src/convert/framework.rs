//! Converts frameworks to and from `mesos.v1.FrameworkInfo`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use resources::cluster::capability::FrameworkCapability;
use resources::task::framework::FrameworkInfo;
use resources::task::framework_rules;
use resources::task::framework_rules::InvalidFramework;
use resources::types::id::{FrameworkId, Principal};

use crate::mesos::v1;
use crate::mesos::v1::framework_info::capability;

/// Validates and converts a `FrameworkInfo`. The principal defaults to `authenticated`.
///
/// # Errors
/// Returns the first violation.
pub fn from_wire(
    mut wire: v1::FrameworkInfo,
    authenticated: Option<&Principal>,
) -> Result<FrameworkInfo, InvalidFramework> {
    let capabilities: BTreeSet<FrameworkCapability> =
        wire.capabilities.iter().filter_map(capability_from_wire).collect();
    let is_multi_role = capabilities.contains(&FrameworkCapability::MultiRole);
    let roles = framework_rules::roles(wire.role.as_deref(), &wire.roles, is_multi_role)?;
    id_from_wire(&wire)?;
    let failover_timeout = framework_rules::failover_timeout(wire.failover_timeout())?;
    let min_allocatable = framework_rules::min_allocatable(&filters(&wire), &roles)?;
    let principal = wire.principal.take().filter(|principal| !principal.is_empty());
    let principal = principal.map(Principal::new).or_else(|| authenticated.cloned());
    wire.principal = principal.as_ref().map(ToString::to_string);
    wire.id = None;
    Ok(FrameworkInfo {
        name: wire.name.clone(),
        user: wire.user.clone(),
        principal,
        roles,
        capabilities,
        failover_timeout,
        checkpoint: wire.checkpoint(),
        hostname: wire.hostname.clone().unwrap_or_default(),
        min_allocatable,
        wire: wire.encode_to_vec().into(),
    })
}

/// Returns the framework id. An empty id counts as unset.
///
/// # Errors
/// Fails if the id is malformed.
pub fn id_from_wire(wire: &v1::FrameworkInfo) -> Result<Option<FrameworkId>, InvalidFramework> {
    framework_rules::id(wire.id.as_ref().map(|id| id.value.as_str()))
}

/// Returns the framework's original message, with its id and the effective user, principal and
/// checkpoint flag, which a resubscription cannot change.
#[must_use]
pub fn to_wire(info: &FrameworkInfo, id: &FrameworkId) -> v1::FrameworkInfo {
    // The stored bytes were encoded by `from_wire`. If they do not decode, use the domain fields.
    let given = v1::FrameworkInfo::decode(info.wire.as_bytes()).unwrap_or_default();
    v1::FrameworkInfo {
        id: Some(v1::FrameworkId { value: id.to_string() }),
        name: info.name.clone(),
        user: info.user.clone(),
        principal: info.principal.as_ref().map(ToString::to_string),
        checkpoint: (info.checkpoint || given.checkpoint.is_some()).then_some(info.checkpoint),
        ..given
    }
}

/// Returns `None` for capabilities that this version does not know.
fn capability_from_wire(wire: &v1::framework_info::Capability) -> Option<FrameworkCapability> {
    let kind = capability::Type::try_from(wire.r#type?).ok()?;
    kind.as_str_name().parse().ok()
}

/// Returns the minimum offer sizes by role, skipping roles that set none.
fn filters(wire: &v1::FrameworkInfo) -> BTreeMap<String, Vec<BTreeMap<String, f64>>> {
    let amounts = |quantities: &v1::offer_filters::ResourceQuantities| {
        quantities.quantities.iter().map(|(name, amount)| (name.clone(), amount.value)).collect()
    };
    let minimums = wire.offer_filters.iter().filter_map(|(role, filters)| {
        let minimum = filters.min_allocatable_resources.as_ref()?;
        Some((role.clone(), minimum.quantities.iter().map(amounts).collect()))
    });
    minimums.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::json;

    fn read(text: &str) -> Result<FrameworkInfo, InvalidFramework> {
        from_wire(json::decode(text.as_bytes()).unwrap(), Some(&Principal::new("ops")))
    }

    #[test]
    fn framework_info_round_trips() {
        let given = r#"{"user":"u","name":"n","id":{"value":"f-1"},"failover_timeout":2.5,
            "checkpoint":true,"hostname":"h","webui_url":"http://x","roles":["a","b/c"],
            "capabilities":[{"type":"MULTI_ROLE"},{"type":"NEW_ONE"},{"type":"GPU_RESOURCES"}],
            "labels":{"labels":[{"key":"k","value":"v"}]},
            "offer_filters":{"a":{"min_allocatable_resources":{"quantities":[
                {"quantities":{"cpus":{"value":2}}}]}},"b/c":{}}}"#;
        let info = read(given).unwrap();
        assert_eq!(info.failover_timeout, Duration::from_millis(2500));
        assert_eq!(info.principal, Some(Principal::new("ops")));
        assert_eq!((info.roles.len(), info.capabilities.len()), (2, 2));
        assert_eq!((info.checkpoint, info.hostname.as_str()), (true, "h"));
        assert_eq!(info.min_allocatable.len(), 1);
        let wire = to_wire(&info, &FrameworkId::parse("c-0001").unwrap());
        assert_eq!(wire.id.unwrap().value, "c-0001");
        assert_eq!(wire.principal.as_deref(), Some("ops"));
        assert_eq!(wire.webui_url.as_deref(), Some("http://x"));
        assert_eq!(wire.labels.unwrap().labels[0].key, "k");
        assert_eq!(wire.roles, ["a", "b/c"]);
        let stored = v1::FrameworkInfo::decode(info.wire.as_bytes()).unwrap();
        assert_eq!(stored.id, None);
    }

    #[test]
    fn invalid_frameworks_are_rejected() {
        let error_of =
            |more: &str| read(&format!(r#"{{"user":"u","name":"n"{more}}}"#)).unwrap_err();
        assert_eq!(error_of(r#","roles":["a"]"#), InvalidFramework::RolesWithoutMultiRole);
        assert!(matches!(error_of(r#","role":"/a""#), InvalidFramework::Role(_)));
        assert!(matches!(error_of(r#","id":{"value":"a/b"}"#), InvalidFramework::Id(_)));
        for timeout in ["1e300", r#""Infinity""#, r#""-Infinity""#] {
            let more = format!(r#","failover_timeout":{timeout}"#);
            assert!(matches!(error_of(&more), InvalidFramework::FailoverTimeout(_)));
        }
        let filters = r#","offer_filters":{"x":{"min_allocatable_resources":{"quantities":[{}]}}}"#;
        assert!(matches!(error_of(filters), InvalidFramework::NothingAllocatable(_)));
    }
}
