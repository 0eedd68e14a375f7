//! The address under which the leader audits a forwarded request. It grants nothing, and replaces
//! the connection's address only if a master's certificate backs it.

use std::net::SocketAddr;

use super::{FORWARDED_FOR, is_forwardable};
use crate::api::request::route;
use crate::state::command::SourceAddr;

/// Separates an unverified address from that of the connection which named it.
const VIA: &str = " via ";

/// What the TLS handshake shows about the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    /// Its certificate names a master's host.
    Master,
    /// It has no such certificate, although a master would have presented one.
    Client,
    /// The listener asks for no certificates.
    Unverified,
}

impl Peer {
    /// Returns the source of a request on a connection from `address`.
    pub(crate) fn source<B>(self, request: &http::Request<B>, address: &SourceAddr) -> SourceAddr {
        match (self, caller(request)) {
            (Self::Master, Some(caller)) => SourceAddr(caller.to_string().into()),
            (Self::Unverified, Some(it)) => SourceAddr(format!("{}{VIA}{address}", it.ip()).into()),
            (Self::Client, _) | (_, None) => address.clone(),
        }
    }
}

fn caller<B>(request: &http::Request<B>) -> Option<SocketAddr> {
    let caller = request.headers().get(FORWARDED_FOR)?.to_str().ok()?.parse().ok()?;
    let (entry, _) = route::resolve(request.method(), request.uri().path())?;
    is_forwardable(entry).then_some(caller)
}

/// Returns the part of a source that a client cannot choose, for limits per address.
pub(crate) fn verified(source: &SourceAddr) -> &str {
    let text: &str = &source.0;
    text.split_once(VIA).map_or(text, |(_, address)| address)
}
