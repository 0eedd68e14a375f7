//! The scheduler of services, as a pure core. `master/src/background/services/` runs it on the
//! leader, as one ordinary framework per service. See docs/services/services.md.
//!
//! A pass derives a service's instances from the replicated state and returns the next steps. The
//! core remembers only backoff, timers and which instances are settled, so a new leader continues
//! at any point.
//!
//! An instance never runs twice, by these rules:
//!
//! 1. A task runs on reservations that carry its instance's labels, and the state counts them as
//!    used until the agent confirms the task's end. Silence confirms nothing.
//! 2. An instance starts only while none of its reservations, on any agent, is used. The exceptions
//!    are an operator's word: `agent gone`, and `service replace` with `--force` or `--lost`.
//! 3. The driver starts a pass only when the outcome of all earlier ACCEPTs is in the state. After
//!    an unknown outcome it subscribes again, which is a later entry in the same log.
//!
//! - `file/`: parses and renders service files
//! - `layout.rs`: compares an instance's reservations with its definition
//! - `names.rs`: the DNS names of instances
//! - `memory.rs`: failures, backoff and timers
//! - `instance.rs`: the facts about each instance
//! - `decision.rs`: whether an instance runs, starts, stops or waits
//! - `reason.rs`, `diagnosis.rs`: why it waits, as data and as a sentence
//! - `agenda.rs`: the services and instances that need a pass
//! - `room.rs`: whether updates, resizes and replacements fit their agents
//! - `order.rs`: the order of starts and stops
//! - `stops.rs`: turns in an update, and stops within the disruption budget
//! - `members.rs`: the commands that add and remove the members of a database
//! - `offers.rs`: places and starts instances on offers
//! - `template/`: renders the templates of a definition
//! - `plan.rs`: one pass: updates, kills, releases and the demand for offers
//! - `preview.rs`: the resources and agents of a new service, for its dry run
//! - `status.rs`: the state of a service and its instances, for users
//! - `strays.rs`: reservations without a service, and second copies
//! - `events.rs`: the sentences of events
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

// The cluster of the tests is shared with another crate, so it names this one as that does.
#[cfg(test)]
extern crate self as master_services;

pub mod agenda;
mod decision;
mod diagnosis;
pub mod events;
#[allow(
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants,
    reason = "parses decimal numbers and a YAML library's events, before anything is replicated"
)]
pub mod file;
pub mod instance;
mod layout;
mod members;
pub mod memory;
pub mod names;
pub mod offers;
mod order;
pub mod plan;
pub mod preview;
pub mod reason;
mod room;
pub mod status;
mod stops;
pub mod strays;
mod template;
#[cfg(test)]
#[allow(clippy::wildcard_enum_match_arm, reason = "the tests look for one kind of response")]
mod tests;
