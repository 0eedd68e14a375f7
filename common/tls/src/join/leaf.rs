//! A host's certificate. The organization in its subject says who holds it. Only `init` and
//! the masters write subjects, so a verified certificate cannot lie about that.

use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use super::{certificates, digest};
use crate::configs::parse;

pub(super) const MASTER: &str = "Holdfast master";
pub(super) const JOINED_AGENT: &str = "Holdfast joined agent";
pub(super) const INIT_AGENT: &str = "Holdfast agent";
/// Allows for hosts whose clocks are behind.
pub(super) const BACKDATING: Duration = Duration::from_secs(24 * 3600);

/// The kind of process that a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// A master of a self-managed cluster.
    Master,
    /// An agent that the masters issue certificates to.
    Agent,
    /// Anybody else. Holdfast does not renew such a certificate.
    Other,
}

/// The first certificate of a chain. Parsing does not verify it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Leaf {
    /// The kind of process that it is for.
    pub holder: Holder,
    /// The hash of the public key.
    pub key: String,
    /// The names and addresses for which it is valid, the host's own first.
    pub names: Vec<String>,
    /// The time from issue to expiry.
    pub lifetime: Duration,
    valid_from: SystemTime,
    expires_at: SystemTime,
    pub(super) der: CertificateDer<'static>,
}

impl Leaf {
    /// Parses the first certificate of a chain.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        Self::from_der(certificates(pem).ok()?.first()?)
    }

    pub(crate) fn from_der(der: &CertificateDer<'static>) -> Option<Self> {
        let certificate = parse(der)?;
        let organization = certificate.subject().iter_organization().next();
        let holder = match organization.and_then(|it| it.as_str().ok()) {
            Some(MASTER) => Holder::Master,
            Some(JOINED_AGENT | INIT_AGENT) => Holder::Agent,
            _ => Holder::Other,
        };
        let validity = certificate.validity();
        let [start, end] = [validity.not_before, validity.not_after]
            .map(|time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
        let names = certificate.subject_alternative_name().ok().flatten();
        Some(Self {
            holder,
            key: digest(certificate.public_key().raw),
            names: names.iter().flat_map(|it| &it.value.general_names).filter_map(host).collect(),
            lifetime: end.saturating_sub(start + BACKDATING),
            valid_from: UNIX_EPOCH + start,
            expires_at: UNIX_EPOCH + end,
            der: der.clone(),
        })
    }

    /// Returns whether its holder should renew it: a third of its lifetime has passed, or it is not
    /// valid yet because the clock of the master that issued it was ahead.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        now < self.valid_from || now + self.lifetime * 2 / 3 >= self.expires_at
    }

    /// Returns the time of its issue.
    #[must_use]
    pub fn issued_at(&self) -> SystemTime {
        self.valid_from + BACKDATING
    }

    /// Returns whether half of the lifetime has passed, which means that renewals fail.
    pub(crate) fn is_overdue(&self, now: SystemTime) -> bool {
        now + self.lifetime / 2 >= self.expires_at
    }

    /// Returns whether it is valid for `host`.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        crate::names_host(&self.der, host)
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name {
        return Some((*name).to_owned());
    }
    let GeneralName::IPAddress(bytes) = *name else { return None };
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
}
