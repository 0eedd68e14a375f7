//! The top-level keys of a service file. Their table builds both the stored and the public type,
//! so a field of either without a row does not compile.

use schema::ServiceDefinition;

use super::fields::Field;
use super::tree::Node;
use super::units::format_duration;
use super::{InvalidFile, read, write};
use crate::state::services::definition::Definition;

/// Whether the values under a key may appear in differences, and so in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Values {
    Shown,
    /// They may contain secrets.
    Masked,
}

/// A row has the form `values key => field: reading, rendering;`. The key is also the field of the
/// public type. `reading` is a method of `Fields`, and `rendering` converts the stored field.
macro_rules! keys {
    ($($values:ident $key:ident => $field:ident: $how:ident($($with:expr),+), $render:expr;)+) => {
        pub(super) const KEYS: &[&str] = &[$(stringify!($key)),+];
        /// In the order of [`KEYS`].
        pub(super) const VALUES: &[Values] = &[$(Values::$values),+];

        pub(super) fn definition(node: &Node) -> Result<Definition, InvalidFile> {
            let file = Field { key: "the service", node }.fields("`name: cache`", KEYS)?;
            Ok(Definition { $($field: file.$how(stringify!($key), $($with),+)?),+ })
        }

        /// Returns the definition in a form that [`super::parse`] accepts. Unset keys are left out.
        #[must_use]
        pub fn render(definition: &Definition) -> ServiceDefinition {
            let Definition { $($field),+ } = definition.clone();
            ServiceDefinition { $($key: $render),+ }
        }
    };
}

keys! {
    Shown name => name: required("cache", read::name), name;
    Shown role => role: required("db", read::role), role.to_string();
    Shown instances => instances: or(1, read::instances), Some(instances);
    Shown user => user: optional(read::user), user;
    Shown image => image: optional(read::image), image;
    Masked command => command: optional(read::command), command;
    Masked env => env: or_default(read::environment), env;
    Masked uris => uris: or_default(read::uris), uris.into_iter().map(write::uri).collect();
    Shown resources => resources:
        required(read::RESOURCES_EXAMPLE, read::amounts), write::amounts(&resources);
    Shown ports => ports: or_default(read::ports), ports;
    Shown volumes => volumes:
        or_default(read::volumes), volumes.into_iter().map(write::volume).collect();
    Masked health => health: optional(read::health), health.map(write::health);
    Shown placement => placement: or_default(read::placement), write::placement(placement);
    Shown wait_for_peers => wait_for_peers: or(false, Field::flag), wait_for_peers;
    Shown stop_grace => stop_grace_ms: optional(read::duration), stop_grace_ms.map(format_duration);
    Shown max_unavailable => max_unavailable: optional(read::max_unavailable), max_unavailable;
}
