//! Certificate authorities and the certificates that they issue. The certificate `NAME.pem` has its
//! ECDSA P-384 key in `NAME-key.pem`.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use tls::join::Issued;
use tls::{ClientAuth, Files, Tls};

use super::directory::Directory;
use super::inventory::Host;
use crate::exit::Failure;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// An authority is not renewed, so it is valid for the life of a cluster.
const AUTHORITY_DAYS: u16 = 30 * 365;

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
        let is_joined = dir.read(&file).is_ok_and(|it| Issued::from_pem(&it).is_some());
        !exists || (self == Self::Renew && !is_joined)
    }
}

/// A certificate authority with its key.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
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
        let mut params = authority_params(title, 0);
        params.use_authority_key_identifier_extension = true;
        let certificate =
            params.signed_by(&key, &self.issuer).map_err(|it| dir.failure(&file, it))?;
        dir.write_once(&file, |_| Ok(certificate.pem()))
    }

    pub(super) fn load(dir: &Directory, name: &str) -> Result<Self, Failure> {
        let (file, key_file) = (format!("{name}.pem"), format!("{name}-key.pem"));
        let key = dir.parse(&key_file, KeyPair::from_pem)?;
        let issuer = dir.parse(&file, |pem| Issuer::from_ca_cert_pem(pem, key))?;
        // rcgen would sign with a key that does not belong to the certificate.
        let (cert, key) = (Some(dir.path(&file).into()), Some(dir.path(&key_file).into()));
        Tls::load(Files { cert, key, ca: None }, ClientAuth::Optional)
            .map_err(|error| Failure::Refused(format!("init: {error}")))?;
        Ok(Self { issuer, pem: dir.read(&file)? })
    }

    /// Writes a new certificate for a host and its aliases. An existing key is kept.
    pub(super) fn issue(
        &self,
        dir: &mut Directory,
        name: &str,
        host: &Host,
        aliases: &[&Host],
        days: u16,
    ) -> Result<(), Failure> {
        let (key, file) = (ensure_key(dir, name)?, format!("{name}.pem"));
        let names: Vec<_> = [host].iter().chain(aliases).map(ToString::to_string).collect();
        let certificate = CertificateParams::new(names).and_then(|mut params| {
            params.distinguished_name.push(DnType::CommonName, host.to_string());
            params.is_ca = IsCa::ExplicitNoCa;
            params.use_authority_key_identifier_extension = true;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            with_validity(params, days).signed_by(&key, &self.issuer)
        });
        let certificate = certificate.map_err(|error| dir.failure(&file, error))?;
        dir.write(&file, &certificate.pem())
    }
}

/// Returns a new certificate for the key of a root. It allows one intermediate authority.
pub(super) fn sign_root(dir: &Directory, name: &str, title: &str) -> Result<String, Failure> {
    dir.parse(&format!("{name}-key.pem"), |key| {
        authority_params(title, 1).self_signed(&KeyPair::from_pem(key)?).map(|it| it.pem())
    })
}

fn authority_params(title: &str, intermediates_max: u8) -> CertificateParams {
    let mut params = with_validity(CertificateParams::default(), AUTHORITY_DAYS);
    params.distinguished_name.push(DnType::CommonName, title);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(intermediates_max));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Reads a key, after generating it if there is none.
fn ensure_key(dir: &mut Directory, name: &str) -> Result<KeyPair, Failure> {
    let file = format!("{name}-key.pem");
    dir.write_once(&file, |dir| {
        // An interruption must not leave the new key beside the certificate of a deleted one.
        dir.remove(&format!("{name}.pem"))?;
        Ok(KeyPair::generate().map_err(|error| dir.failure(&file, error))?.serialize_pem())
    })?;
    dir.parse(&file, KeyPair::from_pem)
}

fn with_validity(mut params: CertificateParams, days: u16) -> CertificateParams {
    let now = SystemTime::now();
    // Backdated for hosts whose clocks are behind.
    params.not_before = (now - DAY).into();
    params.not_after = (now + DAY * u32::from(days)).into();
    // The default serial number is derived from the key, so a renewal would repeat it.
    params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    params
}
