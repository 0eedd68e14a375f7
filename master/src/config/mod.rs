//! Validates the flags of `holdfast master` and builds its configuration. Each error is one line
//! with the flag, its value and what was expected. Validation reads the files that flags name, but
//! opens no socket or database. See docs/reference/configuration.md.
//!
//! - `flags.rs`: the main flags and their help texts
//! - `agent_gc.rs`, `agent_removal.rs`, `observability.rs`, `snapshots.rs`, `tls.rs`: flag groups
//! - `description.rs`: names and the fault domain
//! - `ignored.rs`: Mesos flags that have no effect
//! - `members.rs`, `offers.rs`: validation of membership and allocator flags
//! - `join.rs`: the value of `--join`
//! - `shared.rs`: the settings that all masters should share
//! - `exposure.rs`: warnings about unprotected listeners

mod agent_gc;
mod agent_removal;
mod description;
mod exposure;
mod flags;
mod ignored;
mod join;
mod members;
mod observability;
mod offers;
mod shared;
mod snapshots;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use edge::input;
use edge::verbosity::Verbosity;
use resources::cluster::weight::Weight;
use resources::types::id::MasterId;
use resources::types::role::{InvalidRole, Role};
use thiserror::Error;

use crate::auth::{Acls, AuthRequirements, Authenticator, Authorizer};
use crate::{allocator, leader};

pub use self::tls::{Identities, TlsFlags};
pub use description::Description;
pub use edge::address::{Address, InvalidAddress};
pub use flags::Flags;
pub use ignored::IgnoredFlags;
pub use join::{InvalidJoin, Join};
pub use shared::{FlagParser, InitFiles};

/// Offset of the default peer port from the public port.
const PEER_PORT_OFFSET: u16 = 1000;
/// Shortest heartbeat interval that a busy machine can sustain.
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// Longest useful election timeout, given that agents are pinged every few seconds.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Allowed range of the ping timeout, as in Mesos.
const PING_TIMEOUT: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(15 * 60);

/// Maximum number of characters quoted in an error, since a value may be a whole file.
const QUOTED_CHARACTERS_MAX: usize = 60;

/// Peer addresses by master.
type Peers = BTreeMap<MasterId, Address>;

/// The validated configuration of a master.
#[derive(Debug, Clone)]
pub struct Config {
    /// This master's id.
    pub id: MasterId,
    /// Listen address for HTTP and gRPC.
    pub listen: Address,
    /// Address advertised to clients and peers in place of [`Config::listen`].
    pub advertise: Address,
    /// The IP address of [`Config::advertise`], if known.
    pub ip: Option<IpAddr>,
    /// Names and the fault domain.
    pub description: Description,
    /// Listen address for Raft peers.
    pub peer_listen: Address,
    /// Listen address for `zk://…/mesos` leader detection, if enabled.
    pub zk_listen: Option<Address>,
    /// Peer addresses of the initial members, including this master. Empty with `--join`.
    pub peers: BTreeMap<MasterId, Address>,
    /// The existing cluster to join, if any.
    pub join: Option<Join>,
    /// The member whose place this master takes when it joins.
    pub replaces: Option<MasterId>,
    /// The path of `--config`, if any.
    pub config_file: Option<PathBuf>,
    /// The shared settings of this start.
    pub start: edge::settings::Start,
    /// Without it, the shared settings can be neither listed nor changed.
    pub flag_parser: Option<FlagParser>,
    /// Data directory.
    pub work_dir: PathBuf,
    /// TLS certificates and trusted authorities.
    pub identities: Identities,
    /// Credentials, and the endpoints that require them.
    pub authenticator: Authenticator,
    /// The access control lists.
    pub authorizer: Authorizer,
    /// The key file for secrets. A master runs without a usable one, and reports that.
    pub secrets_key: Option<PathBuf>,
    /// Size limit of the audit log, in bytes.
    pub audit_bytes: u64,
    /// The allowed roles, including `*`; `None` allows all.
    pub whitelist: Option<BTreeSet<Role>>,
    /// Initial role weights, used only if the cluster has none.
    pub weights: BTreeMap<Role, Weight>,
    /// Whether a follower forwards operator calls instead of redirecting them.
    pub forwards_to_leader: bool,
    /// Whether the leader raises the feature level without an operator.
    pub finishes_upgrades: bool,
    /// Whether frameworks may run as root.
    pub allows_root: bool,
    /// Whether a v0 driver may advertise another address than the one it connects from.
    pub allows_driver_address_mismatch: bool,
    /// Time between heartbeats of the leader.
    pub heartbeat: Duration,
    /// Shortest election timeout; the longest is twice it.
    pub election_timeout: Duration,
    /// Time between pings of an agent.
    pub agent_ping_timeout: Duration,
    /// Pings that an agent may miss.
    pub agent_pings_missed_max: u32,
    /// Allocator settings.
    pub allocator: allocator::Settings,
    /// Age at which an unused offer is rescinded; `None` disables the timeout.
    pub offer_timeout: Option<Duration>,
    /// Minimum time for agents and frameworks to reconnect to a new leader.
    pub agent_reregister_timeout: Duration,
    /// Limits on marking agents unreachable.
    pub removal: leader::RemovalPolicy,
    /// Garbage collection of absent agents.
    pub agent_gc: leader::AgentGcPolicy,
    /// Scheduled backups of the state.
    pub snapshots: snapshots::SnapshotFlags,
    /// Maximum number of event stream subscribers.
    pub subscribers_max: usize,
    /// The log file served as `/master/log`.
    pub log_file: Option<PathBuf>,
    /// The log verbosity.
    pub verbosity: Verbosity,
    /// Every flag with its value in Mesos' spelling, for `/flags` and `/state`.
    pub flags: BTreeMap<String, String>,
    /// Flags that were set but have no effect.
    pub ignored: Vec<&'static str>,
    /// Mistakes in the configuration that do not prevent the start.
    pub warnings: Vec<String>,
}

