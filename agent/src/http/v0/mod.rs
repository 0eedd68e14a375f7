//! Serves libmesos' executor driver by translating its messages to the executor API. This file
//! handles the messages from executors, and `relay.rs` sends events to them. See
//! docs/mesos/libmesos.md.
//!
//! A driver never reconnects by itself. Its pid is therefore recorded in the run directory, and a
//! restarted agent asks it to register again.

mod relay;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use edge::libprocess::{self, Link, Refusal, log_refusal};
use parking_lot::Mutex;
use proto::mesos::internal::ShutdownExecutorMessage;
use proto::v0::executor::{self as wire, Encoder, Registration};
use proto::v0::{Message, Pid};
use resources::task::ExecutorName;
use resources::types::raw_message::RawMessage;
use tls::Tls;
use tokio::fs;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use self::relay::Relay;
use super::executor::{parse_update, subscription};
use super::{PREFIXES, Server};
use crate::core::tasks::event::TaskEvent;
use crate::core::tasks::row::ExecutorKind;
use crate::driver::{ExecutorCallError, Handle, State, View};

/// The file in a run directory that holds the pid of the executor's driver.
const PID_FILE: &str = "libprocess.pid";

/// The v0 executors of this agent.
pub(super) struct Executors {
    server: Arc<Server>,
    tls: Option<Tls>,
    /// Each executor with the task of its relay. Ended ones are removed when one is added.
    relays: Mutex<BTreeMap<Pid, (ExecutorName, JoinHandle<()>)>>,
    /// Held during a registration, so that only one pid is recorded for a run.
    registering: tokio::sync::Mutex<()>,
}

impl Executors {
    pub(super) fn new(server: Arc<Server>, tls: Option<Tls>) -> Arc<Self> {
        let (relays, registering) = Default::default();
        Arc::new(Self { server, tls, relays, registering })
    }

    /// Asks the executors of an earlier agent process to register again.
    pub(super) async fn reconnect(self: Arc<Self>) {
        let _exclusive = self.registering.lock().await;
        let Ok((driver, view)) = self.recovered().await else { return };
        for executor in view.executors.iter().filter(|it| it.row.kind == ExecutorKind::Custom) {
            match read_pid(&executor.run_dir).await {
                Ok(Some(pid)) if !self.relays.lock().contains_key(&pid) => {
                    let relay = Relay::new(&driver, &view, executor, &pid, self.tls.clone());
                    let task = tokio::spawn(relay.reconnect(None));
                    self.relays.lock().insert(pid, (executor.name.clone(), task));
                }
                Ok(_) => {}
                Err(reason) => warn!(executor = %executor.name, reason, "cannot reconnect"),
            }
        }
    }

    /// Handles a message from the connection at `source`.
    pub(super) async fn handle(&self, request: Request, source: SocketAddr) -> Response {
        libprocess::respond(source, self.receive(request, source).await)
    }

    /// Shuts down an executor that connected without TLS.
    pub(super) async fn refuse_unencrypted(&self, stream: TcpStream, source: SocketAddr) {
        if let Some((pid, message)) =
            libprocess::refuse_unencrypted(stream, source, &PREFIXES).await
            && is_local(source.ip())
            && matches!(wire::decode(&message), Ok(wire::Request::Register(_)))
        {
            self.shut_down(pid, source, None).await;
        }
    }

    async fn receive(&self, request: Request, source: SocketAddr) -> Result<(), Refusal> {
        if !is_local(source.ip()) {
            return Err(Refusal::forbidden("An agent takes v0 messages only from its own host"));
        }
        let (pid, message) = libprocess::read(request, &PREFIXES).await?;
        let name = self.relays.lock().get(&pid).map(|(name, _)| name.clone());
        let name = name.ok_or_else(|| refusal(ExecutorCallError::NotSubscribed));
        let event = match wire::decode(&message)? {
            wire::Request::Register(registration) => {
                let outcome = self.register(&pid, registration).await;
                if outcome.as_ref().is_err_and(|refusal| refusal.status.is_client_error()) {
                    self.shut_down(pid, source, self.tls.as_ref()).await;
                }
                return outcome;
            }
            wire::Request::Update(status) => {
                TaskEvent::Updated(name.clone()?, Box::new(parse_update(*status).map_err(invalid)?))
            }
            wire::Request::Message(data) => {
                TaskEvent::FrameworkMessage(name.clone()?, RawMessage::from(data.to_vec()))
            }
        };
        self.driver().await?.call(name?, event).await.map_err(refusal)
    }

