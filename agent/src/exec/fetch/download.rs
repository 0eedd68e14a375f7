//! Downloads one file over HTTP or HTTPS, trusting the host's root certificates.

use std::error::Error;
use std::fs::File;
use std::io;
use std::time::Duration;

use percent_encoding::{CONTROLS, percent_encode};
use reqwest::header::LOCATION;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use tokio::time::{interval, timeout};

use super::budget::Budget;
use super::uri::redacted;
use super::{Cancel, FilePlan};

const REDIRECTS_MAX: usize = 10;
/// Time allowed for resolving the host, connecting and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between checks for cancellation.
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Downloader<'a> {
    client: Client,
    plan: &'a FilePlan,
    cancel: &'a Cancel,
}

impl<'a> Downloader<'a> {
    pub(super) fn new(plan: &'a FilePlan, cancel: &'a Cancel) -> io::Result<Self> {
        Ok(Self { client: http_client()?, plan, cancel })
    }

    pub(super) fn write_to(&self, file: &mut File) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result = runtime.block_on(async {
            tokio::select! {
                result = self.transfer(file) => result,
                result = self.until_cancelled() => result,
            }
        });
        // A DNS lookup cannot be interrupted, and is not waited for.
        runtime.shutdown_background();
        result
    }

    async fn until_cancelled(&self) -> io::Result<()> {
        let mut ticks = interval(CANCEL_INTERVAL);
        loop {
            ticks.tick().await;
            self.cancel.check()?;
        }
    }

    async fn transfer(&self, file: &mut File) -> io::Result<()> {
        let mut response = self.follow_redirects().await?;
        let status = response.status();
        if status != StatusCode::OK {
            let last = redacted(response.url().as_str());
            let is_redirected = last != redacted(&self.plan.source);
            let server = if is_redirected { last.as_str() } else { "the server" };
            return Err(io::Error::other(format!("{server} answered {status}")));
        }
        let mut budget = Budget::new(self.plan.limit, self.cancel);
        budget.check(response.content_length().unwrap_or_default())?;
        while let Some(chunk) = self.unless_stalled(response.chunk()).await? {
            budget.write(file, &chunk)?;
        }
        Ok(())
    }

    /// Sends a new request per redirect. The library would reuse the headers of the first, which
    /// passes its password to other servers and loses that of the proxy.
    async fn follow_redirects(&self) -> io::Result<Response> {
        let first = Url::parse(&self.plan.source).map_err(io::Error::other)?;
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.unless_stalled(self.client.get(url.clone()).send()).await?;
            let is_redirect = response.status().is_redirection();
            match response.headers().get(LOCATION).filter(|_| is_redirect) {
                Some(location) => url = redirect_target(&first, &url, location.as_bytes())?,
                None => return Ok(response),
            }
        }
        Err(io::Error::other(format!("too many redirects; the limit is {REDIRECTS_MAX}")))
    }

    async fn unless_stalled<T>(
        &self,
        step: impl Future<Output = reqwest::Result<T>>,
    ) -> io::Result<T> {
        let limit = self.plan.stall_timeout;
        let stalled = |_| {
            io::Error::other(format!("no data arrived for {limit:?} (--fetcher-stall-timeout)"))
        };
        timeout(limit, step).await.map_err(stalled)?.map_err(describe)
    }
}

/// Returns a client that trusts the host's root certificates and follows no redirect.
pub(crate) fn http_client() -> io::Result<Client> {
    Client::builder()
        .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .use_preconfigured_tls(super::trust::of_host().map_err(io::Error::other)?)
        .build()
        .map_err(describe)
}

/// Resolves a redirect. As in curl, the user and password of the first URL go only to its scheme,
/// host and port.
pub(super) fn redirect_target(first: &Url, current: &Url, location: &[u8]) -> io::Result<Url> {
    let next = current.join(&percent_encode(location, CONTROLS).to_string());
    let next = next.map_err(|error| io::Error::other(format!("invalid redirect: {error}")))?;
    if !matches!(next.scheme(), "http" | "https") {
        let scheme = next.scheme();
        return Err(io::Error::other(format!("a redirect to '{scheme:.20}' is not supported")));
    }
    if next.origin() != first.origin() || !next.username().is_empty() || next.password().is_some() {
        return Ok(next);
    }
    let mut authorized = first.clone();
    authorized.set_path(next.path());
    authorized.set_query(next.query());
    Ok(authorized)
}

/// Joins an error with its causes, of which the last is usually the informative one.
pub(crate) fn describe(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let first: &dyn Error = &error;
    let causes = std::iter::successors(Some(first), |error| (*error).source());
    let mut texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.dedup();
    io::Error::other(texts.join(": "))
}
