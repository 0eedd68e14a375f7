//! Carries a leader's hints to the agents, in place of their HTTP ports. The leader's view decides
//! who is called, and the agent's session decides what follows.

use std::sync::Arc;
use std::time::Duration;

use master::Master;
use master::leader::{Consistency, Leadership};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use turmoil::net::{TcpListener, TcpStream};

pub(super) const PORT: u16 = 5051;
/// Shorter than a real leader's, to keep the runs short.
const INTERVAL: Duration = Duration::from_secs(2);

/// Calls the agents whenever this master leads.
pub(crate) async fn send(master: Arc<Master>) {
    let (handle, is_leading) = (master.handle(), |it: &_| matches!(it, Leadership::Leading { .. }));
    let mut leadership = handle.leadership_changes();
    while leadership.wait_for(is_leading).await.is_ok() {
        if let Ok(view) = handle.view(Consistency::Stale).await {
            for agent in view.state.agents().filter(|it| view.needs_hint(it)) {
                let (host, leader) = (agent.info.host.clone(), view.identity.advertise.clone());
                tokio::spawn(timeout(INTERVAL, async move {
                    TcpStream::connect((host, PORT)).await?.write_all(leader.as_bytes()).await
                }));
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Listens on an agent's port, and returns the addresses of the callers.
pub(crate) async fn receive() -> mpsc::Receiver<String> {
    let (sender, hints) = mpsc::channel(8);
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let sender = sender.clone();
            tokio::spawn(timeout(INTERVAL, async move {
                let mut leader = String::new();
                stream.read_to_string(&mut leader).await.ok()?;
                sender.send(leader).await.ok()
            }));
        }
    });
    hints
}
