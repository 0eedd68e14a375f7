//! Maintains one gRPC stream to the leading master. It searches again when the stream ends, pings
//! stop, the core closes it, or a hint leads to a newer leader. The core learns of a stream only
//! after a leader has accepted it, so a search builds no registrations.
//!
//! - `leader_finder/`: which master to try next, and when
//! - `foreign_masters.rs`: masters of another cluster
//! - `master_client.rs`: single HTTP requests to the leader
//! - `pool.rs`: connections
//! - `record.rs`: fetches the masters' record of an agent that has lost its checkpoint
//! - `renewal.rs`: renews the certificate of a joined agent, and fetches its shared settings
//! - `rivals.rs`: leaders of other incarnations
//! - `zk.rs`: leader lookup at a `zk://` URL
//!
//! A lasting outage logs one warning, and its end one info line. Messages are limited to 16 MiB,
//! and at most 1,024 wait to be sent.

mod foreign_masters;
mod leader_finder;
mod master_client;
mod pool;
pub(crate) mod record;
pub(crate) mod renewal;
mod rivals;
mod zk;

use std::error::Error as _;
use std::time::Duration;

use futures::StreamExt as _;
use thiserror::Error;
use tokio::sync::mpsc::{self, WeakSender};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tracing::debug;

use agent_protocol::message::{AgentMessage, Fence, MasterMessage, Retry};
use agent_protocol::rivals::{Label, Sighting};
use proto::convert::agent as convert;
use proto::holdfast::agent::agent_service_client::AgentServiceClient;
use proto::holdfast::agent::{AgentEnvelope, MasterEnvelope};
use resources::cluster::capability::Features;
use resources::types::id::Term;

use self::leader_finder::{AttemptOutcome, LeaderFinder, Timeouts};
pub(crate) use self::master_client::MasterClient;
pub use self::pool::{ConnectionPool, Transport};
use self::rivals::Rivals;
use crate::config::{Address, Config};
use crate::core::allegiance::Answer;
use crate::core::event::Pause;
use crate::driver::{Handle, Signal, Stream, StreamId};
use crate::secrets::Link;

/// Capacity of the queue of messages to the master.
const OUTBOX_MAX: usize = 1_024;
/// Maximum message size in both directions.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Number of ping intervals without a ping after which the agent searches for another master.
const MISSED_PINGS_MAX: u32 = 2;

/// A reason why the agent must exit.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum Stop {
    /// No master will accept it as it is configured.
    #[error("{0}")]
    Refused(String),
    /// Another agent runs on a copy of its work directory.
    #[error("{0}")]
    Duplicate(String),
}

/// Runs sessions until `stop` becomes true or the agent must exit. `seed` determines the jitter and
/// the first master to try.
pub(crate) async fn run(
    config: &Config,
    pool: &ConnectionPool,
    seed: u64,
    driver: Handle,
    stop: watch::Receiver<bool>,
) -> Result<(), Stop> {
    let (header, rivals) = (authorization(config), Rivals::new());
    let (header, rivals, driver) = (header.as_ref(), &rivals, &driver);
    let base = Attempt { config, driver, pool, header, rivals, id: StreamId(0) };
    driver.hints.set_configured(&config.masters);
    tokio::select! {
        biased;
        result = keep_session(&base, seed, stop) => result,
        never = base.meet_rivals() => match never {},
    }
}

async fn keep_session(
    base: &Attempt<'_>,
    seed: u64,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Stop> {
    let Attempt { config, driver, pool, .. } = *base;
    let mut finder = LeaderFinder::new(config.masters.clone(), seed);
    let mut detector = zk::Detector::new(config);
    let mut stream_count = 0;
    pool.prefetch(&config.masters);
    loop {
        stream_count += 1;
        finder.update_masters(&driver.masters());
        if let Some(detector) = &mut detector
            && (finder.is_empty() || (finder.is_in_outage() && detector.is_due()))
        {
            tokio::select! {
                leader = Box::pin(detector.leader()) => finder.detected(leader),
                () = stopped(&mut stop) => return Ok(()),
            }
            continue;
        }
        let target = finder.target();
        let attempt = Attempt { id: StreamId(stream_count), ..*base };
        // Boxed because lookups are rare, and the future is large.
        let look_up = |master| Box::pin(attempt.look_up(master));
        let outcome = tokio::select! {
            outcome = attempt.run(&target, &mut finder) => outcome,
            leader = driver.hints.successor(Some(&target), look_up) => {
                attempt.close().await;
                pool.evict_address(&target);
                finder.follow(leader);
                continue;
            }
            () = stopped(&mut stop) => {
                driver.closed(StreamId(stream_count)).await;
                return Ok(());
            }
        };
        let pause = finder.next(&target, outcome, Instant::now())?;
        if pause.is_zero() {
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            leader = driver.hints.successor(None, look_up) => finder.follow(leader),
            () = stopped(&mut stop) => return Ok(()),
        }
    }
}

/// Returns when a stop is requested or the sender is dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ignored = stop.wait_for(|is_stopped| *is_stopped).await;
}

