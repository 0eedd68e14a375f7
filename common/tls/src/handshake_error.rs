//! Why a handshake failed, in words that name what an operator can mend. The library's own texts
//! tell of alerts and contexts. Next: `stream.rs`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// An address that keeps failing is told once in this time.
const TELL_AGAIN: Duration = Duration::from_secs(60);
/// Addresses that are remembered for that.
const ADDRESSES_MAX: usize = 1_024;

/// What an error says about certificates or TLS, if it is about them.
#[must_use]
pub fn reason(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<TlsError>() {
            return Some(words(error));
        }
        // HTTP/2 keeps no more than the text of an I/O error.
        if let Some(alert) = alert_in(&error.to_string()) {
            return Some(words(&TlsError::AlertReceived(alert)));
        }
        // An I/O error names the source of what it holds, and not that itself.
        let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match held {
            Some(held) => Some(held),
            None => error.source(),
        };
    }
    None
}

fn alert_in(text: &str) -> Option<AlertDescription> {
    const ABOUT_CERTIFICATES: [AlertDescription; 6] = [
        AlertDescription::CertificateRequired,
        AlertDescription::CertificateExpired,
        AlertDescription::UnknownCA,
        AlertDescription::BadCertificate,
        AlertDescription::CertificateUnknown,
        AlertDescription::HandshakeFailure,
    ];
    let is_told =
        |alert: &AlertDescription| text.contains(&TlsError::AlertReceived(*alert).to_string());
    ABOUT_CERTIFICATES.into_iter().find(is_told)
}

fn words(error: &TlsError) -> String {
    match error {
        TlsError::NoCertificatesPresented => "it shows no certificate".to_owned(),
        TlsError::InvalidCertificate(error) => format!("its certificate {}", flaw(error)),
        TlsError::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "the other side wants a certificate of ours".to_owned()
            }
            AlertDescription::CertificateExpired => {
                "the other side finds our certificate expired".to_owned()
            }
            AlertDescription::UnknownCA => {
                "the other side does not know the authority of our certificate".to_owned()
            }
            AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
                "the other side does not accept our certificate".to_owned()
            }
            other => format!("the other side refuses: {other:?}"),
        },
        TlsError::InvalidMessage(_) => "it does not speak TLS".to_owned(),
        other => other.to_string(),
    }
}

fn flaw(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet (is the clock right?)".to_owned()
        }
        CertificateError::UnknownIssuer => "comes from an authority that is not ours".to_owned(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            // Each as the library prints it: `DnsName("a.example")`, `IpAddress(10.0.0.1)`.
            let bare = |name: &String| {
                let name = name.split_once('(').map_or(name.as_str(), |(_, name)| name);
                name.trim_matches([')', '"']).to_owned()
            };
            let names: Vec<String> = presented.iter().map(bare).collect();
            format!("is for {}, not for {}", names.join(", "), expected.to_str())
        }
        other => format!("is wrong: {other}"),
    }
}

/// Tells of refused handshakes, and of each address only now and then: anybody may knock.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<IpAddr, Instant>>);

impl Refusals {
    pub(crate) fn tell(&self, peer: SocketAddr, error: &io::Error) {
        match reason(error) {
            Some(reason) if self.is_due(peer.ip()) => {
                tracing::warn!(%peer, reason, "a connection was refused");
            }
            reason => tracing::debug!(%peer, %error, reason, "no handshake"),
        }
    }

    /// The same for a connection that is refused after its handshake.
    pub(crate) fn tell_why(&self, peer: SocketAddr, reason: &str) {
        if self.is_due(peer.ip()) {
            tracing::warn!(%peer, reason, "a connection was refused");
        }
    }

    fn is_due(&self, address: IpAddr) -> bool {
        let (now, mut told) = (Instant::now(), self.0.lock());
        if told.len() >= ADDRESSES_MAX {
            told.retain(|_, at| now.duration_since(*at) < TELL_AGAIN);
        }
        let is_due = told.get(&address).is_none_or(|at| now.duration_since(*at) >= TELL_AGAIN);
        // Whoever comes while the list is full is not told of: the log is no place for a flood.
        if is_due && told.len() < ADDRESSES_MAX {
            told.insert(address, now);
            return true;
        }
        false
    }
}
