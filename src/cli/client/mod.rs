//! The HTTP client of the operator commands. It finds the leader and follows 307 redirects, keeping
//! method, body and credential. Reads and calls with an idempotency key are always retried; other
//! calls only if the attempt was certainly not executed (connection refused, 307, 503). It gives up
//! after 10 s without a leader.
//!
//! - `target.rs`, `context.rs`: connection flags and saved contexts
//! - `call.rs`: mutating calls and query strings
//! - `agent.rs`: logs, exec and volume data on an agent's port
//! - `direct.rs`: requests to one specific process
//! - `pages.rs`, `stream.rs`: paginated lists and streaming responses
//! - `error.rs`: error responses and their exit codes

pub(super) mod agent;
pub(super) mod call;
pub(super) mod context;
mod direct;
pub(super) mod error;
mod pages;
mod stream;
pub(super) mod target;

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use reqwest::header::{HeaderMap, LOCATION};
use reqwest::{Method, StatusCode};
use serde_json::Value;
use tls::Tls;

pub(crate) use ::agent::config::Credential;

use self::call::{Accepted, Key, MutatingCall};
use crate::exit::Failure;
use crate::progress::{Progress, StderrWriter};

/// Total time to look for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of one attempt, in addition to any wait requested from the master.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Response timeout for a master that was not named as the leader; it may be frozen.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of a download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Download progress is shown from this size on.
const MEGABYTE: usize = 1_000_000;

/// Prefix of the 503 message of a master that knows no leader.
const NO_LEADER: &str = "No leader";

/// Pause before the next attempt when a master cannot serve now.
const RETRY_DELAY: Duration = Duration::from_millis(20);

const OPERATION_ID: &str = "holdfast-operation-id";
const TRANSACTION_ID: &str = "holdfast-transaction-id";
const IDEMPOTENCY_KEY: &str = "idempotency-key";
const IF_MATCH: &str = "if-match";
const ERRORS_HEADER: (&str, &str) = ("holdfast-errors", "json");

/// A client that remembers where the leader was.
#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    /// `http` or `https`.
    scheme: &'static str,
    masters: Vec<String>,
    credential: Option<Credential>,
    agents: agent::AgentSettings,
    /// Address that answered last, and its master id if known.
    leader: Option<(String, Option<u64>)>,
    /// Whether to report leader changes; true if standard error is a terminal.
    is_interactive: bool,
}

#[derive(Debug, Clone)]
struct Request<'a> {
    method: Method,
    /// Path and query.
    path: &'a str,
    body: Option<&'a Value>,
    timeout: Duration,
    key: Option<&'a str>,
    if_version: Option<u64>,
    /// Whether the request is read-only.
    is_read: bool,
    /// Receives download progress.
    progress: Option<&'a Progress>,
}

impl<'a> Request<'a> {
    fn get(path: &'a str) -> Self {
        let (method, body, timeout) = (Method::GET, None, ATTEMPT_TIMEOUT);
        let (key, if_version, progress) = (None, None, None);
        Self { method, path, body, timeout, key, if_version, is_read: true, progress }
    }

    /// Whether it may be sent again after an attempt whose outcome is unknown.
    fn is_repeatable(&self) -> bool {
        self.is_read || self.key.is_some()
    }

    /// Returns how long to wait for a response before trying another master, if that is safe.
    fn probe_timeout(&self) -> Option<Duration> {
        let extra_wait = if self.is_read {
            Duration::ZERO
        } else {
            self.timeout.saturating_sub(ATTEMPT_TIMEOUT)
        };
        self.is_repeatable().then(|| PROBE_TIMEOUT + extra_wait)
    }
}

struct HttpResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Vec<u8>,
}

/// The result of one attempt.
enum Attempt {
    Response(HttpResponse),
    /// A redirect to the leader, with the full URL.
    Redirected(String),
    /// Not executed: there is no leader, or the connection failed.
    NoLeader(String),
    /// Not executed: the leader is overloaded.
    Busy(String),
    /// Sent without a response, so the outcome is unknown.
    NoResponse(String),
    /// Certificate verification failed; a retry cannot help.
    TlsFailed(String),
}

