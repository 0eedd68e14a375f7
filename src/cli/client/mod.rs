//! Adapts the `client` crate to the operator commands: errors become exit codes, and a terminal is
//! told about leader changes. A reply holds its typed value and its JSON, so that `-o json` prints
//! every key that a master of any version sends.
//!
//! - `target.rs`, `context.rs`: connection flags and saved contexts
//! - `learned.rs`: members and addresses that are kept between commands
//! - `authorities.rs`: a context's CA file during a rotation
//! - `store.rs`: writes files that belong to the user
//! - `key.rs`: the idempotency key, and the values that a repeated command needs
//! - `call.rs`: calls of Mesos' operator API
//! - `agent.rs`: logs, exec and volume data on an agent's port
//! - `stale.rs`: reads without a leader
//! - `error.rs`: error messages and their exit codes

pub(super) mod agent;
mod authorities;
pub(super) mod call;
pub(super) mod context;
pub(super) mod error;
pub(super) mod key;
pub(crate) mod learned;
mod stale;
pub(super) mod store;
pub(super) mod target;

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use ::client::{Error, Reply, Request, Response, StatusCode};
use doctor::ReadError;
use schema::Member;
use schema::routes::{self, Endpoint};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tls::Tls;

pub(crate) use ::client::Credential;

use crate::cli::output::{escape, human};
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::{Progress, StderrWriter};

/// Total time to look for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Pause before each read of a job that is being waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Decodes the response to a call that was accepted.
pub(crate) fn decode<T: DeserializeOwned>(response: Response) -> Result<Reply<T>, Failure> {
    let lost = |error| format!("the call was accepted, but its result was lost: {error}");
    Reply::decode(response).map_err(|error| Failure::Unknown(lost(error)))
}

/// The client of one command.
#[derive(Debug)]
pub(crate) struct Client {
    api: ::client::Client,
    /// The files that `api` uses.
    pub(super) tls: Option<Tls>,
    agents: agent::AgentSettings,
    /// The address that answered last, and its name in messages.
    leader: Option<(String, String)>,
    /// Whether to report leader changes; true if standard error is a terminal.
    is_interactive: bool,
    /// Names the saved contexts that are not in use.
    pub(super) context_hint: Option<String>,
    /// The context that has named the masters.
    context: Option<String>,
    learned: learned::Masters,
    /// Set if the command can be repeated with `--key`.
    pub(super) key: Option<key::Key>,
    /// The JSON error with which a master has answered the last call.
    pub(super) last_error: Option<Value>,
}

impl Client {
    /// Creates a client for these masters, with TLS if configured.
    pub(crate) fn new(
        masters: Vec<String>,
        credential: Option<Credential>,
        tls: Option<&Tls>,
    ) -> Result<Self, Failure> {
        let api = ::client::Client::new(masters, credential, tls);
        let api = api.map_err(error::of_config)?.with_deadline(LEADER_TIMEOUT);
        Ok(Self {
            is_interactive: std::io::stderr().is_terminal(),
            tls: tls.cloned(),
            ..Self::quiet(api)
        })
    }

    fn quiet(api: ::client::Client) -> Self {
        Self {
            learned: learned::Masters::load(None, api.masters()),
            api,
            tls: None,
            agents: agent::AgentSettings::default(),
            leader: None,
            is_interactive: false,
            context_hint: None,
            context: None,
            key: None,
            last_error: None,
        }
    }

    /// Returns the configured masters, followed by the discovered ones.
    pub(crate) fn masters(&self) -> &[String] {
        self.api.masters()
    }

    /// Adds these members to the masters to try.
    pub(crate) fn add_members(&mut self, members: &[Member]) {
        for address in members.iter().filter_map(|member| member.advertise.as_ref()) {
            self.api.add_master(address);
        }
    }

    /// Adds the members that a master reports, and its leader.
    pub(crate) fn add_peers(&mut self, server: &schema::Server) {
        self.add_members(&server.members);
        server.leader.iter().for_each(|leader| self.api.add_master(&leader.advertise));
    }

    /// Adds the next step to a connection error: the repair of an untrusted CA, or else the unused
    /// contexts, since the user may have meant one of them.
    pub(crate) fn suggest_context(&self, failure: Failure) -> Failure {
        // Once a leader has answered, an untrusted master is not the cause of the failure.
        let is_untrusted = |it: &&String| self.api.transport().is_untrusted(it);
        let untrusted = self.masters().iter().find(is_untrusted);
        let repair = untrusted.filter(|_| self.api.leader().is_none()).map(|address| {
            format!("the CA of {address} is not trusted; {}", doctor::UNTRUSTED_STEP)
        });
        let Some(hint) = repair.as_ref().or(self.context_hint.as_ref()) else { return failure };
        let add = |text: &str| {
            format!(
                "{text}
{DETAIL_INDENT}next: {}",
                escape::line(hint)
            )
        };
        match failure {
            Failure::NoLeader(text) => Failure::NoLeader(add(&text)),
            // On the host of a secured master, the default address does answer.
            Failure::Refused(text) if repair.is_some() || text.starts_with(error::NEEDS_TLS) => {
                Failure::Refused(add(&text))
            }
            other => other,
        }
    }

