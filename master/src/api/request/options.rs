//! The options of a mutating call: when to respond, the idempotency key, the version precondition
//! and dry run. See docs/api/http-api.md.

use std::collections::BTreeMap;
use std::time::Duration;

use edge::form;
use http::HeaderName;
use http::header::IF_MATCH;
use resources::types::id::AgentId;
use schema::StoredKey;

use super::ApiRequest;
use super::error::ApiError;
use crate::state::operations::idempotency::IdempotencyKey;

/// The header with the caller's idempotency key.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const KEY_NOTE: HeaderName = HeaderName::from_static(StoredKey::NOTE_HEADER);
/// The default timeout of `?wait=checkpointed`.
const WAIT_DEFAULT: Duration = Duration::from_secs(5);
/// The maximum timeout of `?wait=checkpointed`.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The point at which a call returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Once it is committed and applied.
    Committed,
    /// Once the agent has checkpointed it.
    Checkpointed { timeout: Duration },
}

impl Wait {
    /// Waits for the agent's checkpoint, with the timeout capped at `WAIT_MAX`.
    pub(crate) fn checkpointed(timeout: Duration) -> Self {
        Self::Checkpointed { timeout: timeout.min(WAIT_MAX) }
    }
}

/// Whether a call is executed or only checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunMode {
    /// Execute the call.
    Real,
    /// Report the outcome without changing anything.
    DryRun,
}

/// The options of a mutating call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) wait: Wait,
    pub(crate) run_mode: RunMode,
    pub(crate) key: Option<IdempotencyKey>,
    pub(crate) if_version: Option<u64>,
}

impl Options {
    /// Returns the `If-Match` precondition as a version map for this agent.
    pub(crate) fn if_versions(&self, agent_id: &AgentId) -> BTreeMap<AgentId, u64> {
        self.if_version.map(|version| (agent_id.clone(), version)).into_iter().collect()
    }

    /// Parses the options of a cluster-wide call, which cannot have `If-Match`.
    pub(crate) fn for_cluster(request: &ApiRequest) -> Result<Self, ApiError> {
        let options = Self::of(request)?;
        match options.if_version {
            None => Ok(options),
            Some(_) => {
                Err(ApiError::bad_request("If-Match applies only to calls on an agent; remove it"))
            }
        }
    }

    /// Parses the options from the headers and the query.
    pub(crate) fn of(request: &ApiRequest) -> Result<Self, ApiError> {
        let query = request.query()?;
        let timeout = match query.get("timeout") {
            None => WAIT_DEFAULT,
            Some(text) => resources::format::parse::duration(text)
                .map_err(|error| ApiError::bad_request(format!("Malformed 'timeout': {error}")))?,
        };
        let wait = match query.get("wait").map(String::as_str) {
            None | Some("committed") => Wait::Committed,
            Some("checkpointed") => Wait::checkpointed(timeout),
            Some(other) => {
                return Err(invalid_choice("wait", ["committed", "checkpointed"], other));
            }
        };
        let run_mode = if form::is_dry_run(query).map_err(ApiError::bad_request)? {
            RunMode::DryRun
        } else {
            RunMode::Real
        };
        let key = single_header(request, &IDEMPOTENCY_KEY)?.map(Self::key).transpose()?;
        let if_version = single_header(request, &IF_MATCH)?.map(version).transpose()?.flatten();
        Ok(Self { wait, run_mode, key, if_version })
    }

    /// Returns the text that the caller wants stored with its key.
    pub(crate) fn note(request: &ApiRequest) -> Result<Option<String>, ApiError> {
        match single_header(request, &KEY_NOTE)? {
            Some(note) if note.len() > StoredKey::NOTE_BYTES_MAX => {
                let (bytes, limit) = (note.len(), StoredKey::NOTE_BYTES_MAX);
                let text = format!("The header {KEY_NOTE} has {bytes} bytes; the limit is {limit}");
                Err(ApiError::bad_request(text))
            }
            note => Ok(note.map(str::to_owned)),
        }
    }

