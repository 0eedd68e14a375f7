//! Serves DNS on a UDP socket that is bound to all addresses. Each response is sent from the
//! address that was asked, because clients ignore one from any other.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use futures::StreamExt as _;
use hickory_server::net::BufDnsStreamHandle;
use hickory_server::net::runtime::TokioTime;
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::MessageType;
use hickory_server::server::{Request, RequestHandler as _, ResponseHandle};
use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tracing::debug;

use super::server::Handler;

/// Maximum size of a query.
const QUERY_BYTES_MAX: usize = 4_096;
/// Maximum number of queries in progress. Further ones are dropped, and their clients ask again.
const QUERIES_MAX: usize = 1_024;

struct Datagram {
    bytes: Vec<u8>,
    client: SocketAddr,
    /// The local address at which it arrived.
    destination: Option<ControlMessageOwned>,
}

/// Serves until the returned future is dropped.
pub(super) fn serve(socket: UdpSocket, handler: Handler) -> io::Result<impl Future<Output = ()>> {
    if socket.local_addr()?.is_ipv4() {
        setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
    } else {
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    let (socket, mut queries) = (Arc::new(socket), JoinSet::new());
    Ok(async move {
        loop {
            let received = socket.async_io(Interest::READABLE, || receive(&socket)).await;
            while queries.try_join_next().is_some() {}
            match received {
                Ok(datagram) if queries.len() < QUERIES_MAX => {
                    queries.spawn(answer(Arc::clone(&socket), handler.clone(), datagram));
                }
                Ok(_) => {}
                Err(error) => debug!(%error, "cannot receive a DNS query"),
            }
        }
    })
}

fn receive(socket: &UdpSocket) -> io::Result<Datagram> {
    let (mut bytes, mut control) = (vec![0; QUERY_BYTES_MAX], nix::cmsg_space!(in6_pktinfo));
    let mut parts = [IoSliceMut::new(&mut bytes)];
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let client = message.address.and_then(|it| {
        let v4 = it.as_sockaddr_in().map(|it| SocketAddr::from(*it));
        v4.or_else(|| it.as_sockaddr_in6().map(|it| SocketAddr::from(*it)))
    });
    let client = client.ok_or_else(|| io::Error::other("the datagram has no source"))?;
    let (length, destination) = (message.bytes, message.cmsgs()?.next());
    bytes.truncate(length);
    Ok(Datagram { bytes, client, destination })
}

async fn answer(socket: Arc<UdpSocket>, handler: Handler, datagram: Datagram) -> Option<()> {
    let Datagram { bytes, client, destination } = datagram;
    let request = Request::from_bytes(bytes, client, Protocol::Udp).ok();
    // Answering a response could start an endless exchange with another server.
    let request = request.filter(|it| it.metadata.message_type == MessageType::Query)?;
    let (sender, mut responses) = BufDnsStreamHandle::new(client);
    let sender = ResponseHandle::new(client, sender, Protocol::Udp);
    handler.handle_request::<_, TokioTime>(&request, sender).await;
    let response = responses.next().await?;
    let send = || {
        // The routes choose the interface.
        let (v4, v6);
        let source = match &destination {
            Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
                v4 = in_pktinfo { ipi_ifindex: 0, ..*info };
                Some(ControlMessage::Ipv4PacketInfo(&v4))
            }
            Some(ControlMessageOwned::Ipv6PacketInfo(info)) => {
                v6 = in6_pktinfo { ipi6_ifindex: 0, ..*info };
                Some(ControlMessage::Ipv6PacketInfo(&v6))
            }
            Some(_) | None => None,
        };
        let (parts, client) = ([IoSlice::new(response.bytes())], SockaddrStorage::from(client));
        Ok(sendmsg(
            socket.as_raw_fd(),
            &parts,
            source.as_slice(),
            MsgFlags::empty(),
            Some(&client),
        )?)
    };
    let sent = socket.async_io(Interest::WRITABLE, send).await;
    sent.inspect_err(|error| debug!(%error, "cannot send a DNS response")).ok().map(drop)
}