impl Client {
    /// Creates a client for these masters, with TLS if configured.
    pub(crate) fn new(
        masters: Vec<String>,
        credential: Option<Credential>,
        tls: Option<&Tls>,
    ) -> Result<Self, Failure> {
        let scheme = scheme(&masters, tls.is_some())?;
        let masters: Vec<String> = masters.iter().map(|master| trim(master)).collect();
        for master in &masters {
            let is_address = master.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
            });
            if !is_address {
                return Err(Failure::Usage(format!("--master '{master}': expected host:port")));
            }
        }
        let mut http =
            reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).no_proxy();
        http = http.connect_timeout(ATTEMPT_TIMEOUT);
        if let Some(tls) = tls {
            http = http.use_preconfigured_tls(tls.client_config());
        }
        let http = http.build().map_err(|error| Failure::Refused(error.to_string()))?;
        let is_interactive = std::io::stderr().is_terminal();
        let agents = agent::AgentSettings::default();
        Ok(Self { http, scheme, masters, credential, agents, leader: None, is_interactive })
    }

    fn url(&self, address: &str, path: &str) -> String {
        format!("{}://{address}{path}", self.scheme)
    }

    /// Returns the configured masters, followed by the discovered ones.
    pub(crate) fn masters(&self) -> &[String] {
        &self.masters
    }

    /// Stops reporting leader changes.
    pub(crate) fn set_quiet(&mut self) {
        self.is_interactive = false;
    }

    /// Returns the caller's credential, if any.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// GET of `path` from the leader.
    pub(crate) async fn get(&mut self, path: &str) -> Result<Value, Failure> {
        let response = self.send(&Request::get(path)).await?;
        match response.status {
            StatusCode::OK => json(path, &response),
            status => Err(error::failure(status, &response.body)),
        }
    }

    /// POSTs a read-only call to the leader.
    pub(crate) async fn read_call(&mut self, call: &Value) -> Result<Value, Failure> {
        let path = "/api/v1";
        let request = Request { method: Method::POST, body: Some(call), ..Request::get(path) };
        let response = self.send(&request).await?;
        match response.status {
            StatusCode::OK => json(path, &response),
            status => Err(error::failure(status, &response.body)),
        }
    }

    /// Like [`Self::get`], but returns `None` on 404.
    pub(crate) async fn find(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        let response = self.send(&Request::get(path)).await?;
        match response.status {
            StatusCode::OK => json(path, &response).map(Some),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(error::failure(status, &response.body)),
        }
    }

    /// Downloads a file from the leader, with a timeout of one hour.
    pub(crate) async fn download(
        &mut self,
        path: &str,
        progress: &Progress,
    ) -> Result<Vec<u8>, Failure> {
        let progress = Some(progress);
        let request = Request { timeout: DOWNLOAD_TIMEOUT, progress, ..Request::get(path) };
        let response = self.send(&request).await?;
        match response.status {
            StatusCode::OK => Ok(response.body),
            status => Err(error::failure(status, &response.body)),
        }
    }

    /// Starts a request with the caller's credential.
    pub(crate) fn request(&self, method: Method, url: &str) -> reqwest::RequestBuilder {
        let builder = self.http.request(method, url).header(ERRORS_HEADER.0, ERRORS_HEADER.1);
        match &self.credential {
            Some(credential) => builder.basic_auth(&credential.principal, Some(&credential.secret)),
            None => builder,
        }
    }

    /// POSTs a mutating call. If the masters' key table is full, a generated key is dropped.
    pub(crate) async fn execute(&mut self, call: &MutatingCall<'_>) -> Result<Accepted, Failure> {
        self.execute_as(Method::POST, call).await
    }

    /// Like [`Self::execute`], with any method.
    pub(crate) async fn execute_as(
        &mut self,
        method: Method,
        call: &MutatingCall<'_>,
    ) -> Result<Accepted, Failure> {
        let mut request = Request {
            method,
            path: &call.path,
            body: Some(call.body),
            timeout: ATTEMPT_TIMEOUT + call.wait,
            key: call.key.text(),
            if_version: call.if_version,
            is_read: false,
            progress: None,
        };
        let mut response = self.send(&request).await?;
        if response.status == StatusCode::TOO_MANY_REQUESTS && matches!(call.key, Key::Generated(_))
        {
            request.key = None;
            response = self.send(&request).await?;
        }
        let id = |name: &str| {
            response.headers.get(name).and_then(|id| id.to_str().ok()).map(str::to_owned)
        };
        let operation_id = id(TRANSACTION_ID).or_else(|| id(OPERATION_ID));
        match response.status {
            StatusCode::OK | StatusCode::ACCEPTED => {
                let body = serde_json::from_slice(&response.body).ok();
                Ok(Accepted { operation_id, body })
            }
            StatusCode::GATEWAY_TIMEOUT => {
                let text = error::text(response.status, &response.body);
                let (text, details) = text.split_once('\n').unwrap_or((&text, ""));
                let id = operation_id.map(|id| format!("; see: holdfast operation wait {id}"));
                let text = format!("{text}{}{}", id.unwrap_or_default(), retry_hint(&request));
                Err(Failure::Unknown(format!("{text}\n{details}")))
            }
            status => Err(error::failure(status, &response.body)),
        }
    }

    /// Retries until a master responds, for at most `LEADER_TIMEOUT`.
    async fn send(&mut self, request: &Request<'_>) -> Result<HttpResponse, Failure> {
        let begin = Instant::now();
        let mut rotation = self.masters.clone().into_iter().cycle();
        let mut next = move || rotation.next().unwrap_or_default();
        // Whether some attempt may have been executed.
        let mut is_unknown = false;
        let mut url = match &self.leader {
            Some((address, _)) => self.url(address, request.path),
            None => self.url(&next(), request.path),
        };
        // Time out early only if another master can be tried and this is not a redirect's target.
        let mut can_fail_over = self.masters.len() > 1;
        loop {
            let probe_timeout = request.probe_timeout().filter(|_| can_fail_over);
            let attempt = self.attempt(&url, request, probe_timeout).await;
            let is_late = begin.elapsed() >= LEADER_TIMEOUT;
            let reason = match attempt {
                Attempt::Response(response) => {
                    self.remember_leader(&url, begin.elapsed()).await;
                    return Ok(response);
                }
                Attempt::Redirected(location) if !is_late => {
                    url = location;
                    can_fail_over = false;
                    continue;
                }
                Attempt::Redirected(location) => format!("{url} redirects to {location}"),
                Attempt::TlsFailed(reason) => {
                    return Err(Failure::Refused(format!("{url}: {reason}")));
                }
                Attempt::NoResponse(reason) => {
                    is_unknown |= !request.is_read;
                    if is_late || !request.is_repeatable() {
                        let hint = retry_hint(request);
                        let text = format!("the outcome is unknown: {url}: {reason}{hint}");
                        return Err(Failure::Unknown(text));
                    }
                    reason
                }
                Attempt::Busy(reason) if is_late && !is_unknown => {
                    return Err(Failure::Refused(reason));
                }
                Attempt::NoLeader(reason) | Attempt::Busy(reason) => reason,
            };
            if is_late {
                return Err(self.no_leader(request, &reason, is_unknown));
            }
            url = self.url(&next(), request.path);
            can_fail_over = self.masters.len() > 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn no_leader(&self, request: &Request<'_>, reason: &str, is_unknown: bool) -> Failure {
        let (seconds, masters) = (LEADER_TIMEOUT.as_secs(), self.masters.join(","));
        let text = format!("no leader answered within {seconds} s (masters {masters}): {reason}");
        if is_unknown {
            Failure::Unknown(format!("the outcome is unknown: {text}{}", retry_hint(request)))
        } else {
            Failure::NoLeader(text)
        }
    }

    async fn attempt(
        &self,
        url: &str,
        request: &Request<'_>,
        probe_timeout: Option<Duration>,
    ) -> Attempt {
        let mut builder = self.request(request.method.clone(), url).timeout(request.timeout);
        builder = match request.body {
            Some(Value::String(text)) => builder.body(text.clone()),
            Some(body) => builder.json(body),
            None => builder,
        };
        if let Some(key) = request.key {
            builder = builder.header(IDEMPOTENCY_KEY, key);
        }
        if let Some(version) = request.if_version {
            builder = builder.header(IF_MATCH, format!("\"{version}\""));
        }
        let timeout = probe_timeout.unwrap_or(request.timeout);
        let Ok(sent) = tokio::time::timeout(timeout, builder.send()).await else {
            return Attempt::NoResponse(format!("no answer within {} s", timeout.as_secs()));
        };
        let response = match sent {
            Ok(response) => response,
            Err(error) if tls::reason(&error).is_some() => {
                return Attempt::TlsFailed(cause(&error));
            }
            Err(error) if error.is_connect() => return Attempt::NoLeader(cause(&error)),
            Err(error) if error.is_builder() => return Attempt::NoLeader(cause(&error)),
            Err(error) => return Attempt::NoResponse(cause(&error)),
        };
        let (status, headers) = (response.status(), response.headers().clone());
        if status == StatusCode::TEMPORARY_REDIRECT {
            let location = headers.get(LOCATION).and_then(|location| location.to_str().ok());
            return match location.and_then(|location| absolute(self.scheme, location)) {
                Some(location) => Attempt::Redirected(location),
                None => Attempt::NoLeader(format!("{url} redirects without a valid Location")),
            };
        }
        let body = match read_body(response, request.progress).await {
            Ok(body) => body,
            Err(error) if status.is_success() && request.is_read => {
                return Attempt::NoResponse(cause(&error));
            }
            // The status line alone decides the outcome of a mutating call.
            Err(_) => Vec::new(),
        };
        let answer = HttpResponse { status, headers, body };
        if status == StatusCode::SERVICE_UNAVAILABLE {
            let text = error::text(answer.status, &answer.body);
            return if text.starts_with(NO_LEADER) {
                Attempt::NoLeader(text)
            } else {
                Attempt::Busy(text)
            };
        }
        Attempt::Response(answer)
    }

    /// Remembers the leader, and reports a change of leader on a terminal.
    async fn remember_leader(&mut self, url: &str, elapsed: Duration) {
        let address = url.split_once("://").map_or(url, |(_, rest)| rest);
        let address = address.split(['/', '?']).next().unwrap_or(address).to_owned();
        if self.leader.as_ref().is_some_and(|(known, _)| *known == address) {
            return;
        }
        let id = if self.is_interactive { self.master_id(&address).await } else { None };
        let old = self.leader.replace((address.clone(), id));
        if let (true, Some((old_address, old_number))) = (self.is_interactive, old) {
            let name = |id: Option<u64>, address: String| id.map_or(address, |id| id.to_string());
            let (old, new) = (name(old_number, old_address), name(id, address));
            let message =
                format!("leader changed {old}→{new}, resumed after {} ms", elapsed.as_millis());
            // A closed terminal is not an error.
            let _ = writeln!(StderrWriter, "{message}");
        }
    }

    async fn master_id(&self, address: &str) -> Option<u64> {
        self.get_at(address, "/api/v1/server").await.ok()?["id"].as_u64()
    }
}

/// Reads a response body, reporting progress.
async fn read_body(
    mut response: reqwest::Response,
    progress: Option<&Progress>,
) -> Result<Vec<u8>, reqwest::Error> {
    let Some(progress) = progress else { return Ok(response.bytes().await?.to_vec()) };
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() >= MEGABYTE {
            progress.set_text(|| format!("{} MB received", body.len() / MEGABYTE));
        }
    }
    Ok(body)
}

