//! Issues certificates. An agent's subject holds its principal, token and host, so that restored
//! masters can learn them again. Of a signing request, only the key is used.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod,
    KeyPair, KeyUsagePurpose, PublicKeyData as _, SigningKey as _, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest as _, Sha256};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer as _;

use super::leaf::{BACKDATING, INIT_AGENT, JOINED_AGENT, Leaf, MASTER};
use super::{certificates, digest, is_signed_by, key_of, text, token};
use crate::configs::parse;

/// An authority is not renewed, so it is valid for the life of a cluster.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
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

/// A certificate that claims to be that of an agent. Parsing does not verify it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Issued {
    /// The claims.
    pub grant: Grant,
    /// The hash of the public key.
    pub key: String,
    /// Whether the agent is from `holdfast init`, and so needs its credential too.
    pub is_from_init: bool,
    /// The certificate.
    pub leaf: Leaf,
}

impl Issued {
    /// Parses the first certificate of a chain.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        Self::of(&Leaf::from_pem(pem)?)
    }

    /// Reads the claims of a certificate.
    #[must_use]
    pub fn of(leaf: &Leaf) -> Option<Self> {
        let certificate = parse(&leaf.der)?;
        let names = certificate.subject().iter_attributes().map(|it| it.as_str().ok());
        let names: Vec<&str> = names.collect::<Option<_>>()?;
        let [host, marker @ (JOINED_AGENT | INIT_AGENT), token_id, principal] = names[..] else {
            return None;
        };
        let [host, token_id, principal] = [host, token_id, principal].map(str::to_owned);
        let (lifetime, is_from_init) = (leaf.lifetime, marker == INIT_AGENT);
        let grant = Grant { token_id, principal, host, lifetime };
        Some(Self { grant, key: leaf.key.clone(), is_from_init, leaf: leaf.clone() })
    }

    /// See [`Leaf::is_due`].
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        self.leaf.is_due(now)
    }
}

