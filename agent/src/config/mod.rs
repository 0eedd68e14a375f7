//! Defines the flags of `holdfast agent` and validates them into a [`Config`].
//!
//! - `access.rs`: HTTP authentication and ACLs
//! - `token.rs`: the tokens that authenticate executors
//! - `tls.rs`: certificates
//! - `environment.rs`: the environment of tasks and executors
//! - `declaration.rs`: `--resources`, `--attributes` and `--hostname`
//! - `masters.rs`: `--master`
//! - `dns.rs`: the names of services
//! - `isolation.rs`: limits, mounts and containers
//! - `backups.rs`: backup directories and the limits of restic
//! - `volumes.rs`: hard limits on the sizes of volumes
//! - `fetcher.rs`, `images.rs`, `logs.rs`: downloads, images and log rotation
//!
//! This module reads the files that flags name but does not inspect the machine;
//! `startup/detect.rs` does. See `docs/reference/configuration.md`.

mod access;
pub mod backups;
mod declaration;
pub mod dns;
mod environment;
pub mod fetcher;
pub mod images;
pub mod isolation;
pub mod logs;
mod masters;
mod tls;
pub(crate) mod token;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use client::Credential;
use edge::input;
use edge::verbosity::Verbosity;
use thiserror::Error;

use agent_protocol::message::Domain;
use resources::cluster::attribute::Attribute;
use resources::format::parse;
use resources::resource::value::Ranges;
use resources::set::Resources;
use resources::types::id::ClusterId;
use resources::types::role::Role;

pub use edge::address::Address;

pub use self::access::{Access, AccessFlags};
pub use self::declaration::Literal;
pub use self::masters::ZkUrl;
pub use self::tls::{TlsFlags, TlsIdentity};
pub use self::volumes::{VolumeEnforcement, VolumeFlags};

/// Upper limit of `--executor-reregistration-timeout`, as in Mesos.
const REREGISTRATION_TIMEOUT_MAX: Duration = Duration::from_secs(15);
const DOMAIN_FORMAT: &str = r#"{"fault_domain":{"region":{"name":"…"},"zone":{"name":"…"}}}"#;

