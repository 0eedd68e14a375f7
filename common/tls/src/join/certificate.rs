//! The certificates of joined agents. The subject holds the agent's principal, token and host, so
//! that restored masters can learn them again. Of a signing request, only the key is used.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PublicKeyData as _, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest as _, Sha256};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use super::{certificates, digest, text, token};
use crate::configs::parse;

/// The organization in the subject of a joined agent.
const MARKER: &str = "Holdfast joined agent";
/// Allows for hosts whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(24 * 3600);

/// The contents that all certificates from one token share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The token's public name.
    pub token_id: String,
    /// The agent's principal.
    pub principal: String,
    /// The only name or address for which the certificates are valid.
    pub host: String,
    /// The time from issue to expiry.
    pub lifetime: Duration,
}

/// A certificate that claims to be that of a joined agent. Parsing does not verify it.
#[derive(Debug, Clone)]
pub struct Issued {
    /// The claims.
    pub grant: Grant,
    /// The hash of the public key.
    pub key: String,
    expires_at: SystemTime,
    der: CertificateDer<'static>,
}

impl Issued {
    /// Parses the first certificate of a chain.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        Self::from_der(certificates(pem).ok()?.first()?)
    }

    pub(crate) fn from_der(der: &CertificateDer<'static>) -> Option<Self> {
        let certificate = parse(der)?;
        let names = certificate.subject().iter_attributes().map(|it| it.as_str().ok());
        let names: Vec<&str> = names.collect::<Option<_>>()?;
        let [host, MARKER, token_id, principal] = names[..] else { return None };
        let validity = certificate.validity();
        let [start, end] = [validity.not_before, validity.not_after]
            .map(|time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
        let [host, token_id, principal] = [host, token_id, principal].map(str::to_owned);
        let lifetime = end.checked_sub(start + BACKDATING)?;
        Some(Self {
            grant: Grant { token_id, principal, host, lifetime },
            key: digest(certificate.public_key().raw),
            expires_at: UNIX_EPOCH + end,
            der: der.clone(),
        })
    }

    /// Returns whether a third of the lifetime has passed, after which the agent renews it.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        now + self.grant.lifetime * 2 / 3 >= self.expires_at
    }

    /// Returns whether half of the lifetime has passed, which means that renewals fail.
    pub(crate) fn is_overdue(&self, now: SystemTime) -> bool {
        now + self.grant.lifetime / 2 >= self.expires_at
    }
}

/// A public key whose owner has signed a request for one token.
#[derive(Debug)]
pub struct SigningRequest(SubjectPublicKeyInfo);

impl SigningRequest {
    /// Returns a request in PEM form. It names the token, so it cannot be replayed with another.
    pub fn create(key_pem: &str, token_id: &str) -> Result<String, String> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, token_id);
        let key = KeyPair::from_pem(key_pem).map_err(text)?;
        params.serialize_request(&key).and_then(|it| it.pem()).map_err(text)
    }

    /// Parses a request, and checks its signature and its token.
    pub fn verify(pem: &str, token_id: &str) -> Result<Self, String> {
        let der = CertificateSigningRequestDer::from_pem_slice(pem.as_bytes()).map_err(text)?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(text)?;
        request.verify_signature().map_err(text)?;
        let info = &request.certification_request_info;
        if !info.subject.iter_common_name().any(|it| it.as_str().ok() == Some(token_id)) {
            return Err(text("expected the token's id as the common name"));
        }
        SubjectPublicKeyInfo::from_der(info.subject_pki.raw).map(Self).map_err(text)
    }

    /// Returns the hash of the public key.
    #[must_use]
    pub fn key(&self) -> String {
        digest(self.0.subject_public_key_info())
    }
}

/// The intermediate authority of the masters.
pub struct Issuer {
    signer: rcgen::Issuer<'static, KeyPair>,
    chain: Vec<CertificateDer<'static>>,
}

impl Issuer {
    /// Parses the authority's certificate chain and its key.
    pub fn parse(chain_pem: &str, key_pem: &str) -> Result<Self, String> {
        let (chain, key) = (certificates(chain_pem)?, KeyPair::from_pem(key_pem).map_err(text)?);
        let own = parse(&chain[0]).filter(|it| it.is_ca() && it.validity().is_valid());
        let own = own.ok_or("expected the certificate of an authority that has not expired")?;
        if own.public_key().raw != key.subject_public_key_info() {
            return Err(text("the key does not belong to the certificate"));
        }
        let signer = rcgen::Issuer::from_ca_cert_der(&chain[0], key).map_err(text)?;
        Ok(Self { signer, chain })
    }

    /// Returns a new certificate, followed by the issuer's, in PEM form.
    pub fn issue(
        &self,
        grant: &Grant,
        request: &SigningRequest,
        now: SystemTime,
    ) -> Result<String, String> {
        let mut params = CertificateParams::new([grant.host.clone()]).map_err(text)?;
        for (kind, name) in [
            (DnType::CommonName, grant.host.as_str()),
            (DnType::OrganizationName, MARKER),
            (DnType::OrganizationalUnitName, grant.token_id.as_str()),
            // The attribute `userId` of RFC 4519.
            (
                DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 1]),
                grant.principal.as_str(),
            ),
        ] {
            params.distinguished_name.push(kind, name);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = (now - BACKDATING).into();
        params.not_after = (now + grant.lifetime).into();
        // The default serial number is derived from the key, so a renewal would repeat it.
        let unique = Sha256::digest(format!("{} {now:?}", grant.token_id));
        params.serial_number = Some(unique[..16].to_vec().into());
        let certificate = params.signed_by(&request.0, &self.signer).map_err(text)?;
        Ok(certificate.pem() + &token::pem(&self.chain))
    }

    /// Returns the Unix time at which this authority expires.
    #[must_use]
    pub fn expires_at(&self) -> u64 {
        let end = parse(&self.chain[0]).map(|own| own.validity().not_after.timestamp());
        end.and_then(|end| end.try_into().ok()).unwrap_or(0)
    }

    /// Returns whether this authority has signed a certificate, which may have expired.
    #[must_use]
    pub fn has_signed(&self, issued: &Issued) -> bool {
        let both = parse(&issued.der).zip(parse(&self.chain[0]));
        both.is_some_and(|(leaf, own)| leaf.verify_signature(Some(own.public_key())).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_issuer() -> Issuer {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
        Issuer::parse(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
    }

    #[test]
    fn a_certificate_has_its_grant_whatever_the_request_asks_for() {
        let mut params = CertificateParams::new(["master.example".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "t");
        let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        SigningRequest::verify(&pem, "other").unwrap_err();
        let request = SigningRequest::verify(&pem, "t").unwrap();

        let [token_id, principal, host] = ["t", "agent@t", "fd00::1"].map(str::to_owned);
        let grant = Grant { token_id, principal, host, lifetime: Duration::from_secs(60) };
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_000_000 + seconds);
        let issuer = new_issuer();
        let issued = Issued::from_pem(&issuer.issue(&grant, &request, at(0)).unwrap()).unwrap();
        assert_eq!((&issued.grant, &issued.key), (&grant, &request.key()));
        let named = ["fd00::1", "master.example"].map(|it| crate::names_host(&issued.der, it));
        assert_eq!(named, [true, false]);
        assert!(issuer.has_signed(&issued) && !new_issuer().has_signed(&issued));
        assert_eq!([19, 20].map(|it| issued.is_due(at(it))), [false, true]);
        assert_eq!([29, 30].map(|it| issued.is_overdue(at(it))), [false, true]);
    }
}
