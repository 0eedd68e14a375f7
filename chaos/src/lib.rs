//! Black-box drills: real processes, the public API, checked histories. This crate imports none
//! of ours, so that a fault of the product cannot hide inside its own checker.
//!
//! Reading order: [`process`] (what the kernel knows of a process), [`cluster`] (a local cluster
//! and its `cluster.json`), [`wait`] (states with deadlines), [`client`] (one call to one address),
//! [`scheduler`] (a framework's stream of events),
//! [`history`] (what was asked and how it ended), [`observe`] (what masters, agents and disks
//! hold), [`invariants`] (what must hold between the two), [`slots`] and [`disk`] (the same for
//! drills on agents), [`linear`] and [`account`] (answers to many at a time), [`proxy`] and [`web`]
//! (lines that break), [`report`], [`drills`]; then what a run of several drills has beside them:
//! [`record`], [`monitor`], [`page`], [`catalog`].

pub mod catalog;
pub mod check;
pub mod client;
pub mod cluster;
pub mod drills;
pub mod report;
