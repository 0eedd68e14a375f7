//! The request and result types of mutating calls, and query-string encoding.

use std::time::Duration;

use serde_json::Value;

/// The idempotency key of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// No key: the call must not be retried if its response is lost.
    None,
    /// A key given with `--key`.
    Given(String),
    /// A random key. It is dropped if the masters' key table is full.
    Generated(String),
}

impl Key {
    /// Returns the header value.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::None => None,
            Self::Given(key) | Self::Generated(key) => Some(key),
        }
    }
}

/// A mutating call.
#[derive(Debug)]
pub(crate) struct MutatingCall<'a> {
    /// Path and query.
    pub(crate) path: String,
    /// The body. A string is sent as it is, and anything else as JSON.
    pub(crate) body: &'a Value,
    /// How long the master may delay its response.
    pub(crate) wait: Duration,
    /// The idempotency key.
    pub(crate) key: Key,
    /// The agent resource version required by `--if-version`.
    pub(crate) if_version: Option<u64>,
}

/// A mutating call that was accepted, or the answer to a dry run.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The operation or transaction id.
    pub(crate) operation_id: Option<String>,
    /// The body of the answer, when it has one.
    pub(crate) body: Option<Value>,
}

/// Appends percent-encoded query parameters to `path`, which may already have a query.
pub(crate) fn query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter().map(|(name, value)| format!("{name}={}", encoded(value)));
    let pairs: Vec<String> = pairs.collect();
    let separator = match path.contains('?') {
        _ if pairs.is_empty() => "",
        true => "&",
        false => "?",
    };
    format!("{path}{separator}{}", pairs.join("&"))
}

fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    let encode_byte =
        |byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(encode_byte).collect()
}
