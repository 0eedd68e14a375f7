//! What the TLS library needs to serve and to call, made of the operator's files. Next: `lib.rs`.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};

use crate::files::{Files, Identity, LoadError, Part};

/// Protocols of listeners, the preferred one first.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
const HOUR: Duration = Duration::from_secs(3600);

/// Whether who connects must show a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Everybody. Without a named authority, our own certificate file is the authority.
    MustShow,
    /// Nobody. With a named authority one is asked for, and one that is shown must be right.
    MayShow,
}

/// One state of the files.
#[derive(Debug)]
pub(crate) struct Configs {
    /// None without a certificate of our own.
    pub(crate) server: Option<Arc<ServerConfig>>,
    pub(crate) client: Arc<ClientConfig>,
    own: Option<Own>,
}

/// Our certificate, and who judges it as the other side does.
#[derive(Debug)]
struct Own {
    chain: Vec<CertificateDer<'static>>,
    judge: Arc<dyn ClientCertVerifier>,
}

impl Configs {
    pub(crate) fn load(files: &Files, clients: Clients) -> Result<Self, LoadError> {
        let identity = files.identity()?;
        let authorities = files.authorities()?;
        let roots = Arc::new(roots(files, identity.as_ref(), authorities.as_deref())?);
        let judge = || WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let own = match &identity {
            None => None,
            Some(identity) => {
                let judge = judge().build().map_err(|error| files.error(Part::Ca, error))?;
                Some(Own { chain: identity.chain.clone(), judge })
            }
        };
        let asks = match (&authorities, clients) {
            (None, Clients::MayShow) => None,
            (_, Clients::MustShow) => Some(judge()),
            (Some(_), Clients::MayShow) => Some(judge().allow_unauthenticated()),
        };
        let server = identity.as_ref().map(|own| server(files, own, asks)).transpose()?;
        let client = client(files, identity, &roots)?;
        Ok(Self { server: server.map(Arc::new), client: Arc::new(client), own })
    }

    /// What is to be said of the own certificate's end, if that comes within this time.
    pub(crate) fn end_within(&self, time: Duration) -> Option<String> {
        let Own { chain, judge } = self.own.as_ref()?;
        let (leaf, between) = chain.split_first()?;
        let now = Duration::from_secs(UnixTime::now().as_secs());
        let then = UnixTime::since_unix_epoch(now + time);
        match judge.verify_client_cert(leaf, between, then) {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => {
                let left = Duration::from_secs(not_after.as_secs()).checked_sub(now);
                let left = left.map(|left| left.as_secs() / HOUR.as_secs());
                Some(left.map_or_else(
                    || "has expired".to_owned(),
                    |hours| format!("expires in {} days and {} hours", hours / 24, hours % 24),
                ))
            }
            // Whatever else is wrong with it is for those to judge who see it.
            Ok(_) | Err(_) => None,
        }
    }
}

/// The one whose build needs a C compiler and nothing else.
#[expect(deprecated, reason = "the other provider needs cmake and more at each build")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Whom we trust: the named authorities, or who shows what we show.
fn roots(
    files: &Files,
    identity: Option<&Identity>,
    authorities: Option<&[CertificateDer<'static>]>,
) -> Result<RootCertStore, LoadError> {
    let (part, trusted) = match (authorities, identity) {
        (Some(authorities), _) => (Part::Ca, authorities),
        (None, Some(own)) => (Part::Cert, own.chain.as_slice()),
        (None, None) => return Err(files.error(Part::Ca, "expected an authority")),
    };
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(|error| files.error(part, error))?;
    }
    Ok(roots)
}

fn server(
    files: &Files,
    own: &Identity,
    asks: Option<ClientCertVerifierBuilder>,
) -> Result<ServerConfig, LoadError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| files.error(Part::Cert, error))?;
    let builder = match asks {
        None => builder.with_no_client_auth(),
        Some(judge) => {
            let judge = judge.build().map_err(|error| files.error(Part::Ca, error))?;
            builder.with_client_cert_verifier(judge)
        }
    };
    let mut config = builder
        .with_single_cert(own.chain.clone(), own.key.clone_key())
        .map_err(|error| files.error(Part::Key, error))?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(config)
}

fn client(
    files: &Files,
    own: Option<Identity>,
    roots: &Arc<RootCertStore>,
) -> Result<ClientConfig, LoadError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| files.error(Part::Ca, error))?
        .with_root_certificates(Arc::clone(roots));
    match own {
        None => Ok(builder.with_no_client_auth()),
        Some(own) => builder
            .with_client_auth_cert(own.chain, own.key)
            .map_err(|error| files.error(Part::Key, error)),
    }
}
