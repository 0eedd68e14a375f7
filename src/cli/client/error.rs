//! Turns a master's error response into a `Failure` with the right exit code: a one-line message,
//! followed by indented details.

use client::{Cause, ConfigError, Error, Response, StatusCode, redirect_target};
use schema::ErrorBody;

use super::LEADER_TIMEOUT;
use crate::cli::output::{escape, human};
use crate::exit::{DETAIL_INDENT, Failure};

/// Prefix of the 503 message of a master that knows no leader.
const NO_LEADER: &str = "No leader";
/// The hint of a 422. Masters up to 0.4.0 advise a new key, which could make a change twice.
const KEY_REUSED: &str =
    "Nothing was done now; see what the first command did in: holdfast audit list";
/// Prefix of the 400 message with which a TLS port answers plain HTTP.
pub(super) const NEEDS_TLS: &str = "This port speaks TLS";

pub(super) fn of_config(error: ConfigError) -> Failure {
    Failure::Usage(match error {
        ConfigError::Http(error) => return Failure::Refused(error.to_string()),
        ConfigError::MissingCa(master) => format!(
            "--master {master}: expected --tls-ca, the CA that signed the masters' certificates"
        ),
        ConfigError::Address(_) => format!("--master {error}"),
        ConfigError::NoMasters | ConfigError::MixedSchemes => format!("--master: {error}"),
    })
}

pub(crate) fn of_call(error: Error, masters: &[String]) -> Failure {
    match error {
        Error::Refused(response) => failure(response.status, &response.body),
        Error::Unavailable(Cause::Status(it))
            if matches!(it.status.as_u16(), 500 | 503) && !it.message().starts_with(NO_LEADER) =>
        {
            Failure::Refused(of_response(&it))
        }
        Error::Unavailable(cause) => Failure::NoLeader(format!(
            "no leader answered within {} s (masters {}): {}",
            LEADER_TIMEOUT.as_secs(),
            masters.join(","),
            of_cause(&cause)
        )),
        Error::Unknown { key, cause } => Failure::Unknown(unknown_outcome(key.as_deref(), &cause)),
        Error::Invalid(_) | Error::Decode(_) => Failure::Refused(error.to_string()),
    }
}

/// Returns the JSON error in a master's response, with all its keys.
pub(super) fn json(error: &Error) -> Option<serde_json::Value> {
    match error {
        Error::Refused(it)
        | Error::Unavailable(Cause::Status(it))
        | Error::Unknown { cause: Cause::Status(it), .. } => {
            serde_json::from_slice(&it.body).ok().filter(serde_json::Value::is_object)
        }
        _ => None,
    }
}

/// Describes an unknown outcome, and the safe ways to learn it.
fn unknown_outcome(key: Option<&str>, cause: &Cause) -> String {
    let retry = key.map_or_else(String::new, |key| {
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:".contains(it));
        let flag = if is_plain { format!("--key {key}") } else { "the same --key".to_owned() };
        format!(
            "; repeat the command with {flag} within 5 minutes to get the result without \
             executing it twice"
        )
    });
    let Cause::Status(response) = cause else {
        return format!("the outcome is unknown: {cause}{retry}");
    };
    let text = of_response(response);
    let (text, details) = text.split_once('\n').unwrap_or((&text, ""));
    let id = response.operation_id().map(|id| format!("; see: holdfast operation wait {id}"));
    format!("{text}{}{retry}\n{details}", id.unwrap_or_default())
}

pub(super) fn of_cause(cause: &Cause) -> String {
    match cause {
        Cause::Connection(reason) => reason.clone(),
        Cause::Status(response) if response.message().starts_with(NO_LEADER) => {
            "a master is running, but there is no quorum; start or reconnect a majority of the \
             masters (see: holdfast doctor)"
                .to_owned()
        }
        Cause::Status(response) => of_response(response),
    }
}

