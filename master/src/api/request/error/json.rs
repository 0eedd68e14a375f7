//! The JSON form of an error. Every key except `index` is always present.

use http::StatusCode;
use resources::types::id::AgentId;
use schema::ErrorBody;

use super::ApiError;

impl ApiError {
    /// Returns the gRPC code name for the HTTP status.
    pub(super) fn code(&self) -> &'static str {
        match self.status() {
            StatusCode::BAD_REQUEST
            | StatusCode::UNPROCESSABLE_ENTITY
            | StatusCode::NOT_ACCEPTABLE
            | StatusCode::UNSUPPORTED_MEDIA_TYPE => "InvalidArgument",
            StatusCode::UNAUTHORIZED => "Unauthenticated",
            StatusCode::FORBIDDEN => "PermissionDenied",
            StatusCode::NOT_FOUND => "NotFound",
            StatusCode::GONE => "OutOfRange",
            StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED => "Unimplemented",
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => "ResourceExhausted",
            StatusCode::CONFLICT => "FailedPrecondition",
            StatusCode::PRECONDITION_FAILED => "Aborted",
            StatusCode::GATEWAY_TIMEOUT => "DeadlineExceeded",
            StatusCode::TEMPORARY_REDIRECT | StatusCode::SERVICE_UNAVAILABLE => "Unavailable",
            _ => "Internal",
        }
    }

    /// Builds the JSON form, without the reason.
    pub(crate) fn to_body(&self) -> ErrorBody {
        let mut body = ErrorBody {
            code: self.code().to_owned(),
            message: self.text(),
            agent_id: None,
            wanted: None,
            available: None,
            blocked_by: None,
            hint: self.hint(),
            index: None,
        };
        self.fill(&mut body);
        body
    }

    fn fill(&self, body: &mut ErrorBody) {
        let text = |agent_id: &AgentId| agent_id.to_string();
        match self {
            Self::BadRequest { index, .. } => body.index = index.map(|index| index as u64),
            Self::NotSettled { agent_id, .. } | Self::Refused { agent_id, .. } => {
                body.agent_id = agent_id.as_ref().map(text);
            }
            Self::AgentFailed { agent_id, .. } => body.agent_id = Some(text(agent_id)),
            Self::TooLarge { bytes_max } => {
                body.available = Some(vec![format!("{bytes_max} bytes")])
            }
            Self::Rejected(rejected) => {
                let rejection = &rejected.rejection;
                body.agent_id = rejection.agent_id().map(text);
                body.wanted = Some(rejection.wanted());
                if !rejected.is_redacted {
                    body.available = Some(rejection.available());
                    body.blocked_by = Some(rejection.blocked_by());
                }
                body.index = rejected.position();
            }
            Self::InTransaction { position, failure } => {
                failure.fill(body);
                body.index = Some(*position as u64);
            }
            Self::Unauthenticated(_)
            | Self::Revoked(_)
            | Self::Forbidden(_)
            | Self::NotFound(_)
            | Self::Gone(_)
            | Self::NotAdvised { .. }
            | Self::MethodNotAllowed { .. }
            | Self::NotAcceptable
            | Self::UnsupportedMediaType
            | Self::OverLimit(_)
            | Self::NotImplemented(_)
            | Self::Redirect { .. }
            | Self::NoLeader
            | Self::NotForwarded(_)
            | Self::Quarantined
            | Self::Stalled(_)
            | Self::DiskFull
            | Self::Overloaded { .. }
            | Self::OutcomeUnknown { .. }
            | Self::Membership(_)
            | Self::Internal(_) => {}
        }
    }
}
