//! Checks a cluster's health through its public API, for `holdfast doctor` and the web UI. A caller
//! queries the masters, completes the [`Survey`] through its own [`Source`], and passes it to
//! [`examine`]. A read that fails becomes a finding, so missing data never looks healthy.
//!
//! Steps that decide about data come from the leader, which can try their commands.
//!
//! - `finding.rs`: the results
//! - `survey.rs`: the input, and the reads that gather it
//! - `checks/`: pure functions from the input to findings
//! - `elections.rs`: one history from those of all masters

mod checks;
mod elections;
mod finding;
mod survey;
#[cfg(test)]
mod tests;

pub use crate::checks::backups::{of_instance as examine_backups, summary as proven_backup};
pub use crate::checks::examine;
pub use crate::checks::frameworks::finding as examine_framework;
pub use crate::checks::reach::UNTRUSTED_STEP;
pub use crate::elections::merge_elections;
pub use crate::finding::{Finding, Kind, Severity, Subject};
pub use crate::survey::{Master, ProbeError, ReadError, Source, Survey};
