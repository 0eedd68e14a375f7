//! A token is `hf1.PIN.SECRET.CHECKSUM`. The checksum tells a mistyped token from one of
//! another cluster.

use std::fmt;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::{Leaf, certificates, digest, is_signed_by, key_of, text};
use crate::configs::{parse, provider};
use crate::handshake_error::describe;
use crate::{Files, Tls};

/// The processes that a token admits. This only guides `holdfast join`; the masters go by their own
/// record of the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// An agent.
    Agent,
    /// A master.
    Master,
    /// A master, and an agent with [`JoinToken::for_agent`].
    Both,
}

impl Purpose {
    /// Returns the start of a token's secret, which is no hexadecimal digit.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Agent => "",
            Self::Master => "m",
            Self::Both => "x",
        }
    }
}

/// The certificate authorities of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Authorities(pub(crate) Vec<CertificateDer<'static>>);

impl Authorities {
    /// Parses PEM.
    pub fn parse(pem: &str) -> Result<Self, String> {
        certificates(pem).map(Self)
    }

    /// Reads the CA file, if there is a usable one.
    #[must_use]
    pub fn of(files: &Files) -> Option<Self> {
        files.authorities().ok().flatten().map(Self)
    }

    /// Returns a hash of the public keys, which stay the same when an authority is signed again.
    #[must_use]
    pub fn pin(&self) -> String {
        digest(self.keys().collect::<String>())
    }

    /// Returns whether both have an authority in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.keys().any(|own| other.keys().any(|key| key == own))
    }

    /// Returns whether this is one root of this name that allows no intermediate authority.
    #[must_use]
    pub fn forbids_intermediates(&self, common_name: &str) -> bool {
        let [der] = self.0.as_slice() else { return false };
        parse(der).is_some_and(|root| {
            let limit = root.basic_constraints().ok().flatten();
            root.subject().to_string() == format!("CN={common_name}")
                && root.issuer() == root.subject()
                && limit.is_some_and(|it| it.value.path_len_constraint == Some(0))
        })
    }

    fn keys(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(key_of)
    }

    /// Returns the authorities that have signed a certificate directly, whatever its age.
    #[must_use]
    pub fn signers_of(&self, leaf: &Leaf) -> Self {
        Self(self.0.iter().filter(|it| is_signed_by(&leaf.der, it)).cloned().collect())
    }

    /// Returns whether there is no authority.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the authorities that are missing.
    #[must_use]
    pub fn with(mut self, added: &Self) -> Self {
        self.0.extend(added.clone().without(&self).0);
        self
    }

    /// Removes authorities.
    #[must_use]
    pub fn without(mut self, removed: &Self) -> Self {
        self.0.retain(|own| !removed.keys().any(|key| key == key_of(own)));
        self
    }

    /// Returns the certificates, without anything else that their file holds.
    #[must_use]
    pub fn pem(&self) -> String {
        pem(&self.0)
    }

    /// Checks a host's certificate chain as a master does in a handshake.
    pub fn verify(&self, chain_pem: &str, now: SystemTime) -> Result<(), String> {
        let (chain, mut roots) = (certificates(chain_pem)?, RootCertStore::empty());
        roots.add_parsable_certificates(self.0.iter().cloned());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).map_err(text)?);
        let result =
            verifier.build().map_err(text)?.verify_client_cert(&chain[0], &chain[1..], now);
        result.map(drop).map_err(|error| describe(&error))
    }

    /// Returns a client that trusts these authorities and presents no certificate.
    pub fn client(&self) -> Result<Tls, String> {
        Tls::trusting(self.0.clone()).map_err(|error| error.reason)
    }
}

pub(super) fn pem(certificates: &[CertificateDer<'_>]) -> String {
    let section = |der: &CertificateDer<'_>| {
        let lines: Vec<_> = der.chunks(48).map(|line| BASE64_STANDARD.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    certificates.iter().map(section).collect()
}

/// A token, as the operator passes it on.
pub struct JoinToken {
    /// See [`Authorities::pin`].
    pub pin: String,
    /// Random hexadecimal digits, after [`Purpose::prefix`].
    pub secret: String,
}

impl JoinToken {
    /// Returns the processes that it admits.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        let mut marked = [Purpose::Master, Purpose::Both].into_iter();
        marked.find(|it| self.secret.starts_with(it.prefix())).unwrap_or(Purpose::Agent)
    }

    /// Derives the token of the agent on a master's host. It does not reveal the master's token.
    #[must_use]
    pub fn for_agent(&self) -> Self {
        let secret = digest(format!("agent {}", self.secret));
        Self { pin: self.pin.clone(), secret }
    }

    /// Returns the hash of the secret.
    #[must_use]
    pub fn digest(&self) -> String {
        digest(&self.secret)
    }

    /// Returns the token's public name.
    #[must_use]
    pub fn id(&self) -> String {
        self.digest()[..16].to_owned()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let checked = format!("hf1.{}.{}", self.pin, self.secret);
        write!(f, "{checked}.{}", &digest(&checked)[..8])
    }
}

impl FromStr for JoinToken {
    type Err = String;

    fn from_str(written: &str) -> Result<Self, String> {
        let written = written.trim();
        let part = |at| written.split('.').nth(at).unwrap_or_default().to_owned();
        let token = Some(Self { pin: part(1), secret: part(2) });
        token.filter(|token| token.to_string() == written).ok_or_else(|| {
            text("the token is mistyped or incomplete; copy the output of `holdfast token create`")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_or_missing_character_is_noticed() {
        let written = JoinToken { pin: digest("ca"), secret: "0123".to_owned() }.to_string();
        assert_eq!(format!(" {written}\r\n").parse::<JoinToken>().unwrap().secret, "0123");
        for at in 0..written.len() {
            for other in ["", "x"] {
                let mut wrong = written.clone();
                wrong.replace_range(at..=at, other);
                assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
            }
        }
    }
}
