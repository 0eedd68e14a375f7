//! Fair sharing between roles and frameworks.
//!
//! - `drf/`: the role tree, sorted by dominant resource fairness
//! - `share.rs`: exact comparison of weighted shares
//! - `quota.rs`: guarantees, limits and headroom

pub(super) mod drf;
pub(super) mod quota;
mod share;
