//! The JSON bodies of Holdfast's own routes. The master and the client serialize these types, and
//! the OpenAPI document is derived from them, with their doc comments as its descriptions.
//!
//! - `outcome.rs`: errors and dry runs, which many routes share
//! - `events.rs`: the lines of the event stream
//! - `desired.rs`: the desired state of volumes and reservations
//! - `settings.rs`: the flags that hosts share
//! - `advice.rs`: the steps that end a fault
//! - `volume_records.rs`: a volume's uid, copies and loss
//! - `servers/`, `agents/`, `inventory.rs`, `operations.rs`, `jobs/`, `services/`,
//!   `security.rs`, `overview.rs`, `search.rs`, `diagnostics.rs`: one group of routes each
//! - `mesos/`: the responses of Mesos' endpoints, as far as clients read them
//! - `calls.rs`: Holdfast's calls on `POST /api/v1`
//! - `routes/`: the declaration of each route
//! - `versioned.rs`, `released/`: the earlier forms of types that have gained keys
//! - `openapi/`: the document
#![warn(missing_docs)]

#[macro_use]
extern crate forms;

/// Defines structs with public fields for responses that the master writes without a struct. A
/// missing key reads as the default. `at` gives the struct a `PATH`, and `in` makes it a [`Row`].
macro_rules! views {
    ($($(#[$meta:meta])+ $name:ident $(at $path:literal)? $(in $kind:ident)? {
        $($(#[$attribute:meta])* $field:ident: $type:ty),+ $(,)?
    })+) => {$(
        $(#[$meta])+
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        #[expect(missing_docs, reason = "the endpoint's reference describes the fields")]
        pub struct $name { $($(#[$attribute])* pub $field: $type,)+ }

        $(impl $name {
            /// The path of the endpoint.
            pub const PATH: &str = $path;
        })?
        $(impl Row for $name { const KIND: SearchKind = SearchKind::$kind; })?
    )+};
}

#[macro_use]
mod versioned;

/// Defines an enum of strings to which new versions add.
macro_rules! open_enum {
    ($(#[$meta:meta])+ $name:ident { $($variant:ident = $text:literal: $about:literal,)+ }) => {
        $(#[$meta])+
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = $about] #[serde(rename = $text)] $variant,)+
            /// The master sent none, or one that is newer than this crate.
            #[default]
            #[serde(other, rename = "UNKNOWN")]
            Unknown,
        }

        impl $name {
            /// The known values, each with its meaning.
            pub const ALL: &[(Self, &str)] = &[$((Self::$variant, $about),)+];

            /// Returns the value as it is written in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ Self::Unknown => "UNKNOWN" }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text { $($text => Self::$variant,)+ _ => Self::Unknown }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }
    };
}

mod advice;
mod agents;
mod calls;
mod desired;
mod diagnostics;
mod events;
mod inventory;
mod jobs;
pub mod mesos;
pub mod openapi;
mod operations;
mod outcome;
mod overview;
pub mod released;
pub mod routes;
mod search;
mod security;
mod servers;
mod services;
mod settings;
mod volume_records;

use forms::resource;

pub use crate::advice::*;
pub use crate::agents::*;
pub use crate::calls::*;
pub use crate::desired::*;
pub use crate::diagnostics::*;
pub use crate::events::*;
pub use crate::inventory::*;
pub use crate::jobs::*;
pub use crate::operations::*;
pub use crate::outcome::*;
pub use crate::overview::*;
pub use crate::resource::*;
pub use crate::routes::filters;
pub use crate::search::*;
pub use crate::security::*;
pub use crate::servers::*;
pub use crate::services::*;
pub use crate::settings::*;
pub use crate::volume_records::*;
