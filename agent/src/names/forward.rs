//! Passes a task's query for a name outside the zone to the host's servers. Nothing is cached.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Message, Query, ResponseCode};
use hickory_server::proto::rr::RecordType;
use hickory_server::server::Request;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::resolver;
use super::zone::empty;

/// The time for all servers together. Resolvers give up after 5 s.
const TIME_MAX: Duration = Duration::from_millis(4_500);
/// The same for a reverse lookup, which many servers make for each client.
const REVERSE_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a server that has answered in place of a silent first one is asked first.
const PREFERRED_FOR: Duration = Duration::from_secs(30);
/// Maximum number of queries in flight, each of which has a socket for each server.
const QUERIES_MAX: usize = 512;
/// The smallest buffer for a response, because some servers exceed the size that was asked for.
const DATAGRAM_BYTES_MIN: u16 = 4_096;

/// Forwards queries.
#[derive(Debug)]
pub(super) struct Forwarder {
    /// `None` selects the servers that the host uses at the time of each query.
    upstreams: Option<Vec<SocketAddr>>,
    slots: Semaphore,
    /// The server to ask first, and since when.
    preferred: Mutex<Option<(SocketAddr, Instant)>>,
}

impl Forwarder {
    pub(super) fn new(upstreams: Option<Vec<SocketAddr>>) -> Self {
        Self { upstreams, slots: Semaphore::new(QUERIES_MAX), preferred: Mutex::default() }
    }

    /// Returns the servers in the order in which to ask them, and the host's own first one.
    pub(super) fn servers(&self) -> (Vec<SocketAddr>, Option<SocketAddr>) {
        let mut servers = self.upstreams.clone().unwrap_or_else(resolver::host_servers);
        let (first, mut preferred) = (servers.first().copied(), self.preferred.lock());
        preferred.take_if(|(_, since)| since.elapsed() >= PREFERRED_FOR);
        servers.sort_by_key(|server| preferred.is_none_or(|(it, _)| it != *server));
        (servers, first)
    }

    /// Asks the servers in order, as the C library does. A slow one may still answer after the
    /// next has been asked.
    pub(super) async fn forward(&self, request: &Request, query: &Query) -> Message {
        let Ok(_slot) = self.slots.try_acquire() else { return empty(ResponseCode::ServFail) };
        let (servers, first) = self.servers();
        let is_reverse = query.query_type() == RecordType::PTR;
        let limit = if is_reverse { REVERSE_TIME_MAX } else { TIME_MAX };
        let step = limit / u32::try_from(servers.len().max(1)).unwrap_or(u32::MAX);
        // Resolvers repeat a query after SERVFAIL, and musl then waits for its whole timeout.
        let is_final = is_reverse || servers.is_empty();
        let mut last =
            empty(if is_final { ResponseCode::NXDomain } else { ResponseCode::ServFail });
        let (start, mut is_first_silent, mut is_denied) = (Instant::now(), true, false);
        let (mut unasked, mut asked) = (servers.iter().copied(), FuturesUnordered::new());
        loop {
            let left = limit.saturating_sub(start.elapsed());
            if let Some(server) = unasked.next() {
                asked.push(async move { (server, exchange(server, request, left).await) });
            }
            let (server, response) = match timeout(step, asked.next()).await {
                Ok(Some((server, Some(response)))) => (server, response),
                Err(_) if is_denied => return last,
                Ok(Some((_, None))) | Err(_) => continue,
                Ok(None) => return last,
            };
            is_first_silent &= Some(server) != first;
            let code = response.metadata.response_code;
            let failures = [ResponseCode::ServFail, ResponseCode::Refused, ResponseCode::NotImp];
            // The first server may have been slow only once, and know names that the others do not.
            let is_early =
                code == ResponseCode::NXDomain && server == servers[0] && is_first_silent;
            is_denied |= is_early;
            if is_early || failures.contains(&code) {
                last = response;
                continue;
            }
            let mut preferred = self.preferred.lock();
            *preferred = is_first_silent.then(|| preferred.unwrap_or((server, Instant::now())));
            return response;
        }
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