/// Picks the scheme: an explicit one in an address wins; otherwise HTTPS if TLS is configured.
fn scheme(masters: &[String], has_tls: bool) -> Result<&'static str, Failure> {
    let with_scheme =
        |scheme: &str| masters.iter().find(|master| master.trim().starts_with(scheme));
    match (with_scheme("http://"), with_scheme("https://")) {
        (Some(_), None) => Ok("http"),
        (None, Some(master)) if !has_tls => Err(Failure::Usage(format!(
            "--master {master}: expected --tls-ca, the CA that signed the masters' certificates"
        ))),
        (Some(_), Some(_)) => {
            Err(Failure::Usage("--master: expected http:// or https://, not both".to_owned()))
        }
        (None, _) => Ok(if has_tls { "https" } else { "http" }),
    }
}

fn trim(master: &str) -> String {
    let master = master.trim();
    let master = master.split_once("://").map_or(master, |(_, rest)| rest);
    master.trim_end_matches('/').to_owned()
}

/// A `Location` as a full address. Masters send protocol-relative ones, as Mesos does.
fn absolute(scheme: &str, location: &str) -> Option<String> {
    if location.starts_with("//") {
        return Some(format!("{scheme}:{location}"));
    }
    location.starts_with("http").then(|| location.to_owned())
}

