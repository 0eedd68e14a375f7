//! Certificate authorities and the certificates that they issue. The certificate `NAME.pem` has its
//! ECDSA P-384 key in `NAME-key.pem`.

use std::time::SystemTime;

use tls::join::{self, Issued, Issuer, SigningRequest, Subject};
use tls::{ClientAuth, Files, Tls};

use super::directory::Directory;
use crate::exit::Failure;

/// The treatment of existing certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Certificates {
    Keep,
    Renew,
}

impl Certificates {
    /// Returns whether the certificate of this name must be issued.
    pub(super) fn is_due(self, dir: &Directory, name: &str) -> bool {
        let file = format!("{name}.pem");
        let exists = dir.has(&file) && dir.has(&format!("{name}-key.pem"));
        // An agent that has joined in this directory renews its own certificate.
        let issued = dir.read(&file).ok().and_then(|it| Issued::from_pem(&it));
        let is_joined = issued.is_some_and(|it| !it.is_from_init);
        !exists || (self == Self::Renew && !is_joined)
    }
}

/// A certificate authority with its key.
pub(super) struct Authority {
    issuer: Issuer,
    /// Its certificate.
    pub(super) pem: String,
}

impl Authority {
    /// Writes the key and the certificate of an authority, unless they exist.
    pub(super) fn create(dir: &mut Directory, name: &str, title: &str) -> Result<(), Failure> {
        ensure_key(dir, name)?;
        dir.write_once(&format!("{name}.pem"), |dir| sign_root(dir, name, title))
    }

    /// Writes an intermediate authority, unless it exists.
    pub(super) fn delegate(
        &self,
        dir: &mut Directory,
        name: &str,
        title: &str,
    ) -> Result<(), Failure> {
        let (key, file) = (ensure_key(dir, name)?, format!("{name}.pem"));
        dir.write_once(&file, |dir| {
            self.issuer
                .delegate(&key, title, SystemTime::now())
                .map_err(|it| dir.failure(&file, it))
        })
    }

    pub(super) fn load(dir: &Directory, name: &str) -> Result<Self, Failure> {
        let (file, key_file) = (format!("{name}.pem"), format!("{name}-key.pem"));
        // This names the file that is wrong.
        let (cert, key) = (Some(dir.path(&file).into()), Some(dir.path(&key_file).into()));
        Tls::load(Files { cert, key, ca: None }, ClientAuth::Optional)
            .map_err(|error| Failure::Refused(format!("init: {error}")))?;
        let key = dir.read(&key_file)?;
        Ok(Self {
            issuer: dir.parse(&file, |pem| Issuer::parse(pem, &key))?,
            pem: dir.read(&file)?,
        })
    }

    /// Writes a new certificate. An existing key is kept.
    pub(super) fn issue(
        &self,
        dir: &mut Directory,
        name: &str,
        subject: Subject<'_>,
    ) -> Result<(), Failure> {
        let (key, file) = (public_key(dir, name)?, format!("{name}.pem"));
        let certificate = self.issuer.certify(subject, &key, SystemTime::now());
        let certificate = certificate.map_err(|error| dir.failure(&file, error))?;
        dir.write(&file, &certificate)
    }
}

/// Returns a new certificate for the key of a root.
pub(super) fn sign_root(dir: &Directory, name: &str, title: &str) -> Result<String, Failure> {
    dir.parse(&format!("{name}-key.pem"), |key| join::sign_root(key, title, SystemTime::now()))
}

/// Reads the public half of a key, after generating the key if there is none.
pub(super) fn public_key(dir: &mut Directory, name: &str) -> Result<SigningRequest, Failure> {
    ensure_key(dir, name)?;
    dir.parse(&format!("{name}-key.pem"), SigningRequest::of_key)
}

fn ensure_key(dir: &mut Directory, name: &str) -> Result<String, Failure> {
    let file = format!("{name}-key.pem");
    dir.write_once(&file, |dir| {
        // An interruption must not leave the new key beside the certificate of a deleted one.
        dir.remove(&format!("{name}.pem"))?;
        join::generate_key().map_err(|error| dir.failure(&file, error))
    })?;
    dir.read(&file)
}
