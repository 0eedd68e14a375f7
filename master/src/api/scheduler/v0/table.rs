//! Maps drivers to the queues of their sessions, and limits the number of sessions.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use proto::v0::Pid;
use proto::v0::scheduler::Request;
use resources::types::id::FrameworkId;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of sessions.
const SESSIONS_MAX: usize = 4_096;
/// Maximum number of sessions from one host.
const HOST_SESSIONS_MAX: usize = 512;
/// Capacity of a session's queue. When it is full, the driver's connection is not read.
const INPUTS_MAX: usize = 32;

/// A driver's source address and scheduler pid. Another host cannot use the session of a pid.
pub(super) type Key = (IpAddr, Pid);

/// A message for a session.
pub(super) struct Input {
    pub(super) sender: Pid,
    pub(super) request: Request,
    /// Dropped when the message has been handled.
    pub(super) _done: oneshot::Sender<()>,
}

#[derive(Default)]
pub(super) struct Table(BTreeMap<Key, Entry>);

struct Entry {
    queue: mpsc::Sender<Input>,
    /// The connection that carried the latest message.
    connection: SocketAddr,
    /// The actor that authenticates the scheduler.
    authenticatee: Option<Pid>,
    /// The framework whose event stream the session holds.
    framework_id: Option<FrameworkId>,
}

impl Table {
    /// Returns the queue for a request, if there is one. Calls `start` if it begins a session.
    pub(super) fn route(
        &mut self,
        key: &Key,
        sender: &Pid,
        connection: SocketAddr,
        request: &Request,
        start: impl FnOnce(mpsc::Receiver<Input>),
    ) -> Result<Option<mpsc::Sender<Input>>, String> {
        let may_begin = matches!(request, Request::Subscribe { .. } | Request::Authenticate(_));
        if may_begin && !self.contains(key) {
            let from_host = self.0.keys().filter(|(source, _)| *source == key.0).count();
            if self.0.len() >= SESSIONS_MAX || from_host >= HOST_SESSIONS_MAX {
                return Err(format!(
                    "Too many drivers: a master serves {SESSIONS_MAX}, and {HOST_SESSIONS_MAX} \
                     from one host"
                ));
            }
            let (queue, inbox) = mpsc::channel(INPUTS_MAX);
            let entry = Entry { queue, connection, authenticatee: None, framework_id: None };
            self.0.insert(key.clone(), entry);
            start(inbox);
        }
        let entry = match request {
            Request::AuthenticationStart(_) | Request::AuthenticationStep(_) => {
                self.0.values_mut().find(|entry| {
                    entry.connection.ip() == key.0 && entry.authenticatee.as_ref() == Some(sender)
                })
            }
            _ => self.0.get_mut(key),
        };
        let Some(entry) = entry else { return Ok(None) };
        entry.connection = connection;
        if matches!(request, Request::Authenticate(_)) {
            entry.authenticatee = Some(sender.clone());
        }
        Ok(Some(entry.queue.clone()))
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn uses(&self, connection: SocketAddr) -> bool {
        self.0.values().any(|entry| entry.connection == connection)
    }

    pub(super) fn set_framework(&mut self, key: &Key, framework_id: Option<FrameworkId>) {
        if let Some(entry) = self.0.get_mut(key) {
            entry.framework_id = framework_id;
        }
    }

    /// Returns whether a driver other than `key` is subscribed as the framework.
    pub(super) fn has_other_driver(&self, key: &Key, id: &FrameworkId) -> bool {
        self.0.iter().any(|(other, entry)| other != key && entry.framework_id.as_ref() == Some(id))
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