    /// Parses an idempotency key.
    pub(crate) fn key(text: &str) -> Result<IdempotencyKey, ApiError> {
        IdempotencyKey::parse(text).map_err(|error| malformed(&error))
    }
}

fn invalid_choice(name: &str, [one, other]: [&str; 2], found: &str) -> ApiError {
    ApiError::bad_request(format!("Expecting '{name}' to be '{one}' or '{other}', found '{found}'"))
}

fn malformed(error: &impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("Malformed header {IDEMPOTENCY_KEY}: {error}"))
}

/// Returns the value of a header that may appear at most once.
fn single_header<'a>(
    request: &'a ApiRequest,
    name: &HeaderName,
) -> Result<Option<&'a str>, ApiError> {
    let mut values = request.headers().get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(ApiError::bad_request(format!("The header {name} appears more than once")));
    }
    let text = std::str::from_utf8(value.as_bytes())
        .map_err(|_| ApiError::bad_request(format!("The header {name} is not UTF-8")))?;
    Ok(Some(text))
}

/// Parses an `If-Match` value: an `ETag` or a bare number. `*` matches any version.
fn version(text: &str) -> Result<Option<u64>, ApiError> {
    let text = text.trim();
    if text == "*" {
        return Ok(None);
    }
    let bare = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    let is_number = !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_digit());
    match bare.parse() {
        Ok(version) if is_number => Ok(Some(version)),
        _ => Err(ApiError::bad_request(
            "Expecting If-Match to be one resource_version of an agent, such as \"12\"",
        )),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::Request;

    use super::*;
    use crate::state::command::SourceAddr;

    fn options(query: &str, headers: &[(&str, &str)]) -> Result<Options, u16> {
        let mut request = Request::builder().uri(format!("/x?{query}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::empty()).unwrap();
        let api_request = ApiRequest::new(request, SourceAddr("test".into()));
        Options::of(&api_request).map_err(|failure| failure.status().as_u16())
    }

    #[test]
    fn defaults() {
        let expected =
            Options { wait: Wait::Committed, run_mode: RunMode::Real, key: None, if_version: None };
        assert_eq!(options("", &[]), Ok(expected.clone()));
        assert_eq!(options("wait=committed&dry_run=false", &[("If-Match", "*")]), Ok(expected));
    }

    #[test]
    fn all_options_together() {
        let headers = [("Idempotency-Key", "k 1"), ("If-Match", "\"12\"")];
        let options = options("wait=checkpointed&timeout=1hrs&dry_run=true", &headers).unwrap();
        assert_eq!(options.wait, Wait::Checkpointed { timeout: WAIT_MAX });
        assert_eq!(options.run_mode, RunMode::DryRun);
        assert_eq!(options.key, Some(IdempotencyKey::parse("k 1").unwrap()));
        assert_eq!(options.if_version, Some(12));
    }

    #[test]
    fn invalid_options_are_400() {
        for query in ["wait=maybe", "timeout=5", "dry_run=1", "dry_run="] {
            assert_eq!(options(query, &[]), Err(400), "{query}");
        }
        let long = "k".repeat(129);
        for (name, value) in [
            ("Idempotency-Key", ""),
            ("Idempotency-Key", long.as_str()),
            ("Idempotency-Key", "a\tb"),
            ("If-Match", ""),
            ("If-Match", "W/\"1\""),
            ("If-Match", "\"1\", \"2\""),
            ("If-Match", "+1"),
            ("If-Match", "-1"),
            ("If-Match", "99999999999999999999"),
        ] {
            assert_eq!(options("", &[(name, value)]), Err(400), "{name}: {value}");
        }
        let twice = [("Idempotency-Key", "a"), ("Idempotency-Key", "b")];
        assert_eq!(options("", &twice), Err(400));
        let longest = "k".repeat(128);
        assert!(options("", &[("Idempotency-Key", longest.as_str())]).is_ok());
    }
}
