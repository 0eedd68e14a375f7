//! Translates rustls errors into messages that an operator can act on, and rate-limits their
//! logging.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// The setting that libmesos needs, because none of its default ciphers has ECDHE.
pub const LIBMESOS_CIPHERS: &str =
    "LIBPROCESS_SSL_CIPHERS=ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256";

/// Minimum time between warnings about one address.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of addresses tracked for rate limiting.
const ADDRESSES_MAX: usize = 1_024;

/// Describes the TLS error in an error's source chain, if there is one.
#[must_use]
pub fn reason(error: &(dyn Error + 'static)) -> Option<String> {
    find(error).as_ref().map(describe)
}

/// Returns whether a handshake failed because no trusted CA has signed the peer's certificate.
#[must_use]
pub fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    // The signature is wrong if another CA has the name of a trusted one.
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(find(error), Some(TlsError::InvalidCertificate(UnknownIssuer | BadSignature)))
}

fn find(error: &(dyn Error + 'static)) -> Option<TlsError> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<TlsError>() {
            return Some(error.clone());
        }
        // HTTP/2 keeps only the text of an I/O error.
        if let Some(alert) = alert_in(&error.to_string()) {
            return Some(TlsError::AlertReceived(alert));
        }
        // `io::Error::source` skips the wrapped error, so unwrap it explicitly.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match inner {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

fn alert_in(text: &str) -> Option<AlertDescription> {
    const CERTIFICATE_ALERTS: [AlertDescription; 6] = [
        AlertDescription::CertificateRequired,
        AlertDescription::CertificateExpired,
        AlertDescription::UnknownCA,
        AlertDescription::BadCertificate,
        AlertDescription::CertificateUnknown,
        AlertDescription::HandshakeFailure,
    ];
    let is_mentioned =
        |alert: &AlertDescription| text.contains(&TlsError::AlertReceived(*alert).to_string());
    CERTIFICATE_ALERTS.into_iter().find(is_mentioned)
}

pub(crate) fn describe(error: &TlsError) -> String {
    match error {
        TlsError::NoCertificatesPresented => "it presented no certificate".to_owned(),
        TlsError::InvalidCertificate(error) => {
            format!("its certificate {}", describe_certificate_error(error))
        }
        TlsError::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "the peer requires a client certificate".to_owned()
            }
            AlertDescription::CertificateExpired => {
                "the peer rejected our certificate as expired or not valid yet".to_owned()
            }
            AlertDescription::UnknownCA => {
                "the peer does not trust the CA of our certificate".to_owned()
            }
            AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
                "the peer rejected our certificate".to_owned()
            }
            other => format!("the peer rejected the handshake: {other:?}"),
        },
        TlsError::PeerIncompatible(detail) => format!(
            "it is incompatible ({detail:?}) and needs TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM; \
             for libmesos, set {LIBMESOS_CIPHERS}"
        ),
        TlsError::InvalidMessage(_) => "it does not speak TLS".to_owned(),
        other => other.to_string(),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet (is the clock right?)".to_owned()
        }
        CertificateError::UnknownIssuer => "was issued by an untrusted CA".to_owned(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            // rustls formats names as `DnsName("a.example")` or `IpAddress(10.0.0.1)`.
            let bare = |name: &String| {
                let name = name.split_once('(').map_or(name.as_str(), |(_, name)| name);
                name.trim_matches([')', '"']).to_owned()
            };
            let names: Vec<String> = presented.iter().map(bare).collect();
            format!("is for {}, not for {}", names.join(", "), expected.to_str())
        }
        // rustls has no variant for this error of its verifier.
        CertificateError::Other(other) if other.to_string() == "NameConstraintViolation" => {
            "is outside the name constraints of its CA".to_owned()
        }
        other => format!("is invalid: {other}"),
    }
}

/// Logs rejected handshakes, rate-limited per address because anyone can connect.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog(Mutex<BTreeMap<IpAddr, (Instant, String)>>);

impl RejectionLog {
    pub(crate) fn log_error(&self, peer: SocketAddr, error: &io::Error) {
        match reason(error) {
            Some(reason) if self.is_due(peer.ip(), &reason) => {
                tracing::warn!(%peer, reason, "TLS connection rejected");
            }
            reason => tracing::debug!(%peer, %error, reason, "TLS handshake failed"),
        }
    }

    /// Logs a connection that was rejected after its handshake.
    pub(crate) fn log_reason(&self, peer: SocketAddr, reason: &str) {
        if self.is_due(peer.ip(), reason) {
            tracing::warn!(%peer, reason, "TLS connection rejected");
        }
    }

    /// Returns the age and the reason of the last rejection that was logged for an address.
    pub(crate) fn last(&self, address: IpAddr) -> Option<(Duration, String)> {
        self.0.lock().get(&address).map(|(at, reason)| (at.elapsed(), reason.clone()))
    }

    fn is_due(&self, address: IpAddr, reason: &str) -> bool {
        let address = address.to_canonical();
        let (now, mut logged) = (Instant::now(), self.0.lock());
        if logged.len() >= ADDRESSES_MAX {
            logged.retain(|_, (logged_at, _)| now.duration_since(*logged_at) < LOG_INTERVAL);
        }
        let is_due = logged
            .get(&address)
            .is_none_or(|(logged_at, _)| now.duration_since(*logged_at) >= LOG_INTERVAL);
        // While the table is full, new addresses are not logged, so a flood cannot fill the log.
        if is_due && logged.len() < ADDRESSES_MAX {
            logged.insert(address, (now, reason.to_owned()));
            return true;
        }
        false
    }
}
