//! The drills' HTTP client. It sends one call to one address and classifies the outcome. It does
//! not follow redirects, because drills need to see them.
//!
//! - `scheduler.rs`: the scheduler API
//! - `services.rs`: the services API
//! - `observe.rs`: reads the state of masters and agents
//! - `monitor.rs`: records faults and leaders in the background

pub mod monitor;
pub mod observe;
pub mod scheduler;
pub mod services;

use std::fs;
use std::time::Duration;

use anyhow::Context as _;
use reqwest::Certificate;
use serde::Deserialize;
use serde_json::Value;

pub use crate::outcome::Outcome;
use crate::report::record::Record;
pub use crate::wait;

/// A call that takes longer counts as one with unknown outcome.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Header that names the operation of an accepted call.
const OPERATION_ID: &str = "holdfast-operation-id";

/// An effectively infinite timeout, for streams.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// An HTTP Basic credential.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Credential {
    /// The user name, also recorded in the caller's reservations.
    pub principal: String,
    /// The password.
    pub secret: String,
}

#[derive(Deserialize)]
struct CredentialFile {
    credentials: Vec<Credential>,
}

impl Credential {
    /// Returns the first plaintext credential in a master's `--credentials` file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has only hashes.
    pub fn of_master(argv: &[String]) -> anyhow::Result<Option<Self>> {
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
    http: reqwest::Client,
    /// Trusted certificates; empty without TLS.
    roots: Vec<Certificate>,
    credential: Option<Credential>,
    record: Record,
}

impl Client {
    /// Creates a client that sends `credential` with each call.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be built.
    pub fn new(credential: Option<Credential>) -> anyhow::Result<Self> {
        Self::build(credential, Vec::new())
    }

    /// Creates a client for a master with these arguments, using its first credential and TLS if it
    /// has a certificate.
    ///
    /// # Errors
    /// Fails if a file cannot be read or the HTTP client cannot be built.
    pub fn of_master(argv: &[String]) -> anyhow::Result<Self> {
        let read = |path| fs::read(path).with_context(|| format!("certificates {path}"));
        let trusted = trusted_file(argv).map(read).transpose()?;
        let roots = trusted.map(|pem| Certificate::from_pem_bundle(&pem)).transpose()?;
        Self::build(Credential::of_master(argv)?, roots.unwrap_or_default())
    }

    fn build(credential: Option<Credential>, roots: Vec<Certificate>) -> anyhow::Result<Self> {
        let http = http(CALL_TIMEOUT, &roots)?;
        Ok(Self { http, roots, credential, record: Record::default() })
    }

    /// Returns a copy with its own connections and the given `timeout`.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be built.
    pub fn with_timeout(&self, timeout: Duration) -> anyhow::Result<Self> {
        Ok(Self { http: http(timeout, &self.roots)?, ..self.clone() })
    }

    /// Makes the client record its outcomes in `record`.
    #[must_use]
    pub fn with_record(self, record: &Record) -> Self {
        Self { record: record.clone(), ..self }
    }

    /// Builds the URL of `path` at `address`.
    pub(crate) fn url(&self, address: &str, path: &str) -> String {
        let scheme = if self.roots.is_empty() { "http" } else { "https" };
        format!("{scheme}://{address}{path}")
    }

    /// The principal of this client's calls.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.credential.as_ref().map(|credential| credential.principal.as_str())
    }

    /// `principal:secret` of this client's calls, as `--join` takes it.
    pub(crate) fn login(&self) -> Option<String> {
        let login = |own: &Credential| format!("{}:{}", own.principal, own.secret);
        self.credential.as_ref().map(login)
    }

    fn with_auth(&self, request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
        match &self.credential {
            Some(credential) => request.basic_auth(&credential.principal, Some(&credential.secret)),
            None => request,
        }
    }

    /// GETs `path` at `address` and parses the JSON body.
    ///
    /// # Errors
    /// Describes any result other than a 200 with JSON.
    pub async fn get(&self, address: &str, path: &str) -> Result<Value, String> {
        let text = self.text(address, path).await?;
        serde_json::from_str(&text).map_err(|error| format!("{address}{path}: {error}"))
    }

    /// GETs `path` at `address` and returns the body.
    ///
    /// # Errors
    /// Describes any result other than a 200.
    pub async fn text(&self, address: &str, path: &str) -> Result<String, String> {
        let request = self.with_auth(self.http.get(self.url(address, path)));
        read(&format!("{address}{path}"), request).await
    }

    /// POST of a v1 operator call to `address`.
    pub async fn call(&self, address: &str, call: &Value) -> Outcome {
        self.call_with(address, "", call).await
    }

    /// POST of a v1 operator call to `address`, with a query such as `?wait=checkpointed`.
    pub async fn call_with(&self, address: &str, query: &str, call: &Value) -> Outcome {
        self.post(&self.url(address, &format!("/api/v1{query}")), call, None).await
    }

    /// POSTs a v1 operator call with an idempotency key, so that it can be retried.
    pub async fn call_keyed(&self, address: &str, key: &str, call: &Value) -> Outcome {
        self.send_keyed(address, "/api/v1", key, call).await
    }

