//! The JSON bodies of Holdfast's own routes. The master and the client serialize these types, and
//! the OpenAPI document is derived from them, with their doc comments as its descriptions.
//!
//! - `resource.rs`, `outcome.rs`: resources, errors and dry runs, which many routes share
//! - `servers.rs`, `agents.rs`, `inventory.rs`, `operations.rs`, `jobs.rs`, `services.rs`,
//!   `security.rs`, `overview.rs`, `search.rs`, `diagnostics.rs`: one group of routes each
//! - `calls.rs`: Holdfast's calls on `POST /api/v1`
//! - `routes/`: the declaration of each route
//! - `openapi/`: the document

/// Defines an enum that is one of these strings in JSON. With `else`, a string from a newer master
/// decodes as that variant; an added `Unknown` variant would break the matches of callers.
macro_rules! string_enum {
    (
        $(#[doc = $doc:tt])+
        $name:ident { $($(#[doc = $about:tt])* $variant:ident = $text:tt,)+ } $(else $other:ident)?
    ) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
        pub enum $name {
            $($(#[doc = $about])* #[doc = ""] #[doc = $text] #[serde(rename = $text)] $variant,)+
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                let text = String::deserialize(input)?;
                let known = [$(Self::$variant),+].into_iter().find(|it| it.as_str() == text);
                known $(.or(Some(Self::$other)))?
                    .ok_or_else(|| serde::de::Error::unknown_variant(&text, &[$($text),+]))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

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
mod inventory;
mod jobs;
pub mod openapi;
mod operations;
mod outcome;
mod overview;
mod resource;
pub mod routes;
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
pub use crate::routes::filters;
pub use crate::search::*;
pub use crate::security::*;
pub use crate::servers::*;
pub use crate::services::*;
