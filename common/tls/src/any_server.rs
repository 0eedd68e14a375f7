//! A client that proves who it is, and does not check who the server is.

use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::configs::provider;
use crate::{Stream, Tls};

impl Tls {
    /// Like [`Self::connect`], but accepts any server and has no timeout. Use it only to send what
    /// is public, and ignore the response.
    ///
    /// # Errors
    /// Fails if the handshake does.
    pub async fn connect_to_anyone(&self, stream: TcpStream) -> io::Result<Stream> {
        let mut client = self.client_config();
        let verifier = AnyServer(provider().signature_verification_algorithms);
        client.dangerous().set_certificate_verifier(Arc::new(verifier));
        // The cache of sessions is shared with clients that do check.
        client.resumption = Resumption::disabled();
        let name = ServerName::from(stream.peer_addr()?.ip());
        let handshake = TlsConnector::from(Arc::new(client)).connect(name, stream.into());
        handshake.await.map(Stream::connected)
    }
}

#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
