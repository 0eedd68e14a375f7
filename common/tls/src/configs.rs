//! Builds the rustls server and client configurations from the certificate files.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use x509_parser::certificate::X509Certificate;

use crate::Trust;
use crate::files::{FileKind, Files, Identity, LoadError};
use crate::join::{Authorities, Holder, Leaf, key_of};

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
    pub(crate) server_verifier: Arc<WebPkiServerVerifier>,
    pub(crate) own: Option<OwnCertificate>,
    pub(crate) trust: Trust,
}

/// The certificate that we present.
#[derive(Debug)]
pub(crate) struct OwnCertificate {
    pub(crate) leaf: Leaf,
    /// Unix times: the expiry of the leaf, and the earliest among its issuers.
    leaf_end: i64,
    issuers_end: i64,
}

impl OwnCertificate {
    fn new(chain: &[CertificateDer<'static>], cas: &[CertificateDer<'static>]) -> Option<Self> {
        let end = |it: &X509Certificate<'_>| it.validity().not_after.timestamp();
        let leaf = chain.first()?;
        let mut current = parse(leaf)?;
        let (leaf_end, mut issuers_end) = (end(&current), i64::MAX);
        let mut issuers: Vec<_> = chain[1..].iter().chain(cas).filter_map(parse).collect();
        // During a rotation the files hold a CA twice, and the newer one counts.
        issuers.sort_by_key(end);
        while current.issuer() != current.subject()
            && let Some(at) = issuers.iter().rposition(|it| it.subject() == current.issuer())
        {
            current = issuers.remove(at);
            issuers_end = issuers_end.min(end(&current));
        }
        Some(Self { leaf: Leaf::from_der(leaf)?, leaf_end, issuers_end })
    }

    pub(crate) fn expires_at(&self) -> u64 {
        let renews = self.leaf.holder != Holder::Other && !self.leaf.is_overdue(SystemTime::now());
        let end = if renews { self.issuers_end } else { self.issuers_end.min(self.leaf_end) };
        end.try_into().unwrap_or(0)
    }
}

pub(crate) fn parse<'a>(der: &'a CertificateDer<'static>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

impl Configs {
    pub(crate) fn load(files: &Files, client_auth: ClientAuth) -> Result<Self, LoadError> {
        Self::build(files, files.identity()?, files.authorities()?, client_auth)
    }

    pub(crate) fn build(
        files: &Files,
        identity: Option<Identity>,
        authorities: Option<Vec<CertificateDer<'static>>>,
        client_auth: ClientAuth,
    ) -> Result<Self, LoadError> {
        let roots = Arc::new(roots(files, identity.as_ref(), authorities.as_deref())?);
        let verifier =
            || WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let cas = authorities.as_deref().unwrap_or_default();
        let own = identity.as_ref().and_then(|own| OwnCertificate::new(&own.chain, cas));
        let client_verifier = match (&authorities, client_auth) {
            (None, ClientAuth::Optional) => None,
            (_, ClientAuth::Required) => Some(verifier()),
            (Some(_), ClientAuth::Optional) => Some(verifier().allow_unauthenticated()),
        };
        let server =
            identity.as_ref().map(|own| server(files, own, client_verifier)).transpose()?;
        let issuer = identity.as_ref().and_then(|own| own.chain.get(1)).map(key_of);
        let trust = Trust::new(Authorities(cas.to_vec()).pin(), issuer.unwrap_or_default());
        let client = Arc::new(client(files, identity, &roots)?);
        let server_verifier =
            WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        let server_verifier = server_verifier.map_err(|error| files.error(FileKind::Ca, error))?;
        Ok(Self { server: server.map(Arc::new), client, server_verifier, own, trust })
    }

    /// Describes the expiry of our certificate if it is within `time`.
    pub(crate) fn expiry_within(&self, time: Duration) -> Option<String> {
        let Some(left) = self.own.as_ref()?.expires_at().checked_sub(UnixTime::now().as_secs())
        else {
            return Some("has expired".to_owned());
        };
        let hours = left / HOUR.as_secs();
        (left < time.as_secs())
            .then(|| format!("expires in {} days and {} hours", hours / 24, hours % 24))
    }
}

/// Uses `ring`, which needs only a C compiler to build.
#[expect(deprecated, reason = "the other provider needs cmake and more at each build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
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
