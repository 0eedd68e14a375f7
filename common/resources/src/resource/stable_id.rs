//! Ids of reservations, volumes and operations that are stable across restarts, failovers and
//! upgrades. Mesos has no reservation id, so Holdfast derives one by hashing the agent id and the
//! reservation stack.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::resource::sort_key::Encoder;
use crate::resource::{Reservation, Resource};
use crate::set::digest::fnv;
use crate::types::id::{AgentId, InvalidId, OperationId, VolumeId};
use crate::types::role::{InvalidRole, Role};
use crate::types::truncate;

/// Prefix of every reservation id.
const PREFIX: &str = "rsv-";
/// Hex digits in a reservation id. 96 bits make a collision among 10^9 reservations negligible.
const DIGITS: usize = 24;
/// Version of the hashed layout.
const LAYOUT: u8 = 1;

/// The id of a reservation on an agent: `rsv-` and 24 hex digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ReservationId(String);

/// A malformed reservation id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("'{}' is no reservation id such as {PREFIX}0123456789abcdef01234567", truncate::text(.0))]
pub struct InvalidReservationId(pub String);

impl ReservationId {
    /// Parses an id. It does not check that the reservation exists.
    ///
    /// # Errors
    /// Fails unless the text is `rsv-` and 24 lowercase hex digits.
    pub fn parse(text: impl Into<String>) -> Result<Self, InvalidReservationId> {
        let text: String = text.into();
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        let digits = text.strip_prefix(PREFIX);
        if digits.is_some_and(|hex| hex.len() == DIGITS && hex.bytes().all(is_digit)) {
            return Ok(Self(text));
        }
        Err(InvalidReservationId(text))
    }
    /// The text of the id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns the id of a reservation stack on an agent. It is the same for all resources under that
/// stack, and independent of label order. The empty stack has an id too.
#[must_use]
pub fn reservation_id(agent_id: &AgentId, stack: &[Reservation]) -> ReservationId {
    let mut encoder = Encoder::new();
    encoder.byte(LAYOUT);
    encoder.text(agent_id.as_str());
    encoder.reservations(stack);
    let hash = fnv(encoder.finish());
    // The upper bits of FNV depend on few input bytes, so XOR-fold the hash instead of truncating.
    let short = (hash ^ (hash >> 96)) & ((1 << 96) - 1);
    ReservationId(format!("{PREFIX}{short:0DIGITS$x}"))
}

impl fmt::Display for ReservationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ReservationId {
    type Err = InvalidReservationId;
    fn from_str(text: &str) -> Result<Self, InvalidReservationId> {
        Self::parse(text)
    }
}

impl TryFrom<String> for ReservationId {
    type Error = InvalidReservationId;
    fn try_from(text: String) -> Result<Self, InvalidReservationId> {
        Self::parse(text)
    }
}

impl From<ReservationId> for String {
    fn from(id: ReservationId) -> String {
        id.0
    }
}

/// Identifies a volume in the cluster, written `<agent>/<role>/<id>`. Only the role can contain
/// `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VolumeKey {
    /// The agent that stores the volume.
    pub agent_id: AgentId,
    /// The role of the top reservation.
    pub role: Role,
    /// The persistence id, unique per role on the agent.
    pub volume_id: VolumeId,
}

/// A malformed volume key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidVolumeKey {
    /// Not three parts.
    #[error("'{}' is no volume such as <agent>/<role>/<id>", truncate::text(.0))]
    Parts(String),
    /// The agent id or volume id is invalid.
    #[error(transparent)]
    Id(#[from] InvalidId),
    /// The role is invalid.
    #[error(transparent)]
    Role(#[from] InvalidRole),
}

impl VolumeKey {
    /// Returns the key of a volume, or `None` for other resources.
    #[must_use]
    pub fn of(agent_id: &AgentId, volume: &Resource) -> Option<Self> {
        let (role, volume_id) = volume.reservation_role().zip(volume.volume_id())?;
        Some(Self { agent_id: agent_id.clone(), role: role.clone(), volume_id: volume_id.clone() })
    }
}

impl fmt::Display for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.agent_id, self.role, self.volume_id)
    }
}

