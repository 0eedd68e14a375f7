//! TLS flags for the public listener and for connections between masters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use edge::flag_value::path;
use tls::{ClientAuth, FileKind, Files, Tls};

use super::{Address, Config, ConfigError};
use crate::authorities::Manager;
use crate::authorities::store::{PEER_ISSUER, Store};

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
    /// Directory with the intermediate CAs that certify hosts [default: `issuer` beside --tls-cert]
    #[arg(long, value_name = "DIR", requires = "tls_ca")]
    pub issuer_dir: Option<String>,
    /// Names that clients use for all masters; a self-managed master adds them to its certificate
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = api_name)]
    pub api_name: Vec<String>,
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
    /// Whether that directory has an authority for the Raft port too, so that the masters can
    /// issue all certificates.
    pub is_self_managed: bool,
    /// Further names for the public certificate.
    pub api_names: Vec<String>,
    /// Whether the ZooKeeper listener uses the public identity.
    pub zk_uses_tls: bool,
    /// The identity for peers; `None` without TLS.
    pub peer: Option<Tls>,
    /// Whether peers have a different CA from agents and clients.
    pub has_separate_peer_ca: bool,
}

impl Config {
    /// Returns a manager of this master's certificates, if the cluster is self-managed.
    pub(crate) fn certificate_manager(&self) -> Option<Arc<Manager>> {
        let own = Some(&self.identities).filter(|it| it.is_self_managed)?;
        let host = |it: &Address| tls::canonical_host(it.host());
        let public = host(&self.advertise).into_iter().chain(own.api_names.clone());
        // Other masters dial the address in `--peers`, which need not be the one that it binds.
        let peer = [host(&self.peer_address()), self.peers.get(&self.id).and_then(host)];
        let hosts = [public.collect(), peer.into_iter().flatten().collect()];
        Manager::new(&own.issuer_dir, [own.public.clone()?, own.peer.clone()?], hosts)
    }
}

impl TlsFlags {
    /// Returns `--issuer-dir`, or its default.
    #[must_use]
    pub fn issuer_dir(&self) -> PathBuf {
        let beside = PathBuf::from(path(self.tls_cert.as_deref().unwrap_or_default()));
        self.issuer_dir
            .as_deref()
            .map_or_else(|| beside.with_file_name("issuer"), |it| path(it).into())
    }

    /// Returns the files of the public port, and of the Raft port.
    fn ports(&self) -> [Files; 2] {
        let public = files([&self.tls_cert, &self.tls_key, &self.tls_ca]);
        [public, files([&self.peer_tls_cert, &self.peer_tls_key, &self.peer_tls_ca])]
    }

    /// Returns the files of the authorities, if the cluster is self-managed.
    pub(crate) fn store(&self) -> Option<Store> {
        let dir = self.issuer_dir();
        Store::new(&dir, self.ports().each_ref()).filter(|_| dir.join(PEER_ISSUER).exists())
    }

    /// Loads the certificates and keys.
    pub(super) fn identities(&self) -> Result<Identities, ConfigError> {
        let ([public, peer], issuer_dir, store) = (self.ports(), self.issuer_dir(), self.store());
        if store.is_none() && public.cert.is_some() && !self.api_name.is_empty() {
            let (path, reason) = (self.api_name.join(","), "needs a self-managed cluster".into());
            return Err(ConfigError::File { flag: "api-name", path, reason });
        }
        let load = || {
            let flags = ["tls-cert", "tls-key", "tls-ca"];
            let peer_flags = ["peer-tls-cert", "peer-tls-key", "peer-tls-ca"];
            Ok(Identities {
                has_separate_peer_ca: peer.has_disjoint_cas(&public),
                public: identity(flags, public.clone(), ClientAuth::Optional)?,
                requires_agent_certs: self.tls_ca.is_some(),
                issuer_dir: issuer_dir.clone(),
                is_self_managed: store.is_some(),
                api_names: self.api_name.clone(),
                zk_uses_tls: self.zk_tls,
                peer: identity(peer_flags, peer.clone(), ClientAuth::Required)?,
            })
        };
        // A power failure during a rotation can leave a new key beside the old certificate.
        let repair = |store: &Store| {
            store.maintain(Some(&store.accept(None).ok()??), SystemTime::now()).ok()
        };
        load().or_else(|error| store.as_ref().and_then(repair).map_or(Err(error), |_| load()))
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

fn api_name(text: &str) -> Result<String, &'static str> {
    tls::canonical_host(text.trim()).ok_or("expected a host name or an IP address")
}

fn files(given: [&Option<String>; 3]) -> Files {
    let [cert, key, ca] = given.map(|given| given.as_deref().map(|it| PathBuf::from(path(it))));
    Files { cert, key, ca }
}

fn identity(
    flags: [&'static str; 3],
    Files { cert, key, ca }: Files,
    clients: ClientAuth,
) -> Result<Option<Tls>, ConfigError> {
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