fn authorization(config: &Config) -> Option<MetadataValue<Ascii>> {
    let header = config.credential.as_ref()?.header();
    let mut value = MetadataValue::try_from(header).expect("base64 is ASCII");
    value.set_sensitive(true);
    Some(value)
}

/// The parts of a session that older masters lack.
struct Extras {
    names: Option<Channel>,
    /// Weak, because the event loop ends the stream by dropping its sender.
    heartbeats: Option<WeakSender<AgentMessage>>,
}

/// One connection to one master.
struct Attempt<'a> {
    config: &'a Config,
    driver: &'a Handle,
    pool: &'a ConnectionPool,
    header: Option<&'a MetadataValue<Ascii>>,
    rivals: &'a Rivals,
    id: StreamId,
}

impl Attempt<'_> {
    async fn run(&self, target: &Address, finder: &mut LeaderFinder) -> AttemptOutcome {
        let timeouts = finder.timeouts();
        let (connection, channel) = match self.pool.get(target, timeouts).await {
            Ok(connection) => connection,
            Err(outcome) => return outcome,
        };
        let outcome = self.open_session(channel, timeouts, target, finder).await;
        match outcome {
            // The agent returns to the same master, so keep the connection.
            AttemptOutcome::RetryLater(..) => {}
            // A fleet that starts at once would otherwise hold two connections for each agent.
            AttemptOutcome::NotLeader(_) if !finder.is_first() => {
                self.pool.evict_later(&connection)
            }
            _ => self.pool.evict(&connection),
        }
        outcome
    }

    /// Opens a session on the connection and runs it until it ends.
    async fn open_session(
        &self,
        channel: Channel,
        timeouts: Timeouts,
        target: &Address,
        finder: &mut LeaderFinder,
    ) -> AttemptOutcome {
        let (outbox, outbox_rx) = mpsc::channel(OUTBOX_MAX);
        // Emulated agents have neither of these. A master ignores the bits that it does not know.
        let own = Features::HEARTBEATS.with(Features::POSITIONS);
        let own = if self.driver.watchdog.is_some() { own } else { Features::NONE };
        let outgoing = ReceiverStream::new(outbox_rx).map(move |mut message| {
            if let AgentMessage::Register(registration) = &mut message {
                registration.features = registration.features.with(own);
            }
            AgentEnvelope::from(&message)
        });
        let mut request = self.request(outgoing);
        let link = self.driver.secrets.as_ref().map(|_| Link::new(channel.clone()));
        if let Some(link) = &link {
            link.add_token(&mut request);
        }
        let mut client = AgentServiceClient::new(channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let response = match timeout(timeouts.response, client.session(request)).await {
            Err(_) => return AttemptOutcome::Unanswered,
            Ok(Err(status)) => return classify_status(&status),
            Ok(Ok(response)) => response,
        };
        // The core has not seen the stream yet, so such a leader gets no registration.
        if let Err(reason) = self.rivals.check(self.driver, target, label(response.metadata())) {
            return AttemptOutcome::Lost(reason.to_owned());
        }
        finder.set_reconnect_delay(reconnect_delay(response.metadata()));
        let channel = response.metadata().contains_key("holdfast-serves-names").then_some(channel);
        let accepts_usage = response.metadata().contains_key(convert::ACCEPTS_USAGE);
        let accepts_heartbeats = response.metadata().contains_key(convert::ACCEPTS_HEARTBEATS);
        let extras =
            Extras { names: channel, heartbeats: accepts_heartbeats.then(|| outbox.downgrade()) };
        let hostname = response.metadata().get(convert::MASTER_HOSTNAME);
        let hostname = hostname.and_then(|name| name.to_str().ok()).unwrap_or(&target.host);
        *self.driver.master_hostname.lock() = Some(hostname.to_owned());
        self.set_link(link);
        let (signals, signals_rx) = mpsc::unbounded_channel();
        self.driver.opened(Stream { id: self.id, outbox, signals, accepts_usage }).await;
        let outcome =
            self.forward_messages(response.into_inner(), signals_rx, extras, target, finder).await;
        self.close().await;
        outcome
    }

    async fn close(&self) {
        self.set_link(None);
        self.driver.closed(self.id).await;
    }

    fn request<T>(&self, messages: T) -> Request<T> {
        let mut request = Request::new(messages);
        let release = tonic::metadata::MetadataValue::from_static(edge::version::HOLDFAST_VERSION);
        request.metadata_mut().insert(convert::RELEASE, release);
        if let Some(header) = self.header {
            request.metadata_mut().insert("authorization", header.clone());
        }
        request
    }

    /// Returns the term that a master leads, if the agent may register with it.
    async fn look_up(&self, master: Address) -> Option<Term> {
        let (answer, term) = self.call(&master, None).await?;
        term.filter(|_| self.rivals.check(self.driver, &master, answer.label).is_ok())
    }

    /// Opens a session without messages, and returns the answer, with the term if that master
    /// leads. The connection stays open for the registration that may follow.
    async fn call(
        &self,
        master: &Address,
        sighting: Option<&Sighting>,
    ) -> Option<(Answer, Option<Term>)> {
        let (connection, channel) = self.pool.get(master, Timeouts::MAX).await.ok()?;
        self.pool.evict_later(&connection);
        let mut request = self.request(futures::stream::empty::<AgentEnvelope>());
        if let Some(sighting) = sighting {
            let json = serde_json::to_string(sighting).ok()?;
            request.metadata_mut().insert(convert::SIGHTING, json.parse().ok()?);
        }
        let mut client = AgentServiceClient::new(channel);
        Some(match timeout(Timeouts::MAX.response, client.session(request)).await.ok()? {
            Ok(response) => {
                let (metadata, leader) = (response.metadata(), Some(master.to_string()));
                let term =
                    metadata.get(convert::TERM).and_then(|it| it.to_str().ok()?.parse().ok());
                (Answer { label: label(metadata), leader }, term.map(Term))
            }
            Err(status) => {
                let leader = redirect(&status).map(|it| it.to_string());
                (Answer { label: label(status.metadata()), leader }, None)
            }
        })
    }

    fn set_link(&self, link: Option<Link>) {
        if let Some(secrets) = &self.driver.secrets {
            secrets.set_link(link);
        }
    }

    /// Follows the principals and the certificate authorities until the result is dropped.
    fn follow_access(&self) -> Option<JoinSet<()>> {
        let mut tasks = self.driver.follow_principals()?;
        tasks.spawn(renewal::follow_rotation(MasterClient::new(self.config), self.driver.clone()));
        Some(tasks)
    }

    /// Follows the names of services until the result is dropped. An older master has no channel.
    fn follow_names(&self, channel: Option<Channel>, agent_id: &str) -> Option<JoinSet<()>> {
        let (names, header) = (self.driver.names.clone()?, self.header.cloned());
        Some(JoinSet::from_iter([names.follow(channel?, header, agent_id.to_owned())]))
    }

    /// Sends heartbeats until the result is dropped.
    fn send_heartbeats(&self, outbox: Option<WeakSender<AgentMessage>>) -> Option<JoinSet<()>> {
        Some(JoinSet::from_iter([self.driver.watchdog.clone()?.send_heartbeats(outbox?)]))
    }

    async fn deliver(&self, term: Term, fence: Fence, message: MasterMessage) {
        if let (Some(names), MasterMessage::Orders(_)) = (&self.driver.names, &message) {
            names.invalidate();
        }
        match &message {
            MasterMessage::Masters(masters) => {
                self.driver.hints.forget_introduced();
                self.pool.prefetch(masters);
            }
            MasterMessage::Ping => self.pool.prefetch(&self.driver.masters()),
            _ => {}
        }
        self.driver.hints.set_term(term);
        self.driver.received(self.id, fence, message).await;
    }

    /// Forwards messages until the stream is lost. All arms are cancel-safe.
    async fn forward_messages(
        &self,
        mut incoming: Streaming<MasterEnvelope>,
        mut signals: mpsc::UnboundedReceiver<Signal>,
        extras: Extras,
        target: &Address,
        finder: &mut LeaderFinder,
    ) -> AttemptOutcome {
        // None until the agent is registered.
        let mut ping_timeout = None;
        let welcome_timeout = finder.welcome_timeout();
        let deadline_after = |limit: Option<_>| Instant::now() + limit.unwrap_or(welcome_timeout);
        let mut deadline = deadline_after(ping_timeout);
        // The master closes the stream right after a rejection or `Unregistered`. Stop reading
        // then, so that the core's signal decides the outcome and not the end of the stream.
        let mut is_finished = false;
        let mut term = None;
        let (mut _names, mut _principals, mut _heartbeats) = (None, None, None);
        loop {
            tokio::select! {
                biased;
                signal = signals.recv() => match signal {
                    Some(Signal::Registered { agent_id, ping_interval }) => {
                        ping_timeout = Some(ping_interval.saturating_mul(MISSED_PINGS_MAX));
                        deadline = deadline_after(ping_timeout);
                        finder.registered(target, agent_id.as_str(), term.unwrap_or_default());
                        self.rivals.registered(target);
                        self.pool.prefetch(&self.driver.masters());
                        _principals = self.follow_access();
                        _names = self.follow_names(extras.names.clone(), agent_id.as_str());
                        _heartbeats = self.send_heartbeats(extras.heartbeats.clone());
                    }
                    Some(Signal::Close { reason, pause: Pause::Short }) => {
                        return AttemptOutcome::Lost(reason);
                    }
                    Some(Signal::Close { reason, pause: Pause::Long }) => {
                        return AttemptOutcome::Refused(reason);
                    }
                    Some(Signal::Close { reason, pause: Pause::Told(wait) }) => {
                        return AttemptOutcome::RetryLater(reason, wait);
                    }
                    Some(Signal::Close { reason, pause: Pause::Foreign }) => {
                        return AttemptOutcome::Foreign(reason);
                    }
                    None => return AttemptOutcome::Lost("replaced by another session".to_owned()),
                },
                envelope = incoming.next(), if !is_finished => {
                    let envelope = match envelope {
                        Some(Ok(envelope)) => envelope,
                        Some(Err(status)) => return classify_status(&status),
                        None => {
                            return AttemptOutcome::Lost("the master ended the session".to_owned());
                        }
                    };
                    match convert::master_from_wire(envelope) {
                        Ok((_, MasterMessage::Refused { reason, retry: Retry::Duplicate, .. })) => {
                            return AttemptOutcome::Duplicate(reason);
                        }
                        Ok((fence, message)) => {
                            if matches!(message, MasterMessage::Ping | MasterMessage::Masters(_)) {
                                deadline = deadline_after(ping_timeout);
                            }
                            is_finished = is_last(&message);
                            let term = *term.get_or_insert(leader_term(&fence, &message));
                            self.deliver(term, fence, message).await;
                        }
                        Err(error) => return AttemptOutcome::Lost(error.to_string()),
                    }
                }
                () = tokio::time::sleep_until(deadline) => {
                    let timed_out = |time| AttemptOutcome::Lost(format!("no ping for {time:?}"));
                    return ping_timeout.map_or(AttemptOutcome::Unanswered, timed_out);
                }
            }
        }
    }
}

