//! The places at which a master may answer. A name that several masters share counts like a list
//! of its addresses, because the first to accept a connection may be hung or without a quorum.

use std::fmt;
use std::net::IpAddr;

use tls::connect::shared;

/// A `host:port`, and optionally one IP address of that host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: String,
    pub(crate) ip: Option<IpAddr>,
}

impl Peer {
    /// Stands for whichever IP address accepts a connection first.
    pub(crate) fn any(address: String) -> Self {
        Self { address, ip: None }
    }

    /// Returns the peer that serves a stream.
    pub(crate) fn of(stream: &reqwest::Response) -> Self {
        let peer = Self::any(stream.url().authority().to_owned());
        let ip = stream.remote_addr().filter(|_| peer.is_shared()).map(|it| it.ip());
        Self { ip, ..peer }
    }

    /// Lists the masters, followed by each address of the shared names. The address that a name
    /// itself leads to has been tried by then, so it comes last.
    pub(crate) fn all(masters: &[String]) -> Vec<Self> {
        let mut all: Vec<Self> = masters.iter().cloned().map(Self::any).collect();
        for address in masters {
            let ips = shared(address).into_iter().rev();
            all.extend(ips.map(|ip| Self { address: address.clone(), ip: Some(ip) }));
        }
        all
    }

    pub(crate) fn is_shared(&self) -> bool {
        !shared(&self.address).is_empty()
    }

    /// Leads later connections to the name to this peer, which has just answered.
    pub(crate) fn prefer(&self) {
        if let Some(ip) = self.ip {
            tls::connect::prefer(&self.address, ip);
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => write!(f, "{} at {ip}", self.address),
            None => f.write_str(&self.address),
        }
    }
}
