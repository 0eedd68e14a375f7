//! Calls the public API with the viewer's credentials. A call goes to this master in process and
//! follows its redirect to the leader. A read that no leader answers is repeated as a stale read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;

use crate::url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which the HTTP client is replaced, so that it picks up renewed certificates.
const CLIENT_AGE_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const REDIRECTS_MAX: usize = 3;

/// The public HTTP API of the master that serves the UI.
pub type LocalApi = Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// A failure, in words for the viewer.
#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    pub(crate) details: Vec<String>,
    /// The form field that is wrong, or empty.
    pub(crate) field: &'static str,
    /// The `WWW-Authenticate` header of a master's 401.
    pub(crate) challenge: Option<HeaderValue>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { status, message, details: Vec::new(), field: "", challenge: None }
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

    /// Reads the API's JSON form of an error.
    pub(crate) fn from_json(status: StatusCode, body: &Value) -> Self {
        let mut error = Self::new(status, body["message"].as_str().unwrap_or_default());
        let lists = [("Wanted", "wanted"), ("Available", "available"), ("Held by", "blocked_by")];
        for (label, key) in lists {
            let items = body[key].as_array().into_iter().flatten().filter_map(Value::as_str);
            let text = items.collect::<Vec<_>>().join(", ");
            error.details.extend((!text.is_empty()).then(|| format!("{label}: {text}")));
        }
        error.details.extend(body["hint"].as_str().map(str::to_owned));
        error
    }

    fn unreachable(address: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |error| error.source()).last();
        let text = format!("Cannot reach {address}: {}", cause.unwrap_or(error));
        Self::new(StatusCode::BAD_GATEWAY, text)
    }
}

/// The connections to other masters and to agents.
pub(crate) struct Network {
    tls: Option<tls::Tls>,
    client: Mutex<Option<(Instant, reqwest::Client)>>,
}

impl Network {
    pub(crate) fn new(tls: Option<tls::Tls>) -> Self {
        Self { tls, client: Mutex::default() }
    }

    fn client(&self) -> reqwest::Result<reqwest::Client> {
        let mut cached = self.client.lock();
        if let Some((_, client)) = cached.as_ref().filter(|it| it.0.elapsed() < CLIENT_AGE_MAX) {
            return Ok(client.clone());
        }
        let mut builder = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT);
        if let Some(tls) = &self.tls {
            builder = builder.use_preconfigured_tls(tls.client_config());
        }
        Ok(cached.insert((Instant::now(), builder.build()?)).1.clone())
    }
}

/// A GET, with a body a POST, or a DELETE.
#[derive(Clone, Copy, Default)]
pub(crate) struct Call<'a> {
    pub(crate) path: &'a str,
    pub(crate) body: Option<&'a str>,
    /// The idempotency key.
    pub(crate) key: Option<&'a str>,
    pub(crate) is_delete: bool,
}

/// The API as one viewer sees it during one request.
pub(crate) struct Api {
    local: LocalApi,
    network: Arc<Network>,
    authorization: Option<HeaderValue>,
    is_stale: AtomicBool,
}

impl Api {
    pub(crate) fn new(
        local: LocalApi,
        network: Arc<Network>,
        authorization: Option<HeaderValue>,
    ) -> Self {
        Self { local, network, authorization, is_stale: AtomicBool::new(false) }
    }

    /// Returns the name in the viewer's credentials. The API verifies them in each call.
    pub(crate) fn principal(&self) -> Option<String> {
        let (_, encoded) = self.authorization.as_ref()?.to_str().ok()?.split_once(' ')?;
        let text = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
        Some(text.split_once(':')?.0.to_owned())
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.network.tls.is_some() { "https" } else { "http" }
    }

