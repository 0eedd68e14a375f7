//! The authorities as a client keeps them: through rotations, and in a trust store for Java.

use rustls::pki_types::CertificateDer;

use super::{Authorities, key_of};
use crate::configs::parse;

/// The start of the subject of each root that `init` or a rotation makes for the public port.
const GENERATED_SUBJECT: &str = "CN=Holdfast client CA";

// The tags of DER.
const INTEGER: u8 = 0x02;
const OCTETS: u8 = 0x04;
const OID: u8 = 0x06;
const BMP_STRING: u8 = 0x1e;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const EXPLICIT: u8 = 0xa0;

// The object identifiers of PKCS #12.
const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const CERTIFICATE_BAG: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x03";
const X509_CERTIFICATE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x16\x01";
const FRIENDLY_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x14";
/// 2.16.840.1.113894.746875.1.1. Java ignores a certificate without this attribute.
const TRUSTED_KEY_USAGE: &[u8] = b"\x60\x86\x48\x01\x86\xf9\x66\xad\xca\x7b\x01\x01";
const ANY_USAGE: &[u8] = b"\x55\x1d\x25\x00";

impl Authorities {
    /// Returns the roots that Holdfast has made, without those of the operator.
    #[must_use]
    pub fn generated(&self) -> Self {
        let is_generated = |der: &&CertificateDer<'static>| {
            parse(der).is_some_and(|it| it.subject().to_string().starts_with(GENERATED_SUBJECT))
        };
        Self(self.0.iter().filter(is_generated).cloned().collect())
    }

    /// Returns a client's authorities after a verified leader has named the `current` ones, and
    /// those that its last rotation replaces.
    ///
    /// Only generated roots are added, and every generated root that is not current is removed.
    /// So the next contact undoes whatever the holder of a stolen key has taught the client.
    #[must_use]
    pub fn following(self, current: &Self, retired: &Self) -> Self {
        // The client verifies something else, such as a proxy with its own certificate.
        if !self.overlaps(current) {
            return self;
        }
        let outdated = self.generated().with(retired).without(current);
        self.without(&outdated).with(&current.generated().without(retired))
    }

    /// Encodes a PKCS #12 trust store, which needs no password. Java's tools take only the first
    /// certificate of a PEM file.
    #[must_use]
    pub fn trust_store(&self) -> Vec<u8> {
        let bags: Vec<u8> = self.0.iter().flat_map(bag).collect();
        let data = |content: &[u8]| typed(DATA, EXPLICIT, &der(OCTETS, &der(SEQUENCE, content)));
        der(SEQUENCE, &[der(INTEGER, &[3]), data(&data(&bags))].concat())
    }
}

fn bag(certificate: &CertificateDer<'static>) -> Vec<u8> {
    let alias = format!("holdfast-{}", &key_of(certificate)[..16]);
    let alias: Vec<u8> = alias.encode_utf16().flat_map(u16::to_be_bytes).collect();
    // DER sorts a set by the encodings, so the shorter attribute comes first.
    let attributes = [
        typed(TRUSTED_KEY_USAGE, SET, &der(OID, ANY_USAGE)),
        typed(FRIENDLY_NAME, SET, &der(BMP_STRING, &alias)),
    ];
    let value = typed(X509_CERTIFICATE, EXPLICIT, &der(OCTETS, certificate));
    let parts = [der(OID, CERTIFICATE_BAG), der(EXPLICIT, &value), der(SET, &attributes.concat())];
    der(SEQUENCE, &parts.concat())
}

/// Encodes an object identifier with the value that it describes.
fn typed(identifier: &[u8], tag: u8, content: &[u8]) -> Vec<u8> {
    der(SEQUENCE, &[der(OID, identifier), der(tag, content)].concat())
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut length: Vec<u8> =
        content.len().to_be_bytes().into_iter().skip_while(|it| *it == 0).collect();
    if content.len() >= 0x80 || content.is_empty() {
        let count = u8::try_from(length.len()).expect("a length has at most 8 bytes");
        length.insert(0, if count == 0 { 0 } else { 0x80 | count });
    }
    [&[tag], &length[..], content].concat()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::SystemTime;

    use super::*;
    use crate::join::{generate_key, sign_root};

    /// Digits name generated roots, and letters those of the operator.
    #[test]
    fn a_client_takes_new_roots_and_drops_retired_ones() {
        let root = |name: char| {
            let kind = if name.is_ascii_digit() { "Holdfast client" } else { "Corporate" };
            let (key, title) = (generate_key().unwrap(), format!("{kind} CA {name}"));
            (
                name,
                Authorities::parse(&sign_root(&key, &title, SystemTime::now()).unwrap()).unwrap(),
            )
        };
        let roots: BTreeMap<_, _> = "0129ab".chars().map(root).collect();
        let of = |names: &str| {
            names.chars().fold(Authorities::default(), |all, name| all.with(&roots[&name]))
        };
        for (own, current, retired, expected) in [
            ("0", "01", "0", "01"),
            ("01", "1", "0", "1"),
            ("01", "12", "1", "12"),
            ("1", "01", "0", "1"),
            ("19", "1", "0", "1"),
            ("a0", "b01", "0", "a01"),
            ("a1", "1", "a", "1"),
            ("a", "01", "0", "a"),
            ("0", "", "", "0"),
        ] {
            let next = of(own).following(&of(current), &of(retired));
            assert_eq!(next.pin(), of(expected).pin(), "{own} with {current}");
        }
    }

    #[test]
    fn lengths_have_their_shortest_form() {
        for (length, head) in
            [(0, &[4, 0][..]), (127, &[4, 127]), (128, &[4, 0x81, 128]), (256, &[4, 0x82, 1, 0])]
        {
            assert_eq!(der(OCTETS, &vec![7; length]), [head, &vec![7; length]].concat());
        }
    }
}