    /// Stops reporting leader changes.
    pub(crate) fn set_quiet(&mut self) {
        self.is_interactive = false;
    }

    /// Returns the caller's credential, if any.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.api.transport().credential()
    }

    /// Reads from the leader. The endpoint may be a POST that changes nothing.
    pub(crate) async fn get<T: DeserializeOwned>(
        &mut self,
        endpoint: Endpoint<T>,
    ) -> Result<Reply<T>, Failure> {
        self.run(self.api.clone().call(endpoint).map(Request::read_only).reply()).await
    }

    /// Reads one of Mesos' endpoints from the leader.
    pub(crate) async fn get_path<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, Failure> {
        self.run(self.api.clone().get(path)).await
    }

    /// Like [`Self::get`], but returns `None` on 404.
    pub(crate) async fn find<T: DeserializeOwned>(
        &mut self,
        endpoint: Endpoint<T>,
    ) -> Result<Option<Reply<T>>, Failure> {
        self.run(self.api.clone().call(endpoint).find()).await
    }

    /// Like [`Self::find`], after a pause. Waits for a leader until the deadline, because jobs
    /// outlast one.
    pub(crate) async fn poll<T: DeserializeOwned + Clone>(
        &mut self,
        endpoint: Endpoint<T>,
        deadline: Instant,
    ) -> Result<Option<Reply<T>>, Failure> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            match self.find(endpoint.clone()).await {
                Err(Failure::NoLeader(_) | Failure::Unknown(_)) if Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    /// Reads all pages of a list.
    pub(crate) async fn list<T: DeserializeOwned>(
        &mut self,
        endpoint: Endpoint<Vec<T>>,
    ) -> Result<Reply<Vec<T>>, Failure> {
        self.run(self.api.clone().call(endpoint).pages()).await
    }

    /// Downloads a file from the leader, with a timeout of one hour.
    pub(crate) async fn download(
        &mut self,
        path: &str,
        progress: &Progress,
    ) -> Result<Vec<u8>, Failure> {
        let report = |bytes: usize| {
            progress.set_text(|| format!("{} received", human::size(bytes as u64)));
        };
        let request = Request::get(path).may_take(DOWNLOAD_TIMEOUT);
        Ok(self.run(self.api.clone().send_with_progress(request, &report)).await?.body.into())
    }

    /// Sends a mutating request, and prints the master's warning if it has one.
    pub(crate) async fn execute(&mut self, request: Request) -> Result<Response, Failure> {
        Box::pin(self.announce_replay()).await?;
        let response = self.run(self.api.clone().send(request)).await?;
        if let Some(warning) = response.header("holdfast-warning") {
            anstream::eprintln!("warning: {}", escape::line(warning));
        }
        Ok(response)
    }

    /// Sends a call as a dry run.
    pub(crate) async fn preview<T, P: DeserializeOwned>(
        &mut self,
        endpoint: Endpoint<T, P>,
    ) -> Result<Reply<P>, Failure> {
        decode(self.execute(Request::from(endpoint.flag("dry_run", true)).read_only()).await?)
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
    pub(crate) async fn get_at<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
    ) -> Result<T, String> {
        let body = self.read_at(address, path).await?;
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    }

    /// Reads a master's own view of an endpoint.
    pub(crate) async fn probe<T: DeserializeOwned>(
        &self,
        address: &str,
        endpoint: Endpoint<T>,
    ) -> Result<schema::mesos::Raw<T>, String> {
        self.get_at(address, &endpoint.path).await
    }

    /// Like `get_at`, but returns the raw body.
    pub(crate) async fn read_at(&self, address: &str, path: &str) -> Result<Vec<u8>, String> {
        self.ask(address, path).await.and_then(Self::body)
    }

    /// Like `get_at`, but returns the response, whatever its status.
    pub(crate) async fn ask(&self, address: &str, path: &str) -> Result<Response, String> {
        let response = self.api.transport().probe(address, &Request::get(path)).await;
        response.map_err(|error| error.to_string())
    }

    /// Returns the complete body of a successful response.
    pub(crate) fn body(response: Response) -> Result<Vec<u8>, String> {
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
        self.last_error = result.as_ref().err().and_then(error::json);
        result.map_err(|mut error| {
            self.name_key(&mut error);
            error::of_call(error, self.masters())
        })
    }

    async fn report_leader(&mut self, address: String, elapsed: Duration) {
        if self.leader.as_ref().is_some_and(|(known, _)| *known == address) {
            return;
        }
        // Behind a load balancer, the leader's own address may be unreachable.
        let asked = self.api.last_address().unwrap_or_default();
        let id =
            self.probe(&asked, routes::get_server()).await.ok().map(|server| {
                server.leader.as_ref().map_or(server.id, |leader| leader.id).to_string()
            });
        let new = id.unwrap_or_else(|| address.clone());
        if let Some((_, old)) = self.leader.replace((address, new.clone()))
            && old != new
        {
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
