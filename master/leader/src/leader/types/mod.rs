//! Plain data types shared by the core, the runtime and the API layer.
//!
//! - `event.rs`: the core's events, actions and proposals
//! - `request.rs`: operator requests and their errors
//! - `scheduler.rs`: scheduler calls, events and offers
//! - `stalls.rs`: the signs that a framework is stuck
//! - `view.rs`: the leadership and the results of reads
//! - `absence.rs`: whether an agent that does not serve is expected back
//! - `confirmation.rs`: whether agents confirm the health of their instances
//! - `display.rs`: one-line formatting for logs and golden scripts
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

pub mod absence;
pub mod confirmation;
mod display;
pub mod event;
pub mod request;
pub mod scheduler;
pub mod stalls;
pub mod view;