pub(super) fn of_response(response: &Response) -> String {
    match redirect_target(&response.headers) {
        Some(leader) => format!("redirects to {leader}"),
        None => text(response.status, &response.body),
    }
}

/// Maps an error response to a failure.
pub(crate) fn failure(status: StatusCode, body: &[u8]) -> Failure {
    let text = text(status, body);
    match status {
        StatusCode::CONFLICT
        | StatusCode::PRECONDITION_FAILED
        | StatusCode::UNPROCESSABLE_ENTITY => Failure::Conflict(text),
        // A 501 is returned before anything is executed.
        StatusCode::NOT_IMPLEMENTED => Failure::Refused(text),
        status if status.is_server_error() => Failure::Unknown(text),
        _ => Failure::Refused(text),
    }
}

/// The message, with the status, and the details below it.
pub(crate) fn text(status: StatusCode, body: &[u8]) -> String {
    match serde_json::from_slice(body) {
        Ok(error) => report(status.as_u16(), &error),
        Err(_) => {
            let text = String::from_utf8_lossy(body);
            let text = one_line(&text);
            let reason = status.canonical_reason().unwrap_or_default();
            format!("{} ({})", if text.is_empty() { reason } else { &text }, status.as_u16())
        }
    }
}

/// Formats a JSON error.
pub(crate) fn report(status: u16, error: &ErrorBody) -> String {
    let hint = if status == 422 { KEY_REUSED } else { error.hint.as_str() };
    let details = [
        ("element", error.index.map(|index| index.to_string()).unwrap_or_default()),
        ("wanted", human::list(error.wanted.iter().flatten())),
        ("available", human::list(error.available.iter().flatten())),
        ("blocked by", human::list(error.blocked_by.iter().flatten())),
        ("next", human::translate(hint)),
    ];
    let mut text = format!("{} ({status})", one_line(&error.message));
    for (label, detail) in details.iter().filter(|(_, detail)| !detail.is_empty()) {
        text = format!("{text}\n{DETAIL_INDENT}{label}: {}", escape::line(detail));
    }
    text
}

/// Joins a server's message into one line, so that it cannot forge a detail line.
fn one_line(message: &str) -> String {
    let message = human::translate(message);
    escape::line(message.trim().lines().map(str::trim).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, body: &str, expected: Failure) {
        let status = StatusCode::from_u16(status).unwrap();
        assert_eq!(failure(status, body.as_bytes()), expected);
    }

    #[test]
    fn exit_codes_by_status() {
        let text = |status: u16| format!("x ({status})");
        for status in [400, 401, 403, 404, 405, 413, 415, 429, 501] {
            check(status, "x", Failure::Refused(text(status)));
        }
        for status in [409, 412, 422] {
            check(status, "x", Failure::Conflict(text(status)));
        }
        for status in [500, 502, 504] {
            check(status, "x", Failure::Unknown(text(status)));
        }
        check(404, "", Failure::Refused("Not Found (404)".to_owned()));
    }

    #[test]
    fn server_message_cannot_forge_detail_lines() {
        check(400, "a\x07\n  next: b", Failure::Refused(r"a\u0007 next: b (400)".to_owned()));
        let body = r#"{"code": "", "hint": "", "message": "a", "wanted": ["b\n  next: c"]}"#;
        check(400, body, Failure::Refused("a (400)\n  wanted: b\\n  next: c".to_owned()));
    }

    #[test]
    fn details_follow_the_message() {
        let body = r#"{"code": "FailedPrecondition", "message": "not\nenough", "agent_id": "c-S0",
            "wanted": ["cpus:2", "mem:1"], "available": null, "blocked_by": [], "hint": "wait",
            "index": 1}"#;
        let expected =
            "not enough (409)\n  element: 1\n  wanted: cpus 2, mem 1 MiB\n  next: wait".to_owned();
        check(409, body, Failure::Conflict(expected));
    }
}