/// The agent's unparsed flags. [`Flags::into_config`] validates them.
#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// Public addresses of the masters, in any order: H:P1,H:P2,H:P3; or their --zk-listen
    /// addresses as zk://H:P,…/mesos
    #[arg(long, value_name = "H:P,…")]
    pub master: Option<String>,
    /// Move this work directory to the cluster with this id, keeping reservations and volumes
    #[arg(long, value_name = "CLUSTER_ID")]
    pub join_cluster: Option<String>,
    /// Take over the id, reservations and volumes of the stopped Mesos agent in --work-dir
    #[arg(long, num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub import_mesos: bool,
    /// Replace a corrupt or missing checkpoint from the masters' state, keeping all volumes
    #[arg(long, num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub rebuild_checkpoint: bool,
    /// Address of the agent's HTTP server
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5051")]
    pub listen: String,
    /// Address advertised to clients and masters; default: --listen
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Directory for the checkpoint, volumes and sandboxes
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<String>,
    /// Resources as text, JSON or file:///path; omitted cpus, mem, disk and ports are detected
    #[arg(long, value_name = "TEXT|JSON|file:///PATH")]
    pub resources: Option<String>,
    /// Ports to offer if --resources names none
    #[arg(long, value_name = "RANGES", default_value = "[31000-32000]")]
    pub default_ports: String,
    /// Attributes for placement constraints, as `name:value;…`
    #[arg(long, value_name = "TEXT")]
    pub attributes: Option<String>,
    /// Name shown to users and frameworks; default: host of --listen
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// Region and zone, as Mesos' `DomainInfo` or a file containing it
    #[arg(long, value_name = "JSON|FILE")]
    pub domain: Option<String>,
    /// Role for resources that do not specify one
    #[arg(long, value_name = "ROLE", default_value = "*")]
    pub default_role: String,
    /// JSON file with the `principal` and `secret` for authenticating to the masters
    #[arg(long, value_name = "FILE")]
    pub credential: Option<String>,
    /// Flags for the sizes of volumes
    #[command(flatten)]
    pub volumes: VolumeFlags,
    /// TLS flags
    #[command(flatten)]
    pub tls: TlsFlags,
    /// Authentication and authorization flags
    #[command(flatten)]
    pub access: AccessFlags,
    /// Isolation flags
    #[command(flatten)]
    pub isolation: isolation::IsolationFlags,
    /// DNS flags
    #[command(flatten)]
    pub dns: dns::DnsFlags,
    /// Backup flags
    #[command(flatten)]
    pub backups: backups::BackupFlags,
    /// Fetcher flags
    #[command(flatten)]
    pub fetcher: fetcher::FetcherFlags,
    /// Image flags
    #[command(flatten)]
    pub images: images::ImageFlags,
    /// Log rotation flags
    #[command(flatten)]
    pub logs: logs::LogFlags,
    /// File to which this process's log is redirected; served as /slave/log
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<String>,
    /// Flag changes allowed at a restart: equal (none) or additive (more resources or attributes)
    #[arg(long, value_name = "equal|additive", default_value = "equal")]
    pub reconfiguration_policy: String,
    /// Boot id of the host, used to detect reboots; default: the kernel's
    #[arg(long, value_name = "ID")]
    pub boot_id: Option<String>,
    /// Age at which finished sandboxes are removed
    #[arg(long, value_name = "DURATION", default_value = "1weeks")]
    pub gc_delay: String,
    /// Share of the work directory's disk to keep free by removing finished sandboxes early
    #[arg(long, value_name = "0..1", default_value = "0.1")]
    pub gc_disk_headroom: String,
    /// Number of finished sandboxes to keep for each framework or service
    #[arg(long, value_name = "N", default_value = "150")]
    pub gc_max_sandboxes: String,
    /// Time allowed for a new executor to register
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    pub executor_registration_timeout: String,
    /// Time allowed for an executor to reregister after an agent restart; at most 15secs
    #[arg(long, value_name = "DURATION", default_value = "2secs")]
    pub executor_reregistration_timeout: String,
    /// Time between asking an executor to shut down and killing it
    #[arg(long, value_name = "DURATION", default_value = "5secs")]
    pub executor_shutdown_grace_period: String,
    /// Environment for all tasks and executors, as a JSON object or a file containing one. Only
    /// PATH, the locale and TZ are inherited from the agent
    #[arg(long, value_name = "JSON|FILE")]
    pub executor_environment_variables: Option<String>,
    /// Whether to reconnect to the executors of the previous run, or kill them and exit
    #[arg(long, value_name = "reconnect|cleanup", default_value = "reconnect")]
    pub recover: String,
    /// Accepted for Mesos compatibility and ignored; a corrupt checkpoint is fatal without
    /// --rebuild-checkpoint
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_value = "true", default_missing_value = "true")]
    pub strict: String,
}

/// An invalid flag, environment value or file named by a flag. The process exits with status 2.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("--{flag}: {found}: expected {expected}")]
pub struct ConfigError {
    /// The flag without its dashes.
    pub flag: &'static str,
    /// The value that was found.
    pub found: String,
    /// A description of the valid values.
    pub expected: String,
}

/// The configuration changes allowed at a restart. See `docs/develop/agent-protocol.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReconfigurationPolicy {
    /// No change is allowed.
    Equal,
    /// Resources and attributes may grow.
    Additive,
}

/// Reads the file given by `--credential`.
///
/// # Errors
///
/// Fails if the file is unreadable or invalid. The error never contains the secret.
pub fn read_credential(path: &str) -> Result<Credential, ConfigError> {
    const EXPECTED_FORMAT: &str = "JSON with a non-empty 'principal' and a 'secret'";
    let path = path.strip_prefix("file://").unwrap_or(path);
    let text = read_file("credential", path)?;
    // The parser's own message could quote the secret.
    let credential: Credential = serde_json::from_str(&text).map_err(|error| {
        invalid_flag("credential", format!("{path}: line {}", error.line()), EXPECTED_FORMAT)
    })?;
    if credential.principal.is_empty() || credential.principal.contains(':') {
        return Err(invalid_flag("credential", format!("{path}: principal"), EXPECTED_FORMAT));
    }
    Ok(credential)
}

