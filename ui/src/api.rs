//! Calls the public API with the viewer's credentials. A call goes to this master in process and
//! follows its redirect to the leader. A read that no leader answers is repeated as a stale read.
//!
//! Lists and totals therefore omit the roles that the viewer may not view. For a call through a
//! follower, the audit log has the viewer's principal and the follower's address.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::{Cause, Client, Request, Response, SendError, Transport};
use doctor::ProbeError;
use futures::future::BoxFuture;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use schema::mesos::Raw;
use schema::routes::{self, Endpoint};
use schema::{ErrorBody, Server};
use serde::de::DeserializeOwned;

use crate::url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which the HTTP client is replaced, so that it picks up renewed certificates.
const CLIENT_AGE_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Makes this master answer a read from its own state.
pub(crate) const STALE: (&str, &str) = ("consistency", "stale");

/// The public HTTP API of the master that serves the UI.
pub type LocalApi =
    Arc<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

/// A failure, in words for the viewer.
#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    pub(crate) details: Vec<String>,
    /// The API's error, if it sent one as JSON.
    pub(crate) body: Option<Box<ErrorBody>>,
    /// The form field that is wrong, or empty.
    pub(crate) field: &'static str,
    /// The `WWW-Authenticate` header of a master's 401.
    pub(crate) challenge: Option<HeaderValue>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { status, message, details: Vec::new(), body: None, field: "", challenge: None }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn missing(kind: &str, name: &str) -> Self {
        let text = format!("The {kind} '{name}' does not exist, or you may not view it.");
        Self::new(StatusCode::NOT_FOUND, text)
    }

    pub(crate) fn at(self, field: &'static str) -> Self {
        Self { field, ..self }
    }

    pub(crate) fn of_body(status: StatusCode, body: ErrorBody) -> Self {
        let original = Some(Box::new(body.clone()));
        let lists =
            [("Wanted", body.wanted), ("Available", body.available), ("Held by", body.blocked_by)];
        let lines = lists.into_iter().filter_map(|(label, items)| {
            Some(format!("{label}: {}", items.filter(|it| !it.is_empty())?.join(", ")))
        });
        let details = lines.chain([body.hint]).collect();
        Self { details, body: original, ..Self::new(status, body.message) }
    }

    fn of_response(response: &Response) -> Self {
        let error = match response.error() {
            Some(body) => Self::of_body(response.status, body),
            None if response.body.is_empty() => Self::new(response.status, response.status),
            None => Self::new(response.status, response.message()),
        };
        Self { challenge: response.headers.get(WWW_AUTHENTICATE).cloned(), ..error }
    }

    fn unreachable(cause: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, format!("Cannot reach {cause}"))
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::Refused(response) => Self::of_response(&response),
            client::Error::Unavailable(cause) | client::Error::Unknown { cause, .. } => match cause
            {
                Cause::Status(response) => Self::of_response(&response),
                Cause::Connection(cause) => Self::unreachable(cause),
            },
            client::Error::Invalid(cause) => match cause.strip_prefix(Transport::IN_PROCESS) {
                Some(reason) => Self::invalid(format!("Cannot make the call{reason}")),
                None => Self::unreachable(cause),
            },
            client::Error::Decode(error) => unreadable(error),
        }
    }
}

/// The connections to other masters and to agents.
pub(crate) struct Network {
    pub(crate) tls: Option<tls::Tls>,
    pub(crate) cached: Mutex<Option<(Instant, Transport)>>,
}

impl Network {
    fn transport(&self) -> Result<Transport, Error> {
        let mut cached = self.cached.lock();
        Ok(match cached.as_ref().filter(|it| it.0.elapsed() < CLIENT_AGE_MAX) {
            Some((_, transport)) => transport.clone(),
            None => cached.insert((Instant::now(), transport(self.tls.as_ref())?)).1.clone(),
        })
    }
}

/// The API as one viewer sees it during one request.
pub(crate) struct Api {
    pub(crate) local: LocalApi,
    pub(crate) network: Arc<Network>,
    pub(crate) authorization: Option<String>,
    pub(crate) is_stale: AtomicBool,
}

impl Api {
    /// Returns the name in the viewer's credentials. The API verifies them in each call.
    pub(crate) fn principal(&self) -> Option<String> {
        let (_, encoded) = self.authorization.as_ref()?.split_once(' ')?;
        let text = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
        Some(text.split_once(':')?.0.to_owned())
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.network.tls.is_some() { "https" } else { "http" }
    }

    pub(crate) async fn status(&self) -> Result<Server, Error> {
        let server = self.get(routes::get_server()).await?;
        self.is_stale.store(server.leader.is_none(), Ordering::Relaxed);
        Ok(server)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, route: Endpoint<T>) -> Result<T, Error> {
        self.read(route.into()).await
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        if !self.is_stale() {
            match self.json(request.clone()).await {
                // A leader of the previous release answers 405 on routes that it lacks.
                Err(error) if matches!(error.status.as_u16(), 307 | 405 | 502..=504) => {
                    self.is_stale.store(true, Ordering::Relaxed);
                }
                answer => return answer,
            }
        }
        self.optional(request).await
    }

