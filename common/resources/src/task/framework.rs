//! The fields of `FrameworkInfo` that Holdfast acts on. The rest stays encoded in `wire`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::capability::FrameworkCapability;
use crate::resource::quantity::Quantities;
use crate::task::protobuf::{put_bool, put_bytes, put_id};
use crate::types::id::{FrameworkId, Principal};
use crate::types::raw_message::RawMessage;
use crate::types::role::Role;

/// A framework as it subscribed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkInfo {
    /// Shown to users.
    pub name: String,
    /// The default user of its tasks.
    pub user: String,
    /// The principal. Defaults to the authenticated one.
    pub principal: Option<Principal>,
    /// Roles that it wants offers for.
    pub roles: BTreeSet<Role>,
    /// The declared capabilities.
    pub capabilities: BTreeSet<FrameworkCapability>,
    /// How long its tasks outlive its connection.
    pub failover_timeout: Duration,
    /// Whether its tasks outlive their agent's process.
    pub checkpoint: bool,
    /// The scheduler's host name.
    #[serde(default)]
    pub hostname: String,
    /// Alternative minimum offer sizes per role (`offer_filters`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub min_allocatable: BTreeMap<Role, Vec<Quantities>>,
    /// The original `mesos.v1.FrameworkInfo`, without an id.
    #[serde(default)]
    pub wire: RawMessage,
}

impl FrameworkInfo {
    /// Returns its role, if it has exactly one.
    #[must_use]
    pub fn only_role(&self) -> Option<&Role> {
        self.roles.first().filter(|_| self.roles.len() == 1)
    }

    /// Returns whether the framework has a capability.
    #[must_use]
    pub fn has(&self, capability: FrameworkCapability) -> bool {
        self.capabilities.contains(&capability)
    }
    /// Returns the encoded `mesos.v1.FrameworkInfo` with its id and the effective user, checkpoint
    /// flag and principal. These are appended, because in protobuf the last occurrence of a field
    /// wins.
    #[must_use]
    pub fn encode_with_id(&self, id: &FrameworkId) -> RawMessage {
        const USER: u32 = 1;
        const ID: u32 = 3;
        const CHECKPOINT: u32 = 5;
        const PRINCIPAL: u32 = 8;
        let mut wire = self.wire.as_bytes().to_vec();
        put_bytes(&mut wire, USER, self.user.as_bytes());
        put_bool(&mut wire, CHECKPOINT, self.checkpoint);
        if let Some(principal) = &self.principal {
            put_bytes(&mut wire, PRINCIPAL, principal.as_str().as_bytes());
        }
        put_id(&mut wire, ID, id.as_str());
        wire.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes use Mesos' field numbers: user 1, id 3 (value 1), checkpoint 5, principal
    /// 8.
    #[test]
    fn effective_fields_are_appended() {
        let info = FrameworkInfo {
            name: "f".to_owned(),
            user: "root".to_owned(),
            principal: Some(Principal::new("ops")),
            roles: BTreeSet::new(),
            capabilities: BTreeSet::new(),
            failover_timeout: Duration::ZERO,
            checkpoint: true,
            hostname: String::new(),
            min_allocatable: BTreeMap::new(),
            wire: vec![0x12, 1, b'f'].into(),
        };
        let id = FrameworkId::parse("x".repeat(200)).unwrap();
        let encoded = info.encode_with_id(&id);
        let (original, rest) = encoded.as_bytes().split_at(3);
        assert_eq!(original, info.wire.as_bytes());
        let (overlay, id_field) = rest.split_at(13);
        assert_eq!(overlay, b"\x0a\x04root\x28\x01\x42\x03ops");
        // 200 bytes plus a 3-byte header is 203, or 0xcb 0x01 as a varint.
        assert_eq!(id_field[..6], [0x1a, 0xcb, 0x01, 0x0a, 0xc8, 0x01]);
        assert_eq!(&id_field[6..], id.as_str().as_bytes());
    }
}
