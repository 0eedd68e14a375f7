//! Certificates by flag: those of the public listener and those between masters. Must not know
//! who connects. Next: `dormant.rs`.

use std::path::PathBuf;

use edge::flag_value::path;
use tls::{Clients, Files, Part, Tls};

use super::ConfigError;

/// Flags about certificates. Files are PEM, and are read again when they change.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TlsFlags {
    /// Certificate of the public listener, with those between it and its authority: with it all
    /// of --listen speaks TLS
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<String>,
    /// Authority of clients' certificates: with it every agent must show one; others may
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<String>,
    /// Let --zk-listen speak TLS too, with the certificate of --tls-cert; few of its clients can
    #[arg(long, num_args = 0..=1, require_equals = true, requires_if("true", "tls_cert"))]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub zk_tls: bool,
    /// Certificate of this master among its peers: with it masters speak TLS to each other, and
    /// every peer must show a certificate for the host of a master
    #[arg(long, value_name = "FILE")]
    pub peer_tls_cert: Option<String>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE")]
    pub peer_tls_key: Option<String>,
    /// Authority of the peers' certificates [default: the file of --peer-tls-cert]
    #[arg(long, value_name = "FILE")]
    pub peer_tls_ca: Option<String>,
}

/// The identities of a master.
#[derive(Debug, Clone, Default)]
pub struct Identities {
    /// Towards everybody but its peers; none without TLS.
    pub public: Option<Tls>,
    /// Whether agents must show a certificate.
    pub certifies_agents: bool,
    /// Whether clients of `zk://` meet the public identity.
    pub covers_zk: bool,
    /// Towards its peers; none without TLS.
    pub peer: Option<Tls>,
    /// Whether the peers' authority is another one than that of agents and clients.
    pub has_peer_authority: bool,
}

impl TlsFlags {
    /// Reads the files.
    pub(super) fn identities(&self) -> Result<Identities, ConfigError> {
        let public = ["tls-cert", "tls-key", "tls-ca"];
        let given = [&self.tls_cert, &self.tls_key, &self.tls_ca];
        let peer = ["peer-tls-cert", "peer-tls-key", "peer-tls-ca"];
        let given_of_peers = [&self.peer_tls_cert, &self.peer_tls_key, &self.peer_tls_ca];
        let authority = |given: &Option<String>| Files {
            cert: None,
            key: None,
            ca: given.as_deref().map(|it| PathBuf::from(path(it))),
        };
        Ok(Identities {
            has_peer_authority: authority(&self.peer_tls_ca)
                .is_apart_from(&authority(&self.tls_ca)),
            public: identity(public, given, Clients::MayShow)?,
            certifies_agents: self.tls_ca.is_some(),
            covers_zk: self.zk_tls,
            peer: identity(peer, given_of_peers, Clients::MustShow)?,
        })
    }

    /// These flags in Mesos' spelling.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let values = [
            ("tls_cert", &self.tls_cert),
            ("tls_key", &self.tls_key),
            ("tls_ca", &self.tls_ca),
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
    clients: Clients,
) -> Result<Option<Tls>, ConfigError> {
    let [cert, key, ca] =
        given.map(|given| given.as_deref().map(|given| PathBuf::from(path(given))));
    let [cert_flag, key_flag, ca_flag] = flags;
    let fail = |flag, path: String, reason| Err(ConfigError::File { flag, path, reason });
    match (&cert, &ca) {
        (None, Some(ca)) => {
            let reason = format!("expected --{cert_flag} and --{key_flag} beside it");
            return fail(ca_flag, ca.display().to_string(), reason);
        }
        (None, None) if key.is_none() => return Ok(None),
        (None | Some(_), None | Some(_)) => {}
    }
    match Tls::load(Files { cert, key, ca }, clients) {
        Ok(tls) => Ok(Some(tls)),
        Err(error) => {
            let flag = match error.part {
                Part::Cert => cert_flag,
                Part::Key => key_flag,
                Part::Ca => ca_flag,
            };
            fail(flag, error.path.display().to_string(), error.reason)
        }
    }
}
