//! Serves libmesos' scheduler driver by translating its messages to v1 calls. This file checks the
//! sender of each message and queues it for that driver's session. See docs/mesos/libmesos.md.
//!
//! A driver ignores HTTP responses, and an error message aborts it for good. It therefore gets an
//! error only when repeating the message cannot help. After authentication its pid is its only
//! credential, so logs show the address but never the name.
//!
//! - `table.rs`: the sessions of this master
//! - `session.rs`: the task of one driver
//! - `authentication.rs`: the CRAM-MD5 exchange
//! - `subscription.rs`: the v1 subscription behind a session

mod authentication;
mod session;
mod subscription;
mod table;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use edge::libprocess::{self, Link, Refusal};
use edge::timeouts::HEAD_TIME_MAX;
use http::StatusCode;
use parking_lot::Mutex;
use proto::mesos::internal::AuthenticationErrorMessage;
use proto::v0::scheduler::{self, Request};
use proto::v0::{InvalidMessage, Message, Pid};
use tls::Tls;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::table::{Input, Key, Table};
use crate::api::app::App;
use crate::api::render::unversioned::master_pid;
use crate::api::request::ApiRequest;
use crate::api::request::redirect::LeaderLocation;
use crate::state::command::SourceAddr;

/// The path of the master's actor.
const PREFIXES: &[&str] = &["/master"];
/// Time for a driver with a `zk://` address to learn of a new leader. Until then, its messages to
/// the wrong master are dropped without an error.
const DETECTION_TIME: Duration = Duration::from_secs(15);
/// A larger message is answered only once it is handled, so a connection queues at most one.
const QUEUED_BYTES_MAX: usize = 4 << 10;
/// Mesos' error for a driver that has lost its subscription.
const DISCONNECTED: &str = "Framework disconnected";

/// The scheduler drivers of one master.
pub(crate) struct Drivers {
    app: Arc<App>,
    /// This master's pid. Drivers ignore messages from any other than the one they detected.
    pid: String,
    table: Mutex<Table>,
    /// Held while subscribing, so that a resumed subscription cannot overtake a failover.
    subscribing: tokio::sync::Mutex<()>,
    leader_changed_at: Mutex<Instant>,
}

impl Drivers {
    pub(crate) fn new(app: Arc<App>) -> Arc<Self> {
        Arc::new(Self {
            pid: master_pid(&app.config.advertise),
            app,
            table: Mutex::default(),
            subscribing: tokio::sync::Mutex::default(),
            leader_changed_at: Mutex::new(Instant::now()),
        })
    }

    /// Records the time of each change of leadership, until the master stops.
    pub(crate) async fn watch_leadership(self: Arc<Self>) {
        let mut leadership = self.app.handle.leadership_changes();
        let mut known = leadership.borrow().clone();
        while leadership.wait_for(|current| *current != known).await.is_ok() {
            known = leadership.borrow().clone();
            *self.leader_changed_at.lock() = Instant::now();
        }
    }

    /// Ends all sessions without an error, so that their drivers can move to the next leader.
    pub(crate) fn stop(&self) {
        self.table.lock().clear();
    }

    /// Resolves when no session uses the connection from `source`. This replaces its idle timeout.
    pub(crate) async fn unused(&self, source: SocketAddr) {
        loop {
            tokio::time::sleep(HEAD_TIME_MAX).await;
            if !self.table.lock().uses(source) {
                return;
            }
        }
    }

    /// Handles a message from the connection at `source`.
    pub(crate) async fn handle(
        self: &Arc<Self>,
        request: http::Request<Body>,
        source: SocketAddr,
    ) -> Response {
        let response = libprocess::respond(source, self.receive(request, source).await);
        self.app.counters.count(response.status());
        response
    }

    /// Tells a driver that connected without TLS why it is not served.
    pub(crate) async fn refuse_unencrypted(&self, stream: TcpStream, source: SocketAddr) {
        if let Some((sender, message)) =
            libprocess::refuse_unencrypted(stream, source, PREFIXES).await
            && let Ok(request) = scheduler::decode(&message)
        {
            let pid = scheduler_pid(&sender, &request);
            self.send_error(pid, source, None, libprocess::TLS_REQUIRED).await;
        }
    }

