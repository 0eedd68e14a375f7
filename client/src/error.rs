//! The errors of the client. They tell apart a call that had no effect from one that may have.

use schema::ErrorReason;

use crate::response::Response;

/// A client cannot be created.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum ConfigError {
    #[error("expected the address of at least one master")]
    NoMasters,
    #[error("'{0}': expected host:port")]
    Address(String),
    #[error("{0}: expected the CA that signed the masters' certificates")]
    MissingCa(String),
    #[error("expected http:// or https://, not both")]
    MixedSchemes,
    #[error(transparent)]
    Http(#[from] reqwest::Error),
}

/// A context, or a file that it names, is missing or malformed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[non_exhaustive]
pub struct ContextError(pub(crate) String);

/// A failed call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A master refused the call, or an agent failed an operation that the call waited for. Part of
    /// a large desired state may be in effect; see [`Response::applied`].
    #[error("{0}")]
    Refused(Box<Response>),
    /// No leader took the call before the deadline, or a read got no result. Nothing was changed.
    #[error("no leader is available: {0}")]
    Unavailable(Cause),
    /// The call was sent, and may or may not have been executed. The exception is the reason
    /// `WaitTimeout`: the call is committed, and only the agents' result is unknown.
    #[error("{}: {cause}", headline(.cause))]
    Unknown {
        /// The idempotency key. Repeat the call with it to learn the outcome.
        key: Option<String>,
        /// The last failure.
        cause: Cause,
    },
    /// The request is malformed, or a certificate was rejected. It was not executed.
    #[error("{0}")]
    Invalid(String),
    /// The call succeeded, but its response is not of the expected type.
    #[error("cannot decode the response: {0}")]
    Decode(#[from] serde_json::Error),
}

fn headline(cause: &Cause) -> &'static str {
    if cause.is_wait_timeout() {
        "the wait for the agents has ended"
    } else {
        "the outcome is unknown"
    }
}

impl Error {
    /// Returns the stable reason in a master's response, or `Unknown` if there is none.
    #[must_use]
    pub fn reason(&self) -> ErrorReason {
        match self {
            Self::Refused(response)
            | Self::Unavailable(Cause::Status(response))
            | Self::Unknown { cause: Cause::Status(response), .. } => response.reason(),
            _ => ErrorReason::Unknown,
        }
    }
}

/// The reason why an attempt did not decide a call.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The connection failed or timed out.
    #[error("{0}")]
    Connection(String),
    /// A master answered with a redirect or a 5xx status.
    #[error("{0}")]
    Status(Box<Response>),
}

impl Cause {
    pub(crate) fn is_wait_timeout(&self) -> bool {
        matches!(self, Self::Status(it) if it.reason() == ErrorReason::WaitTimeout)
    }
}