/// Returns the leader's Raft term, from the first message of a session.
const fn leader_term(fence: &Fence, first: &MasterMessage) -> Term {
    if let MasterMessage::Position { term, .. } = first { *term } else { fence.term }
}

/// Returns whether the master closes the stream after this message.
const fn is_last(message: &MasterMessage) -> bool {
    matches!(message, MasterMessage::Refused { .. } | MasterMessage::Unregistered)
}

/// Returns how long the master asks this agent to wait before reconnecting after a lost session.
fn reconnect_delay(metadata: &MetadataMap) -> Duration {
    let header = metadata.get("holdfast-return-after-ms");
    Duration::from_millis(header.and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0))
}

fn label(metadata: &MetadataMap) -> Option<Label> {
    Label::parse(metadata.get(convert::LABEL)?.to_str().ok()?)
}

/// Returns the leader that a follower names.
fn redirect(status: &Status) -> Option<Address> {
    Address::parse_lenient(status.metadata().get("holdfast-leader")?.to_str().ok()?)
}

/// Classifies a gRPC status.
fn classify_status(status: &Status) -> AttemptOutcome {
    if let Some(reason) = status.source().and_then(tls::reason) {
        return AttemptOutcome::Refused(reason);
    }
    match status.code() {
        Code::Unauthenticated => AttemptOutcome::WrongSecret(status.message().to_owned()),
        Code::PermissionDenied | Code::FailedPrecondition | Code::InvalidArgument => {
            AttemptOutcome::Refused(status.message().to_owned())
        }
        Code::Unavailable => match redirect(status) {
            Some(leader) => AttemptOutcome::NotLeader(leader),
            None => AttemptOutcome::Lost(loss_reason(status)),
        },
        _ => AttemptOutcome::Lost(loss_reason(status)),
    }
}

/// Describes why a stream ended. Transport errors are logged at debug level only, because their
/// text does not help an operator.
fn loss_reason(status: &Status) -> String {
    if status.source().is_some() {
        debug!(code = ?status.code(), message = status.message(), "stream transport error");
        return "the connection was lost".to_owned();
    }
    match status.code() {
        Code::Unavailable => status.message().to_owned(),
        code => format!("{code:?}: {}", status.message()),
    }
}

#[cfg(test)]
mod tests;
