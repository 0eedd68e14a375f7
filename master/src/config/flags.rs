//! The flags of `holdfast master` and their help texts. `mod.rs` validates them together.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::IgnoredFlags;
use super::agent_gc::AgentGcFlags;
use super::agent_removal::RemovalFlags;
use super::description::DescriptionFlags;
use super::observability::ObservabilityFlags;
use super::snapshots::SnapshotFlags;
use super::tls::TlsFlags;

/// The default of `--listen`.
const LISTEN_DEFAULT: &str = "127.0.0.1:5050";

/// Flags of `holdfast master`. Booleans take no value or `=true|false`; durations are a number
/// with a unit, such as `300ms`, `15secs` or `10mins`.
#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// This master's id; never reuse one within a cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub id: u64,
    /// Public listen address for the HTTP APIs and for agents (gRPC)
    #[arg(long, value_name = "HOST:PORT", default_value = LISTEN_DEFAULT)]
    pub listen: String,
    /// Address advertised to clients and peers [default: --listen]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Listen address for Raft traffic between masters [default: the port of --listen + 1000]
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_listen: Option<String>,
    /// Serve leader detection for clients that use zk://HOST:PORT/mesos [default: off]
    #[arg(long, value_name = "HOST:PORT")]
    pub zk_listen: Option<String>,
    /// Peer addresses of the initial members; one entry makes a one-master cluster
    #[arg(long, value_name = "1=HOST:PORT,…")]
    pub peers: Option<String>,
    /// Join the cluster of these masters as a learner, instead of using --peers
    #[arg(long, value_name = "[PRINCIPAL:SECRET@]HOST:PORT,…")]
    pub join: Option<String>,
    /// After --join, become a voter in place of the master with this id
    #[arg(long, value_name = "ID", requires = "join")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub replaces: Option<u64>,
    /// Data directory
    #[arg(long, value_name = "DIR")]
    pub work_dir: PathBuf,
    /// Credentials in Mesos' JSON form, as `path` or `file://path`
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<String>,
    /// Require authentication on all HTTP endpoints except /health, /ready, /version and /redirect
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_http: bool,
    /// Require authentication on read-only HTTP endpoints
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_http_readonly: bool,
    /// Require authentication on mutating HTTP endpoints and on /api/v1
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_http_readwrite: bool,
    /// Require frameworks to authenticate; --authenticate-http implies it
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_http_frameworks: bool,
    /// The same as --authenticate-http-frameworks; both cover v0 drivers and the v1 API
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_frameworks: bool,
    /// Connect back to any address that a v0 scheduler driver advertises, as is needed behind NAT
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub allow_driver_address_mismatch: bool,
    /// Require agents to authenticate
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub authenticate_agents: bool,
    /// Mesos access control lists: inline JSON, or a file as `path` or `file://path`
    #[arg(long, value_name = "JSON|FILE")]
    pub acls: Option<String>,
    /// File with the keys for secrets, the same on all masters: 64 hexadecimal digits per line, of
    /// which the first line encrypts. Changes need no restart
    #[arg(long, value_name = "FILE")]
    pub secrets_key: Option<String>,
    /// Size limit of this master's audit log in megabytes; 0 disables it, and this master then
    /// reports no denied requests to the other masters' audit logs
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub audit_trail_mb: u32,
    /// Roles allowed for frameworks, quota and weights, in addition to `*` [default: any role]
    #[arg(long, value_name = "ROLE,…")]
    pub roles: Option<String>,
    /// Whether frameworks may run tasks as root
    #[arg(long, num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(default_value = "true", default_missing_value = "true")]
    pub root_submissions: bool,
    /// Whether to serve the web UI at /ui/
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub web_ui: bool,
    /// As a follower, forward operator calls to the leader instead of redirecting them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub forward_to_leader: bool,
    /// Finish an upgrade as soon as all masters run the new release, without `holdfast upgrade
    /// finish`. No master can go back after that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub auto_finish_upgrades: bool,
    /// Time between heartbeats of the leader
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = duration)]
    pub heartbeat_interval: Duration,
    /// Minimum time without a leader before a master starts an election
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = duration)]
    pub election_timeout: Duration,
    /// Time between pings of an agent
    #[arg(long, value_name = "DURATION", default_value = "15secs", value_parser = duration)]
    pub agent_ping_timeout: Duration,
    /// Number of missed pings after which an agent is marked unreachable
    #[arg(long, value_name = "N", default_value = "5")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub max_agent_ping_timeouts: u32,
    /// Time between allocation cycles
    #[arg(long, value_name = "DURATION", default_value = "1secs", value_parser = duration)]
    pub allocation_interval: Duration,
    /// Time after which an unused offer is rescinded [default: never]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub offer_timeout: Option<Duration>,
    /// Minimum size of an offer, as alternatives separated by `|`; empty for no minimum
    #[arg(long, value_name = "NAME:AMOUNT;…|…", default_value = "cpus:0.01|mem:32")]
    pub min_allocatable_resources: String,
    /// Whether only frameworks with GPU_RESOURCES are offered agents with GPUs
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set)]
    pub filter_gpu_resources: bool,
    /// File with the hostnames of the agents to offer, one per line; `*` for all
    #[arg(long, value_name = "FILE")]
    pub whitelist: Option<String>,
    /// Time for agents to re-register after a leader change; frameworks get at least this long
    #[arg(long, value_name = "DURATION", default_value = "10mins", value_parser = duration)]
    pub agent_reregister_timeout: Duration,
    /// With quota, the maximum time that a new leader waits for agents before it allocates
    #[arg(long, value_name = "DURATION", default_value = "10mins", value_parser = duration)]
    pub allocator_recovery_timeout: Duration,
    /// With quota, the fraction of known agents that a new leader waits for before it allocates
    #[arg(long, value_name = "0…1", default_value = "0.8", value_parser = share)]
    pub allocator_agent_recovery_factor: f64,
    /// Initial role weights, used only if the cluster has none (deprecated in Mesos)
    #[arg(long, value_name = "ROLE=WEIGHT,…")]
    pub weights: Option<String>,
    /// Resources that do not count towards fair shares
    #[arg(long, value_name = "NAME,…")]
    pub fair_sharing_excluded_resource_names: Option<String>,
    /// Names and the fault domain
    #[command(flatten)]
    pub description: DescriptionFlags,
    /// Limits on marking agents unreachable
    #[command(flatten)]
    pub removal: RemovalFlags,
    /// Garbage collection of absent agents
    #[command(flatten)]
    pub forgetting: AgentGcFlags,
    /// Scheduled backups of the state
    #[command(flatten)]
    pub snapshots: SnapshotFlags,
    /// Event stream and log file
    #[command(flatten)]
    pub watching: ObservabilityFlags,
    /// Certificates
    #[command(flatten)]
    pub tls: TlsFlags,
    /// Flags that are accepted for Mesos and ignored
    #[command(flatten)]
    pub dormant: IgnoredFlags,
}

