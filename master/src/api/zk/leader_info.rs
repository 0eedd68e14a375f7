//! Who leads, as clients are told: the leadership that all edges of this master go by, with the
//! leader's MasterInfo. Must not know who listens. Next: `server.rs`.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::sleep;

use super::tree::Leader;
use crate::api::master_info;
use crate::config::Address;
use crate::leader::{Handle, Leadership};
use crate::process::dns;

/// Pause before looking again whether the first leader has formed the cluster.
const FORMING_PAUSE: Duration = Duration::from_millis(20);

/// Keeps `told` true for as long as somebody says who leads.
pub(super) async fn keep(handle: Handle, told: watch::Sender<Option<Leader>>) {
    let mut leadership = handle.leadership_changes();
    loop {
        let now = leadership.borrow_and_update().clone();
        // Either arm may be dropped: who leads is read anew, and a lookup changes nothing.
        tokio::select! {
            leader = leader(&handle, now) => {
                told.send_if_modified(|told| {
                    let is_news = *told != leader;
                    *told = leader;
                    is_news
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

/// Who leads, as soon as all is known that clients are told.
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
    // Masters announce only what they could parse themselves.
    let address: Address = advertise.parse().ok()?;
    let mut info = master_info(Some(&cluster_id), id, &address, dns::ip(&address).await);
    // Clients put this before the port and look it up themselves, if they have to.
    if let Some(address) = &mut info.address
        && address.ip.is_none()
    {
        address.ip.clone_from(&address.hostname);
    }
    Some(Leader { term, info: Bytes::from(proto::json::encode(&info)) })
}
