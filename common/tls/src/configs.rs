//! Builds the rustls server and client configurations from the certificate files.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};

use crate::files::{FileKind, Files, Identity, LoadError};

/// ALPN protocols of listeners, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
const HOUR: Duration = Duration::from_secs(3600);

/// The policy for client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// A certificate is required. Without a CA file, our own certificate file is the trust root.
    Required,
    /// A certificate is optional. With a CA file, one is requested and must be valid if presented.
    Optional,
}

/// The configurations built from one version of the files.
#[derive(Debug)]
pub(crate) struct Configs {
    /// `None` if we have no certificate.
    pub(crate) server: Option<Arc<ServerConfig>>,
    pub(crate) client: Arc<ClientConfig>,
    own: Option<OwnCertificate>,
}

/// Our certificate chain, and a verifier that checks it as a peer would.
#[derive(Debug)]
struct OwnCertificate {
    chain: Vec<CertificateDer<'static>>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Configs {
    pub(crate) fn load(files: &Files, client_auth: ClientAuth) -> Result<Self, LoadError> {
        let identity = files.identity()?;
        let authorities = files.authorities()?;
        let roots = Arc::new(roots(files, identity.as_ref(), authorities.as_deref())?);
        let verifier =
            || WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let own = match &identity {
            None => None,
            Some(identity) => {
                let verifier =
                    verifier().build().map_err(|error| files.error(FileKind::Ca, error))?;
                Some(OwnCertificate { chain: identity.chain.clone(), verifier })
            }
        };
        let client_verifier = match (&authorities, client_auth) {
            (None, ClientAuth::Optional) => None,
            (_, ClientAuth::Required) => Some(verifier()),
            (Some(_), ClientAuth::Optional) => Some(verifier().allow_unauthenticated()),
        };
        let server =
            identity.as_ref().map(|own| server(files, own, client_verifier)).transpose()?;
        let client = client(files, identity, &roots)?;
        Ok(Self { server: server.map(Arc::new), client: Arc::new(client), own })
    }

    /// Describes the expiry of our certificate if it is within `time`.
    pub(crate) fn expiry_within(&self, time: Duration) -> Option<String> {
        let OwnCertificate { chain, verifier } = self.own.as_ref()?;
        let (leaf, intermediates) = chain.split_first()?;
        let now = Duration::from_secs(UnixTime::now().as_secs());
        let deadline = UnixTime::since_unix_epoch(now + time);
        match verifier.verify_client_cert(leaf, intermediates, deadline) {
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
            // Other problems are reported by the peers that verify it.
            Ok(_) | Err(_) => None,
        }
    }
}

/// Uses `ring`, which needs only a C compiler to build.
#[expect(deprecated, reason = "the other provider needs cmake and more at each build")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns the trust roots: the CA file if given, otherwise our own certificate chain.
fn roots(
    files: &Files,
    identity: Option<&Identity>,
    authorities: Option<&[CertificateDer<'static>]>,
) -> Result<RootCertStore, LoadError> {
    let (kind, trusted) = match (authorities, identity) {
        (Some(authorities), _) => (FileKind::Ca, authorities),
        (None, Some(own)) => (FileKind::Cert, own.chain.as_slice()),
        (None, None) => return Err(files.error(FileKind::Ca, "expected a CA certificate")),
    };
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(|error| files.error(kind, error))?;
    }
    Ok(roots)
}

fn server(
    files: &Files,
    own: &Identity,
    client_verifier: Option<ClientCertVerifierBuilder>,
) -> Result<ServerConfig, LoadError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| files.error(FileKind::Cert, error))?;
    let builder = match client_verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => {
            let verifier = verifier.build().map_err(|error| files.error(FileKind::Ca, error))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let mut config = builder
        .with_single_cert(own.chain.clone(), own.key.clone_key())
        .map_err(|error| files.error(FileKind::Key, error))?;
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
        .map_err(|error| files.error(FileKind::Ca, error))?
        .with_root_certificates(Arc::clone(roots));
    match own {
        None => Ok(builder.with_no_client_auth()),
        Some(own) => builder
            .with_client_auth_cert(own.chain, own.key)
            .map_err(|error| files.error(FileKind::Key, error)),
    }
}