    async fn register(&self, pid: &Pid, registration: Registration) -> Result<(), Refusal> {
        if self.server.access.executor_tokens.is_some() {
            return Err(Refusal::forbidden(
                "The agent has --authenticate-http-executors, and a v0 driver cannot send a token",
            ));
        }
        if !is_local(pid.address.ip()) {
            let ip = pid.address.ip();
            let reason = format!("{ip} is not an address of the agent's host; set LIBPROCESS_IP");
            return Err(Refusal::forbidden(reason));
        }
        let _exclusive = self.registering.lock().await;
        let (driver, view) = self.recovered().await?;
        let Registration { framework_id, executor_id, unacknowledged } = registration;
        let executor = view.executors.iter().find(|it| {
            it.row.kind == ExecutorKind::Custom
                && it.name.framework_id.as_str() == framework_id.value
                && it.name.executor_id.as_str() == executor_id.value
        });
        let executor = executor.ok_or_else(|| refusal(ExecutorCallError::UnknownExecutor))?;
        let name = executor.name.clone();
        let internal = |reason| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, reason);
        match (read_pid(&executor.run_dir).await.map_err(internal)?, &unacknowledged) {
            (Some(recorded), _) if recorded == *pid => {}
            (None, None) => write_pid(&executor.run_dir, pid).await.map_err(internal)?,
            _ => return Err(Refusal::forbidden(format!("Executor {name} has another driver"))),
        }
        let encoder = Encoder::new(unacknowledged.is_some());
        let mut unacknowledged = unacknowledged.unwrap_or_default();
        // The driver resends an invalid update forever, which must not end its other tasks.
        unacknowledged.unacknowledged_updates.retain(|update| {
            let status = parse_update(update.status.clone());
            status.inspect_err(|reason| log_refusal(pid.address, reason)).is_ok()
        });
        let subscription = subscription(name.clone(), unacknowledged).map_err(invalid)?;
        // The previous relay would take the end of its stream as a reason to reconnect.
        if let Some((_, previous)) = self.relays.lock().remove(pid) {
            previous.abort();
        }
        let events = driver.subscribe(subscription).await.map_err(refusal)?;
        info!(executor = %name, driver = %pid.address, "v0 executor registered");
        let relay = Relay::new(&driver, &view, executor, pid, self.tls.clone());
        let mut relays = self.relays.lock();
        relays.retain(|_, (_, task)| !task.is_finished());
        relays.insert(pid.clone(), (name, tokio::spawn(relay.run(events, encoder))));
        Ok(())
    }

    /// Tells a refused executor to exit. The protocol has no error message.
    async fn shut_down(&self, mut pid: Pid, source: SocketAddr, tls: Option<&Tls>) {
        let Ok((_, view)) = self.recovered().await else { return };
        if !is_local(pid.address.ip()) {
            pid.address.set_ip(source.ip().to_canonical());
        }
        let message = Message::new(&ShutdownExecutorMessage {});
        Link::notify(&relay::agent_pid(&view), &pid, tls, &message).await;
    }

    /// Waits for the end of recovery, because a driver sends its registration only once.
    async fn driver(&self) -> Result<Handle, Refusal> {
        let stopping = || refusal(ExecutorCallError::ShuttingDown);
        let mut drivers = self.server.driver.clone();
        let driver = drivers.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        let driver = driver.ok_or_else(stopping)?;
        driver.state().wait_for(|it| *it != State::Recovering).await.map_err(|_| stopping())?;
        Ok(driver)
    }

    async fn recovered(&self) -> Result<(Handle, View), Refusal> {
        let driver = self.driver().await?;
        let view = driver.view().await.ok_or_else(|| refusal(ExecutorCallError::ShuttingDown))?;
        Ok((driver, view))
    }
}

/// Returns whether an address is one of this host's, which the source of a route must be.
/// Connecting a UDP socket sends nothing.
fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect((ip, 1))).is_ok()
}

async fn read_pid(run_dir: &Path) -> Result<Option<Pid>, String> {
    let path = run_dir.join(PID_FILE);
    let pid = match fs::read_to_string(&path).await {
        Ok(text) => text.trim().parse::<Pid>().map_err(|error| error.to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
    };
    pid.map(Some).map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Writes the file atomically. It needs no sync, because no executor survives a power loss.
async fn write_pid(run_dir: &Path, pid: &Pid) -> Result<(), String> {
    let path = run_dir.join(PID_FILE);
    let temporary = path.with_extension("new");
    let describe = |error: std::io::Error| format!("{}: {error}", path.display());
    fs::write(&temporary, pid.to_string()).await.map_err(describe)?;
    fs::rename(&temporary, &path).await.map_err(describe)
}

fn invalid(reason: String) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, reason)
}

fn refusal(error: ExecutorCallError) -> Refusal {
    match error {
        ExecutorCallError::UnknownFramework | ExecutorCallError::UnknownExecutor => {
            Refusal::forbidden("The agent runs no such custom executor")
        }
        ExecutorCallError::NotSubscribed => Refusal::forbidden("The executor is not registered"),
        ExecutorCallError::ShuttingDown => {
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "The agent is shutting down")
        }
    }
}
