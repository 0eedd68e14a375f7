//! Parses `--join URL`, which names the cluster that a new master joins.

use std::fmt;
use std::str::FromStr;

use edge::address::{Address, InvalidAddress};
use thiserror::Error;

/// The addresses of masters in the cluster to join, with optional credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Join {
    /// Public addresses of masters of the cluster. One that answers is enough.
    pub addresses: Vec<Address>,
    /// Whether to use TLS, if the URL has a scheme. Otherwise this master's own setting applies.
    pub is_secure: Option<bool>,
    /// Principal and secret, if the cluster requires authentication.
    pub credential: Option<(String, String)>,
}

/// The reason why a string is not a valid [`Join`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidJoin {
    /// The address of a master does not parse.
    #[error("expected [http[s]://][principal:secret@]host:port, {0}")]
    Address(InvalidAddress),
    /// The part before the `@` is not `principal:secret`.
    #[error("expected principal:secret before the '@'")]
    Credential,
    /// A later address has a scheme or credentials of its own.
    #[error("expected the scheme and principal:secret only once, before the first address")]
    Repeated,
    /// The URL has an unsupported scheme or a path.
    #[error("expected http://host:port or https://host:port, without a path")]
    Url,
    /// The URL uses TLS, but this master has no TLS configuration.
    #[error("https:// requires --tls-cert and --tls-key")]
    NoIdentity,
}

impl Join {
    /// Returns each address as `host:port`.
    pub(crate) fn masters(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// Resolves the scheme: from the URL if it has one, otherwise from this master's listener.
    pub(super) fn resolved(self, has_identity: bool) -> Result<Self, InvalidJoin> {
        match self.is_secure.unwrap_or(has_identity) {
            true if !has_identity => Err(InvalidJoin::NoIdentity),
            is_secure => Ok(Self { is_secure: Some(is_secure), ..self }),
        }
    }
}

impl FromStr for Join {
    type Err = InvalidJoin;

    fn from_str(text: &str) -> Result<Self, InvalidJoin> {
        // A secret may contain ',' and '@', but not around an address.
        let ends_address = |part: &str| {
            part.split_once(',').is_some_and(|(head, _)| head.parse::<Address>().is_ok())
        };
        let inner = text.rsplit_once('@').map_or("", |(head, _)| head);
        if text.matches("://").count() > 1 || inner.split('@').skip(1).any(ends_address) {
            return Err(InvalidJoin::Repeated);
        }
        let (is_secure, rest) = match text.split_once("://") {
            None => (None, text),
            Some(("http", rest)) => (Some(false), rest),
            Some(("https", rest)) => (Some(true), rest),
            Some(_) => return Err(InvalidJoin::Url),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains('/') {
            return Err(InvalidJoin::Url);
        }
        let (credential, address) = match rest.rsplit_once('@') {
            None => (None, rest),
            Some((credential, address)) => {
                let (principal, secret) =
                    credential.split_once(':').ok_or(InvalidJoin::Credential)?;
                if principal.is_empty() {
                    return Err(InvalidJoin::Credential);
                }
                (Some((principal.to_owned(), secret.to_owned())), address)
            }
        };
        let addresses = address.split(',').map(|it| it.trim().parse());
        let addresses = addresses.collect::<Result<_, _>>().map_err(InvalidJoin::Address)?;
        Ok(Self { addresses, is_secure, credential })
    }
}

impl fmt::Display for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_secure == Some(true) { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.masters().join(","))
    }
}

/// Omits the secret, so that it cannot reach a log.
impl fmt::Debug for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(principal: &str, secret: &str) -> Option<(String, String)> {
        Some((principal.to_owned(), secret.to_owned()))
    }

    #[test]
    fn parses_address_and_credentials() {
        for (text, address, expected) in [
            ("http://10.0.0.1:5050", "10.0.0.1:5050", None),
            ("m1.example:5050/", "m1.example:5050", None),
            ("http://ops:s3:c@m1:5050", "m1:5050", credential("ops", "s3:c")),
            ("ops:a@b,c@m1:1, [::1]:2", "m1:1,[::1]:2", credential("ops", "a@b,c")),
        ] {
            let join: Join = text.parse().unwrap();
            assert_eq!(join.credential, expected);
            assert_eq!(format!("{join:?}"), format!("http://{address}"));
        }
    }

    #[test]
    fn schemes() {
        for (text, is_secure) in
            [("m1:5050", None), ("http://m1:5050", Some(false)), ("https://m1:5050", Some(true))]
        {
            assert_eq!(text.parse::<Join>().unwrap().is_secure, is_secure, "{text}");
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, expected) in [
            ("", InvalidJoin::Address(InvalidAddress::NoPort)),
            ("m1", InvalidJoin::Address(InvalidAddress::NoPort)),
            ("m1:1,", InvalidJoin::Address(InvalidAddress::NoPort)),
            ("http://m1:1,http://m2:1", InvalidJoin::Repeated),
            ("ops:x@m1:1,ops:x@m2:1", InvalidJoin::Repeated),
            ("ftp://m1:5050", InvalidJoin::Url),
            ("http://m1:5050/master", InvalidJoin::Url),
            ("ops@m1:5050", InvalidJoin::Credential),
            (":x@m1:5050", InvalidJoin::Credential),
        ] {
            assert_eq!(text.parse::<Join>(), Err(expected), "{text}");
        }
    }
}