/// Parses a duration flag.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    resources::format::parse::duration(text).map_err(|error| error.to_string())
}

/// Parses a fraction from 0 to 1.
fn share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        Ok(_) | Err(_) => Err("expected a number from 0 to 1".to_owned()),
    }
}

/// Formats a duration as Mesos does, in the largest unit that gives a whole number.
pub(super) fn duration_text(duration: Duration) -> String {
    const UNITS: [(u128, &str); 8] = [
        (604_800_000_000_000, "weeks"),
        (86_400_000_000_000, "days"),
        (3_600_000_000_000, "hrs"),
        (60_000_000_000, "mins"),
        (1_000_000_000, "secs"),
        (1_000_000, "ms"),
        (1_000, "us"),
        (1, "ns"),
    ];
    let nanos = duration.as_nanos();
    UNITS
        .iter()
        .find(|(unit, _)| nanos > 0 && nanos.is_multiple_of(*unit))
        .map_or_else(|| "0ns".to_owned(), |(unit, name)| format!("{}{name}", nanos / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_print_as_in_mesos() {
        for (millis, text) in
            [(0, "0ns"), (100, "100ms"), (15_000, "15secs"), (600_000, "10mins"), (1_500, "1500ms")]
        {
            assert_eq!(duration_text(Duration::from_millis(millis)), text);
        }
        assert_eq!(duration_text(Duration::from_secs(14 * 24 * 3600)), "2weeks");
    }
}
