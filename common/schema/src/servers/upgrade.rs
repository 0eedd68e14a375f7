//! The end of an upgrade.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Activates the newest feature level. No master can go back to an earlier release after that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FinishUpgrade {}

/// The feature levels before and after the call. They are equal if there was nothing to finish.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FinishedUpgrade {
    /// The level before the call.
    pub previous_level: u32,
    /// The active level.
    pub level: u32,
}
