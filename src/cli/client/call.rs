//! A mutating call as the client sends it, what comes of one, and how any call names what it is
//! about. Must not know how the leader is found. Next: `client.rs`.

use std::time::Duration;

use serde_json::Value;

/// The idempotency key of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// None: a call that must not be made again when its answer is lost.
    None,
    /// The caller's.
    Given(String),
    /// Made for this call only. The call goes without it when the masters keep no more keys.
    Made(String),
}

impl Key {
    /// What is sent.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::None => None,
            Self::Given(key) | Self::Made(key) => Some(key),
        }
    }
}

/// A mutating call.
#[derive(Debug)]
pub(crate) struct Mutating<'a> {
    /// Path and query.
    pub(crate) path: String,
    /// The body.
    pub(crate) body: &'a Value,
    /// How long the master was asked to hold its answer.
    pub(crate) wait: Duration,
    /// Its idempotency key.
    pub(crate) key: Key,
    /// The agent's version that it is meant for.
    pub(crate) if_version: Option<u64>,
}

/// A mutating call that was accepted, or the answer to a dry run.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// Under which id its progress can be asked for.
    pub(crate) operation_id: Option<String>,
    /// The body of the answer, when it has one.
    pub(crate) body: Option<Value>,
}

/// A path with these names and values in its query, which may have begun already.
pub(crate) fn query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter().map(|(name, value)| format!("{name}={}", encoded(value)));
    let pairs: Vec<String> = pairs.collect();
    let mark = match path.contains('?') {
        _ if pairs.is_empty() => "",
        true => "&",
        false => "?",
    };
    format!("{path}{mark}{}", pairs.join("&"))
}

fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    let each =
        |byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(each).collect()
}
