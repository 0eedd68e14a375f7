//! TLS for all sockets of the cluster, built on rustls. `Tls` loads certificates from files,
//! reloads them when they change, and runs handshakes with a timeout.
//!
//! - `files.rs`: reads the PEM files
//! - `configs.rs`: builds the rustls configurations
//! - `any_server.rs`: a client for public messages, which accepts any server
//! - `renewal.rs`: reloads changed files and warns before expiry
//! - `current.rs`: passes reloaded files on to existing HTTP clients
//! - `stream.rs`: one stream type for plain and TLS connections
//! - `silence.rs`: stalls all streams for a failover drill
//! - `handshake_error.rs`: readable, rate-limited handshake errors
//! - `connect/`: name lookups and TCP connections, with or without TLS
//! - `join/`: join tokens, and the certificates that masters issue
#![warn(missing_docs)]

mod any_server;
mod configs;
pub mod connect;
mod current;
mod files;
mod handshake_error;
pub mod join;
mod renewal;
pub mod silence;
mod stream;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, DnsName, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, InvalidMessage};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::configs::Configs;
use crate::files::Stamp;
use crate::handshake_error::RejectionLog;

pub use crate::configs::ClientAuth;
pub use crate::files::{FileKind, Files, LoadError};
pub use crate::handshake_error::{LIBMESOS_CIPHERS, is_untrusted, reason};
pub use crate::stream::{Parked, Stream};

/// Timeout for a handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// The record type that starts a TLS handshake.
const HANDSHAKE: u8 = 22;
/// The response to a plain HTTP request on a TLS port.
const USE_TLS_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Content-Length: 38\r\nConnection: close\r\n\r\nThis port speaks TLS: use https://...\n";

/// The host of `host:port`, without the brackets of an IPv6 address.
#[must_use]
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// Returns a DNS name or a unicast IP address in the form in which hosts are compared.
#[must_use]
pub fn canonical_host(text: &str) -> Option<String> {
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        return (!ip.is_unspecified() && !ip.is_multicast()).then(|| ip.to_string());
    }
    DnsName::try_from(text).is_ok().then(|| text.trim_end_matches('.').to_ascii_lowercase())
}

fn names_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(host).ok());
    parsed.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

/// The authorities that one port uses, by which a rotation follows each host.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trust {
    /// The [pin](join::Authorities::pin) of the trusted authorities.
    pub authorities: String,
    /// The [key](join::Issuer::key) of its certificate's intermediate authority, or empty.
    pub issuer: String,
}

impl Trust {
    /// Combines the two hashes.
    #[must_use]
    pub const fn new(authorities: String, issuer: String) -> Self {
        Self { authorities, issuer }
    }
}

/// A certificate, its key and the trusted CAs. Clones share reloads; open connections keep the
/// certificate that they started with.
#[derive(Debug, Clone)]
pub struct Tls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    files: Files,
    client_auth: ClientAuth,
    current: RwLock<Configs>,
    rejections: RejectionLog,
    /// The version of the files that were loaded last. Its lock keeps a slow reload from
    /// overwriting a later one.
    loaded: Mutex<Stamp>,
    /// Whether [`Tls::renew`] runs. Handshakes then never touch the disk, which may hang.
    is_polled: AtomicBool,
}

impl Shared {
    fn reload(&self) -> Result<(), LoadError> {
        let mut loaded = self.loaded.lock();
        let stamp = self.files.stamp();
        let configs = Configs::load(&self.files, self.client_auth)?;
        (*self.current.write(), *loaded) = (configs, stamp);
        Ok(())
    }
}

impl Tls {
    /// Loads the certificate files.
    ///
    /// # Errors
    /// Names the unusable file and the problem.
    pub fn load(files: Files, client_auth: ClientAuth) -> Result<Self, LoadError> {
        let stamp = files.stamp();
        let configs = Configs::load(&files, client_auth)?;
        Ok(Self::new(files, stamp, client_auth, configs))
    }

    fn trusting(authorities: Vec<CertificateDer<'static>>) -> Result<Self, LoadError> {
        let configs =
            Configs::build(&Files::default(), None, Some(authorities), ClientAuth::Optional)?;
        Ok(Self::new(Files::default(), Stamp::default(), ClientAuth::Optional, configs))
    }

