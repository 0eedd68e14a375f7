//! Flags for the agent's TLS certificates.

use std::path::PathBuf;

use clap::Args;
use tls::{ClientAuth, FileKind, Files, Tls};

use super::ConfigError;

/// TLS flags. The files are PEM and are reloaded when they change.
#[derive(Debug, Clone, Default, Args)]
pub struct TlsFlags {
    /// Certificate of this agent; enables HTTPS and is presented to the masters
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// Private key for --tls-cert
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<String>,
    /// Certificate authority for verifying the masters; enables TLS to them
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<String>,
}

/// The agent's certificate and trusted certificate authority.
#[derive(Debug, Clone)]
pub struct TlsIdentity {
    /// Used for connections to the masters, and for HTTPS if there is a certificate.
    pub tls: Tls,
    /// Whether there is a certificate for serving HTTPS.
    pub serves_https: bool,
}

impl TlsFlags {
    /// Loads the files. Returns `None` if no TLS flag is set.
    pub(super) fn identity(&self) -> Result<Option<TlsIdentity>, ConfigError> {
        let [cert, key, ca] = [&self.tls_cert, &self.tls_key, &self.tls_ca].map(|given| {
            let given = given.as_deref().filter(|path| !path.is_empty())?;
            Some(PathBuf::from(given.strip_prefix("file://").unwrap_or(given)))
        });
        let files = Files { cert, key, ca };
        if files == Files::default() {
            return Ok(None);
        }
        let serves_https = files.cert.is_some();
        let tls = Tls::load(files, ClientAuth::Optional).map_err(|error| {
            let flag = match error.kind {
                FileKind::Cert => "tls-cert",
                FileKind::Key => "tls-key",
                FileKind::Ca => "tls-ca",
            };
            ConfigError { flag, found: error.path.display().to_string(), expected: error.reason }
        })?;
        Ok(Some(TlsIdentity { tls, serves_https }))
    }
}
