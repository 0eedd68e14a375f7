//! The connection flags of operator commands: masters, identity and TLS.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use tls::{ClientAuth, FileKind, Files, Tls};

use super::learned::Masters;
use super::{Client, Credential};
use crate::exit::Failure;

/// The connection flags.
#[derive(Debug, Args)]
#[command(next_display_order = 100)]
pub(crate) struct Target {
    /// Public addresses of the masters, separated by commas
    #[arg(long, global = true, value_name = "HOST:PORT,…", env = "HOLDFAST_MASTER")]
    #[arg(default_value = "127.0.0.1:5050", value_delimiter = ',')]
    master: Vec<String>,
    /// Use the connection flags saved under this name (see: holdfast context)
    #[arg(long, global = true, value_name = "NAME", env = "HOLDFAST_CONTEXT")]
    context: Option<String>,
    /// Principal to authenticate as; also recorded in new reservations and volumes
    #[arg(long, global = true, value_name = "NAME", env = "HOLDFAST_PRINCIPAL")]
    principal: Option<String>,
    /// Secret of the principal
    #[arg(long, global = true, value_name = "TEXT", env = "HOLDFAST_SECRET")]
    #[arg(hide_env_values = true, requires = "principal")]
    secret: Option<String>,
    /// JSON file with `principal` and `secret`, instead of --principal and --secret
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_CREDENTIAL")]
    credential: Option<PathBuf>,
    /// CA certificate for verifying the masters; enables TLS
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_CA")]
    tls_ca: Option<PathBuf>,
    /// Client certificate to present to the masters
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_CERT")]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_TLS_KEY")]
    tls_key: Option<PathBuf>,
    /// Credential file for the agents' ports [default: the same identity as for the masters]
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_AGENT_CREDENTIAL")]
    agent_credential: Option<String>,
    /// Connect to agents without TLS although the masters use it
    #[arg(long, global = true, env = "HOLDFAST_AGENT_PLAINTEXT")]
    agent_plaintext: bool,
    /// The context that `master` came from.
    #[arg(skip)]
    pub(crate) active_context: Option<String>,
}

impl Target {
    /// Returns a client and the caller's principal. `matches` gives the source of each flag.
    pub(crate) fn client(&self, matches: &ArgMatches) -> Result<(Client, Option<String>), Failure> {
        let credential = self.credential(matches)?;
        let known = credential.as_ref().map(|credential| credential.principal.clone());
        let principal = known.or_else(|| self.principal.clone());
        let masters = Masters::load(self.active_context.as_deref(), &self.master);
        let mut client = Client::new(masters.addresses(), credential, self.tls()?.as_ref())?;
        client.api.add_announced(masters.announced());
        (client.context, client.learned) = (self.active_context.clone(), masters);
        client.restore_addresses();
        let credential =
            self.agent_credential.as_deref().map(::agent::config::read_credential).transpose();
        client.agents.credential = credential.map_err(|error| Failure::Usage(error.to_string()))?;
        client.agents.is_plaintext = self.agent_plaintext;
        Ok((client, principal))
    }

    fn credential(&self, matches: &ArgMatches) -> Result<Option<Credential>, Failure> {
        // `--principal` on the command line overrides a credential file from the environment.
        let file = self.credential.as_ref().filter(|file| {
            let is_selected = is_on_command_line(matches, "credential")
                || !is_on_command_line(matches, "principal");
            is_selected && !file.as_os_str().is_empty()
        });
        match (file, &self.principal, &self.secret) {
            (Some(file), ..) => {
                let credential = ::agent::config::read_credential(&file.to_string_lossy());
                credential.map(Some).map_err(|error| Failure::Usage(error.to_string()))
            }
            (_, Some(principal), Some(secret)) => {
                Ok(Some(Credential { principal: principal.clone(), secret: secret.clone() }))
            }
            _ => Ok(None),
        }
    }

    /// Loads the TLS files, if any are given.
    fn tls(&self) -> Result<Option<Tls>, Failure> {
        let files = Files {
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            ca: self.tls_ca.clone(),
        };
        if files == Files::default() {
            return Ok(None);
        }
        let tls = Tls::load(files, ClientAuth::Optional);
        tls.map(Some).map_err(|error| {
            let flag = match error.kind {
                FileKind::Cert => "--tls-cert",
                FileKind::Key => "--tls-key",
                FileKind::Ca => "--tls-ca",
            };
            Failure::Usage(format!("{flag} {error}"))
        })
    }
}

/// Returns whether a flag was given on the command line.
pub(crate) fn is_on_command_line(matches: &ArgMatches, name: &str) -> bool {
    matches.value_source(&id(name)) == Some(ValueSource::CommandLine)
}

/// Returns the clap id of a flag.
pub(crate) fn id(name: &str) -> String {
    name.replace('-', "_")
}