impl FromStr for VolumeKey {
    type Err = InvalidVolumeKey;
    fn from_str(text: &str) -> Result<Self, InvalidVolumeKey> {
        let parts = text.split_once('/').and_then(|(agent_id, rest)| {
            let (role, volume_id) = rest.rsplit_once('/')?;
            Some((agent_id, role, volume_id))
        });
        let (agent_id, role, volume_id) =
            parts.ok_or_else(|| InvalidVolumeKey::Parts(text.to_owned()))?;
        Ok(Self { agent_id: agent_id.parse()?, role: role.parse()?, volume_id: volume_id.parse()? })
    }
}

impl TryFrom<String> for VolumeKey {
    type Error = InvalidVolumeKey;
    fn try_from(text: String) -> Result<Self, InvalidVolumeKey> {
        text.parse()
    }
}

impl From<VolumeKey> for String {
    fn from(key: VolumeKey) -> String {
        key.to_string()
    }
}

/// Derives the UUID that Mesos clients expect of an operation: the FNV-1a hash of the agent and
/// operation ids, as a version 8 UUID. Masters and the agent compute the same one.
#[must_use]
pub fn operation_uuid(agent_id: &str, operation_id: &OperationId) -> [u8; 16] {
    let text = agent_id.bytes().chain(*b"/").chain(operation_id.as_str().bytes());
    let mut uuid = fnv(text).to_be_bytes();
    uuid[6] = (uuid[6] & 0x0f) | 0x80;
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    uuid
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{Label, ReservationKind};
    use crate::types::id::Principal;

    fn reservation(kind: ReservationKind, role: &str, labels: &[(&str, &str)]) -> Reservation {
        let label =
            |&(key, value): &(&str, &str)| Label { key: key.into(), value: Some(value.into()) };
        Reservation {
            kind,
            role: Role::parse(role).unwrap(),
            principal: (kind == ReservationKind::Dynamic).then(|| Principal::new("ops")),
            labels: labels.iter().map(label).collect::<Vec<_>>().into(),
        }
    }

    /// Users store these ids, so they must never change.
    #[test]
    fn reservation_ids_never_change() {
        #[track_caller]
        fn check(agent: &str, stack: &[Reservation], expected: &str) {
            let id = reservation_id(&AgentId::parse(agent).unwrap(), stack);
            assert_eq!(id.as_str(), expected);
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        use ReservationKind::{Dynamic, Static};
        let ads = reservation(Dynamic, "ads", &[]);
        check("c-S1", &[], "rsv-904ff78c0ec06d0c8bf3cb48");
        check("c-S1", std::slice::from_ref(&ads), "rsv-db100035a12bd335b6de9cdd");
        check("c-S2", &[ads], "rsv-aa9ea49426228280eabbc387");
        let eng = reservation(Static, "eng", &[]);
        let labels = [("rack", "r1"), ("job", "j")];
        let web = reservation(Dynamic, "eng/web", &labels);
        check("c-S1", &[eng.clone(), web.clone()], "rsv-c3fd54116fccea86cf8a7d06");
        let swapped = reservation(Dynamic, "eng/web", &[labels[1], labels[0]]);
        check("c-S1", &[eng, swapped], "rsv-c3fd54116fccea86cf8a7d06");
    }

    #[test]
    fn volume_keys_round_trip() {
        for text in ["c-S1/ads/v1", "c-S1/eng/db/eu/v 1", "c-S0/*/v"] {
            let key: VolumeKey = text.parse().unwrap();
            assert_eq!(key.to_string(), text);
            let json = serde_json::to_string(&key).unwrap();
            assert_eq!(serde_json::from_str::<VolumeKey>(&json).unwrap(), key);
        }
        for text in ["", "c-S1", "c-S1/v1", "c-S1//v1", "/ads/v1", "c-S1/ads/", "c-S1/ads/.."] {
            assert!(text.parse::<VolumeKey>().is_err(), "{text}");
        }
        for text in
            ["", "rsv-", "rsv-0123", "RSV-0123456789abcdef01234567", "rsv-0123456789ABCDEF01234567"]
        {
            assert!(text.parse::<ReservationId>().is_err(), "{text}");
        }
    }
}
