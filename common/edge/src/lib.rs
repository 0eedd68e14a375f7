//! HTTP building blocks shared by the master and the agent. This crate depends on neither.
//!
//! - `auth`: authentication and ACL-based authorization
//! - `timeouts`, `keepalive`: limits on slow clients and dead connections
//! - `capacity`: limits on the memory and descriptors of all clients together
//! - `form`, `media`: query strings, form bodies and content negotiation
//! - `libprocess`: the transport of libmesos' drivers
//! - `encoding`: compressed request bodies
//! - `files`: the `/files/*` endpoints
//! - `system`, `prometheus`: host metrics and the Prometheus text format
//! - `version`: the body of `/version`
//! - `address`: `host:port` addresses
//! - `verbosity`: temporary changes of the log level
//! - `flag_value`: flags that take either inline JSON or a file path
//! - `settings`: a host's copy of the cluster's settings, and the return to its previous ones
//! - `input`: files and values as people write them

pub mod address;
pub mod auth;
pub mod capacity;
pub mod encoding;
pub mod files;
pub mod flag_value;
pub mod form;
pub mod input;
pub mod keepalive;
pub mod libprocess;
pub mod media;
pub mod prometheus;
pub mod settings;
pub mod system;
pub mod timeouts;
pub mod verbosity;
pub mod version;
