//! Which cluster is asked, by whom, and how the answer is shown: the flags that all operator
//! commands have. Next: `context.rs` (clusters with a name), `client.rs`.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use tls::{Clients, Files, Part, Tls};

use super::{Client, Credential};
use crate::cli::output::Output;
use crate::exit::Failure;

/// The flags.
#[derive(Debug, Args)]
#[command(next_display_order = 100)]
pub(crate) struct Target {
    /// Public addresses of the masters, separated by commas
    #[arg(long, global = true, value_name = "H:P,…", env = "HOLDFAST_MASTER")]
    #[arg(default_value = "127.0.0.1:5050", value_delimiter = ',')]
    master: Vec<String>,
    /// Ask the cluster of this name, with the flags that are kept for it (see: holdfast context)
    #[arg(long, global = true, value_name = "NAME", env = "HOLDFAST_CONTEXT")]
    context: Option<String>,
    /// Who asks; also the principal of what is reserved and created
    #[arg(long, global = true, value_name = "NAME", env = "HOLDFAST_PRINCIPAL")]
    principal: Option<String>,
    /// Secret of the principal
    #[arg(long, global = true, value_name = "TEXT", env = "HOLDFAST_SECRET")]
    #[arg(hide_env_values = true, requires = "principal")]
    secret: Option<String>,
    /// File with both, instead: JSON with `principal` and `secret`, as agents have it
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_CREDENTIAL")]
    credential: Option<PathBuf>,
    /// Authority of the masters' certificates: they are spoken to by TLS
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_CA")]
    tls_ca: Option<PathBuf>,
    /// Certificate to show to the masters
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_CERT")]
    tls_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_KEY")]
    tls_key: Option<PathBuf>,
    /// Form of the answer
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

impl Target {
    /// A client of the masters, and the name in which it asks. `matches` tell where the flags
    /// are from.
    pub(crate) fn client(&self, matches: &ArgMatches) -> Result<(Client, Option<String>), Failure> {
        let credential = self.credential(matches)?;
        let known = credential.as_ref().map(|credential| credential.principal.clone());
        let principal = known.or_else(|| self.principal.clone());
        let client = Client::new(self.master.clone(), credential, self.tls()?.as_ref())?;
        Ok((client, principal))
    }

    fn credential(&self, matches: &ArgMatches) -> Result<Option<Credential>, Failure> {
        // A name that is typed goes before a file that the environment names.
        let file = self.credential.as_ref().filter(|file| {
            let is_meant = is_typed(matches, "credential") || !is_typed(matches, "principal");
            is_meant && !file.as_os_str().is_empty()
        });
        match (file, &self.principal, &self.secret) {
            (Some(file), ..) => {
                let credential = Credential::read(&file.to_string_lossy());
                credential.map(Some).map_err(|error| Failure::Usage(error.to_string()))
            }
            (_, Some(principal), Some(secret)) => {
                Ok(Some(Credential { principal: principal.clone(), secret: secret.clone() }))
            }
            _ => Ok(None),
        }
    }

    /// Certificates, if any are named.
    fn tls(&self) -> Result<Option<Tls>, Failure> {
        let files = Files {
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            ca: self.tls_ca.clone(),
        };
        if files == Files::default() {
            return Ok(None);
        }
        let tls = Tls::load(files, Clients::MayShow);
        tls.map(Some).map_err(|error| {
            let flag = match error.part {
                Part::Cert => "--tls-cert",
                Part::Key => "--tls-key",
                Part::Ca => "--tls-ca",
            };
            Failure::Usage(format!("{flag} {error}"))
        })
    }
}

/// Whether a flag stands on the command line.
pub(crate) fn is_typed(matches: &ArgMatches, name: &str) -> bool {
    matches.value_source(&id(name)) == Some(ValueSource::CommandLine)
}

/// What `clap` calls the flag.
pub(crate) fn id(name: &str) -> String {
    name.replace('-', "_")
}
