//! The settings that all masters should share, in a form that `holdfast doctor` can compare.
//! Equivalent spellings give the same text. Only the flags listed here are reported, and no value
//! is derived from a secret. Masters of different releases are compared, so a text must not change.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::quantity::Quantities;
use sha2::{Digest as _, Sha256};

use super::Config;
use crate::state::cluster::settings::SharedFlags;

/// The texts that hold the shared flags of `holdfast init`.
#[derive(Debug)]
pub struct InitFiles {
    /// This master's config file.
    pub master: String,
    /// `agent-settings.toml`.
    pub agent: String,
}

/// The binary's parsers for the flags of masters and agents. No result has an inline secret.
#[derive(Debug, Clone, Copy)]
pub struct FlagParser {
    /// Lists the shared flags in the files.
    pub list: fn(&InitFiles) -> Result<SharedFlags, String>,
    /// Checks a change on top of the files and the current flags, and makes its names canonical.
    pub check: fn(&InitFiles, &SharedFlags, SharedFlags) -> Result<SharedFlags, String>,
}

/// The flags whose value in `/flags` has only one spelling.
const PLAIN: &str = "agent_ping_timeout agent_removal_rate_limit agent_reregister_timeout \
    allocation_interval allocator_agent_recovery_factor allocator_recovery_timeout \
    allow_driver_address_mismatch audit_trail_mb authenticate_agents authenticate_http_frameworks \
    authenticate_http_readonly authenticate_http_readwrite auto_finish_upgrades election_timeout \
    filter_gpu_resources forward_to_leader heartbeat_interval max_agent_ping_timeouts \
    max_operator_event_stream_subscribers offer_timeout recovery_agent_removal_limit \
    registry_gc_interval registry_max_agent_age registry_max_agent_count require_agent_domain \
    agent_timeout_spans_elections root_submissions web_ui zk_tls";
/// The flags that turn a feature on with a path or an address, which may differ between hosts.
const SWITCHES: &str = "peer_tls_cert snapshot_dir tls_ca tls_cert zk_listen";
/// The flags that have an effect only with `--snapshot-dir`.
const SCHEDULE: &str = "snapshot_interval snapshot_keep";

impl Config {
    /// Returns the value of each shared setting, by the name of its flag.
    #[must_use]
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let (allocator, flag) = (&self.allocator, |name: &str| self.flags.get(name).cloned());
        let acls = self.authorizer.startup_json().and_then(|it| edge::auth::Acls::parse(it).ok());
        let principals = sorted(self.authenticator.principals().file().names(), "\n");
        let hosts = allocator.whitelist.as_ref().map(|it| sorted(it, "\n").unwrap_or_default());
        let amounts = |all: &Quantities| {
            sorted(all.iter().map(|(name, amount)| format!("{name}:{amount}")), ";")
        };
        let minimums = allocator.min_allocatable.0.iter().filter_map(amounts);
        let mut all = vec![
            ("acls", acls.map(|it| digest("rules", &it.normalized()))),
            ("cluster", self.description.cluster.clone()),
            ("credentials", principals.map(|it| digest("principals", &it))),
            ("domain", allocator.region.as_ref().map(|it| format!("region {it}"))),
            (
                "fair_sharing_excluded_resource_names",
                sorted(&allocator.excluded_from_fairness, ","),
            ),
            ("min_allocatable_resources", sorted(minimums, "|").or_else(|| Some("empty".into()))),
            ("roles", sorted(self.whitelist.iter().flatten(), ",")),
            ("whitelist", hosts.map(|it| digest("hosts", &it))),
        ];
        all.extend(PLAIN.split(' ').map(|name| (name, flag(name))));
        all.extend(SWITCHES.split(' ').map(|name| (name, flag(name).map(|_| "set".to_owned()))));
        all.extend(SCHEDULE.split(' ').map(|name| (name, flag(name))).filter(|it| it.1.is_some()));
        let text = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
        all.into_iter().map(|(name, value)| (name.replace('_', "-"), text(value))).collect()
    }
}

/// Joins the distinct items in order, if there are any.
fn sorted(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> Option<String> {
    let items: BTreeSet<String> = items.into_iter().map(|it| it.to_string()).collect();
    (!items.is_empty()).then(|| Vec::from_iter(items).join(separator))
}

/// Abbreviates the contents of a file, as in `rules 5d41402a`.
fn digest(noun: &str, text: &str) -> String {
    let hex: Vec<_> = Sha256::digest(text).iter().take(4).map(|it| format!("{it:02x}")).collect();
    format!("{noun} {}", hex.concat())
}
