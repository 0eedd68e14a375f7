//! The JSON bodies of Holdfast's own routes. The master and the client serialize these types, and
//! the OpenAPI document is derived from them, with their doc comments as its descriptions.
//!
//! - `outcome.rs`: errors and dry runs, which many routes share
//! - `servers.rs`, `agents.rs`, `inventory.rs`, `operations.rs`, `jobs.rs`, `services.rs`,
//!   `security.rs`, `overview.rs`, `search.rs`, `diagnostics.rs`: one group of routes each
//! - `calls.rs`: Holdfast's calls on `POST /api/v1`
//! - `routes/`: the declaration of each route
//! - `openapi/`: the document

#[macro_use]
extern crate forms;

mod agents;
mod calls;
mod diagnostics;
mod inventory;
mod jobs;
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
