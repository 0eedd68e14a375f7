//! Passes a task's query for a name outside the zone to the host's servers. Nothing is cached.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Message, Query, ResponseCode};
use hickory_server::proto::rr::RecordType;
use hickory_server::server::Request;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::resolver;
use super::zone::empty;

/// The time for all servers together. Resolvers give up after 5 s.
const TIME_MAX: Duration = Duration::from_millis(4_500);
/// The same for a reverse lookup, which many servers make for each client.
const REVERSE_TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum number of queries in flight, each of which has a socket.
const QUERIES_MAX: usize = 512;
/// The smallest buffer for a response, because some servers exceed the size that was asked for.
const DATAGRAM_BYTES_MIN: u16 = 4_096;

/// Forwards queries.
#[derive(Debug)]
pub(super) struct Forwarder {
    /// `None` selects the servers that the host uses at the time of each query.
    upstreams: Option<Vec<SocketAddr>>,
    slots: Semaphore,
}

impl Forwarder {
    pub(super) fn new(upstreams: Option<Vec<SocketAddr>>) -> Self {
        Self { upstreams, slots: Semaphore::new(QUERIES_MAX) }
    }

    /// Tries the servers in order, as the C library does.
    pub(super) async fn forward(&self, request: &Request, query: &Query) -> Message {
        let Ok(_slot) = self.slots.try_acquire() else { return empty(ResponseCode::ServFail) };
        let servers = self.upstreams.clone().unwrap_or_else(resolver::host_servers);
        let is_reverse = query.query_type() == RecordType::PTR;
        let limit = if is_reverse { REVERSE_TIME_MAX } else { TIME_MAX };
        let count = u32::try_from(servers.len()).unwrap_or(u32::MAX);
        // Resolvers repeat a query after SERVFAIL, and musl then waits for its whole timeout.
        let is_final = is_reverse || servers.is_empty();
        let mut last =
            empty(if is_final { ResponseCode::NXDomain } else { ResponseCode::ServFail });
        for server in servers {
            let Some(response) = exchange(server, request, limit / count).await else { continue };
            last = response;
            let failures = [ResponseCode::ServFail, ResponseCode::Refused, ResponseCode::NotImp];
            if !failures.contains(&last.metadata.response_code) {
                break;
            }
        }
        last
    }
}

/// Sends a request to a server by the client's protocol, so that the client handles truncation.
pub(super) async fn exchange(
    server: SocketAddr,
    request: &Request,
    limit: Duration,
) -> Option<Message> {
    let response = if request.protocol() == Protocol::Udp {
        timeout(limit, over_udp(server, request)).await
    } else {
        timeout(limit, over_tcp(server, request.as_slice())).await
    };
    response.ok()?.ok()
}

pub(super) async fn connect_udp(peer: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(peer).await?;
    Ok(socket)
}

async fn over_udp(server: SocketAddr, request: &Request) -> io::Result<Message> {
    let socket = connect_udp(server).await?;
    socket.send(request.as_slice()).await?;
    let mut buffer = vec![0; request.max_payload().max(DATAGRAM_BYTES_MIN).into()];
    let is_asked =
        |query: &Query| request.queries.queries().iter().any(|it| it.original() == query);
    loop {
        let length = socket.recv(&mut buffer).await?;
        let response = Message::from_vec(&buffer[..length]).map_err(io::Error::other)?;
        if response.metadata.id == request.metadata.id && response.queries.iter().all(is_asked) {
            return Ok(response);
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], request].concat()).await?;
    let mut buffer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut buffer).await?;
    Message::from_vec(&buffer).map_err(io::Error::other)
}