    /// Like `read`, for a part that the page can do without: a failure does not make it stale.
    pub(crate) async fn optional<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        self.json(request.query(self.is_stale().then_some(STALE))).await
    }

    pub(crate) async fn json<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        serde_json::from_slice(&self.send(request).await?.body).map_err(unreadable)
    }

    pub(crate) async fn send(&self, request: Request) -> Result<Response, Error> {
        let local = Arc::clone(&self.local);
        let transport = self.network.transport()?;
        let transport = transport.with_in_process(Arc::new(move |it| in_process(&local, &it)));
        // A client that is kept would send the next call to the leader, even one for this master.
        let client = Client::with_transport(&[Transport::IN_PROCESS.to_owned()], transport);
        let client = client.map_err(Error::invalid)?.with_deadline(Duration::ZERO);
        let request = self.authorized(request);
        within(CALL_TIMEOUT, Box::pin(async { Ok(client.send(request).await?) })).await
    }

    /// Reads a route that the master at an address serves itself.
    pub(crate) async fn at<T: DeserializeOwned>(&self, at: &str, path: &str) -> Result<T, Error> {
        let (transport, request) = (self.network.transport()?, self.authorized(Request::get(path)));
        let exchange = Box::pin(async { json(open(&transport, at, &request).await??).await });
        within(CONNECT_TIMEOUT, exchange).await
    }

    /// Reads a master's status, and classifies a failure for the checks.
    pub(crate) async fn probe(&self, at: &str) -> Result<Raw<Server>, ProbeError> {
        let silent = |error: Error| ProbeError::Silent(error.message);
        let transport = self.network.transport().map_err(silent)?;
        let request = self.authorized(Request::get(&routes::get_server().path));
        if !url::is_address(at) {
            return Err(ProbeError::Silent(format!("Bad address '{at}'")));
        }
        let sending = Box::pin(async { Ok(transport.send(at, &request).await) });
        match within(CONNECT_TIMEOUT, sending).await.map_err(silent)? {
            Ok(it) if it.status.is_success() => {
                serde_json::from_slice(&it.body).map_err(|error| silent(unreadable(error)))
            }
            Ok(it) => Err(ProbeError::of_status(it.status.as_u16(), it.to_string())),
            Err(error) if transport.is_untrusted(at) => {
                Err(ProbeError::Untrusted(error.to_string()))
            }
            Err(SendError::Invalid(reason)) => Err(ProbeError::Rejected(reason)),
            Err(error) => Err(ProbeError::Silent(error.to_string())),
        }
    }

    fn authorized(&self, request: Request) -> Request {
        let request = request.header("accept", "application/json");
        self.authorization.iter().fold(request, |it, value| it.header("authorization", value))
    }

    /// Starts to read from an agent.
    pub(crate) async fn agent(&self, address: &str, request: Request) -> Result<Body, Error> {
        let (usual, authorized) = (self.network.transport()?, self.authorized(request.clone()));
        let exchange = Box::pin(async {
            let error = match open(&usual, address, &authorized).await {
                Err(error) if self.network.tls.is_some() => error,
                answer => return answer?,
            };
            // An agent without a certificate serves plain HTTP. It never gets the credentials.
            match open(&transport(None)?, address, &request).await {
                Ok(answer) if !answer.as_ref().is_err_and(|it| it.status == 400) => answer,
                _ => Err(error),
            }
        });
        within(CALL_TIMEOUT, exchange).await.map_err(|error| {
            if error.status != StatusCode::UNAUTHORIZED {
                return error;
            }
            let text = "The agent needs other credentials. Add yours to its --http-credentials, \
                        or use the command line with --agent-credential.";
            Error::new(StatusCode::FORBIDDEN, text)
        })
    }
}

fn transport(tls: Option<&tls::Tls>) -> Result<Transport, Error> {
    Transport::bounded(tls, CONNECT_TIMEOUT, RESPONSE_BYTES_MAX).map_err(unreadable)
}

fn in_process(local: &LocalApi, sent: &reqwest::Request) -> BoxFuture<'static, reqwest::Response> {
    let body = sent.body().and_then(reqwest::Body::as_bytes).unwrap_or_default();
    let mut request = http::Request::new(Body::from(body.to_vec()));
    let (_, path) = sent.url().as_str().split_once(Transport::IN_PROCESS).unwrap_or_default();
    // A path that is too long for a URI becomes `/`, which the API does not serve.
    *request.uri_mut() = path.parse().unwrap_or_default();
    request.method_mut().clone_from(sent.method());
    request.headers_mut().clone_from(sent.headers());
    let response = local(request);
    Box::pin(async {
        let (mut head, body) = response.await.into_parts();
        let body = to_bytes(body, RESPONSE_BYTES_MAX).await.unwrap_or_else(|error| {
            head.status = StatusCode::BAD_GATEWAY;
            unreadable(error).message.into()
        });
        http::Response::from_parts(head, body).into()
    })
}

/// Sends a request to one process. The outer error means no response, and the inner one a refusal.
async fn open(via: &Transport, at: &str, request: &Request) -> Result<Result<Body, Error>, Error> {
    if !url::is_address(at) {
        return Err(Error::new(StatusCode::BAD_GATEWAY, format!("Bad address '{at}'")));
    }
    match via.open(at, request).await {
        Ok(head) if head.status().is_success() => Ok(Ok(Body::new(reqwest::Body::from(head)))),
        Ok(head) => Ok(Err(Error::of_response(&via.read(head).await))),
        Err(error) => Err(Error::unreachable(format!("{at}: {error}"))),
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::new(StatusCode::GATEWAY_TIMEOUT, format!("No answer within {limit:?}."));
    tokio::time::timeout(limit, exchange).await.map_err(late)?
}

pub(crate) async fn json<T: DeserializeOwned>(body: Body) -> Result<T, Error> {
    let bytes = to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(unreadable)?;
    serde_json::from_slice(&bytes).map_err(unreadable)
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::BAD_GATEWAY, format!("Cannot read the response: {error}"))
}
