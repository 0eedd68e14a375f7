//! Flags that describe the master and its cluster to clients: names and the fault domain.

use agent_protocol::message::Domain;

use super::{Address, ConfigError, QUOTED_CHARACTERS_MAX};

/// Names and the fault domain.
#[derive(Debug, Clone, clap::Args)]
pub struct DescriptionFlags {
    /// Name of the cluster, shown in /state
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Name of this master, shown to users and frameworks [default: the host of --advertise]
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// Region and zone, as Mesos' `DomainInfo`; agents in other regions are offered only to
    /// frameworks with REGION_AWARE
    #[arg(long, value_name = "JSON|FILE")]
    pub domain: Option<String>,
    /// Refuse agents that have no --domain
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    pub require_agent_domain: bool,
}

/// The validated names and fault domain.
#[derive(Debug, Clone)]
pub struct Description {
    /// The name of the cluster.
    pub cluster: Option<String>,
    /// The name of this master.
    pub hostname: String,
    /// The fault domain of this master.
    pub domain: Option<Domain>,
    /// Whether agents must have a fault domain.
    pub requires_agent_domain: bool,
}

impl DescriptionFlags {
    pub(super) fn validate(&self, advertise: &Address) -> Result<Description, ConfigError> {
        let given = |flag: &Option<String>| flag.clone().filter(|text| !text.is_empty());
        let domain = given(&self.domain).map(|text| {
            edge::input::json::domain(&text).map_err(|reason| {
                let value = text.chars().take(QUOTED_CHARACTERS_MAX).collect();
                ConfigError::Value { flag: "domain", value, reason }
            })
        });
        Ok(Description {
            cluster: given(&self.cluster),
            hostname: given(&self.hostname).unwrap_or_else(|| advertise.host.clone()),
            domain: domain.transpose()?,
            requires_agent_domain: self.require_agent_domain,
        })
    }

    /// Returns these flags under their Mesos names.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            ("cluster", self.cluster.clone()),
            ("hostname", self.hostname.clone()),
            ("domain", self.domain.clone()),
            ("require_agent_domain", Some(self.require_agent_domain.to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}
