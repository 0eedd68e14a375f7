//! Tells the leader when its public port can no longer be reached, which it cannot see itself.

use std::time::Duration;

use raft::{Leadership, Node};
use tokio::time::{sleep, timeout};

use crate::machine::Replica;

const INTERVAL: Duration = Duration::from_millis(500);
/// Above the longest supported round trip. The kernel accepts, so the leader's load adds nothing.
const TIMEOUT: Duration = Duration::from_millis(600);

/// Runs until it is dropped.
pub(crate) async fn watch(node: Node<Replica>) {
    // A firewall may keep the masters from each other's public ports, so only a change counts.
    let mut reached_in = None;
    loop {
        sleep(INTERVAL).await;
        let Leadership::Following { leader, term } = *node.leadership().borrow() else { continue };
        let Some(address) = node.peer_advertise(leader) else { continue };
        if matches!(timeout(TIMEOUT, tls::connect::tcp(&address)).await, Ok(Ok(_))) {
            reached_in = Some(term.0);
            node.progress().report_unreachable(None);
        } else {
            node.progress().report_unreachable(reached_in);
        }
    }
}
