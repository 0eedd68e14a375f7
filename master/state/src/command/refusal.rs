//! The parts of an ACCEPT that did not run. Responses are digested, so a cause holds no sentence
//! that `apply` has worded.

use resources::operation::conversion::ConversionError;
use resources::resource::Resource;
use resources::types::id::OperationId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::limits::NAMED_OPERATIONS_MAX;
use super::rejection::Rejection;

/// An operation, task or task group that did not run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Refusal {
    /// Its index in [`super::accept::parts`].
    pub position: usize,
    pub cause: Cause,
}

/// The reason for a refusal.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Cause {
    /// The API layer's error, which came in the command.
    #[error("{0}")]
    Verbatim(String),
    /// The leader's reason for failing a whole call. `apply` never gives it.
    #[error("{0}")]
    Call(String),
    #[error("{0}")]
    Rejected(Box<Rejection>),
    #[error("{0}")]
    Conversion(Box<ConversionError>),
    #[error("another operation has the id '{0}'")]
    OperationIdInUse(OperationId),
    #[error("{} operations with an id are not acknowledged yet", NAMED_OPERATIONS_MAX)]
    TooManyUnacknowledged,
    #[error("{0} is another principal's in a guarded role")]
    Guarded(Box<Resource>),
    #[error("another task has its id")]
    TaskIdInUse,
    #[error("another executor or task has the id of its executor")]
    ExecutorIdInUse,
    #[error("it wants more resources than the offers have left")]
    ExceedsOffers,
    #[error("one of its volumes is unavailable or not current")]
    VolumeUnusable,
    #[error("a process with its id is still stopping")]
    StillStopping,
    #[error("the offers are no longer valid")]
    OffersGone,
    #[error("the agent of the offers is gone")]
    AgentRemoved,
    #[error("the agent of the offers is deactivated")]
    AgentDeactivated,
    #[error("the agent of the offers is being drained")]
    AgentDraining,
    #[error("the agent of the offers holds other resources than the log says")]
    AgentOutOfSync,
    #[error("the call has too many refusals to give the reason for each")]
    Omitted,
}
