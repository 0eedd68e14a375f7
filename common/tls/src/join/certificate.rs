//! The certificates of joined agents. The subject holds the agent's principal, token and host, so
//! that restored masters can learn them again. Of a signing request, only the key is used.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SigningKey as _, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest as _, Sha256};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer as _;

use super::{certificates, digest, text, token};
use crate::configs::parse;

/// The organization in the subject of a joined agent.
const MARKER: &str = "Holdfast joined agent";
/// Allows for hosts whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(24 * 3600);
/// The position of `issuer` in a `TBSCertificate` of version 3 (RFC 5280, section 4.1).
const ISSUER_FIELD: usize = 3;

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
    valid_from: SystemTime,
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
            valid_from: UNIX_EPOCH + start,
            expires_at: UNIX_EPOCH + end,
            der: der.clone(),
        })
    }

    /// Returns whether the agent should renew it: a third of its lifetime has passed, or it is not
    /// valid yet because the clock of the master that issued it was ahead.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        now < self.valid_from || now + self.grant.lifetime * 2 / 3 >= self.expires_at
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
    /// Its subject, in DER.
    subject: Vec<u8>,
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
        let mut params = CertificateParams::default();
        for extension in own.iter_extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        let subject = own.subject().as_raw().to_vec();
        Ok(Self { signer: rcgen::Issuer::new(params, key), subject, chain })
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
        Ok(token::pem(&[self.with_issuer_name(certificate.der())?]) + &token::pem(&self.chain))
    }

    /// Puts this authority's subject in a certificate, and signs it again. Verifiers compare names
    /// byte by byte, and rcgen cannot write one that has two attributes of the same type.
    fn with_issuer_name(&self, certificate: &[u8]) -> Result<CertificateDer<'static>, String> {
        // The signed fields, the algorithm and the signature.
        let mut parts = read_sequence(certificate)?;
        let mut fields = read_sequence(&parts[0])?;
        fields[ISSUER_FIELD].clone_from(&self.subject);
        parts[0] = write_sequence(&fields);
        let signature = self.signer.key().sign(&parts[0]).map_err(text)?;
        parts[2] =
            yasna::construct_der(|it| it.write_bitvec_bytes(&signature, signature.len() * 8));
        Ok(write_sequence(&parts).into())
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

fn read_sequence(der: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let mut items = Vec::new();
    let read = yasna::parse_der(der, |all| {
        all.read_sequence_of(|item| item.read_der().map(|it| items.push(it)))
    });
    read.map(|()| items).map_err(text)
}

fn write_sequence(items: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|all| {
        all.write_sequence(|writer| items.iter().for_each(|it| writer.next().write_der(it)));
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::Authorities;

    #[test]
    fn an_issuer_may_repeat_an_attribute_and_constrain_names() {
        let [root_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = Authorities::parse(&params.self_signed(&root_key).unwrap().pem()).unwrap();
        let signer = rcgen::Issuer::new(params.clone(), root_key);
        // Both are OU.
        params.distinguished_name.push(DnType::OrganizationalUnitName, "a");
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 11]), "b");
        params.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example".to_owned())],
            excluded_subtrees: Vec::new(),
        });
        let own = params.signed_by(&key, &signer).unwrap().pem();
        let issuer = Issuer::parse(&own, &key.serialize_pem()).unwrap();

        let request = SigningRequest::create(&KeyPair::generate().unwrap().serialize_pem(), "t");
        let request = SigningRequest::verify(&request.unwrap(), "t").unwrap();
        let verify = |issuer: &Issuer, host| {
            let [token_id, principal, host] = ["t", "agent@t", host].map(str::to_owned);
            let grant = Grant { token_id, principal, host, lifetime: Duration::from_secs(60) };
            let now = SystemTime::now();
            root.verify(&issuer.issue(&grant, &request, now).unwrap(), now)
        };
        assert_eq!(verify(&issuer, "a.example"), Ok(()));
        let outside = "its certificate is outside the name constraints of its CA";
        assert_eq!(verify(&issuer, "a.test").unwrap_err(), outside);
        verify(&new_issuer(), "a.example").unwrap_err();
    }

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
        assert_eq!(
            [0, 1].map(|it| issued.is_due(at(0) - BACKDATING - Duration::from_secs(it))),
            [false, true]
        );
        assert_eq!([29, 30].map(|it| issued.is_overdue(at(it))), [false, true]);
    }
}
