//! Lists what a master's flags leave open on addresses that other machines can reach.

use std::net::IpAddr;

use super::{Address, Config};

impl Config {
    /// Returns one warning, with its remedy, for each action that is open to the whole network.
    #[must_use]
    pub fn exposures(&self) -> Vec<String> {
        let is_on = |flag: &str| self.flags.get(flag).is_some_and(|value| value == "true");
        let identities = &self.identities;
        let public = Some(&self.listen);
        let checks = [
            (
                public,
                is_on("authenticate_http_readonly"),
                "anybody can read the state; set --authenticate-http-readonly",
            ),
            (
                public,
                is_on("authenticate_http_readwrite"),
                "anybody can reserve and destroy; set --authenticate-http-readwrite",
            ),
            (
                public,
                is_on("authenticate_http_frameworks"),
                "anybody can run tasks; set --authenticate-http-frameworks",
            ),
            (
                public,
                is_on("authenticate_agents") || identities.requires_agent_certs,
                "anybody can register as an agent; set --authenticate-agents",
            ),
            (
                public,
                identities.public.is_some(),
                "HTTP is not encrypted; set --tls-cert and --tls-key",
            ),
            (
                Some(&self.peer_listen),
                identities.peer.is_some(),
                "anybody can act as a master; set --peer-tls-cert and --peer-tls-key",
            ),
            (
                self.zk_listen.as_ref(),
                false,
                "anybody can learn who leads; --zk-listen has no authentication, use a firewall",
            ),
        ];
        let open = checks.into_iter().filter_map(|(address, is_closed, text)| {
            let address = address.filter(|address| !is_closed && !is_loopback(address))?;
            Some(format!("{address} is open to the network: {text}"))
        });
        open.collect()
    }
}

/// Returns whether an address is local. Names other than `localhost` count as reachable, without a
/// lookup.
fn is_loopback(address: &Address) -> bool {
    let host = address.host();
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}
