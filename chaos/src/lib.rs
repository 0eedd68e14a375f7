//! Black-box fault drills: they run real processes, use only the public API, and check the recorded
//! histories. Of the product, this crate imports only the client, so a bug in a server cannot also
//! hide in its own checker. It needs Linux; network and disk faults also need namespaces.
//!
//! - `cluster/`: local processes, and their disks and networks
//! - `client/`: API clients and observers
//! - `check/`: pure checkers
//! - `drills/`: the drills
//! - `report/`: recording, text tables and the HTML report
//! - `outcome.rs`, `wait.rs`: the outcome of a call, and polling with deadlines
//! - `catalog.rs`: all drills by name

pub mod catalog;
pub mod check;
pub mod client;
pub mod cluster;
pub mod drills;
mod outcome;
pub mod report;
pub mod wait;
