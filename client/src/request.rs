//! A request that can be sent several times, to any master.

use std::time::Duration;

use bytes::Bytes;
use reqwest::Method;
use schema::routes::query;

/// A request. Reads and requests with a key are repeated after a lost response; others are not.
#[derive(Debug, Clone)]
#[must_use]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Option<Bytes>,
    pub(crate) key: Option<String>,
    pub(crate) is_key_generated: bool,
    pub(crate) is_read: bool,
    pub(crate) wait: Option<Duration>,
}

impl Request {
    /// Starts a request. `path` begins with a slash and may have a query.
    pub fn new(method: Method, path: &str) -> Self {
        Self {
            is_read: method.is_safe(),
            method,
            path: path.to_owned(),
            headers: Vec::new(),
            body: None,
            key: None,
            is_key_generated: false,
            wait: None,
        }
    }

    /// Starts a GET.
    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    /// Starts a POST of JSON.
    pub fn post(path: &str, body: &serde_json::Value) -> Self {
        Self::new(Method::POST, path).body(body.to_string())
    }

    /// Sets the body, which is sent as `application/json`.
    pub fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..self }
    }

    /// Adds query parameters.
    pub fn query<'a>(self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self { path: query(&self.path, pairs), ..self }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the idempotency key.
    pub fn key(self, key: &str) -> Self {
        Self { key: Some(key.to_owned()), is_key_generated: false, ..self }
    }

    /// Sets a key that no earlier request has had. If the masters' key table is full, the request
    /// is sent without it.
    pub fn generated_key(self, key: &str) -> Self {
        Self { is_key_generated: true, ..self.key(key) }
    }

    /// Sets a random [generated key](Self::generated_key).
    pub fn random_key(self) -> Self {
        self.generated_key(&format!("{:032x}", rand::random::<u128>()))
    }

    /// Requires this `resource_version` of the agent.
    pub fn if_version(self, version: u64) -> Self {
        self.header("if-match", &format!("\"{version}\""))
    }

    /// Declares that the request changes nothing, whatever its method.
    pub fn read_only(self) -> Self {
        Self { is_read: true, key: None, is_key_generated: false, ..self }
    }

    /// Adds time for a wait on the master or a download. After that time, a 504 is not retried.
    pub fn may_take(self, wait: Duration) -> Self {
        Self { wait: Some(wait), ..self }
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        self.is_read || self.key.is_some()
    }
}
