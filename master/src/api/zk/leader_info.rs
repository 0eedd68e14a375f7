//! Publishes the current leader and its `MasterInfo` to ZooKeeper sessions.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::sleep;

use super::tree::Leader;
use crate::api::dns;
use crate::api::render::v1_messages::master_info;
use crate::config::Address;
use crate::leader::{Handle, Leadership};

/// The interval for polling whether the first leader has formed the cluster.
const FORMING_PAUSE: Duration = Duration::from_millis(20);

/// Keeps `published` up to date until the leadership channel closes.
pub(super) async fn publish(handle: Handle, published: watch::Sender<Option<Leader>>) {
    let mut leadership = handle.leadership_changes();
    loop {
        let now = leadership.borrow_and_update().clone();
        // Both branches are cancel-safe: leadership is read again, and the lookup has no side
        // effects.
        tokio::select! {
            leader = leader(&handle, now) => {
                published.send_if_modified(|published| {
                    let is_changed = *published != leader;
                    *published = leader;
                    is_changed
                });
                if leadership.changed().await.is_err() {
                    return;
                }
            }
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Returns the leader, once the cluster id is known and its address is resolved.
async fn leader(handle: &Handle, now: Leadership) -> Option<Leader> {
    let identity = handle.identity();
    let (id, term, advertise) = match now {
        Leadership::Leading { term } => (identity.id, term, identity.advertise.clone()),
        Leadership::Following { master_id, term, advertise } => (master_id, term, advertise),
        Leadership::Unknown => return None,
    };
    let cluster_id = loop {
        match handle.cluster() {
            Some((cluster_id, _)) => break cluster_id,
            None => sleep(FORMING_PAUSE).await,
        }
    };
    // Masters advertise only addresses that parse.
    let address: Address = advertise.parse().ok()?;
    let mut info = master_info(Some(&cluster_id), id, &address, dns::ip(&address).await);
    // Clients join `ip` with the port and resolve it themselves, so a host name works too.
    if let Some(address) = &mut info.address
        && address.ip.is_none()
    {
        address.ip.clone_from(&address.hostname);
    }
    Some(Leader { term, info: Bytes::from(proto::json::encode(&info)) })
}
