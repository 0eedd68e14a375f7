//! Sends one request to one address, without redirects. It is sent again only if that is safe and
//! the host turns out to have moved.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Method, RequestBuilder};
use tls::Tls;

use crate::request::Request;
use crate::response::Response;
use crate::untrusted::Untrusted;

/// The default timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of IP addresses with connections of their own. One more drops the idle ones.
const POOLS_MAX: usize = 64;

/// An HTTP Basic credential.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Credential {
    /// The user name.
    pub principal: String,
    /// The password.
    pub secret: String,
}

impl Credential {
    /// Returns the value for an `authorization` header.
    #[must_use]
    pub fn header(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", self.principal, self.secret)))
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("principal", &self.principal).finish_non_exhaustive()
    }
}

/// An attempt that got no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// There was no connection, so the request was not executed.
    #[error("{0}")]
    NotConnected(String),
    /// The request may have been executed.
    #[error("{0}")]
    NoResponse(String),
    /// The request is malformed or a certificate was rejected, so a retry cannot help.
    #[error("{0}")]
    Invalid(String),
}

/// Answers requests in place of a master on the network.
pub type InProcess = Arc<
    dyn Fn(reqwest::Request) -> Pin<Box<dyn Future<Output = reqwest::Response> + Send>>
        + Send
        + Sync,
>;

tokio::task_local! {
    /// The `host:port` of the request being sent. reqwest gives its resolver only the host.
    static TARGET: String;
}