    async fn receive(
        self: &Arc<Self>,
        request: http::Request<Body>,
        source: SocketAddr,
    ) -> Result<(), Refusal> {
        let (sender, message) = libprocess::read(request, PREFIXES).await?;
        let request = match scheduler::decode(&message) {
            Ok(request) => request,
            Err(error) => {
                // An unknown message gets no reply: two masters could exchange errors forever.
                let is_known = !matches!(error, InvalidMessage::Unsupported(_));
                if is_known && !self.table.lock().contains(&(source.ip(), sender.clone())) {
                    self.send_error(&sender, source, self.tls(), &error.to_string()).await;
                }
                return Err(error.into());
            }
        };
        let pid = scheduler_pid(&sender, &request).clone();
        if pid.address != sender.address {
            return Err(Refusal::forbidden("A driver can authenticate only a pid on its own port"));
        }
        let key = (source.ip(), pid);
        let queue = self.check_address(&key).and_then(|()| {
            self.table.lock().route(&key, &sender, source, &request, |inbox| {
                tokio::spawn(session::run(Arc::clone(self), key.clone(), inbox));
            })
        });
        match queue {
            Ok(Some(queue)) => {
                let (done, handled) = oneshot::channel();
                if queue.send(Input { sender, request, _done: done }).await.is_err() {
                    return Err(Refusal::forbidden(DISCONNECTED));
                }
                if message.body.len() > QUEUED_BYTES_MAX {
                    let _ = handled.await;
                }
                Ok(())
            }
            Ok(None) => self.refuse_sessionless(&sender, source, &request).await,
            Err(reason) => {
                self.send_error(&key.1, source, self.tls(), &reason).await;
                Err(Refusal::forbidden(reason))
            }
        }
    }

    /// Keeps a client from making the master connect to a third host.
    fn check_address(&self, (source, pid): &Key) -> Result<(), String> {
        let (source, claimed) = (source.to_canonical(), pid.address.ip().to_canonical());
        if claimed == source || self.app.config.allows_driver_address_mismatch {
            return Ok(());
        }
        Err(format!(
            "The driver advertises the address {claimed} but connects from {source}; set \
             LIBPROCESS_IP={source}, or start the masters with --allow-driver-address-mismatch"
        ))
    }

    async fn refuse_sessionless(
        &self,
        sender: &Pid,
        source: SocketAddr,
        request: &Request,
    ) -> Result<(), Refusal> {
        match request {
            // Every driver sends this after an error, including one that was just replaced.
            Request::Deactivate => Ok(()),
            Request::Call(_) => {
                if let Some(reason) = self.unsubscribed_error() {
                    self.send_error(sender, source, self.tls(), &reason).await;
                }
                Err(Refusal::forbidden("The driver is not subscribed at this master"))
            }
            _ => {
                let reason = "No authentication is in progress; start again";
                let restart = AuthenticationErrorMessage { error: Some(reason.to_owned()) };
                Link::notify(&self.pid, sender, self.tls(), &Message::new(&restart)).await;
                Err(Refusal::new(StatusCode::BAD_REQUEST, reason))
            }
        }
    }

    /// Aborts a driver that has no session. An untrusted address is replaced by the source.
    async fn send_error(&self, pid: &Pid, source: SocketAddr, tls: Option<&Tls>, reason: &str) {
        let mut pid = pid.clone();
        if !self.app.config.allows_driver_address_mismatch {
            pid.address.set_ip(source.ip().to_canonical());
        }
        Link::notify(&self.pid, &pid, tls, &scheduler::error(reason.to_owned())).await;
    }

    fn tls(&self) -> Option<&Tls> {
        self.app.config.identities.public.as_ref()
    }

    /// Returns the leader if it has not changed for `time`.
    fn stable_leader(&self, time: Duration) -> LeaderLocation {
        let location = self.app.leader_watch.leader_location();
        let is_stable = self.leader_changed_at.lock().elapsed() >= time;
        if is_stable { location } else { LeaderLocation::Unknown }
    }

    /// Returns the error for a call without a subscription, unless the driver may yet resubscribe.
    fn unsubscribed_error(&self) -> Option<String> {
        match self.stable_leader(DETECTION_TIME) {
            LeaderLocation::Local(_) => Some(DISCONNECTED.to_owned()),
            LeaderLocation::Remote(leader) => Some(not_leader(&leader)),
            LeaderLocation::Unknown => None,
        }
    }
}

/// Returns the pid that a request is about. Authentication is requested by a second actor.
fn scheduler_pid<'a>(sender: &'a Pid, request: &'a Request) -> &'a Pid {
    if let Request::Authenticate(pid) = request { pid } else { sender }
}

fn not_leader(leader: &str) -> String {
    format!(
        "This master is not the leader, and the driver follows no redirect; connect to {leader}, \
         or use the zk:// address of the masters' --zk-listen"
    )
}

/// Returns the request under which the v1 handlers serve a driver.
fn api_request((source, pid): &Key) -> ApiRequest {
    let source = SocketAddr::new(*source, pid.address.port());
    ApiRequest::new(http::Request::default(), SourceAddr(source.to_string().into()))
}
