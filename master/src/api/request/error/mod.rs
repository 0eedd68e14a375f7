//! `ApiError` and its mapping to status codes and headers. Errors are plain text, as in Mesos,
//! unless the client sends `Holdfast-Errors: json`.
//!
//! - `rejection.rs`: the status and text of state machine rejections
//! - `text.rs`: messages and hints, limited to 16 KiB
//! - `json.rs`: the JSON form
//! - `reason.rs`: the stable reasons in it

mod json;
mod reason;
mod rejection;
mod text;

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use edge::capacity::Exhausted;
use http::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use proto::convert::InvalidWire;
use proto::json::{BinaryError, JsonError};
use raft::MembershipError;
use resources::types::id::{AgentId, OperationId};
use schema::{ErrorReason, ErrorReport};

use crate::auth::{Forbidden, Realm};
use crate::leader::ProposeFailure;

pub(crate) use rejection::RejectionError;
pub(crate) use schema::ErrorBody;
pub(crate) use text::capitalize;

/// The response header with the operation id.
pub(crate) const OPERATION_ID: HeaderName = HeaderName::from_static("holdfast-operation-id");
/// The request header that selects the error format.
const ERRORS: HeaderName = HeaderName::from_static("holdfast-errors");
/// Mesos' message for an unknown agent.
pub(crate) const UNKNOWN_AGENT: &str = "No agent found with specified ID";
/// The default `Retry-After` delay.
const RETRY_DEFAULT: Duration = Duration::from_secs(1);

/// The reason why a request failed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ApiError {
    /// The request is malformed. `index` is the position of the invalid element in its list.
    BadRequest {
        text: String,
        index: Option<usize>,
    },
    Unauthenticated(Realm),
    /// The secret is that of a principal that was rotated or deleted.
    Revoked(Realm),
    /// The caller lacks a permission, described by the text.
    Forbidden(String),
    NotFound(String),
    /// A refusal whose reason says more than its status.
    Refused {
        status: StatusCode,
        reason: ErrorReason,
        text: String,
        hint: &'static str,
        agent_id: Option<AgentId>,
    },
    /// The requested data is no longer retained.
    Gone(String),
    /// The request has the parameter `lost`, and is not among the leader's current steps.
    NotAdvised {
        when: String,
    },
    MethodNotAllowed {
        allowed: &'static [Method],
        received: Method,
    },
    NotAcceptable,
    UnsupportedMediaType,
    TooLarge {
        bytes_max: usize,
    },
    /// A list in the request is over its limit; the text names both.
    OverLimit(String),
    NotImplemented(String),
    Redirect {
        location: String,
    },
    NoLeader,
    /// A follower got no response from the leader, and nothing was changed.
    NotForwarded(String),
    /// This master's state differs from the majority's.
    Quarantined,
    /// A stage of this master makes no progress.
    Stalled(raft::Stage),
    /// The disks of the masters are full.
    DiskFull,
    Overloaded {
        reason: &'static str,
        retry_after: Duration,
    },
    OutcomeUnknown {
        operation_id: Option<OperationId>,
    },
    NotSettled {
        operation_id: OperationId,
        agent_id: Option<AgentId>,
        waited: Duration,
    },
    AgentFailed {
        operation_id: OperationId,
        agent_id: AgentId,
        reason: String,
    },
    /// The state machine rejects the request.
    Rejected(Box<RejectionError>),
    /// One operation of a transaction is invalid or forbidden.
    InTransaction {
        position: usize,
        failure: Box<ApiError>,
    },
    /// A membership change failed, or its outcome is unknown.
    Membership(MembershipError),
    /// A bug. The text is logged and not sent to the client.
    Internal(String),
}

/// The error format that a client wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    Text,
    Json,
}

impl ErrorFormat {
    /// Reads the format from the request headers.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        match headers.get(ERRORS) {
            Some(value) if value.as_bytes().eq_ignore_ascii_case(b"json") => Self::Json,
            _ => Self::Text,
        }
    }
}

