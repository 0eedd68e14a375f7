//! The JSON bodies of Holdfast's own routes. The master and the client serialize these types, and
//! the OpenAPI document is derived from them, with their doc comments as its descriptions.
//!
//! - `outcome.rs`: errors and dry runs, which many routes share
//! - `advice.rs`: the steps that end a fault
//! - `servers/`, `agents/`, `inventory.rs`, `operations.rs`, `jobs/`, `services/`,
//!   `security.rs`, `overview.rs`, `search.rs`, `diagnostics.rs`: one group of routes each
//! - `mesos/`: the responses of Mesos' endpoints, as far as clients read them
//! - `calls.rs`: Holdfast's calls on `POST /api/v1`
//! - `routes/`: the declaration of each route
//! - `openapi/`: the document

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

mod advice;
mod agents;
mod calls;
mod diagnostics;
mod inventory;
mod jobs;
pub mod mesos;
pub mod openapi;
mod operations;
mod outcome;
mod overview;
pub mod routes;
mod search;
mod security;
mod servers;
mod services;

use forms::resource;

pub use crate::advice::*;
pub use crate::agents::*;
pub use crate::calls::*;
pub use crate::diagnostics::*;
pub use crate::inventory::*;
pub use crate::jobs::*;
pub use crate::operations::*;
pub use crate::outcome::*;
pub use crate::overview::*;
pub use crate::resource::*;
pub use crate::routes::basic;
pub use crate::routes::filters;
pub use crate::search::*;
pub use crate::security::*;
pub use crate::servers::*;
pub use crate::services::*;
