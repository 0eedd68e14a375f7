//! A response with its body.

use std::fmt;

use bytes::Bytes;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, LOCATION};
use schema::{ApplyFailure, ApplyResult, ErrorBody, ErrorReason, ErrorReport, RefusedItem};

use crate::transport::root_cause;

/// A response with any status.
#[derive(Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The error that ended the body early. The status still gives the outcome of a write.
    pub interruption: Option<String>,
    /// Whether an earlier attempt may have been executed. A refusal that precedes the lookup of
    /// the key, such as a 403, then says nothing about that attempt.
    pub follows_lost_attempt: bool,
}

impl Response {
    /// Reads the body, and reports the number of bytes so far to `progress`.
    pub(crate) async fn read(
        mut head: reqwest::Response,
        bytes_max: usize,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Self {
        let mut body = Vec::new();
        let interruption = loop {
            match head.chunk().await {
                Ok(Some(chunk)) if body.len() + chunk.len() > bytes_max => {
                    break Some(format!("the response is longer than {bytes_max} bytes"));
                }
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                Ok(None) => break None,
                Err(error) => break Some(root_cause(&error)),
            }
            progress(body.len());
        };
        let (status, headers) = (head.status(), std::mem::take(head.headers_mut()));
        Self { status, headers, body: body.into(), interruption, follows_lost_attempt: false }
    }

    /// Returns a header as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the id of the call's transaction or operation.
    #[must_use]
    pub fn operation_id(&self) -> Option<&str> {
        self.header("holdfast-transaction-id").or_else(|| self.header("holdfast-operation-id"))
    }

    /// Returns the details of an error from a master.
    #[must_use]
    pub fn error(&self) -> Option<ErrorBody> {
        serde_json::from_slice(&self.body).ok()
    }

    /// Returns the part of a large desired state that was committed before this error.
    #[must_use]
    pub fn applied(&self) -> Option<ApplyResult> {
        serde_json::from_slice::<ApplyFailure>(&self.body).ok()?.applied
    }

    /// Returns each item of a desired state that was refused.
    #[must_use]
    pub fn refusals(&self) -> Vec<RefusedItem> {
        serde_json::from_slice::<ApplyFailure>(&self.body).unwrap_or_default().refusals
    }

    /// Returns the stable reason of an error, or `Unknown` if there is none.
    #[must_use]
    pub fn reason(&self) -> ErrorReason {
        serde_json::from_slice::<ErrorReport>(&self.body).map(|it| it.reason).unwrap_or_default()
    }

    /// Returns the message of an error, or else the body as text.
    #[must_use]
    pub fn message(&self) -> String {
        self.error().map_or_else(|| String::from_utf8_lossy(&self.body).into(), |it| it.message)
    }

    /// Returns the path and query of the next page (RFC 8288).
    pub(crate) fn next_page(&self) -> Option<&str> {
        let (path, relation) = self.header("link")?.strip_prefix('<')?.split_once('>')?;
        relation.contains("rel=\"next\"").then_some(path)
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match redirect_target(&self.headers) {
            Some(leader) => write!(f, "{} to {leader}", self.status),
            None => write!(f, "{}: {}", self.status, self.message()),
        }
    }
}

/// Returns the `host:port` in a `Location` header. Masters send it without a scheme, as Mesos does.
#[must_use]
pub fn redirect_target(headers: &HeaderMap) -> Option<String> {
    let (scheme, rest) = headers.get(LOCATION)?.to_str().ok()?.split_once("//")?;
    let authority = rest.split(['/', '?']).next()?;
    (!scheme.contains('/') && !authority.is_empty()).then(|| authority.to_owned())
}