/// The agent's settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// The addresses from `--master`.
    pub masters: Vec<Address>,
    /// The URL from `--master`, if it has one in place of addresses.
    pub zk: Option<ZkUrl>,
    /// The cluster to move the work directory to, regardless of its current cluster.
    pub join_cluster: Option<ClusterId>,
    /// Whether to import the work directory from Mesos, unless that is done.
    pub imports_mesos: bool,
    /// Whether to rebuild the checkpoint, unless it is sound.
    pub rebuilds_checkpoint: bool,
    /// The listen address of the HTTP server.
    pub listen: Address,
    /// The address advertised to clients and masters.
    pub advertise: Address,
    /// The work directory.
    pub work_dir: PathBuf,
    /// The resources from `--resources`. Omitted ones are detected at startup.
    pub resources: Resources,
    /// All resource names in `--resources`, including those with an amount of zero.
    pub resource_names: BTreeSet<String>,
    /// The settings for backups.
    pub backups: backups::BackupConfig,
    /// The hard limit that new volumes get.
    pub volume_enforcement: VolumeEnforcement,
    /// The ports to offer if `resources` names none.
    pub default_ports: Ranges,
    /// Role of detected resources.
    pub default_role: Role,
    /// The attributes for placement constraints.
    pub attributes: Vec<Attribute>,
    /// Name shown to users.
    pub hostname: String,
    /// The fault domain.
    pub domain: Option<Domain>,
    /// Other readings of the resources, attributes and hostname, which a checkpoint may hold.
    pub literal: Literal,
    /// Likely mistakes in the flags, to be logged at startup.
    pub warnings: Vec<String>,
    /// The certificates, if TLS is enabled.
    pub identity: Option<TlsIdentity>,
    /// The credential sent to the masters, if any.
    pub credential: Option<Credential>,
    /// HTTP authentication and authorization.
    pub access: Access,
    /// Limits, mounts and containers.
    pub isolation: isolation::IsolationConfig,
    /// The DNS server.
    pub dns: dns::DnsConfig,
    /// Downloads and their cache.
    pub fetcher: fetcher::FetcherConfig,
    /// Registries and the image store.
    pub images: images::ImageConfig,
    /// Rotation of the output of tasks.
    pub logs: logs::LogConfig,
    /// The configuration changes allowed at a restart.
    pub reconfiguration_policy: ReconfigurationPolicy,
    /// Overrides the kernel's boot id, so that tests can simulate a reboot.
    pub boot_id: Option<String>,
    /// Executor timeouts and recovery mode.
    pub executors: ExecutorConfig,
    /// Variables that every task and executor starts with.
    pub executor_environment: BTreeMap<String, String>,
    /// Every flag with its value, for `/state`.
    pub flags: BTreeMap<String, String>,
    /// Flags that were given but are ignored.
    pub ignored_flags: Vec<&'static str>,
    /// The log file served as `/slave/log`.
    pub log_file: Option<PathBuf>,
    /// The log level, adjustable at run time.
    pub verbosity: Verbosity,
    /// The shared settings of this start, if the agent fetches them.
    pub start: Option<edge::settings::Start>,
}

/// Executor timeouts and recovery mode.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ExecutorConfig {
    /// Age at which finished sandboxes are removed.
    pub gc_delay: Duration,
    /// Share of the disk to keep free of finished sandboxes.
    pub gc_headroom: f64,
    /// Number of finished sandboxes to keep for each framework.
    pub gc_count_max: usize,
    /// Time for an executor to register.
    pub registration_timeout: Duration,
    /// Time for an executor to reregister after an agent restart.
    pub reregistration_timeout: Duration,
    /// Time between asking an executor to shut down and killing it.
    pub shutdown_grace: Duration,
    /// Whether to kill the executors of earlier runs and then exit.
    pub is_cleanup: bool,
}

impl Config {
    /// The unprotected features of the agent's port, each with its remedy.
    pub(crate) fn exposures(&self) -> Vec<&'static str> {
        let Access { required, executor_tokens, .. } = &self.access;
        let checks = [
            (
                required.readonly,
                "anybody can read state, sandboxes and volumes; set --authenticate-http-readonly",
            ),
            (
                required.readwrite,
                "anybody can read files through /api/v1; set --authenticate-http-readwrite",
            ),
            (
                executor_tokens.is_some(),
                "anybody can act as a custom executor; set --authenticate-http-executors",
            ),
            (
                self.identity.as_ref().is_some_and(|identity| identity.serves_https),
                "HTTP is not encrypted; set --tls-cert and --tls-key",
            ),
        ];
        checks.into_iter().filter(|(is_protected, _)| !is_protected).map(|(_, text)| text).collect()
    }
}