    /// Returns this master's `/api/v1/server`.
    pub(crate) async fn status(&self) -> Result<Value, Error> {
        let server = self.get("/api/v1/server").await?;
        self.is_stale.store(server["leader"].is_null(), Ordering::Relaxed);
        Ok(server)
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, Error> {
        if !self.is_stale() {
            match self.send(Call { path, ..Call::default() }).await {
                // A leader of the previous release answers 405 on routes that it lacks.
                Err(error) if matches!(error.status.as_u16(), 307 | 405 | 502..=504) => {
                    self.is_stale.store(true, Ordering::Relaxed);
                }
                answer => return Ok(answer?.1),
            }
        }
        self.get_stale(path).await
    }

    /// Like `get`, for a part that the page can do without: a failure does not make it stale.
    pub(crate) async fn get_optional(&self, path: &str) -> Result<Value, Error> {
        if self.is_stale() {
            return self.get_stale(path).await;
        }
        Ok(self.send(Call { path, ..Call::default() }).await?.1)
    }

    /// Reads this master's own state.
    pub(crate) async fn get_stale(&self, path: &str) -> Result<Value, Error> {
        let path = format!("{path}{}consistency=stale", if path.contains('?') { '&' } else { '?' });
        Ok(self.send(Call { path: &path, ..Call::default() }).await?.1)
    }

    pub(crate) async fn send(&self, call: Call<'_>) -> Result<(HeaderMap, Value), Error> {
        let exchange = Box::pin(async {
            let request = self.request("", call)?.map(Body::from);
            let mut response = (self.local)(request).await;
            for _ in 0..REDIRECTS_MAX {
                let Some(leader) = redirect_target(&response) else { break };
                response = self.remote(self.scheme(), &leader, call).await?;
            }
            json(check(response).await?).await
        });
        within(CALL_TIMEOUT, exchange).await
    }

    /// Reads a route that the master at `address` serves itself.
    pub(crate) async fn get_at(&self, address: &str, path: &str) -> Result<Value, Error> {
        let exchange = Box::pin(async {
            let call = Call { path, ..Call::default() };
            json(check(self.remote(self.scheme(), address, call).await?).await?).await
        });
        Ok(within(CONNECT_TIMEOUT, exchange).await?.1)
    }

    /// Starts to read from an agent.
    pub(crate) async fn agent(&self, address: &str, path: &str) -> Result<Response, Error> {
        let exchange = Box::pin(async {
            let call = Call { path, ..Call::default() };
            let error = match self.remote(self.scheme(), address, call).await {
                Ok(response) => return check(response).await,
                Err(error) if self.network.tls.is_none() => return Err(error),
                Err(error) => error,
            };
            // An agent without a certificate serves plain HTTP. It never gets the credentials.
            let anonymous = Self::new(Arc::clone(&self.local), Arc::clone(&self.network), None);
            match anonymous.remote("http", address, call).await {
                Ok(response) if response.status() != StatusCode::BAD_REQUEST => {
                    check(response).await
                }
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

    async fn remote(&self, scheme: &str, address: &str, call: Call<'_>) -> Result<Response, Error> {
        if !url::is_address(address) {
            return Err(Error::new(StatusCode::BAD_GATEWAY, format!("Bad address '{address}'")));
        }
        let failed = |error: reqwest::Error| Error::unreachable(address, &error);
        let request = self.request(&format!("{scheme}://{address}"), call)?;
        let request = reqwest::Request::try_from(request).map_err(failed)?;
        let response = self.network.client().map_err(failed)?.execute(request).await;
        Ok(http::Response::<reqwest::Body>::from(response.map_err(failed)?).map(Body::new))
    }

    fn request(&self, origin: &str, call: Call<'_>) -> Result<http::Request<String>, Error> {
        let method = match call.body {
            _ if call.is_delete => Method::DELETE,
            Some(_) => Method::POST,
            None => Method::GET,
        };
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{origin}{}", call.path))
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json")
            .header("holdfast-errors", "json");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(key) = call.key {
            request = request.header("idempotency-key", key);
        }
        request.body(call.body.unwrap_or_default().to_owned()).map_err(Error::invalid)
    }
}

fn redirect_target(response: &Response) -> Option<String> {
    let location = response.headers().get(LOCATION).filter(|_| response.status() == 307)?;
    location.to_str().ok()?.split('/').nth(2).map(str::to_owned)
}

pub(crate) async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::new(StatusCode::GATEWAY_TIMEOUT, format!("No answer within {limit:?}."));
    tokio::time::timeout(limit, exchange).await.map_err(late)?
}

/// Turns an unsuccessful response into an error.
async fn check(response: Response) -> Result<Response, Error> {
    if response.status().is_success() {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let bytes = to_bytes(body, RESPONSE_BYTES_MAX).await.unwrap_or_default();
    let error = match serde_json::from_slice(&bytes) {
        Ok(body) => Error::from_json(head.status, &body),
        Err(_) if bytes.is_empty() => Error::new(head.status, head.status),
        Err(_) => Error::new(head.status, String::from_utf8_lossy(&bytes)),
    };
    Err(Error { challenge: head.headers.remove(WWW_AUTHENTICATE), ..error })
}

/// Parses a response. An empty body is null.
pub(crate) async fn json(response: Response) -> Result<(HeaderMap, Value), Error> {
    let (head, body) = response.into_parts();
    let bytes = to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(unreadable)?;
    let value = if bytes.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&bytes) };
    Ok((head.headers, value.map_err(unreadable)?))
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::BAD_GATEWAY, format!("Cannot read the response: {error}"))
}