/// The contents of a new certificate.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// An agent that has joined.
    Agent(&'a Grant),
    /// An agent from `holdfast init` that the masters renew.
    InitAgent(&'a Grant),
    /// A master that renews its own certificates: its names, the host's first, and the lifetime.
    Master(&'a [String], Duration),
    /// Anybody else, likewise.
    Other(&'a [String], Duration),
}

/// Returns a new private key in PEM form.
pub fn generate_key() -> Result<String, String> {
    KeyPair::generate().map(|key| key.serialize_pem()).map_err(text)
}

/// Returns the certificate of a root authority, which allows one intermediate authority.
pub fn sign_root(key_pem: &str, title: &str, now: SystemTime) -> Result<String, String> {
    let key = KeyPair::from_pem(key_pem).map_err(text)?;
    authority_params(title, 1, now).self_signed(&key).map(|it| it.pem()).map_err(text)
}

fn authority_params(title: &str, intermediates_max: u8, now: SystemTime) -> CertificateParams {
    let mut params = common_params(title, now, AUTHORITY_LIFETIME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(intermediates_max));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_params(name: &str, now: SystemTime, lifetime: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (now - BACKDATING).into();
    params.not_after = (now + lifetime).into();
    // The default serial number is derived from the key, so a renewal would repeat it.
    params.serial_number = Some(Sha256::digest(format!("{name} {now:?}"))[..16].to_vec().into());
    params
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

    /// Returns the request for a key that the caller has.
    pub fn of_key(key_pem: &str) -> Result<Self, String> {
        let key = KeyPair::from_pem(key_pem).map_err(text)?;
        SubjectPublicKeyInfo::from_der(&key.subject_public_key_info()).map(Self).map_err(text)
    }

    /// Returns the hash of the public key.
    #[must_use]
    pub fn key(&self) -> String {
        digest(self.0.subject_public_key_info())
    }
}

/// An authority with its key.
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

    /// Returns a new certificate for a joined agent.
    pub fn issue(
        &self,
        grant: &Grant,
        request: &SigningRequest,
        now: SystemTime,
    ) -> Result<String, String> {
        self.certify(Subject::Agent(grant), request, now)
    }

    /// Returns a new certificate in PEM form, followed by the issuer's unless that is a root.
    pub fn certify(
        &self,
        subject: Subject<'_>,
        request: &SigningRequest,
        now: SystemTime,
    ) -> Result<String, String> {
        let (names, lifetime) = match subject {
            Subject::Agent(grant) | Subject::InitAgent(grant) => {
                (std::slice::from_ref(&grant.host), grant.lifetime)
            }
            Subject::Master(names, lifetime) | Subject::Other(names, lifetime) => (names, lifetime),
        };
        let mut params = common_params(names.first().ok_or("expected a host")?, now, lifetime);
        params.subject_alt_names = CertificateParams::new(names).map_err(text)?.subject_alt_names;
        let name = &mut params.distinguished_name;
        match subject {
            Subject::Agent(grant) | Subject::InitAgent(grant) => {
                let is_from_init = matches!(subject, Subject::InitAgent(_));
                let marker = if is_from_init { INIT_AGENT } else { JOINED_AGENT };
                name.push(DnType::OrganizationName, marker);
                name.push(DnType::OrganizationalUnitName, grant.token_id.as_str());
                // The attribute `userId` of RFC 4519.
                let user_id = DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 1]);
                name.push(user_id, grant.principal.as_str());
            }
            Subject::Master(..) => name.push(DnType::OrganizationName, MASTER),
            Subject::Other(..) => {}
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, request)
    }

    /// Returns the certificate of an intermediate authority.
    pub fn delegate(&self, key_pem: &str, title: &str, now: SystemTime) -> Result<String, String> {
        self.sign(authority_params(title, 0, now), &SigningRequest::of_key(key_pem)?)
    }

    fn sign(&self, mut params: CertificateParams, key: &SigningRequest) -> Result<String, String> {
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key.0, &self.signer).map_err(text)?;
        let is_root = parse(&self.chain[0]).is_some_and(|it| it.issuer() == it.subject());
        let chain = if is_root { String::new() } else { token::pem(&self.chain) };
        Ok(token::pem(&[self.with_issuer_name(certificate.der())?]) + &chain)
    }

    /// Returns the hash of its public key.
    #[must_use]
    pub fn key(&self) -> String {
        key_of(&self.chain[0])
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
        is_signed_by(&issued.leaf.der, &self.chain[0])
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
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::join::{Authorities, Holder};

    #[test]
    fn an_issuer_may_repeat_an_attribute_and_constrain_names() {
        let [root_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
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
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Issuer::parse(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
    }

    #[test]
    fn a_certificate_has_its_grant_whatever_the_request_asks_for() {
        let mut params = CertificateParams::new(["master.example".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "t");
        params.distinguished_name.push(DnType::OrganizationName, MASTER);
        let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        SigningRequest::verify(&pem, "other").unwrap_err();
        let request = SigningRequest::verify(&pem, "t").unwrap();

        let [token_id, principal, host] = ["t", "agent@t", "fd00::1"].map(str::to_owned);
        let grant = Grant { token_id, principal, host, lifetime: Duration::from_secs(60) };
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_000_000 + seconds);
        let issuer = new_issuer();
        let issued = Issued::from_pem(&issuer.issue(&grant, &request, at(0)).unwrap()).unwrap();
        assert_eq!(issued.grant, grant);
        assert!(issuer.has_signed(&issued) && !new_issuer().has_signed(&issued));
        let issued = issued.leaf;
        assert_eq!((issued.holder, &issued.key), (Holder::Agent, &request.key()));
        let named = ["fd00::1", "master.example"].map(|it| issued.names_host(it));
        assert_eq!(named, [true, false]);
        assert_eq!([19, 20].map(|it| issued.is_due(at(it))), [false, true]);
        assert_eq!(
            [0, 1].map(|it| issued.is_due(at(0) - BACKDATING - Duration::from_secs(it))),
            [false, true]
        );
        assert_eq!([29, 30].map(|it| issued.is_overdue(at(it))), [false, true]);
    }
}
