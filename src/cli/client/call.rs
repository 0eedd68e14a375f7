//! The request and result types of mutating calls.

use std::time::Duration;

pub(crate) use client::query;
use client::{Method, Request};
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

impl MutatingCall<'_> {
    pub(super) fn request(&self, method: Method) -> Request {
        let body = self.body.as_str().map_or_else(|| self.body.to_string(), str::to_owned);
        let mut request = Request::new(method, &self.path).body(body).may_take(self.wait);
        if let Some(version) = self.if_version {
            request = request.if_version(version);
        }
        match &self.key {
            Key::None => request,
            Key::Given(key) => request.key(key),
            Key::Generated(key) => request.generated_key(key),
        }
    }
}

/// A mutating call that was accepted, or the answer to a dry run.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The operation or transaction id.
    pub(crate) operation_id: Option<String>,
    /// The body of the answer, when it has one.
    pub(crate) body: Option<Value>,
}
