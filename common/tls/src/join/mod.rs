//! The formats with which an agent joins a cluster and renews its certificate. Errors are phrases
//! for the user.
//!
//! - `token.rs`: the text of a token, and the authorities that it pins
//! - `certificate.rs`: signing requests, and the certificates that the masters issue

mod certificate;
mod token;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

pub use self::certificate::{Grant, Issued, Issuer, SigningRequest};
pub use self::token::{Authorities, JoinToken};

fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Parses at least one certificate.
fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = pem.replace('\u{feff}', "");
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| text("expected certificates in PEM form"))
}
