//! TLS flags for the public listener and for connections between masters.

use std::path::PathBuf;

use edge::flag_value::path;
use tls::{ClientAuth, FileKind, Files, Tls};

use super::ConfigError;

/// TLS flags. Files are in PEM format and are reloaded when they change.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TlsFlags {
    /// Certificate chain of the public listener; enables TLS for everything on --listen
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// Private key for --tls-cert
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<String>,
    /// CA for client certificates; agents must then present one, and other clients may
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<String>,
    /// Directory with the intermediate CA that certifies joining agents [default: `issuer` beside
    /// --tls-cert]
    #[arg(long, value_name = "DIR", requires = "tls_ca")]
    pub issuer_dir: Option<String>,
    /// Use TLS on --zk-listen too, with --tls-cert; few ZooKeeper clients support it
    #[arg(long, num_args = 0..=1, require_equals = true, requires_if("true", "tls_cert"))]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub zk_tls: bool,
    /// Certificate for connections between masters; enables mutual TLS, and every peer must present
    /// a certificate for a master's host
    #[arg(long, value_name = "FILE")]
    pub peer_tls_cert: Option<String>,
    /// Private key for --peer-tls-cert
    #[arg(long, value_name = "FILE")]
    pub peer_tls_key: Option<String>,
    /// CA for peer certificates [default: the file of --peer-tls-cert]
    #[arg(long, value_name = "FILE")]
    pub peer_tls_ca: Option<String>,
}

/// A master's TLS identities.
#[derive(Debug, Clone, Default)]
pub struct Identities {
    /// The identity for clients and agents; `None` without TLS.
    pub public: Option<Tls>,
    /// Whether agents must present a certificate.
    pub requires_agent_certs: bool,
    /// The directory of the intermediate CA, which need not exist.
    pub issuer_dir: PathBuf,
    /// Whether the ZooKeeper listener uses the public identity.
    pub zk_uses_tls: bool,
    /// The identity for peers; `None` without TLS.
    pub peer: Option<Tls>,
    /// Whether peers have a different CA from agents and clients.
    pub has_separate_peer_ca: bool,
}

impl TlsFlags {
    /// Loads the certificates and keys.
    pub(super) fn identities(&self) -> Result<Identities, ConfigError> {
        let public = ["tls-cert", "tls-key", "tls-ca"];
        let given = [&self.tls_cert, &self.tls_key, &self.tls_ca];
        let peer = ["peer-tls-cert", "peer-tls-key", "peer-tls-ca"];
        let peer_paths = [&self.peer_tls_cert, &self.peer_tls_key, &self.peer_tls_ca];
        let authority = |given: &Option<String>| Files {
            cert: None,
            key: None,
            ca: given.as_deref().map(|it| PathBuf::from(path(it))),
        };
        Ok(Identities {
            has_separate_peer_ca: authority(&self.peer_tls_ca)
                .has_disjoint_cas(&authority(&self.tls_ca)),
            public: identity(public, given, ClientAuth::Optional)?,
            requires_agent_certs: self.tls_ca.is_some(),
            issuer_dir: match &self.issuer_dir {
                Some(dir) => path(dir).into(),
                None => PathBuf::from(path(self.tls_cert.as_deref().unwrap_or_default()))
                    .with_file_name("issuer"),
            },
            zk_uses_tls: self.zk_tls,
            peer: identity(peer, peer_paths, ClientAuth::Required)?,
        })
    }

    /// Returns these flags under their Mesos names.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let values = [
            ("tls_cert", &self.tls_cert),
            ("tls_key", &self.tls_key),
            ("tls_ca", &self.tls_ca),
            ("issuer_dir", &self.issuer_dir),
            ("peer_tls_cert", &self.peer_tls_cert),
            ("peer_tls_key", &self.peer_tls_key),
            ("peer_tls_ca", &self.peer_tls_ca),
        ];
        values.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)))
    }
}

fn identity(
    flags: [&'static str; 3],
    given: [&Option<String>; 3],
    clients: ClientAuth,
) -> Result<Option<Tls>, ConfigError> {
    let [cert, key, ca] =
        given.map(|given| given.as_deref().map(|given| PathBuf::from(path(given))));
    let [cert_flag, key_flag, ca_flag] = flags;
    let fail = |flag, path: String, reason| Err(ConfigError::File { flag, path, reason });
    match (&cert, &ca) {
        (None, Some(ca)) => {
            let reason = format!("requires --{cert_flag} and --{key_flag}");
            return fail(ca_flag, ca.display().to_string(), reason);
        }
        (None, None) if key.is_none() => return Ok(None),
        (None | Some(_), None | Some(_)) => {}
    }
    match Tls::load(Files { cert, key, ca }, clients) {
        Ok(tls) => Ok(Some(tls)),
        Err(error) => {
            let flag = match error.kind {
                FileKind::Cert => cert_flag,
                FileKind::Key => key_flag,
                FileKind::Ca => ca_flag,
            };
            fail(flag, error.path.display().to_string(), error.reason)
        }
    }
}
