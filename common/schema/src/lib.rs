//! The JSON bodies of Holdfast's own routes. The master and the client serialize these types, and
//! the OpenAPI document is derived from them, with their doc comments as its descriptions.
//!
//! - `resource.rs`, `outcome.rs`: resources, errors and dry runs, which many routes share
//! - `servers.rs`, `agents.rs`, `inventory.rs`, `operations.rs`, `jobs.rs`, `services.rs`,
//!   `security.rs`, `overview.rs`, `search.rs`, `diagnostics.rs`: one group of routes each
//! - `calls.rs`: Holdfast's calls on `POST /api/v1`
//! - `filters.rs`: the fields that lists can be filtered by
//! - `openapi/`: the routes and the document

/// Defines an enum that is one of these strings in JSON.
macro_rules! string_enum {
    ($(#[doc = $doc:tt])+ $name:ident { $($variant:ident = $text:tt,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        pub enum $name { $(#[doc = $text] #[serde(rename = $text)] $variant,)+ }

        impl $name {
            /// Returns the value as it is written in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

mod agents;
mod calls;
mod diagnostics;
pub mod filters;
mod inventory;
mod jobs;
pub mod openapi;
mod operations;
mod outcome;
mod overview;
mod resource;
mod search;
mod security;
mod servers;
mod services;

pub use crate::agents::*;
pub use crate::calls::*;
pub use crate::diagnostics::*;
pub use crate::inventory::*;
pub use crate::jobs::*;
pub use crate::operations::*;
pub use crate::outcome::*;
pub use crate::overview::*;
pub use crate::resource::*;
pub use crate::search::*;
pub use crate::security::*;
pub use crate::servers::*;
pub use crate::services::*;
