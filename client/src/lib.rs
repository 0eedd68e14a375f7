//! A typed client of the Holdfast API. It finds the leader, and retries a call through a failover
//! without executing it twice.
//!
//! ```no_run
#![doc = include_str!("../examples/volume.rs")]
//! ```
//!
//! [`Client::call`] calls any route in [`latest::routes`], and [`Client::send`] takes a [`Request`]
//! for any other path. The layers, lowest first:
//!
//! - `request.rs`, `response.rs`, `error.rs`: the messages, and the reasons for a failure
//! - `untrusted.rs`: the addresses whose CA is unknown
//! - `transport.rs`: one attempt at one address
//! - `peer.rs`: the addresses to try, including those of a shared name
//! - `successor.rs`: detects that a silent leader has been replaced
//! - `leader.rs`: leader discovery and retries
//! - `call.rs`: typed calls and their replies
//! - `reads.rs`, `writes.rs`: shorthands for common routes
//! - `watch.rs`: events, resumed after a failover
//! - `cache.rs`: a list that follows the events
//! - `context/`: the connection settings of the command line
#![warn(missing_docs)]

mod cache;
mod call;
pub mod context;
mod error;
mod leader;
mod peer;
mod reads;
mod request;
mod response;
mod successor;
#[cfg(test)]
mod tests;
mod transport;
mod untrusted;
mod watch;
mod writes;

pub use ::schema as latest;
pub use ::schema::routes::query;
pub use reqwest::{Method, StatusCode};
pub use tls;

pub use crate::cache::Cache;
pub use crate::call::{Call, Reply};
pub use crate::error::{Cause, ConfigError, ContextError, Error};
pub use crate::leader::Client;
pub use crate::reads::Filters;
pub use crate::request::Request;
pub use crate::response::{Response, redirect_target};
pub use crate::transport::{Credential, InProcess, SendError, Transport, root_cause};
pub use crate::watch::{Feed, JsonLines, Record, Watch};

/// The bodies and routes as release 0.4.0 had them; new programs use [`latest`]. Where a type had
/// gained fields, the shorthands use its [`basic`] form and the routes its full one.
///
/// [`basic`]: ::schema::released::basic
pub mod schema {
    pub use ::schema::released::basic::{
        InstanceStatus, MovePreview, Server, ServiceDefinition, ServiceList, ServiceStatus, Volume,
    };
    pub use ::schema::released::{
        InstanceStatus as FullInstanceStatus, MovePreview as FullMovePreview, Server as FullServer,
        ServiceDefinition as FullServiceDefinition, ServiceList as FullServiceList,
        ServiceStatus as FullServiceStatus, Volume as FullVolume, *,
    };
}
