//! Reads the PEM files: a certificate chain, its private key, and the CAs that verify peers.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;

/// The paths of the TLS files. `cert` and `key` must be given together. Without `ca`, the
/// certificates in `cert` are the trust roots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The certificate, followed by any intermediates.
    pub cert: Option<PathBuf>,
    /// The private key.
    pub key: Option<PathBuf>,
    /// The CAs that must have issued the peer's certificate.
    pub ca: Option<PathBuf>,
}

/// One of the TLS files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// The certificate.
    Cert,
    /// The private key.
    Key,
    /// The CA certificates.
    Ca,
}

/// A missing or unusable TLS file.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}: {reason}", path.display())]
pub struct LoadError {
    /// The affected file.
    pub kind: FileKind,
    /// Its path, or empty if it was not configured.
    pub path: PathBuf,
    /// A description of the problem.
    pub reason: String,
}

/// The modification time, size and inode of each file, to detect changes.
pub(crate) type Stamp = [Option<(i64, i64, u64, u64)>; 3];

impl Files {
    /// Returns whether both have readable CA files with no certificate in common.
    #[must_use]
    pub fn has_disjoint_cas(&self, other: &Self) -> bool {
        match (self.authorities(), other.authorities()) {
            (Ok(Some(own_cas)), Ok(Some(other_cas))) => {
                !own_cas.iter().any(|it| other_cas.contains(it))
            }
            _ => false,
        }
    }

    pub(crate) fn stamp(&self) -> Stamp {
        [&self.cert, &self.key, &self.ca].map(|path| {
            let metadata = fs::metadata(path.as_ref()?).ok()?;
            Some((metadata.mtime(), metadata.mtime_nsec(), metadata.len(), metadata.ino()))
        })
    }

    /// Reads the certificate chain and key, if configured.
    pub(crate) fn identity(&self) -> Result<Option<Identity>, LoadError> {
        let missing = |kind, reason: &str| {
            Err(LoadError { kind, path: PathBuf::new(), reason: reason.to_owned() })
        };
        match (&self.cert, &self.key) {
            (None, None) => Ok(None),
            (Some(_), None) => missing(FileKind::Key, "required with a certificate"),
            (None, Some(_)) => missing(FileKind::Cert, "required with a key"),
            (Some(cert), Some(key)) => {
                let chain = certificates(FileKind::Cert, cert)?;
                let key = read_pem(key)
                    .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem))
                    .map_err(|error| pem_error(FileKind::Key, key, &error, "a private key"))?;
                Ok(Some(Identity { chain, key }))
            }
        }
    }

    /// Reads the CA certificates, if configured.
    pub(crate) fn authorities(&self) -> Result<Option<Vec<CertificateDer<'static>>>, LoadError> {
        self.ca.as_deref().map(|ca| certificates(FileKind::Ca, ca)).transpose()
    }

    /// Builds an error about one of the files.
    pub(crate) fn error(&self, kind: FileKind, reason: impl fmt::Display) -> LoadError {
        let path = match kind {
            FileKind::Cert => &self.cert,
            FileKind::Key => &self.key,
            FileKind::Ca => &self.ca,
        };
        LoadError { kind, path: path.clone().unwrap_or_default(), reason: reason.to_string() }
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths = [&self.cert, &self.ca].into_iter().flatten();
        let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
        f.write_str(&paths.join(" "))
    }
}

/// A certificate chain with its private key.
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

/// Reads a file without its byte order marks, each of which would hide the section after it.
fn read_pem(path: &Path) -> Result<Vec<u8>, pem::Error> {
    let bytes = fs::read(path).map_err(pem::Error::Io)?;
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', "").into_bytes())
}

fn certificates(kind: FileKind, path: &Path) -> Result<Vec<CertificateDer<'static>>, LoadError> {
    let failed = |error: &pem::Error| pem_error(kind, path, error, "certificates");
    let pem = read_pem(path).map_err(|error| failed(&error))?;
    let certs = CertificateDer::pem_slice_iter(&pem);
    let certs: Vec<_> = certs.collect::<Result<_, _>>().map_err(|error| failed(&error))?;
    if certs.is_empty() { Err(failed(&pem::Error::NoItemsFound)) } else { Ok(certs) }
}

fn pem_error(kind: FileKind, path: &Path, error: &pem::Error, expected: &str) -> LoadError {
    let reason = match error {
        pem::Error::Io(error) => error.to_string(),
        _ => format!("expected {expected} in PEM form"),
    };
    LoadError { kind, path: path.to_owned(), reason }
}
