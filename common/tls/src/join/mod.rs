//! The formats with which a host joins a cluster and renews its certificate. Errors are phrases
//! for the user.
//!
//! - `token.rs`: the text of a token, and the authorities that it pins
//! - `certificate.rs`: signing requests, and the certificates that the masters issue
//! - `clients.rs`: the authorities as a client keeps them
//! - `leaf.rs`: the holder and the age of a certificate

mod certificate;
mod clients;
mod leaf;
mod token;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

pub use self::certificate::{
    Grant, Issued, Issuer, SigningRequest, Subject, generate_key, sign_root,
};
pub use self::leaf::{Holder, Leaf};
pub use self::token::{Authorities, JoinToken, Purpose};
use crate::configs::parse;

fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Returns the hash of a certificate's public key.
pub(crate) fn key_of(certificate: &CertificateDer<'static>) -> String {
    parse(certificate).map_or(digest(""), |it| digest(it.public_key().raw))
}

fn is_signed_by(certificate: &CertificateDer<'static>, signer: &CertificateDer<'static>) -> bool {
    let both = parse(certificate).zip(parse(signer));
    both.is_some_and(|(it, signer)| it.verify_signature(Some(signer.public_key())).is_ok())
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
