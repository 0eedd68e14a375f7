//! Owns the advice to operators: a pure function from [`Facts`] to findings and steps, for
//! `doctor`, restores and healing. The server gathers the facts and sends the answer.
//!
//! Each advised command is first applied to a copy of the state, so the advice follows the state
//! machine's rules without repeating them. A step that gives up a copy of a volume waits until that
//! copy counts as lost. `testscripts/` has a golden script for each such step.
//!
//! The steps depend on the record of each volume. `master_state::reservations::volumes` has the
//! table of its states.
//!
//! - `schedulers.rs`: the frameworks that are down, or whose subscription is refused
//! - `facts.rs`: the input
//! - `visibility.rs`: what a caller may view
//! - `manual.rs`: the steps that need no trial
//! - `faults/`: finds the faults that only the leader can see
//! - `reconcile.rs`: the steps for agents whose disk differs from the log
//! - `restore.rs`: the report of a restore of the masters
//! - `steps/`: the [`Adviser`], which chooses the steps against a fault
//! - `healing/`: the steps that need no operator
//! - `report.rs`: joins all findings for `doctor`
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod facts;
pub mod faults;
pub mod healing;
mod manual;
pub mod reconcile;
pub mod report;
pub mod restore;
pub mod schedulers;
pub mod steps;
pub mod visibility;

pub use self::facts::{Facts, Memories};
pub use self::steps::Adviser;