impl ApiError {
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::BadRequest { text: text.into(), index: None }
    }

    /// Returns a refusal that concerns no agent.
    pub(crate) const fn refused(
        status: StatusCode,
        reason: ErrorReason,
        text: String,
        hint: &'static str,
    ) -> Self {
        Self::Refused { status, reason, text, hint, agent_id: None }
    }

    /// Returns a 404 with a more specific reason than `NOT_FOUND`.
    pub(crate) const fn missing(reason: ErrorReason, text: String) -> Self {
        Self::refused(StatusCode::NOT_FOUND, reason, text, text::NOT_FOUND_HINT)
    }

    /// Returns a 409 that does not come from the state machine.
    pub(crate) const fn conflict(text: String, hint: &'static str) -> Self {
        Self::refused(StatusCode::CONFLICT, ErrorReason::Conflict, text, hint)
    }

    pub(crate) fn unknown_route(path: &str) -> Self {
        Self::missing(ErrorReason::UnknownRoute, format!("Not found: {path}"))
    }

    /// Returns Mesos' 400 for an unknown agent.
    pub(crate) fn unknown_agent() -> Self {
        Self::Refused {
            status: StatusCode::BAD_REQUEST,
            reason: ErrorReason::AgentNotFound,
            text: UNKNOWN_AGENT.to_owned(),
            hint: text::BAD_REQUEST_HINT,
            agent_id: None,
        }
    }

    /// Returns a 400 for an invalid field of the body.
    pub(crate) fn invalid(field: &str, error: impl std::fmt::Display) -> Self {
        Self::bad_request(format!("Invalid '{field}': {error}"))
    }

    /// Returns a 400 for an invalid list element.
    pub(crate) fn bad_element(text: impl Into<String>, index: usize) -> Self {
        Self::BadRequest { text: text.into(), index: Some(index) }
    }

    /// Converts a JSON decoding error: 413 over a limit, otherwise 400 starting with `context`.
    pub(crate) fn from_json(context: &str, error: JsonError) -> Self {
        match error {
            JsonError::Limit(exceeded) => Self::OverLimit(exceeded.to_string()),
            error => Self::bad_request(format!("{context}: {error}")),
        }
    }

    /// Like `from_json`, for an array, with the position of the invalid element if known.
    pub(crate) fn from_json_list(context: &str, index: Option<usize>, error: JsonError) -> Self {
        match (index, error) {
            (_, JsonError::Syntax(reason)) => Self::bad_request(format!("{context}: {reason}")),
            (None, error) | (_, error @ JsonError::Limit(_)) => Self::from_json(context, error),
            (Some(index), error) => {
                Self::bad_element(format!("{context}: element {index}: {error}"), index)
            }
        }
    }

    /// Like `from_json`, for a protobuf body.
    pub(crate) fn from_binary(context: &str, error: BinaryError) -> Self {
        match error {
            BinaryError::Limit(exceeded) => Self::OverLimit(exceeded.to_string()),
            error => Self::bad_request(format!("{context}: {error}")),
        }
    }

    /// Returns the error as logs may record it. The text of a 400 is cut after its context, such
    /// as `line 7`, because decoders quote their input, which may contain a password.
    pub(crate) fn without_input(&self) -> Self {
        if let Self::BadRequest { text, .. } = self
            && let Some((context, _)) = text.split_once(": ")
        {
            return Self::bad_request(format!("{context}: invalid input, which is not recorded"));
        }
        self.clone()
    }

    /// Returns the HTTP status code.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::BadRequest { .. } => StatusCode::BAD_REQUEST,
            Self::Unauthenticated(_) | Self::Revoked(_) => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Refused { status, .. } => *status,
            Self::Gone(_) => StatusCode::GONE,
            Self::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge { .. } | Self::OverLimit(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
            Self::Redirect { .. } => StatusCode::TEMPORARY_REDIRECT,
            Self::NoLeader
            | Self::NotForwarded(_)
            | Self::Quarantined
            | Self::Stalled(_)
            | Self::Overloaded { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
            Self::OutcomeUnknown { .. } | Self::NotSettled { .. } => StatusCode::GATEWAY_TIMEOUT,
            Self::AgentFailed { .. } | Self::NotAdvised { .. } => StatusCode::CONFLICT,
            Self::Rejected(rejected) => rejected.status(),
            Self::InTransaction { failure, .. } => failure.status(),
            Self::Membership(error) => membership_status(error),
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns the id of the operation that the error concerns.
    pub(crate) fn operation_id(&self) -> Option<&OperationId> {
        match self {
            Self::OutcomeUnknown { operation_id } => operation_id.as_ref(),
            Self::NotSettled { operation_id, .. } | Self::AgentFailed { operation_id, .. } => {
                Some(operation_id)
            }
            Self::InTransaction { failure, .. } => failure.operation_id(),
            Self::BadRequest { .. }
            | Self::Unauthenticated(_)
            | Self::Revoked(_)
            | Self::Forbidden(_)
            | Self::NotFound(_)
            | Self::Refused { .. }
            | Self::Gone(_)
            | Self::NotAdvised { .. }
            | Self::MethodNotAllowed { .. }
            | Self::NotAcceptable
            | Self::UnsupportedMediaType
            | Self::TooLarge { .. }
            | Self::OverLimit(_)
            | Self::NotImplemented(_)
            | Self::Redirect { .. }
            | Self::NoLeader
            | Self::NotForwarded(_)
            | Self::Quarantined
            | Self::Stalled(_)
            | Self::DiskFull
            | Self::Overloaded { .. }
            | Self::Rejected(_)
            | Self::Membership(_)
            | Self::Internal(_) => None,
        }
    }

    /// Returns the leader's `host:port` if this is a redirect.
    pub(crate) fn leader(&self) -> Option<&str> {
        match self {
            Self::Redirect { location } => location.strip_prefix("//")?.split('/').next(),
            _ => None,
        }
    }

    fn put_headers(&self, headers: &mut HeaderMap) {
        let mut put = |name: HeaderName, text: &str| {
            if let Ok(value) = HeaderValue::from_str(text) {
                headers.insert(name, value);
            }
        };
        match self {
            Self::Unauthenticated(realm) | Self::Revoked(realm) => {
                put(WWW_AUTHENTICATE, &realm.challenge("master"));
            }
            Self::MethodNotAllowed { allowed, .. } => {
                let allowed: Vec<&str> = allowed.iter().map(Method::as_str).collect();
                put(ALLOW, &allowed.join(", "));
            }
            Self::Redirect { location } => {
                put(LOCATION, location);
                put(CONTENT_LENGTH, "0");
            }
            Self::NoLeader
            | Self::NotForwarded(_)
            | Self::Quarantined
            | Self::Stalled(_)
            | Self::DiskFull => {
                put(RETRY_AFTER, &whole_seconds(RETRY_DEFAULT));
            }
            Self::Overloaded { retry_after, .. } => put(RETRY_AFTER, &whole_seconds(*retry_after)),
            Self::OutcomeUnknown { operation_id: None } => {}
            Self::OutcomeUnknown { operation_id: Some(operation_id) }
            | Self::NotSettled { operation_id, .. }
            | Self::AgentFailed { operation_id, .. } => put(OPERATION_ID, operation_id.as_str()),
            Self::Rejected(rejected) if rejected.is_retryable() => {
                put(RETRY_AFTER, &whole_seconds(RETRY_DEFAULT));
            }
            Self::InTransaction { failure, .. } => failure.put_headers(headers),
            Self::Membership(error)
                if membership_status(error) == StatusCode::SERVICE_UNAVAILABLE =>
            {
                put(RETRY_AFTER, &whole_seconds(RETRY_DEFAULT));
            }
            Self::BadRequest { .. }
            | Self::Forbidden(_)
            | Self::NotFound(_)
            | Self::Refused { .. }
            | Self::Gone(_)
            | Self::NotAdvised { .. }
            | Self::NotAcceptable
            | Self::UnsupportedMediaType
            | Self::TooLarge { .. }
            | Self::OverLimit(_)
            | Self::NotImplemented(_)
            | Self::Rejected(_)
            | Self::Membership(_)
            | Self::Internal(_) => {}
        }
    }

    /// Converts the error into an HTTP response.
    pub(crate) fn into_response(self, error_format: ErrorFormat) -> Response {
        let text = self.text();
        let (body, content_type) = match error_format {
            _ if text.is_empty() => (String::new(), None),
            ErrorFormat::Text => {
                (text, Some(HeaderValue::from_static("text/plain; charset=utf-8")))
            }
            ErrorFormat::Json => (
                serde_json::to_string(&ErrorReport::new(self.reason(), self.to_body()))
                    .unwrap_or(text),
                Some(HeaderValue::from_static("application/json")),
            ),
        };
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = self.status();
        if let Some(content_type) = content_type {
            response.headers_mut().insert(CONTENT_TYPE, content_type);
        }
        self.put_headers(response.headers_mut());
        response
    }
}

impl From<ProposeFailure> for ApiError {
    fn from(failure: ProposeFailure) -> Self {
        match failure {
            ProposeFailure::NotLeader | ProposeFailure::NoLeader => Self::NoLeader,
            ProposeFailure::Overloaded { retry_after } => {
                Self::Overloaded { reason: "too many calls are waiting", retry_after }
            }
            ProposeFailure::DiskFull => Self::DiskFull,
            ProposeFailure::SourceSilent { ref agent_id } => Self::Refused {
                status: StatusCode::CONFLICT,
                reason: ErrorReason::AgentUnreachable,
                text: text::capitalize(&failure.to_string()),
                hint: "Try again when the agent is back. If its machine or disk is lost, run \
                       `holdfast doctor` for the way back to the old copy",
                agent_id: Some(agent_id.clone()),
            },
            ProposeFailure::Unknown { operation_id } => Self::OutcomeUnknown { operation_id },
        }
    }
}

impl From<Exhausted> for ApiError {
    fn from(_: Exhausted) -> Self {
        Self::Overloaded { reason: Exhausted::REASON, retry_after: RETRY_DEFAULT }
    }
}

impl From<InvalidWire> for ApiError {
    fn from(error: InvalidWire) -> Self {
        let index = match &error {
            InvalidWire::Element { index, .. } => Some(*index),
            _ => None,
        };
        Self::BadRequest { text: error.to_string(), index }
    }
}

impl From<Forbidden> for ApiError {
    fn from(forbidden: Forbidden) -> Self {
        Self::Forbidden(forbidden.to_string())
    }
}

/// Maps a membership error to a status: 409 if the operator must act, 503 if it is transient.
const fn membership_status(error: &MembershipError) -> StatusCode {
    match error {
        MembershipError::NotAMember { .. } => StatusCode::NOT_FOUND,
        MembershipError::AlreadyMember { .. }
        | MembershipError::AddressTaken { .. }
        | MembershipError::Unreachable { .. }
        | MembershipError::Refused { .. }
        | MembershipError::NotCaughtUp { .. }
        | MembershipError::NotAnswering { .. }
        | MembershipError::QuorumLost { .. }
        | MembershipError::Impossible { .. } => StatusCode::CONFLICT,
        MembershipError::NotLeader { .. }
        | MembershipError::InProgress
        | MembershipError::NoQuorum
        | MembershipError::Stopped => StatusCode::SERVICE_UNAVAILABLE,
        MembershipError::Unknown => StatusCode::GATEWAY_TIMEOUT,
    }
}

/// Formats a `Retry-After` value, rounded up to at least one second.
fn whole_seconds(duration: Duration) -> String {
    duration.as_millis().div_ceil(1000).max(1).to_string()
}

#[cfg(test)]
mod tests;