/// An invalid flag or combination of flags. The exit status is 2.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// An address does not parse.
    #[error("--{flag} '{value}': {reason}")]
    Address {
        /// The flag.
        flag: &'static str,
        /// Its value.
        value: String,
        /// The parse error.
        reason: InvalidAddress,
    },
    /// The address to advertise is a wildcard.
    #[error("--advertise: expected an address that clients can reach, because --{flag} is {value}")]
    Wildcard {
        /// The flag with the wildcard.
        flag: &'static str,
        /// Its value.
        value: Address,
    },
    /// The default port of `--peer-listen` would exceed 65535.
    #[error("--peer-listen: expected host:port, because port {listen_port} + 1000 exceeds 65535")]
    PeerPort {
        /// The port of `--listen`.
        listen_port: u16,
    },
    /// Neither `--peers` nor `--join` is set.
    #[error(
        "--peers: expected 1=host:port,…; a single entry makes a one-master cluster; or --join"
    )]
    NoPeers,
    /// Both `--peers` and `--join` are set.
    #[error("--join: expected without --peers, which names the initial members of a new cluster")]
    PeersAndJoin,
    /// `--join` does not parse.
    #[error("--join: {0}")]
    Join(InvalidJoin),
    /// One entry of `--peers` does not parse.
    #[error("--peers '{entry}': expected id=host:port, {reason}")]
    Peer {
        /// The entry.
        entry: String,
        /// The parse error.
        reason: String,
    },
    /// This master's id is not among the peers.
    #[error("--peers: expected an entry for --id {id}, found {found}")]
    OwnId {
        /// This master's id.
        id: MasterId,
        /// The ids listed in `--peers`.
        found: String,
    },
    /// A duration is out of range or conflicts with another.
    #[error("--{flag} {value:?}: expected {expected}")]
    Duration {
        /// The flag.
        flag: &'static str,
        /// Its value.
        value: Duration,
        /// The allowed range.
        expected: String,
    },
    /// A file named by a flag cannot be read or has the wrong content.
    #[error("--{flag} '{path}': {reason}")]
    File {
        /// The flag.
        flag: &'static str,
        /// The path as given.
        path: String,
        /// The read or parse error.
        reason: String,
    },
    /// An entry of `--roles` is not a valid role.
    #[error("--roles '{entry}': expected a role, {reason}")]
    Role {
        /// The entry.
        entry: String,
        /// The parse error.
        reason: InvalidRole,
    },
    /// Any other invalid value.
    #[error("--{flag} '{value}': {reason}")]
    Value {
        /// The flag.
        flag: &'static str,
        /// Its value.
        value: String,
        /// The parse error.
        reason: String,
    },
    /// Authentication is required, but no credentials are configured.
    #[error("--{flag}: requires --credentials")]
    NoCredentials {
        /// The flag that requires authentication.
        flag: &'static str,
    },
}

impl Config {
    /// Returns the address at which peers reach this master. If `--peer-listen` is a wildcard, uses
    /// the host of `--advertise`.
    #[must_use]
    pub fn peer_address(&self) -> Address {
        if self.peer_listen.is_wildcard() {
            self.advertise.with_port(self.peer_listen.port())
        } else {
            self.peer_listen.clone()
        }
    }
}

