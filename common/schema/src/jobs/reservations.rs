//! Moves and drains with the keys that are newer than 0.4.0, which concern whole reservations.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::ToSchema;

use super::{DrainPreview, DrainStatus, MovePreview, MoveStatus, StartDrain, StartMove};
use crate::routes::{self, Endpoint};

/// The request for a move, with all keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExtendedMove {
    /// The keys of 0.4.0.
    #[serde(flatten)]
    pub base: StartMove,
    /// In place of `volume` or `instance`, the id of a labelled reservation that moves whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservation_id: Option<String>,
}

impl From<StartMove> for ExtendedMove {
    fn from(base: StartMove) -> Self {
        Self { base, reservation_id: None }
    }
}

impl ExtendedMove {
    /// Prepares the request.
    pub fn start(&self) -> Endpoint<MoveReport, MovePreview> {
        routes::start_move(&self.base).text(json!(self).to_string()).returning()
    }
}

/// The status of a move, with all keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MoveReport {
    /// The keys of 0.4.0.
    #[serde(flatten)]
    pub base: MoveStatus,
    /// The reservation that moves whole, by its id on the source.
    pub reservation_id: Option<String>,
    /// For a single volume, the rest of its labelled reservation, while that is on the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl From<MoveStatus> for MoveReport {
    fn from(base: MoveStatus) -> Self {
        Self { base, reservation_id: None, warnings: Vec::new() }
    }
}

impl Deref for MoveReport {
    type Target = MoveStatus;

    fn deref(&self) -> &MoveStatus {
        &self.base
    }
}

/// The request for a drain, with all keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExtendedDrain {
    /// The keys of 0.4.0.
    #[serde(flatten)]
    pub base: StartDrain,
    /// Whether the labelled reservations outside services move too, which kills their tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_reservations: bool,
}

impl From<StartDrain> for ExtendedDrain {
    fn from(base: StartDrain) -> Self {
        Self { base, move_reservations: false }
    }
}

impl ExtendedDrain {
    /// Prepares the request.
    pub fn start(&self) -> Endpoint<DrainStatus, DrainPreview> {
        routes::start_drain(&self.base).text(json!(self).to_string())
    }
}
