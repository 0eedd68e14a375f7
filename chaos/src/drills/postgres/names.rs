//! Resolves an instance's name at the agents' DNS servers, as a client outside the cluster does.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hickory_server::proto::op::{Message, Query};
use hickory_server::proto::rr::RecordType;
use tokio::net::UdpSocket;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the answer of the first server that has one.
pub(super) async fn resolve(servers: &[SocketAddr], name: &str) -> anyhow::Result<IpAddr> {
    let mut last = anyhow!("no DNS server");
    for server in servers {
        match ask(*server, name).await {
            Ok(address) => return Ok(address),
            Err(error) => last = error.context(format!("{name} at {server}")),
        }
    }
    Err(last)
}

async fn ask(server: SocketAddr, name: &str) -> anyhow::Result<IpAddr> {
    let mut query = Message::query();
    query.add_query(Query::query(name.parse()?, RecordType::A));
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(server).await?;
    socket.send(&query.to_vec()?).await?;
    let mut buffer = [0; 512];
    let length = tokio::time::timeout(TIMEOUT, socket.recv(&mut buffer)).await??;
    let answers = Message::from_vec(&buffer[..length])?.answers;
    answers.iter().find_map(|record| record.data.ip_addr()).context("no address")
}