    fn new(files: Files, stamp: Stamp, client_auth: ClientAuth, configs: Configs) -> Self {
        let (current, rejections) = (RwLock::new(configs), RejectionLog::default());
        Self(Arc::new(Shared {
            files,
            client_auth,
            current,
            rejections,
            loaded: Mutex::new(stamp),
            is_polled: AtomicBool::new(false),
        }))
    }

    /// Returns the paths of the files.
    #[must_use]
    pub fn files(&self) -> &Files {
        &self.0.files
    }

    /// Loads the files again now. This blocks.
    ///
    /// # Errors
    /// Names the unusable file. The previous files then stay in use.
    pub fn reload(&self) -> Result<(), LoadError> {
        self.0.reload()
    }

    /// Returns our certificate.
    #[must_use]
    pub fn leaf(&self) -> Option<join::Leaf> {
        Some(self.0.current.read().own.as_ref()?.leaf.clone())
    }

    /// Returns our certificate if it is that of an agent which the masters renew.
    #[must_use]
    pub fn issued(&self) -> Option<join::Issued> {
        join::Issued::of(&self.leaf()?)
    }

    /// Identifies the authorities in use.
    #[must_use]
    pub fn trust(&self) -> Trust {
        self.0.current.read().trust.clone()
    }

    /// Returns the Unix time at which our certificate or one of its issuers expires, or `None` if
    /// we have no certificate. One that we renew counts only while its renewal is overdue.
    #[must_use]
    pub fn expires_at(&self) -> Option<u64> {
        self.0.current.read().own.as_ref().map(configs::OwnCertificate::expires_at)
    }

    /// Returns whether our certificate names `host`.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        self.0.current.read().own.as_ref().is_some_and(|own| own.leaf.names_host(host))
    }

    /// Runs the server side of a handshake. On failure, returns `None` and logs the reason, at most
    /// once a minute per address.
    pub async fn accept(&self, stream: TcpStream, peer: SocketAddr) -> Option<Stream> {
        let result = timeout(HANDSHAKE_TIME_MAX, self.server_handshake(stream)).await;
        let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.inspect_err(|error| self.0.rejections.log_error(peer, error)).ok()
    }

    /// Returns the age and the reason of the last failure that [`Self::accept`] has logged for an
    /// address.
    #[must_use]
    pub fn last_rejection(&self, address: IpAddr) -> Option<(Duration, String)> {
        self.0.rejections.last(address)
    }

    /// Returns whether the peer's certificate is valid for one of `hosts`. Logs a rejection like
    /// [`Self::accept`].
    #[must_use]
    pub fn verify_peer(&self, stream: &Stream, peer: SocketAddr, hosts: &[&str]) -> bool {
        let matches_host = stream
            .certificate()
            .is_some_and(|cert| hosts.iter().any(|host| names_host(cert, host)));
        if !matches_host {
            let hosts = hosts.join(", ");
            let reason = format!("its certificate matches no known peer ({hosts})");
            self.0.rejections.log_reason(peer, &reason);
        }
        matches_host
    }

    async fn server_handshake(&self, mut stream: TcpStream) -> io::Result<Stream> {
        let config = self.0.current.read().server.clone();
        let config = config.ok_or(io::ErrorKind::Unsupported)?;
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
            if first[0].is_ascii_uppercase() {
                stream.write_all(USE_TLS_RESPONSE).await?;
            }
            let no_tls = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
            return Err(io::Error::new(io::ErrorKind::InvalidData, no_tls));
        }
        TlsAcceptor::from(config).accept(stream.into()).await.map(Stream::accepted)
    }

    /// Runs the client side of a handshake with `host`.
    ///
    /// # Errors
    /// Fails on a timeout or an invalid certificate, which [`reason`] can describe. A peer that
    /// dies during the handshake is always reported as a connection reset.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let handshake = TlsConnector::from(self.client()).connect(name, stream.into());
        let result = timeout(HANDSHAKE_TIME_MAX, handshake).await?;
        result.map(Stream::connected).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => {
                io::Error::new(io::ErrorKind::ConnectionReset, error)
            }
            _ => error,
        })
    }

    /// Returns a configuration for HTTP clients. Each new connection uses the current files.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::clone(&self.client());
        config.client_auth_cert_resolver = self.0.clone();
        config.dangerous().set_certificate_verifier(self.0.clone());
        config
    }

    fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.current.read().client)
    }
}
