//! The files that an operator names: a certificate with its chain, its key, and the authority of
//! the other side, all PEM. Next: `configs.rs`.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;

/// Where an identity stands. A certificate without a key is none; without an authority whoever
/// shows this very certificate, or one that its file holds the issuer of, is trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The certificate, and those between it and its authority.
    pub cert: Option<PathBuf>,
    /// Its key.
    pub key: Option<PathBuf>,
    /// Authorities that the other side's certificate must come from.
    pub ca: Option<PathBuf>,
}

/// Which of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The certificate.
    Cert,
    /// Its key.
    Key,
    /// The authorities.
    Ca,
}

/// Why files make no identity.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}: {reason}", path.display())]
pub struct LoadError {
    /// Which file it is about.
    pub part: Part,
    /// Its path; empty where it is the file that is missing.
    pub path: PathBuf,
    /// What is wrong, and what was expected.
    pub reason: String,
}

/// Tells a file from the one that had its name before: times, length and number of each.
pub(crate) type Stamp = [Option<(i64, i64, u64, u64)>; 3];

impl Files {
    /// Whether both name authorities that can be read, and have none in common.
    #[must_use]
    pub fn is_apart_from(&self, other: &Self) -> bool {
        match (self.authorities(), other.authorities()) {
            (Ok(Some(ours)), Ok(Some(theirs))) => !ours.iter().any(|it| theirs.contains(it)),
            _ => false,
        }
    }

    pub(crate) fn stamp(&self) -> Stamp {
        [&self.cert, &self.key, &self.ca].map(|path| {
            let about = fs::metadata(path.as_ref()?).ok()?;
            Some((about.mtime(), about.mtime_nsec(), about.len(), about.ino()))
        })
    }

    /// The certificate with its chain, and its key, if there are any.
    pub(crate) fn identity(&self) -> Result<Option<Identity>, LoadError> {
        let missing = |part, reason: &str| {
            Err(LoadError { part, path: PathBuf::new(), reason: reason.to_owned() })
        };
        match (&self.cert, &self.key) {
            (None, None) => Ok(None),
            (Some(_), None) => missing(Part::Key, "expected beside the certificate"),
            (None, Some(_)) => missing(Part::Cert, "expected beside the key"),
            (Some(cert), Some(key)) => {
                let chain = certificates(Part::Cert, cert)?;
                let key = PrivateKeyDer::from_pem_file(key)
                    .map_err(|error| broken(Part::Key, key, &error, "a private key"))?;
                Ok(Some(Identity { chain, key }))
            }
        }
    }

    /// The authorities, if any are named.
    pub(crate) fn authorities(&self) -> Result<Option<Vec<CertificateDer<'static>>>, LoadError> {
        self.ca.as_deref().map(|ca| certificates(Part::Ca, ca)).transpose()
    }

    /// An error about one of them.
    pub(crate) fn error(&self, part: Part, reason: impl fmt::Display) -> LoadError {
        let path = match part {
            Part::Cert => &self.cert,
            Part::Key => &self.key,
            Part::Ca => &self.ca,
        };
        LoadError { part, path: path.clone().unwrap_or_default(), reason: reason.to_string() }
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = [&self.cert, &self.ca].into_iter().flatten();
        let named: Vec<String> = named.map(|path| path.display().to_string()).collect();
        f.write_str(&named.join(" "))
    }
}

/// What proves who we are.
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

fn certificates(part: Part, path: &Path) -> Result<Vec<CertificateDer<'static>>, LoadError> {
    let failed = |error: &pem::Error| broken(part, path, error, "certificates");
    let read = CertificateDer::pem_file_iter(path).map_err(|error| failed(&error))?;
    let read: Vec<_> = read.collect::<Result<_, _>>().map_err(|error| failed(&error))?;
    match read.is_empty() {
        true => Err(failed(&pem::Error::NoItemsFound)),
        false => Ok(read),
    }
}

fn broken(part: Part, path: &Path, error: &pem::Error, expected: &str) -> LoadError {
    let reason = match error {
        pem::Error::Io(error) => error.to_string(),
        _ => format!("expected {expected} in PEM form"),
    };
    LoadError { part, path: path.to_owned(), reason }
}
