//! Learns from the other masters that the one in use has been replaced. A master that has lost
//! power or its network closes no connection, so its clients would otherwise wait for a timeout.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::peer::Peer;
use crate::request::Request;
use crate::response::redirect_target;
use crate::transport::Transport;

/// Longer than a master holds a request for a later term.
const POLL_TIMEOUT: Duration = Duration::from_secs(660);
/// The pause after a poll that found no later term.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A master that has answered.
#[derive(Debug, Clone)]
pub(crate) struct Contact {
    pub(crate) peer: Peer,
    /// The term of its leader. Unknown during an election, and for a master of an older release.
    pub(crate) term: Option<u64>,
}

pub(crate) fn term_of(headers: &HeaderMap) -> Option<u64> {
    headers.get("holdfast-term")?.to_str().ok()?.parse().ok()
}

/// Lets concurrent calls to one master share their polls, which end with the last of them.
#[derive(Debug, Default)]
pub(crate) struct Successors(Mutex<Weak<Polls>>);

#[derive(Debug)]
struct Polls {
    replaced: Peer,
    /// The master that has named another leader in the highest term.
    newest: watch::Sender<Option<Contact>>,
    _tasks: JoinSet<()>,
}

impl Successors {
    /// Returns one of `masters` once it names a leader other than `current`, in a later term.
    pub(crate) async fn wait(
        &self,
        transport: &Transport,
        masters: &[String],
        current: &Contact,
    ) -> Contact {
        let polls = self.join(transport, masters, &current.peer);
        let mut newest = polls.newest.subscribe();
        loop {
            let found = newest.borrow_and_update().clone();
            if let Some(found) = found.filter(|it| it.term > current.term) {
                return found;
            }
            newest.changed().await.expect("`polls` holds a sender");
        }
    }

    fn join(&self, transport: &Transport, masters: &[String], replaced: &Peer) -> Arc<Polls> {
        let mut shared = self.0.lock();
        if let Some(polls) = shared.upgrade().filter(|it| it.replaced == *replaced) {
            return polls;
        }
        let (newest, replaced) = (watch::Sender::new(None), replaced.clone());
        let mut others = Peer::all(masters);
        // A shared name itself may lead to the silent master.
        others.retain(|it| *it != replaced && (it.ip.is_some() || !it.is_shared()));
        let start = |it: Peer| poll(transport.pinned(it.ip), it, replaced.clone(), newest.clone());
        let tasks: JoinSet<()> = others.into_iter().map(start).collect();
        let polls = Arc::new(Polls { _tasks: tasks, replaced, newest });
        *shared = Arc::downgrade(&polls);
        polls
    }
}

/// Publishes each term in which `peer` names a leader other than `replaced`.
async fn poll(
    transport: Transport,
    peer: Peer,
    replaced: Peer,
    newest: watch::Sender<Option<Contact>>,
) {
    let mut seen = 0;
    loop {
        let request = Request::get(&format!("/redirect?after_term={seen}")).may_take(POLL_TIMEOUT);
        let headers = transport.send(&peer.address, &request).await.map(|it| it.headers);
        let headers = headers.unwrap_or_default();
        match (redirect_target(&headers), term_of(&headers)) {
            (Some(leader), Some(term)) if term > seen => {
                seen = term;
                let is_other = leader != replaced.address || replaced.is_shared();
                newest.send_modify(|known| {
                    if is_other && known.as_ref().is_none_or(|it| it.term < Some(term)) {
                        *known = Some(Contact { peer: peer.clone(), term: Some(term) });
                    }
                });
            }
            // A master of an older release answers at once.
            (Some(_), None) => return,
            _ => sleep(RETRY_DELAY).await,
        }
    }
}