impl Flags {
    /// Parses the values and reads the files that they name.
    ///
    /// # Errors
    ///
    /// The error names the flag, the value found and the value expected.
    pub fn into_config(self) -> Result<Config, ConfigError> {
        let flags = self.flag_values();
        let ignored_flags = self.ignored_flags();
        let executors = self.executors()?;
        let work_dir = self.work_dir.filter(|dir| !dir.is_empty());
        let work_dir = work_dir.ok_or_else(|| missing_flag("work-dir", "a directory"))?;
        let listen: Address = address("listen", &self.listen)?;
        let advertise = match self.advertise.filter(|text| !text.is_empty()) {
            Some(text) => address("advertise", &text)?,
            None if matches!(listen.host.as_str(), "0.0.0.0" | "::") => {
                return Err(missing_flag("advertise", "HOST:PORT, as --listen is a wildcard"));
            }
            None => listen.clone(),
        };
        let default_role = Role::parse(self.default_role.clone())
            .map_err(|error| invalid_flag("default-role", error, "a role"))?;
        let mut reader = declaration::Reader::default();
        let (resources, resource_names) =
            reader.resources(self.resources.as_deref().unwrap_or_default(), &default_role)?;
        let attributes = reader.attributes(self.attributes.as_deref().unwrap_or_default())?;
        let hostname = reader.hostname(self.hostname.as_deref().unwrap_or_default())?;
        let domain = self.domain.filter(|text| !text.is_empty());
        let domain = domain.as_deref().map(input::json::domain).transpose();
        let domain = domain.map_err(|reason| invalid_flag("domain", reason, DOMAIN_FORMAT))?;
        let (masters, zk) = masters::parse(&self.master.unwrap_or_default())?;
        let join_cluster = self.join_cluster.filter(|id| !id.is_empty()).map(ClusterId::parse);
        let join_cluster = join_cluster
            .transpose()
            .map_err(|error| invalid_flag("join-cluster", error, "the id of a cluster"))?;
        let credential = self.credential.filter(|path| !path.is_empty());
        let isolation = self.isolation.config()?;
        let has_quotas = isolation.has(isolation::Isolator::DiskXfs);
        let variables = self.executor_environment_variables.as_deref();
        Ok(Config {
            masters,
            zk,
            domain,
            literal: reader.literal,
            join_cluster,
            imports_mesos: self.import_mesos,
            rebuilds_checkpoint: self.rebuild_checkpoint,
            hostname: hostname.unwrap_or_else(|| listen.host.clone()),
            listen,
            advertise,
            volume_enforcement: self.volumes.enforcement(has_quotas)?,
            isolation,
            dns: self.dns.config()?,
            backups: self.backups.config()?,
            fetcher: self.fetcher.config(work_dir.as_ref())?,
            images: self.images.config(work_dir.as_ref())?,
            logs: self.logs.config()?,
            work_dir: PathBuf::from(work_dir),
            resources,
            resource_names,
            default_role,
            default_ports: declaration::default_ports(&self.default_ports)?,
            attributes,
            identity: self.tls.identity()?,
            credential: credential.map(|path| read_credential(&path)).transpose()?,
            access: self.access.access(&mut reader.warnings)?,
            warnings: reader.warnings,
            reconfiguration_policy: policy(&self.reconfiguration_policy)?,
            boot_id: self.boot_id,
            executors,
            executor_environment: environment::task_environment(variables, std::env::vars_os())?,
            flags,
            ignored_flags,
            log_file: self.external_log_file.filter(|path| !path.is_empty()).map(PathBuf::from),
            verbosity: Verbosity::default(),
            start: None,
        })
    }

    /// Returns the masters and the certificates, if those flags are valid.
    pub(crate) fn connection(&self) -> Option<(Vec<Address>, TlsIdentity)> {
        Some((masters::parse(self.master.as_deref()?).ok()?.0, self.tls.identity().ok()??))
    }

    fn executors(&self) -> Result<ExecutorConfig, ConfigError> {
        let duration = |flag, text: &str| {
            parse::duration(text)
                .map_err(|error| invalid_flag(flag, error, "a duration such as 5secs or 1weeks"))
        };
        let (headroom, count) = (&self.gc_disk_headroom, &self.gc_max_sandboxes);
        let share = headroom.parse().ok().filter(|share: &f64| (0.0..=1.0).contains(share));
        let executors = ExecutorConfig {
            gc_headroom: share
                .ok_or_else(|| invalid_flag("gc-disk-headroom", headroom, "0 to 1"))?,
            gc_count_max: count
                .parse()
                .map_err(|_| invalid_flag("gc-max-sandboxes", count, "a whole number"))?,
            gc_delay: duration("gc-delay", &self.gc_delay)?,
            registration_timeout: duration(
                "executor-registration-timeout",
                &self.executor_registration_timeout,
            )?,
            reregistration_timeout: duration(
                "executor-reregistration-timeout",
                &self.executor_reregistration_timeout,
            )?,
            shutdown_grace: duration(
                "executor-shutdown-grace-period",
                &self.executor_shutdown_grace_period,
            )?,
            is_cleanup: self.recover == "cleanup",
        };
        if executors.reregistration_timeout > REREGISTRATION_TIMEOUT_MAX {
            let text = &self.executor_reregistration_timeout;
            return Err(invalid_flag("executor-reregistration-timeout", text, "at most 15secs"));
        }
        if !matches!(self.recover.as_str(), "reconnect" | "cleanup") {
            return Err(invalid_flag("recover", &self.recover, "reconnect or cleanup"));
        }
        if !matches!(self.strict.as_str(), "true" | "false") {
            return Err(invalid_flag("strict", &self.strict, "true or false"));
        }
        Ok(executors)
    }