    /// POST of `body` to any other `path` at `address`, under a key.
    pub async fn send_keyed(&self, address: &str, path: &str, key: &str, body: &Value) -> Outcome {
        let url = self.url(address, path);
        self.post(&url, body, Some(("idempotency-key", key))).await
    }

    /// POSTs a v1 operator call and returns the outcome with the operation id.
    pub async fn operate(&self, address: &str, call: &Value) -> Reply {
        self.reply(&self.url(address, "/api/v1"), call, None).await
    }

    /// POST of `body` to `path` at `address`, under a key if there is one.
    pub async fn send_with_reply(
        &self,
        address: &str,
        path: &str,
        key: Option<&str>,
        body: &Value,
    ) -> Reply {
        let header = key.map(|key| ("idempotency-key", key));
        self.reply(&self.url(address, path), body, header).await
    }

    /// POSTs a read-only v1 operator call and parses the JSON body.
    ///
    /// # Errors
    /// Describes any result other than a 200 with JSON.
    pub async fn read_call(&self, address: &str, call: &Value) -> Result<Value, String> {
        let request = self.http.post(self.url(address, "/api/v1")).json(call);
        let text = read(address, self.with_auth(request)).await?;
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
        let url = self.url(address, path);
        let request = call.map_or_else(|| self.http.get(&url), |it| self.http.post(&url).json(it));
        let request = self.with_auth(request.header("accept", accept)).timeout(NO_TIMEOUT);
        let (mut response, mut bytes) = (request.send().await?.error_for_status()?, 0);
        while let Some(chunk) = response.chunk().await? {
            bytes += chunk.len();
        }
        Ok(bytes)
    }

    /// POST of `body` to any other `path` at `address`.
    pub async fn send(&self, address: &str, path: &str, body: &Value) -> Outcome {
        self.post(&self.url(address, path), body, None).await
    }

    /// Starts a POST without a timeout.
    pub(crate) fn post_without_timeout(&self, url: &str) -> reqwest::RequestBuilder {
        self.with_auth(self.http.post(url)).timeout(NO_TIMEOUT)
    }

    /// POSTs a call with an optional extra header.
    pub(crate) async fn post(
        &self,
        url: &str,
        call: &Value,
        header: Option<(&str, &str)>,
    ) -> Outcome {
        self.reply(url, call, header).await.outcome
    }

    async fn reply(&self, url: &str, call: &Value, header: Option<(&str, &str)>) -> Reply {
        let reply = self.exchange(url, call, header).await;
        self.record.record_outcome(&reply.outcome);
        reply
    }

    async fn exchange(&self, url: &str, call: &Value, header: Option<(&str, &str)>) -> Reply {
        let without_id = |outcome| Reply { outcome, operation_id: None };
        let mut request = self.with_auth(self.http.post(url).json(call));
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => {
                return without_id(Outcome::NotExecuted { leader: None });
            }
            Err(error) => return without_id(Outcome::Unknown { reason: cause(&error) }),
        };
        let status = response.status().as_u16();
        let header = |name: &str| response.headers().get(name)?.to_str().ok().map(str::to_owned);
        let leader = header("location").as_deref().and_then(authority);
        let operation_id = header(OPERATION_ID);
        // The status line alone decides the outcome, even if the body is truncated.
        let text = response.text().await.unwrap_or_default();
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

fn http(timeout: Duration, roots: &[Certificate]) -> reqwest::Result<reqwest::Client> {
    let builder = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(timeout);
    roots.iter().fold(builder, |http, root| http.add_root_certificate(root.clone())).build()
}

/// Returns the body of a 200. `from` names the source in errors.
async fn read(from: &str, request: reqwest::RequestBuilder) -> Result<String, String> {
    let response = request.send().await.map_err(|error| cause(&error))?;
    let status = response.status();
    let text = response.text().await.map_err(|error| cause(&error))?;
    match status {
        reqwest::StatusCode::OK => Ok(text),
        status => Err(format!("{from} answers {status} {text}")),
    }
}

/// `host:port` of a protocol-relative `Location`.
pub(crate) fn authority(location: &str) -> Option<String> {
    let rest = location.split_once("//").filter(|(scheme, _)| !scheme.contains('/'))?.1;
    let authority = rest.split('/').next()?;
    (!authority.is_empty()).then(|| authority.to_owned())
}

/// The innermost cause: the outer texts of the HTTP library only repeat the address.
pub(crate) fn cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_of_a_location() {
        for (location, expected) in [
            ("//127.0.0.1:5050/master/api/v1?x=1", Some("127.0.0.1:5050")),
            ("//127.0.0.1:5050", Some("127.0.0.1:5050")),
            ("http://a:1/x", Some("a:1")),
            ("/relative", None),
        ] {
            assert_eq!(authority(location).as_deref(), expected, "{location}");
        }
    }

    #[tokio::test]
    async fn refused_connection_is_not_executed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let client = Client::new(None).unwrap();
        let outcome = client.call(&address, &serde_json::json!({"type": "GET_HEALTH"})).await;
        assert_eq!(outcome, Outcome::NotExecuted { leader: None });
    }
}
