//! The drills' use of the `client` crate. Calls that a checker judges are sent once to one address,
//! because drills need to see each redirect and lost response. Others use [`Client::api`].
//!
//! - `scheduler.rs`: the scheduler API
//! - `observe.rs`: reads the state of masters and agents
//! - `monitor.rs`: records faults and leaders in the background

pub mod monitor;
pub mod observe;
mod scheduler;

use std::fs;
use std::time::Duration;

use anyhow::Context as _;
use client::tls::{ClientAuth, Files, Tls};
use client::{Credential, Method, Request, SendError, StatusCode, Transport, redirect_target};
use serde::Deserialize;
use serde_json::Value;

pub use crate::outcome::Outcome;
use crate::report::record::Record;
pub use crate::wait;

#[derive(Deserialize)]
struct CredentialFile {
    credentials: Vec<Credential>,
}

/// Returns the first plaintext credential in a master's `--credentials` file.
///
/// # Errors
/// Fails if the file cannot be read or has only hashes.
pub fn credential_of_master(argv: &[String]) -> anyhow::Result<Option<Credential>> {
    let Some(path) = flag(argv, "--credentials") else { return Ok(None) };
    let path = path.strip_prefix("file://").unwrap_or(path);
    let text = fs::read_to_string(path).with_context(|| format!("credentials {path}"))?;
    let file: CredentialFile =
        serde_json::from_str(&text).with_context(|| format!("credentials {path}"))?;
    let has_any = !file.credentials.is_empty();
    let plain = file.credentials.into_iter().find(|it| !it.secret.starts_with("$argon2"));
    let reason = "every secret is hashed; a local cluster needs at least one plaintext secret";
    anyhow::ensure!(plain.is_some() || !has_any, "credentials {path}: {reason}");
    Ok(plain)
}

/// Returns the certificate file that verifies a master with these arguments, if it uses TLS.
#[must_use]
pub fn trusted_file(argv: &[String]) -> Option<&str> {
    flag(argv, "--tls-cert").map(|own| flag(argv, "--tls-ca").unwrap_or(own))
}

/// The value of a flag among a process's arguments.
fn flag<'a>(argv: &'a [String], name: &str) -> Option<&'a str> {
    let value = |(index, argument): (usize, &'a String)| match argument.strip_prefix(name)? {
        "" => argv.get(index + 1).map(String::as_str),
        rest => rest.strip_prefix('='),
    };
    argv.iter().enumerate().filter_map(value).next_back()
}

/// The outcome of a mutating call, with its operation id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The outcome.
    pub outcome: Outcome,
    /// The operation id, if the call was accepted.
    pub operation_id: Option<String>,
}

/// An HTTP client for black-box use.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    tls: Option<Tls>,
    record: Record,
}

impl Client {
    /// Creates a client that sends `credential` with each call.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be built.
    pub fn new(credential: Option<Credential>) -> anyhow::Result<Self> {
        Self::build(credential, None)
    }

    /// Creates a client for a master with these arguments, using its first credential and TLS if it
    /// has a certificate.
    ///
    /// # Errors
    /// Fails if a file cannot be read or the HTTP client cannot be built.
    pub fn of_master(argv: &[String]) -> anyhow::Result<Self> {
        let load = |path: &str| {
            let files = Files { ca: Some(path.into()), ..Files::default() };
            Tls::load(files, ClientAuth::Optional).context("certificates")
        };
        Self::build(credential_of_master(argv)?, trusted_file(argv).map(load).transpose()?)
    }

    fn build(credential: Option<Credential>, tls: Option<Tls>) -> anyhow::Result<Self> {
        Ok(Self {
            transport: Transport::new(credential, tls.as_ref())?,
            tls,
            record: Record::default(),
        })
    }

    /// Returns a copy with its own connections and the given `timeout`.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be built.
    pub fn with_timeout(&self, timeout: Duration) -> anyhow::Result<Self> {
        let transport = Transport::new(self.transport.credential().cloned(), self.tls.as_ref())?;
        Ok(Self { transport: transport.with_timeout(timeout), ..self.clone() })
    }

    /// Makes the client record its outcomes in `record`.
    #[must_use]
    pub fn with_record(self, record: &Record) -> Self {
        Self { record: record.clone(), ..self }
    }

    /// Returns a client on the same connections that finds the leader and retries until `deadline`.
    ///
    /// # Errors
    /// Fails if an address is malformed.
    pub fn api(&self, masters: &[String], deadline: Duration) -> anyhow::Result<client::Client> {
        Ok(client::Client::with_transport(masters, self.transport.clone())?.with_deadline(deadline))
    }

