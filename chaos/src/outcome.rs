//! Classifies the result of a call by whether it took effect.

/// The outcome of a mutating call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Accepted, so it must never be lost.
    Accepted,
    /// Refused for a reason that another attempt will not change.
    Refused {
        /// HTTP status.
        status: u16,
        /// The response body.
        text: String,
    },
    /// Certainly not executed, and worth another attempt: connection refused, 307, 503.
    NotExecuted {
        /// The leader's address, if the response had one.
        leader: Option<String>,
    },
    /// May or may not have been executed.
    Unknown {
        /// The error or response that was seen.
        reason: String,
    },
}