impl Flags {
    /// Validates the flags and reads the files that they name.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn into_config(self) -> Result<Config, ConfigError> {
        let [listen, advertise, peer_listen] = self.addresses()?;
        let id = MasterId(self.id);
        let (peers, join) = self.members(id)?;
        let identities = self.tls.identities()?;
        let join = join.map(|join| join.resolved(identities.public.is_some()));
        let join = join.transpose().map_err(ConfigError::Join)?;
        self.check_durations()?;
        let whitelist = self.roles.as_deref().map(whitelist).transpose()?;
        let entries = self.dormant.entries();
        let ignored = entries.iter().filter(|entry| entry.given.is_some()).map(|e| e.name);
        let description = self.description.validate(&advertise)?;
        let zk_listen = self.zk_listen.as_deref().map(|text| address("zk-listen", text));
        let mut warnings = Vec::new();
        let authenticator = self.authenticator(&mut warnings)?;
        Ok(Config {
            id,
            flags: self.values(&listen, &advertise, &peer_listen, join.as_ref()),
            ignored: ignored.collect(),
            listen,
            ip: advertise.ipv4().map(IpAddr::V4),
            advertise,
            peer_listen,
            zk_listen: zk_listen.transpose()?,
            peers,
            join,
            replaces: self.replaces.map(MasterId),
            identities,
            authorizer: self.authorizer(&mut warnings)?.with_principals(authenticator.principals()),
            authenticator,
            warnings,
            secrets_key: self.secrets_key.as_deref().map(|it| edge::flag_value::path(it).into()),
            audit_bytes: u64::from(self.audit_trail_mb) << 20,
            weights: self.role_weights(whitelist.as_ref())?,
            whitelist,
            forwards_to_leader: self.forward_to_leader,
            finishes_upgrades: self.auto_finish_upgrades,
            allows_root: self.root_submissions,
            allows_driver_address_mismatch: self.allow_driver_address_mismatch,
            allocator: self.allocator(description.domain.as_ref())?,
            description,
            offer_timeout: self.offer_timeout,
            agent_reregister_timeout: self.agent_reregister_timeout,
            removal: self.removal.removal(),
            agent_gc: self.forgetting.policy(),
            snapshots: self.snapshots.clone(),
            subscribers_max: self.watching.max_operator_event_stream_subscribers,
            log_file: self.watching.external_log_file,
            verbosity: Verbosity::default(),
            config_file: None,
            start: Default::default(),
            flag_parser: None,
            work_dir: self.work_dir,
            heartbeat: self.heartbeat_interval,
            election_timeout: self.election_timeout,
            agent_ping_timeout: self.agent_ping_timeout,
            agent_pings_missed_max: self.max_agent_ping_timeouts,
        })
    }

    fn check_durations(&self) -> Result<(), ConfigError> {
        let fail = |flag, value, expected| Err(ConfigError::Duration { flag, value, expected });
        if self.heartbeat_interval < HEARTBEAT_MIN {
            let expected = format!("at least {HEARTBEAT_MIN:?}");
            return fail("heartbeat-interval", self.heartbeat_interval, expected);
        }
        // One lost heartbeat must not start an election.
        if self.election_timeout < self.heartbeat_interval * 2 {
            let expected =
                format!("at least twice --heartbeat-interval ({:?})", self.heartbeat_interval);
            return fail("election-timeout", self.election_timeout, expected);
        }
        if self.election_timeout > ELECTION_TIMEOUT_MAX {
            let expected = format!("at most {ELECTION_TIMEOUT_MAX:?}");
            return fail("election-timeout", self.election_timeout, expected);
        }
        if self.allocation_interval.is_zero() {
            return fail("allocation-interval", self.allocation_interval, "more than 0".to_owned());
        }
        if !PING_TIMEOUT.contains(&self.agent_ping_timeout) {
            let expected = "from 1secs to 15mins".to_owned();
            return fail("agent-ping-timeout", self.agent_ping_timeout, expected);
        }
        Ok(())
    }

    fn authenticator(&self, warnings: &mut Vec<String>) -> Result<Authenticator, ConfigError> {
        let all = self.authenticate_http;
        let required = AuthRequirements {
            readonly: all || self.authenticate_http_readonly,
            readwrite: all || self.authenticate_http_readwrite,
            frameworks: all || self.authenticate_http_frameworks || self.authenticate_frameworks,
            agents: self.authenticate_agents,
        };
        let credentials = match &self.credentials {
            Some(given) => {
                let file = |reason: String| ConfigError::File {
                    flag: "credentials",
                    path: given.clone(),
                    reason,
                };
                let text = input::read_file(edge::flag_value::path(given))
                    .map_err(|error| file(error.to_string()))?;
                Some(input::json::credentials(&text, warnings).map_err(file)?)
            }
            None => None,
        };
        if credentials.is_none()
            && let Some(flag) = required.first_flag(all)
        {
            return Err(ConfigError::NoCredentials { flag });
        }
        Ok(Authenticator::new(credentials.unwrap_or_default(), required))
    }

    fn authorizer(&self, warnings: &mut Vec<String>) -> Result<Authorizer, ConfigError> {
        let Some(given) = &self.acls else { return Ok(Authorizer::default()) };
        let fail = |reason: String| ConfigError::File {
            flag: "acls",
            path: given.chars().take(QUOTED_CHARACTERS_MAX).collect(),
            reason,
        };
        let text = edge::flag_value::content(given).map_err(|error| fail(error.to_string()))?;
        let text = input::json::configured_acls(&text, warnings).map_err(fail)?;
        Acls::parse(&text).map(Authorizer::new).map_err(|error| fail(error.to_string()))
    }

    fn values(
        &self,
        listen: &Address,
        advertise: &Address,
        peer_listen: &Address,
        join: Option<&Join>,
    ) -> BTreeMap<String, String> {
        let all = self.authenticate_http;
        let ignored = self.dormant.entries();
        let mut values: BTreeMap<String, String> = ignored
            .iter()
            .filter_map(|entry| Some((entry.name.to_owned(), entry.given.or(entry.default)?)))
            .map(|(name, value)| (name, value.to_owned()))
            .collect();
        let given = self.tls.values().map(|(name, value)| (name.to_owned(), value.clone()));
        values.extend(given);
        let switch = |on: bool| on.to_string();
        let mut put = |name: &str, value: String| {
            values.insert(name.to_owned(), value);
        };
        put("id", self.id.to_string());
        put("listen", listen.to_string());
        put("advertise", advertise.to_string());
        put("peer_listen", peer_listen.to_string());
        put("work_dir", self.work_dir.display().to_string());
        put("authenticate_http_readonly", switch(all || self.authenticate_http_readonly));
        put("authenticate_http_readwrite", switch(all || self.authenticate_http_readwrite));
        let frameworks = self.authenticate_http_frameworks || self.authenticate_frameworks;
        put("authenticate_http_frameworks", switch(all || frameworks));
        put("authenticate_frameworks", switch(self.authenticate_frameworks));
        put("authenticate_agents", switch(self.authenticate_agents));
        put("allow_driver_address_mismatch", switch(self.allow_driver_address_mismatch));
        put("zk_tls", switch(self.tls.zk_tls));
        put("audit_trail_mb", self.audit_trail_mb.to_string());
        put("forward_to_leader", switch(self.forward_to_leader));
        put("auto_finish_upgrades", switch(self.auto_finish_upgrades));
        put("web_ui", switch(self.web_ui));
        put("root_submissions", switch(self.root_submissions));
        put("heartbeat_interval", flags::duration_text(self.heartbeat_interval));
        put("election_timeout", flags::duration_text(self.election_timeout));
        put("agent_ping_timeout", flags::duration_text(self.agent_ping_timeout));
        put("max_agent_ping_timeouts", self.max_agent_ping_timeouts.to_string());
        for (name, value) in self.offer_values() {
            put(&name, value);
        }
        if let Some(join) = join {
            // The `Display` form omits the secret.
            put("join", join.to_string());
        }
        for (name, value) in self.forgetting.values().into_iter().chain(self.snapshots.values()) {
            put(name, value);
        }
        for (name, value) in self.removal.values() {
            put(name, value);
        }
        for (name, value) in self.watching.values().chain(self.description.values()) {
            put(name, value);
        }
        for (name, value) in [
            ("peers", &self.peers),
            ("credentials", &self.credentials),
            ("acls", &self.acls),
            ("secrets_key", &self.secrets_key),
            ("roles", &self.roles),
            ("zk_listen", &self.zk_listen),
        ] {
            if let Some(value) = value {
                put(name, value.clone());
            }
        }
        values
    }
}

fn address(flag: &'static str, value: &str) -> Result<Address, ConfigError> {
    value.parse().map_err(|reason| ConfigError::Address { flag, value: value.to_owned(), reason })
}

/// Parses `--roles`. As in Mesos, `*` is always allowed.
fn whitelist(text: &str) -> Result<BTreeSet<Role>, ConfigError> {
    let mut roles = BTreeSet::from([Role::star()]);
    for entry in input::list(text) {
        let role = Role::parse(entry)
            .map_err(|reason| ConfigError::Role { entry: entry.to_owned(), reason })?;
        roles.insert(role);
    }
    Ok(roles)
}