    /// The principal of this client's calls.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.transport.credential().map(|credential| credential.principal.as_str())
    }

    /// `principal:secret` of this client's calls, as `--join` takes it.
    pub(crate) fn login(&self) -> Option<String> {
        let login = |own: &Credential| format!("{}:{}", own.principal, own.secret);
        self.transport.credential().map(login)
    }

    /// GETs `path` at `address` and parses the JSON body.
    ///
    /// # Errors
    /// Describes any result other than a 200 with JSON.
    pub async fn get(&self, address: &str, path: &str) -> Result<Value, String> {
        let text = self.text(address, path).await?;
        serde_json::from_str(&text).map_err(|error| format!("{address}{path}: {error}"))
    }

    /// Like [`Self::get`], but a 404 gives `None`.
    ///
    /// # Errors
    /// Describes any other result than a 200.
    pub async fn find(&self, address: &str, path: &str) -> Result<Option<Value>, String> {
        let response = self.transport.send(address, &Request::get(path)).await;
        let response = response.map_err(|it| it.to_string())?;
        match response.status {
            StatusCode::OK => serde_json::from_slice(&response.body).map_err(|it| it.to_string()),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(format!("{address}{path} answers {status} {}", response.message())),
        }
    }

    /// GETs `path` at `address` and returns the body.
    ///
    /// # Errors
    /// Describes any result other than a 200.
    pub async fn text(&self, address: &str, path: &str) -> Result<String, String> {
        self.read(address, path, &Request::get(path)).await
    }

    async fn read(&self, address: &str, path: &str, request: &Request) -> Result<String, String> {
        let response = self.transport.send(address, request).await.map_err(|it| it.to_string())?;
        match (response.status, &response.interruption) {
            (_, Some(reason)) => Err(reason.clone()),
            (StatusCode::OK, None) => Ok(String::from_utf8_lossy(&response.body).into_owned()),
            (status, None) => {
                Err(format!("{address}{path} answers {status} {}", response.message()))
            }
        }
    }

    /// POST of a v1 operator call to `address`.
    pub async fn call(&self, address: &str, call: &Value) -> Outcome {
        self.call_with(address, "", call).await
    }

    /// POST of a v1 operator call to `address`, with a query such as `?wait=checkpointed`.
    pub async fn call_with(&self, address: &str, query: &str, call: &Value) -> Outcome {
        self.send(address, &format!("/api/v1{query}"), call).await
    }

    /// POSTs a v1 operator call with an idempotency key, so that it can be retried.
    pub async fn call_keyed(&self, address: &str, key: &str, call: &Value) -> Outcome {
        self.send_keyed(address, "/api/v1", key, call).await
    }

    /// POST of `body` to any other `path` at `address`, under a key.
    pub async fn send_keyed(&self, address: &str, path: &str, key: &str, body: &Value) -> Outcome {
        self.send_with_reply(address, path, Some(key), body).await.outcome
    }

    /// POSTs a v1 operator call and returns the outcome with the operation id.
    pub async fn operate(&self, address: &str, call: &Value) -> Reply {
        self.send_with_reply(address, "/api/v1", None, call).await
    }

    /// POST of `body` to `path` at `address`, under a key if there is one.
    pub async fn send_with_reply(
        &self,
        address: &str,
        path: &str,
        key: Option<&str>,
        body: &Value,
    ) -> Reply {
        let request = key.into_iter().fold(Request::post(path, body), Request::key);
        self.reply(address, &request).await
    }

    /// POSTs a read-only v1 operator call and parses the JSON body.
    ///
    /// # Errors
    /// Describes any result other than a 200 with JSON.
    pub async fn read_call(&self, address: &str, call: &Value) -> Result<Value, String> {
        let text = self.read(address, "/api/v1", &Request::post("/api/v1", call)).await?;
        serde_json::from_str(&text).map_err(|error| format!("{address}: {error}"))
    }

    /// GETs `path`, or POSTs `call` to it, and discards the body. Returns its size in bytes.
    ///
    /// # Errors
    /// Fails on an error status or an incomplete body.
    pub async fn drain(
        &self,
        address: &str,
        path: &str,
        call: Option<&Value>,
        accept: &str,
    ) -> reqwest::Result<usize> {
        let start = |method| self.transport.builder(method, &self.transport.url(address, path));
        let request = call.map_or_else(|| start(Method::GET), |it| start(Method::POST).json(it));
        let request = request.header("accept", accept);
        let (mut response, mut bytes) = (request.send().await?.error_for_status()?, 0);
        while let Some(chunk) = response.chunk().await? {
            bytes += chunk.len();
        }
        Ok(bytes)
    }

    /// POST of `body` to any other `path` at `address`.
    pub async fn send(&self, address: &str, path: &str, body: &Value) -> Outcome {
        self.send_with_reply(address, path, None, body).await.outcome
    }

    pub(crate) async fn reply(&self, address: &str, request: &Request) -> Reply {
        let reply = self.exchange(address, request).await;
        self.record.record_outcome(&reply.outcome);
        reply
    }

    async fn exchange(&self, address: &str, request: &Request) -> Reply {
        let without_id = |outcome| Reply { outcome, operation_id: None };
        let response = match self.transport.send(address, request).await {
            Ok(response) => response,
            Err(SendError::NotConnected(_)) => {
                return without_id(Outcome::NotExecuted { leader: None });
            }
            Err(error) => return without_id(Outcome::Unknown { reason: error.to_string() }),
        };
        let (status, text) = (response.status.as_u16(), response.message());
        let leader = redirect_target(&response.headers);
        let operation_id = response.header("holdfast-operation-id").map(str::to_owned);
        // The status line alone decides the outcome, even if the body is truncated.
        match status {
            200 | 202 => Reply { outcome: Outcome::Accepted, operation_id },
            307 | 503 => without_id(Outcome::NotExecuted { leader }),
            // A full disk is a definite rejection.
            507 => without_id(Outcome::Refused { status, text }),
            500.. => without_id(Outcome::Unknown { reason: format!("{status} {text}") }),
            _ => without_id(Outcome::Refused { status, text }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_connection_is_not_executed() {
        let address = test_support::ports::free_address();
        let client = Client::new(None).unwrap();
        let outcome = client.call(&address, &serde_json::json!({"type": "GET_HEALTH"})).await;
        assert_eq!(outcome, Outcome::NotExecuted { leader: None });
    }
}
