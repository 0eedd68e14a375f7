//! Fairness.

pub(super) mod drf;
pub(super) mod quota;
mod share;