    fn ignored_flags(&self) -> Vec<&'static str> {
        if self.strict == "true" { Vec::new() } else { vec!["strict"] }
    }

    fn flag_values(&self) -> BTreeMap<String, String> {
        let variables = self.executor_environment_variables.as_deref().map(environment::redacted);
        let master = self.master.as_deref().map(masters::without_credentials);
        let optional = [
            ("master", &master),
            ("domain", &self.domain),
            ("join_cluster", &self.join_cluster),
            ("advertise", &self.advertise),
            ("work_dir", &self.work_dir),
            ("resources", &self.resources),
            ("attributes", &self.attributes),
            ("hostname", &self.hostname),
            ("credential", &self.credential),
            ("tls_cert", &self.tls.tls_cert),
            ("tls_key", &self.tls.tls_key),
            ("tls_ca", &self.tls.tls_ca),
            ("boot_id", &self.boot_id),
            ("external_log_file", &self.external_log_file),
            ("executor_environment_variables", &variables),
        ];
        let always = [
            ("listen", &self.listen),
            ("default_ports", &self.default_ports),
            ("default_role", &self.default_role),
            ("reconfiguration_policy", &self.reconfiguration_policy),
            ("gc_delay", &self.gc_delay),
            ("gc_disk_headroom", &self.gc_disk_headroom),
            ("gc_max_sandboxes", &self.gc_max_sandboxes),
            ("executor_registration_timeout", &self.executor_registration_timeout),
            ("executor_reregistration_timeout", &self.executor_reregistration_timeout),
            ("executor_shutdown_grace_period", &self.executor_shutdown_grace_period),
            ("recover", &self.recover),
            ("strict", &self.strict),
        ];
        let given = optional.into_iter().filter_map(|(name, text)| Some((name, text.as_ref()?)));
        let texts = given.chain(always).map(|(name, text)| (name.to_owned(), text.clone()));
        let texts = texts
            .chain(self.volumes.values())
            .chain(self.backups.values())
            .chain(self.dns.values());
        let texts = texts.chain(self.fetcher.values()).chain(self.images.values());
        let texts = texts.chain(self.logs.values()).chain(self.isolation.values());
        let switches =
            [("import_mesos", self.import_mesos), ("rebuild_checkpoint", self.rebuild_checkpoint)];
        let texts = texts.chain(switches.map(|(name, it)| (name.to_owned(), it.to_string())));
        texts.chain(self.access.values()).collect()
    }
}

pub(crate) fn invalid_flag(
    flag: &'static str,
    found: impl fmt::Display,
    expected: &str,
) -> ConfigError {
    ConfigError { flag, found: found.to_string(), expected: expected.to_owned() }
}

fn missing_flag(flag: &'static str, expected: &str) -> ConfigError {
    invalid_flag(flag, "missing", expected)
}

fn address(flag: &'static str, text: &str) -> Result<Address, ConfigError> {
    Address::parse_lenient(text).ok_or_else(|| invalid_flag(flag, format!("'{text}'"), "HOST:PORT"))
}

fn policy(text: &str) -> Result<ReconfigurationPolicy, ConfigError> {
    match text {
        "equal" => Ok(ReconfigurationPolicy::Equal),
        "additive" => Ok(ReconfigurationPolicy::Additive),
        other => {
            Err(invalid_flag("reconfiguration-policy", format!("'{other}'"), "equal or additive"))
        }
    }
}

pub(crate) fn read_file(flag: &'static str, path: &str) -> Result<String, ConfigError> {
    input::read_file(path)
        .map_err(|error| invalid_flag(flag, format!("{path}: {error}"), "a readable file"))
}

#[cfg(test)]
pub(crate) mod tests;
