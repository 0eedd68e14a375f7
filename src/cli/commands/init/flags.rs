//! The subcommands of `holdfast init`, and their flags.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use edge::auth::user::UserSpec;
use resources::types::role::Role;

use super::access;
use super::inventory::{DAYS_MAX, FrameworkName, Host, PORT_MAX, SECONDS};
use super::settings::Changes;
use crate::cli::mutation;
use crate::flags::shared::Kind;

/// Flags of `init`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Init {
    #[command(flatten)]
    pub(super) create: Option<Create>,
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

#[derive(Debug, Args)]
pub(super) struct Create {
    /// Host names or IP addresses of the masters, usually three or five
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', required = true)]
    pub(super) masters: Vec<Host>,
    /// Host names or IP addresses of the agents; a host can run both a master and an agent
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    pub(super) agents: Vec<Host>,
    /// Host name or IP address that clients use for all masters, such as that of a load balancer
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) api_name: Vec<Host>,
    /// New or empty output directory; the operator's context is named after it
    #[arg(long, value_name = "DIR")]
    pub(super) out: PathBuf,
    /// Public port of the masters; agents use this port + 1, and Raft this port + 1000
    #[arg(long, default_value = "5050")]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(PORT_MAX)))]
    pub(super) port: u16,
    /// Days for which the hosts' certificates are valid
    #[arg(long, value_name = "N", default_value = "365")]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(DAYS_MAX)))]
    pub(super) days: u16,
    /// Lifetime of the masters' and agents' certificates, instead of --days
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    pub(super) certificate_ttl: Option<u32>,
    /// Use the output directory instead of /etc/holdfast and /var/lib/holdfast, to try a cluster on
    /// this machine's loopback addresses
    #[arg(long)]
    pub(super) in_place: bool,
    /// Flag for all masters, also later ones; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) master_flag: Vec<String>,
    /// Flag for all agents, also those that join; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) agent_flag: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Make a cluster from an earlier release self-managed, with one last copy
    #[command(after_help = "Example: holdfast init convert --out production")]
    Convert {
        /// Output directory of the first `holdfast init`
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Change the flags that all masters or agents share, or apply an edit of settings.toml
    #[command(after_help = "Example: holdfast init set --agent-flag backup-dirs=/mnt/backups \
                            --out production")]
    Set {
        #[command(flatten)]
        changes: Changes,
        /// Output directory of the first `holdfast init`
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Write the files of more masters or agents
    #[command(after_help = "Example: holdfast init add --agents 10.0.0.6 --out production")]
    Add(Hosts),
    /// Archive the files of masters or agents, and withdraw those agents' credentials
    #[command(after_help = "Example: holdfast init remove --masters 10.0.0.2 --out production")]
    Remove(Hosts),
    /// Write the files of a master that takes the place of another when it starts
    #[command(after_help = "Example: holdfast init replace 10.0.0.2 10.0.0.7 --out production")]
    Replace {
        /// Host of the master to remove
        old: Host,
        /// Host of the new master; the same host needs an empty work directory
        new: Host,
        /// Id of the master to remove; with it, a repeat on the same host changes nothing
        #[arg(long, value_name = "ID")]
        old_id: Option<u32>,
        /// Output directory of the first `holdfast init`
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Write a framework's secret and ACLs, and the certificate and settings that libmesos needs
    #[command(after_help = "Example: holdfast init framework web --roles web --users nobody \
                            --out production")]
    Framework(FrameworkFlags),
    /// Issue new certificates for the existing keys of all hosts
    #[command(after_help = "Example: holdfast init renew --out production")]
    Renew {
        /// Output directory of the first `holdfast init`
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Days for which the certificates are valid [default: as before]
        #[arg(long, value_name = "N")]
        #[arg(value_parser = value_parser!(u16).range(1..=i64::from(DAYS_MAX)))]
        days: Option<u16>,
        /// Host name or IP address that clients use for all masters [default: as before]
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        api_name: Vec<Host>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Hosts {
    /// Host names or IP addresses of masters
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', required_unless_present = "agents")]
    pub(super) masters: Vec<Host>,
    /// Host names or IP addresses of agents
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    pub(super) agents: Vec<Host>,
    /// Output directory of the first `holdfast init`
    #[arg(long, value_name = "DIR")]
    pub(super) out: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct FrameworkFlags {
    /// The framework's principal; a later command replaces its roles, users and hosts
    #[arg(value_parser = parse_name)]
    pub(super) name: FrameworkName,
    /// Roles in which it may subscribe, reserve and create volumes
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', value_parser = parse_role)]
    #[arg(required_unless_present = "remove")]
    pub(super) roles: Vec<String>,
    /// Unix users as which it may run tasks
    #[arg(long, value_name = "USER,…", value_delimiter = ',', value_parser = parse_user)]
    #[arg(required_unless_present = "remove")]
    pub(super) users: Vec<String>,
    /// IPv4 addresses of its schedulers, if they use libmesos as Marathon does
    #[arg(long, value_name = "IP,…", value_delimiter = ',', value_parser = parse_driver_host)]
    pub(super) hosts: Vec<Ipv4Addr>,
    /// Withdraw its secret and ACLs, and archive its files
    #[arg(long, conflicts_with_all = ["roles", "users", "hosts"])]
    pub(super) remove: bool,
    /// Output directory of the first `holdfast init`
    #[arg(long, value_name = "DIR")]
    pub(super) out: PathBuf,
}

fn parse_lifetime(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(mutation::duration(text)?.as_secs()).ok();
    seconds.filter(|it| SECONDS.contains(it)).ok_or_else(|| "expected 5secs to 365days".to_owned())
}

fn parse_name(text: &str) -> Result<FrameworkName, &'static str> {
    if access::clients(Kind::Master).contains(&text) {
        return Err("the cluster uses this principal; choose another name");
    }
    text.to_owned().try_into()
}

fn parse_role(text: &str) -> Result<String, String> {
    Role::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

fn parse_user(text: &str) -> Result<String, String> {
    UserSpec::parse(text).map(|_| text.to_owned()).map_err(|error| format!("it {error}"))
}

fn parse_driver_host(text: &str) -> Result<Ipv4Addr, &'static str> {
    let host = text.parse::<Host>()?.to_string();
    host.parse().map_err(|_| "expected an IPv4 address, by which the masters verify a driver")
}