/// Makes reqwest use the addresses of [`tls::connect`], or only this one while the name has it.
struct Resolver(Option<IpAddr>);

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let target = TARGET.try_with(String::clone).ok();
        let target = target.filter(|it| tls::host(it).eq_ignore_ascii_case(name.as_str()));
        let pinned = self.0;
        Box::pin(async move {
            let address = target.clone().unwrap_or_else(|| format!("{}:0", name.as_str()));
            let all = tls::connect::resolve(&address).await?;
            let only = all.iter().copied().find(|it| Some(it.ip()) == pinned);
            let found = match only {
                Some(only) => vec![only],
                None if target.is_some() => vec![tls::connect::choose(&address).await?],
                // For a request from `Transport::builder`, reqwest tries the addresses itself.
                None => all,
            };
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// reqwest pools connections by name, so each address of a shared name needs its own client.
struct Pools {
    tls: Option<Tls>,
    connect: Duration,
    by_ip: Mutex<BTreeMap<IpAddr, reqwest::Client>>,
}

impl Pools {
    fn build(&self, ip: Option<IpAddr>) -> reqwest::Result<reqwest::Client> {
        let http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
        let http = http.no_proxy().connect_timeout(self.connect);
        let http = http.dns_resolver(Arc::new(Resolver(ip)));
        match &self.tls {
            Some(tls) => http.use_preconfigured_tls(tls.client_config()).build(),
            None => http.build(),
        }
    }

    fn get(&self, ip: IpAddr) -> reqwest::Client {
        let mut by_ip = self.by_ip.lock();
        if by_ip.len() >= POOLS_MAX && !by_ip.contains_key(&ip) {
            by_ip.clear();
        }
        let build = || self.build(Some(ip)).expect("the same settings built the first client");
        by_ip.entry(ip).or_insert_with(build).clone()
    }
}

/// Connections to masters or agents. Clones share them.
#[derive(Clone)]
pub struct Transport {
    http: reqwest::Client,
    pools: Arc<Pools>,
    credential: Option<Credential>,
    timeout: Duration,
    pub(crate) body_bytes_max: usize,
    in_process: Option<InProcess>,
    untrusted: Untrusted,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").field("credential", &self.credential).finish_non_exhaustive()
    }
}

impl Transport {
    /// The address of the handler given to [`Self::with_in_process`].
    pub const IN_PROCESS: &str = "in-process.invalid:1";

    /// Creates a transport, which uses HTTPS if `tls` is given.
    ///
    /// # Errors
    /// Fails if the HTTP library cannot be initialized.
    pub fn new(credential: Option<Credential>, tls: Option<&Tls>) -> reqwest::Result<Self> {
        Ok(Self { credential, ..Self::bounded(tls, TIMEOUT, usize::MAX)? })
    }

    /// Creates a transport that limits the time to connect and the size of a response.
    ///
    /// # Errors
    /// Fails if the HTTP library cannot be initialized.
    pub fn bounded(
        tls: Option<&Tls>,
        connect: Duration,
        body_bytes_max: usize,
    ) -> reqwest::Result<Self> {
        let pools = Arc::new(Pools { tls: tls.cloned(), connect, by_ip: Mutex::default() });
        let (http, timeout) = (pools.build(None)?, TIMEOUT);
        Ok(Self {
            http,
            pools,
            credential: None,
            timeout,
            body_bytes_max,
            in_process: None,
            untrusted: Untrusted::default(),
        })
    }

    /// Returns a transport that reaches a shared name only at `ip`, if that is given.
    pub(crate) fn pinned(&self, ip: Option<IpAddr>) -> Self {
        let http = ip.map_or_else(|| self.http.clone(), |ip| self.pools.get(ip));
        Self { http, ..self.clone() }
    }

    /// Passes the requests for [`Self::IN_PROCESS`] to `handler`.
    #[must_use]
    pub fn with_in_process(self, handler: InProcess) -> Self {
        Self { in_process: Some(handler), ..self }
    }

    /// Replaces the timeout of one attempt, which is 10 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Replaces the credential.
    #[must_use]
    pub fn with_credential(self, credential: Credential) -> Self {
        Self { credential: Some(credential), ..self }
    }

    /// Returns the credential.
    #[must_use]
    pub fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// Returns whether the last attempt at `address` failed because no trusted CA has signed its
    /// certificate.
    #[must_use]
    pub fn is_untrusted(&self, address: &str) -> bool {
        self.untrusted.contains(address)
    }

    /// Returns the URL of `path` at `address`.
    #[must_use]
    pub fn url(&self, address: &str, path: &str) -> String {
        let scheme = if self.pools.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{address}{path}")
    }

    /// Starts an authenticated request without a timeout, for streams in either direction.
    pub fn builder(&self, method: Method, url: &str) -> RequestBuilder {
        let builder = self.http.request(method, url);
        match &self.credential {
            Some(credential) => builder.basic_auth(&credential.principal, Some(&credential.secret)),
            None => builder,
        }
    }

    /// Sends a request once, and returns the response whatever its status.
    ///
    /// # Errors
    /// Fails if no status arrives.
    pub async fn send(&self, address: &str, request: &Request) -> Result<Response, SendError> {
        let timeout = self.timeout_of(request);
        let head = self.start(address, request, timeout, Some(timeout)).await?;
        Ok(self.read(head).await)
    }

    /// Like [`Self::send`], but gives up early on a process that seems frozen.
    ///
    /// # Errors
    /// Fails if no status arrives.
    pub async fn probe(&self, address: &str, request: &Request) -> Result<Response, SendError> {
        let timeout = Some(self.timeout_of(request));
        let head = self.start(address, request, self.probe_timeout(request), timeout).await?;
        Ok(self.read(head).await)
    }

    /// Like [`Self::send`], but returns before the body, which has no timeout.
    ///
    /// # Errors
    /// Fails if no status arrives.
    pub async fn open(
        &self,
        address: &str,
        request: &Request,
    ) -> Result<reqwest::Response, SendError> {
        self.start(address, request, self.timeout_of(request), None).await
    }

    /// Reads the body of an opened response.
    pub async fn read(&self, head: reqwest::Response) -> Response {
        Response::read(head, self.body_bytes_max, &|_| {}).await
    }

    pub(crate) fn timeout_of(&self, request: &Request) -> Duration {
        self.timeout.saturating_add(request.wait.unwrap_or_default())
    }

    /// Returns the time without a status after which a process seems frozen.
    pub(crate) fn probe_timeout(&self, request: &Request) -> Duration {
        // A long read sends its status at once, and a waiting write does not.
        let wait = request.wait.filter(|_| !request.is_read).unwrap_or_default();
        (self.timeout / 10 * 3).saturating_add(wait)
    }

    /// Sends a request and returns as soon as the head of the response has arrived. The timeouts
    /// start after the lookup of the host's name.
    pub(crate) async fn start(
        &self,
        address: &str,
        request: &Request,
        head_timeout: Duration,
        total_timeout: Option<Duration>,
    ) -> Result<reqwest::Response, SendError> {
        // Any other text would become part of the address.
        if !request.path.starts_with('/') {
            return Err(SendError::Invalid(format!("'{}' is not an absolute path", request.path)));
        }
        let send = || Box::pin(self.exchange(address, request, head_timeout, total_timeout));
        if address == Self::IN_PROCESS {
            return send().await;
        }
        let tried = match tls::connect::resolve(address).await {
            Ok(found) => found,
            // The URL has a default port, or reqwest will reject it.
            Err(error) if error.kind() == ErrorKind::InvalidInput => return send().await,
            Err(error) => return Err(SendError::NotConnected(error.to_string())),
        };
        let error = match send().await {
            Ok(head) => return Ok(head),
            Err(error) => error,
        };
        let may_resend = request.is_read || !matches!(error, SendError::NoResponse(_));
        if may_resend && Box::pin(tls::connect::has_moved(address, &tried)).await {
            return send().await;
        }
        Err(error)
    }

    async fn exchange(
        &self,
        address: &str,
        request: &Request,
        head_timeout: Duration,
        total_timeout: Option<Duration>,
    ) -> Result<reqwest::Response, SendError> {
        let mut builder = self.builder(request.method.clone(), &self.url(address, &request.path));
        builder = builder.header("holdfast-errors", "json");
        for (name, value) in &request.headers {
            builder = builder.header(name.as_str(), value.as_str());
        }
        if let Some(key) = &request.key {
            builder = builder.header("idempotency-key", key.as_str());
        }
        if let Some(body) = &request.body {
            builder = builder.header("content-type", "application/json").body(body.clone());
        }
        if let Some(timeout) = total_timeout {
            builder = builder.timeout(timeout);
        }
        let sending = async {
            match self.in_process.as_ref().filter(|_| address == Self::IN_PROCESS) {
                Some(handler) => Ok(handler(builder.build()?).await),
                None => TARGET.scope(address.to_owned(), builder.send()).await,
            }
        };
        let Ok(sent) = tokio::time::timeout(head_timeout, sending).await else {
            let seconds = head_timeout.as_secs_f64();
            return Err(SendError::NoResponse(format!("no answer within {seconds} s")));
        };
        self.untrusted.record(address, sent.as_ref().err());
        sent.map_err(|error| match root_cause(&error) {
            cause if error.is_builder() || tls::reason(&error).is_some() => {
                SendError::Invalid(cause)
            }
            cause if error.is_connect() => SendError::NotConnected(cause),
            cause => SendError::NoResponse(cause),
        })
    }
}

/// Returns the TLS error or the innermost cause; the outer errors only repeat the address.
#[must_use]
pub fn root_cause(error: &(impl std::error::Error + 'static)) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    tls::reason(error).unwrap_or_else(|| cause.to_string())
}
