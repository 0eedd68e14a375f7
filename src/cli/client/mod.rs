//! Adapts the `client` crate to the operator commands: errors become exit codes, and a terminal is
//! told about leader changes. Responses stay untyped, so that `-o json` prints every key that a
//! master of any version sends.
//!
//! - `target.rs`, `context.rs`: connection flags and saved contexts
//! - `call.rs`: mutating calls
//! - `agent.rs`: logs, exec and volume data on an agent's port
//! - `error.rs`: error messages and their exit codes

pub(super) mod agent;
pub(super) mod call;
pub(super) mod context;
pub(super) mod error;
pub(super) mod target;

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use ::client::{Error, Method, Request, StatusCode};
use doctor::ReadError;
use serde_json::Value;
use tls::Tls;

pub(crate) use ::agent::config::Credential;

use self::call::{Accepted, MutatingCall};
use crate::cli::output::escape;
use crate::exit::Failure;
use crate::progress::{Progress, StderrWriter};

/// Total time to look for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Download progress is shown from this size on.
const MEGABYTE: usize = 1_000_000;

/// The client of one command.
#[derive(Debug)]
pub(crate) struct Client {
    api: ::client::Client,
    credential: Option<Credential>,
    agents: agent::AgentSettings,
    /// The address that answered last, and its name in messages.
    leader: Option<(String, String)>,
    /// Whether to report leader changes; true if standard error is a terminal.
    is_interactive: bool,
}

impl Client {
    /// Creates a client for these masters, with TLS if configured.
    pub(crate) fn new(
        masters: Vec<String>,
        credential: Option<Credential>,
        tls: Option<&Tls>,
    ) -> Result<Self, Failure> {
        let api = ::client::Client::new(masters, credential.as_ref().map(basic), tls);
        let api = api.map_err(error::of_config)?.with_deadline(LEADER_TIMEOUT);
        let is_interactive = std::io::stderr().is_terminal();
        let agents = agent::AgentSettings::default();
        Ok(Self { api, credential, agents, leader: None, is_interactive })
    }

    /// Returns the configured masters, followed by the discovered ones.
    pub(crate) fn masters(&self) -> &[String] {
        self.api.masters()
    }

    /// Adds these members to the masters to try.
    pub(crate) fn add_members(&mut self, members: &Value) {
        let members = members.as_array().into_iter().flatten();
        for address in members.filter_map(|member| member["advertise"].as_str()) {
            self.api.add_master(address);
        }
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
        self.run(self.api.clone().get(path)).await
    }

    /// Like [`Self::get`], but returns `None` on 404.
    pub(crate) async fn find(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        self.run(self.api.clone().find(path)).await
    }

    /// All entries of the list at `path`, which may have a query.
    pub(crate) async fn list(&mut self, path: &str) -> Result<Vec<Value>, Failure> {
        self.run(self.api.clone().list(path, &[])).await
    }

    /// POSTs a read-only call to the leader.
    pub(crate) async fn read_call(&mut self, call: &Value) -> Result<Value, Failure> {
        self.run(self.api.clone().json(Request::post("/api/v1", call).read_only())).await
    }

    /// Downloads a file from the leader, with a timeout of one hour.
    pub(crate) async fn download(
        &mut self,
        path: &str,
        progress: &Progress,
    ) -> Result<Vec<u8>, Failure> {
        let report = |bytes: usize| {
            if bytes >= MEGABYTE {
                progress.set_text(|| format!("{} MB received", bytes / MEGABYTE));
            }
        };
        let request = Request::get(path).may_take(DOWNLOAD_TIMEOUT);
        Ok(self.run(self.api.clone().send_with_progress(request, &report)).await?.body.into())
    }

    /// POSTs a mutating call.
    pub(crate) async fn execute(&mut self, call: &MutatingCall<'_>) -> Result<Accepted, Failure> {
        self.execute_as(Method::POST, call).await
    }

    /// Like [`Self::execute`], with any method.
    pub(crate) async fn execute_as(
        &mut self,
        method: Method,
        call: &MutatingCall<'_>,
    ) -> Result<Accepted, Failure> {
        let response = self.run(self.api.clone().send(call.request(method))).await?;
        if let Some(warning) = response.header("holdfast-warning") {
            eprintln!("warning: {}", escape::line(warning));
        }
        let operation_id = response.operation_id().map(str::to_owned);
        Ok(Accepted { operation_id, body: serde_json::from_slice(&response.body).ok() })
    }

    /// POSTs a call with a streaming response. Tries each master once and follows its redirects.
    pub(crate) async fn open(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<reqwest::Response, Failure> {
        self.api.open(&Request::post(path, body)).await.map_err(|error| self.stream_failure(error))
    }

    /// Explains why a stream could not be opened.
    pub(crate) fn stream_failure(&self, error: Error) -> Failure {
        match error {
            Error::Unavailable(cause) => {
                let (masters, cause) = (self.masters().join(","), error::of_cause(&cause));
                Failure::NoLeader(format!("no leader answers (masters {masters}): {cause}"))
            }
            error => error::of_call(error, self.masters()),
        }
    }

    pub(crate) fn api(&self) -> &::client::Client {
        &self.api
    }

    /// GET of `path` from one master or agent, without following redirects.
    pub(crate) async fn get_at(&self, address: &str, path: &str) -> Result<Value, String> {
        let body = self.read_at(address, path).await?;
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    }

    /// Like `get_at`, but returns the raw body.
    pub(crate) async fn read_at(&self, address: &str, path: &str) -> Result<Vec<u8>, String> {
        let response = self.api.transport().probe(address, &Request::get(path)).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status != StatusCode::OK {
            return Err(error::of_response(&response));
        }
        response.interruption.map_or(Ok(response.body.into()), Err)
    }

    async fn run<T>(&mut self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
        let begin = Instant::now();
        let result = call.await;
        if let Some(address) = self.api.leader().filter(|_| self.is_interactive) {
            self.report_leader(address, begin.elapsed()).await;
        }
        result.map_err(|error| error::of_call(error, self.masters()))
    }

    async fn report_leader(&mut self, address: String, elapsed: Duration) {
        if self.leader.as_ref().is_some_and(|(known, _)| *known == address) {
            return;
        }
        let server = self.get_at(&address, "/api/v1/server").await.unwrap_or_default();
        let new = server["id"].as_u64().map_or_else(|| address.clone(), |id| id.to_string());
        if let Some((_, old)) = self.leader.replace((address, new.clone())) {
            let message =
                format!("leader changed {old}→{new}, resumed after {} ms", elapsed.as_millis());
            // A closed terminal is not an error.
            let _ = writeln!(StderrWriter, "{message}");
        }
    }
}

impl doctor::Source for Client {
    async fn read(&self, address: Option<&str>, path: &str) -> Result<Value, ReadError> {
        let failed = |error: &dyn std::error::Error| ReadError::Failed(error.to_string());
        let request = Request::get(path);
        let response = match address {
            Some(at) => self.api.transport().probe(at, &request).await.map_err(|it| failed(&it))?,
            None => match self.api.send(request).await {
                Err(Error::Refused(response)) => *response,
                answer => answer.map_err(|it| failed(&it))?,
            },
        };
        if response.status != StatusCode::OK {
            return Err(ReadError::of_status(response.status.as_u16(), response.to_string()));
        }
        serde_json::from_slice(&response.body).map_err(|it| failed(&it))
    }
}

fn basic(credential: &Credential) -> ::client::Credential {
    let Credential { principal, secret } = credential.clone();
    ::client::Credential { principal, secret }
}
