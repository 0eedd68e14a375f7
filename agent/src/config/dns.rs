//! Flags for the DNS names of services.

use std::net::{IpAddr, SocketAddr};

use clap::Args;

use super::{ConfigError, invalid_flag};

/// The only port that `resolv.conf` can name.
pub(crate) const PORT: u16 = 53;

/// Flags for DNS.
#[derive(Debug, Clone, Args)]
pub struct DnsFlags {
    /// Serve the names of services to outside clients at this IP[:PORT]; forwards nothing
    #[arg(long, value_name = "ADDR")]
    pub dns_listen: Option<String>,
    /// Servers for the other names that tasks look up, or none; default: those in /etc/resolv.conf
    #[arg(long, value_name = "ADDR,…")]
    pub dns_upstream: Option<String>,
    /// Let tasks with a mount namespace resolve the names of services
    #[arg(long, num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "true", default_missing_value = "true")]
    pub dns_for_tasks: bool,
}

/// The settings of the agent's DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsConfig {
    /// The address for outside clients.
    pub listen: Option<SocketAddr>,
    /// The servers for other names. `None` selects those of the host.
    pub upstreams: Option<Vec<SocketAddr>>,
    /// Whether tasks use the agent's server where they can.
    pub serves_tasks: bool,
}

fn address(flag: &'static str, text: &str) -> Result<SocketAddr, ConfigError> {
    let numeric = text.trim().replacen("localhost", "127.0.0.1", 1);
    let without_port = || numeric.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let parsed = numeric.parse().ok().or_else(|| Some(SocketAddr::new(without_port()?, PORT)));
    let expected = "an IP address with an optional port, such as 10.0.0.1:53";
    let parsed = parsed.filter(|address| address.port() != 0);
    parsed.ok_or_else(|| invalid_flag(flag, format!("'{text}'"), expected))
}

impl DnsFlags {
    pub(super) fn config(&self) -> Result<DnsConfig, ConfigError> {
        let [listen, upstreams] = [&self.dns_listen, &self.dns_upstream]
            .map(|text| text.as_deref().map(str::trim).filter(|text| !text.is_empty()));
        let upstreams = upstreams.map(|list| {
            let listed = list.split(',').filter(|_| list != "none");
            listed.map(|text| address("dns-upstream", text)).collect::<Result<_, _>>()
        });
        Ok(DnsConfig {
            listen: listen.map(|text| address("dns-listen", text)).transpose()?,
            upstreams: upstreams.transpose()?,
            serves_tasks: self.dns_for_tasks,
        })
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            ("dns_listen", self.dns_listen.clone()),
            ("dns_upstream", self.dns_upstream.clone()),
            ("dns_for_tasks", Some(self.dns_for_tasks.to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_defaults_to_port_53() {
        let parsed = |text| address("dns-listen", text).ok().map(|it| it.to_string());
        let valid = ["10.0.0.1", " [::1]", "::1", "localhost:5353"].map(|it| parsed(it).unwrap());
        assert_eq!(valid, ["10.0.0.1:53", "[::1]:53", "[::1]:53", "127.0.0.1:5353"]);
        for text in ["", "53", "ns1:53", "10.0.0.1:0", "10.0.0.1:65536"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
