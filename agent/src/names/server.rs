//! Binds the DNS sockets and answers their requests, in the agent and in the standby.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::OptionFuture;
use hickory_server::Server;
use hickory_server::net::runtime::Time;
use hickory_server::proto::op::{
    Edns, Header, HeaderCounts, Message, Metadata, OpCode, Query, ResponseCode,
};
use hickory_server::proto::rr::{DNSClass, RecordType};
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use rand::seq::SliceRandom as _;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use tracing::{debug, error, warn};

use super::ZONE_FILE;
use super::directory::Directory;
use super::forward::{Forwarder, exchange};
use super::resolver::{Resolver, is_searched};
use super::wildcard;
use super::zone::{Subject, Zone, empty, searched_service};
use crate::config::dns::PORT;

const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const TCP_BACKLOG: i32 = 128;
/// Maximum number of unsent responses on one connection.
const TCP_RESPONSES_MAX: usize = 32;
/// The largest response over UDP, which no network needs to fragment.
const DATAGRAM_BYTES_MAX: u16 = 1_232;
/// How long the standby waits for an agent that is running but does not answer.
const AGENT_WAIT: Duration = Duration::from_secs(1);

/// The sockets of one address.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: Option<TcpListener>,
}

/// Binds a socket that can share its port between a wildcard address and a specific one.
fn bind_shared(address: SocketAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    if kind == SocketType::STREAM {
        rustix::net::listen(&socket, TCP_BACKLOG)?;
    }
    Ok(socket)
}

impl Sockets {
    /// Binds a loopback address. A wildcard listener such as dnsmasq shares only its UDP port,
    /// which suffices for all but very large responses.
    pub(super) fn for_tasks(address: SocketAddr) -> io::Result<Self> {
        let udp = bind_shared(address, SocketType::DGRAM)?.into();
        let tcp = bind_shared(address, SocketType::STREAM)
            .inspect_err(|error| warn!(%address, %error, "tasks resolve names over UDP only"));
        Ok(Self { udp, tcp: tcp.ok().map(Into::into) })
    }

    pub(super) fn for_outside(address: SocketAddr) -> io::Result<Self> {
        let (tcp, udp) = if address.ip().is_unspecified() && address.port() == PORT {
            let tcp = bind_shared(address, SocketType::STREAM)?;
            (tcp.into(), bind_shared(address, SocketType::DGRAM)?.into())
        } else {
            (TcpListener::bind(address)?, UdpSocket::bind(address)?)
        };
        Ok(Self { udp, tcp: Some(tcp) })
    }

    /// Serves until the returned future is dropped.
    pub(super) fn serve(self, handler: Handler) -> io::Result<impl Future<Output = ()>> {
        let mut server = Server::new(handler.clone());
        self.udp.set_nonblocking(true)?;
        let mut datagrams = None;
        if self.udp.local_addr()?.ip().is_unspecified() {
            datagrams = Some(wildcard::serve(self.udp.try_into()?, handler)?);
        } else {
            server.register_socket(self.udp.try_into()?);
        }
        if let Some(tcp) = self.tcp {
            tcp.set_nonblocking(true)?;
            server.register_listener(tcp.try_into()?, TCP_IDLE_TIMEOUT, TCP_RESPONSES_MAX);
        }
        Ok(async move {
            let (served, _) =
                tokio::join!(server.block_until_done(), OptionFuture::from(datagrams));
            if let Err(error) = served {
                error!(%error, "the DNS server has stopped; restart the agent");
            }
        })
    }
}

/// Serves the second address of tasks until the returned future is dropped.
pub(crate) fn serve_standby(resolver: &Resolver) -> io::Result<impl Future<Output = ()>> {
    let (agent, file) = (resolver.primary, resolver.work_dir.join(ZONE_FILE));
    let (source, forwarder) = (Source::Standby { agent, file }, Some(resolver.forwarder()));
    Sockets::for_tasks(resolver.standby)?.serve(Handler { source, forwarder })
}

/// The origin of the answers for the zone.
#[derive(Clone)]
pub(super) enum Source {
    Agent(Arc<Directory>),
    /// The agent if it runs, and otherwise its file. Some resolvers ask both addresses at once.
    Standby {
        agent: SocketAddr,
        file: PathBuf,
    },
}

#[derive(Clone)]
pub(super) struct Handler {
    pub(super) source: Source,
    /// `None` refuses names outside the zone.
    pub(super) forwarder: Option<Arc<Forwarder>>,
}

impl Handler {
    async fn respond(&self, request: &Request) -> Message {
        if request.metadata.op_code != OpCode::Query {
            return empty(ResponseCode::NotImp);
        }
        let [query] = request.queries.queries() else { return empty(ResponseCode::FormErr) };
        let query = query.original();
        let Some(subject) = Subject::of(query.name()) else {
            let Some(forwarder) = &self.forwarder else { return empty(ResponseCode::Refused) };
            let denial = self.deny_search(request, query).await;
            return if let Some(denial) = denial {
                denial
            } else {
                forwarder.forward(request, query).await
            };
        };
        let is_transfer = matches!(query.query_type(), RecordType::AXFR | RecordType::IXFR);
        if is_transfer || query.query_class() != DNSClass::IN {
            return empty(ResponseCode::Refused);
        }
        let mut response = match &self.source {
            Source::Agent(directory) => directory.answer(query, &subject).await,
            Source::Standby { agent, file } => {
                exchange(*agent, request, AGENT_WAIT).await.unwrap_or_else(|| {
                    Zone::decode(&fs::read(file).unwrap_or_default()).answer(query, &subject, false)
                })
            }
        };
        // Many clients use only the first address.
        response.answers.shuffle(&mut rand::rng());
        response
    }

    /// Denies the name of a service with a search domain appended. Under `ndots:5`, a resolver asks
    /// for those first, and an upstream server could be slow or answer with a wildcard record.
    async fn deny_search(&self, request: &Request, query: &Query) -> Option<Message> {
        let (service, _) = searched_service(query.name()).filter(|(_, it)| is_searched(it))?;
        let exists = match &self.source {
            Source::Agent(directory) => directory.has_service(&service).await,
            Source::Standby { agent, file } => {
                if let Some(response) = exchange(*agent, request, AGENT_WAIT).await {
                    return Some(response);
                }
                Zone::decode(&fs::read(file).unwrap_or_default()).services.contains_key(&service)
            }
        };
        exists.then(|| empty(ResponseCode::NXDomain))
    }
}

#[tonic::async_trait]
impl RequestHandler for Handler {
    async fn handle_request<R: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        mut sender: R,
    ) -> ResponseInfo {
        let found = self.respond(request).await;
        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.response_code = found.metadata.response_code;
        metadata.authoritative = found.metadata.authoritative;
        metadata.authentic_data = found.metadata.authentic_data;
        metadata.truncation = found.metadata.truncation;
        metadata.recursion_available = self.forwarder.is_some();
        let mut edns = Edns::new();
        edns.set_max_payload(request.max_payload().min(DATAGRAM_BYTES_MAX));
        let edns = request.edns.as_ref().map(|it| &*edns.set_dnssec_ok(it.flags().dnssec_ok));
        let response = MessageResponseBuilder::new(&request.queries, edns).build(
            metadata,
            found.answers.iter(),
            found.authorities.iter(),
            std::iter::empty(),
            found.additionals.iter(),
        );
        sender.send_response(response).await.unwrap_or_else(|error| {
            debug!(%error, "cannot send a DNS response");
            Header { metadata, counts: HeaderCounts::default() }.into()
        })
    }
}