fn json(path: &str, response: &HttpResponse) -> Result<Value, Failure> {
    serde_json::from_slice(&response.body).map_err(|error| {
        Failure::Refused(format!("{path}: the response is not valid JSON: {error}"))
    })
}

/// Returns a hint on how to retry safely, if the call has an idempotency key.
fn retry_hint(request: &Request<'_>) -> String {
    let key = request.key.map(|key| {
        format!(
            "; repeat the command with --key {key} to get the result without executing it twice"
        )
    });
    key.unwrap_or_default()
}

/// Returns the TLS error or the innermost cause; the outer errors only repeat the address.
fn cause(error: &reqwest::Error) -> String {
    if let Some(reason) = tls::reason(error) {
        return reason;
    }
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
    fn addresses_of_masters() {
        assert_eq!(trim(" http://a:1/ "), "a:1");
        for bad in ["", "a", "a:0", ":1", "a:70000"] {
            assert!(Client::new(vec![bad.to_owned()], None, None).is_err(), "{bad}");
        }
    }

    #[test]
    fn schemes() {
        let scheme = |master: &str, has_tls| super::scheme(&[master.to_owned()], has_tls).ok();
        assert_eq!(scheme("a:1", false), Some("http"));
        assert_eq!(scheme("a:1", true), Some("https"));
        assert_eq!(scheme("http://a:1", true), Some("http"));
        assert_eq!(scheme("https://a:1", true), Some("https"));
        assert_eq!(scheme("https://a:1", false), None);
    }

    #[test]
    fn locations() {
        assert_eq!(absolute("https", "//a:1/x?y"), Some("https://a:1/x?y".to_owned()));
        assert_eq!(absolute("http", "http://a:1"), Some("http://a:1".to_owned()));
        assert_eq!(absolute("http", "/x"), None);
    }
}
