//! Validates `--peers` and `--join`, which determine this master's cluster.

use resources::types::id::MasterId;

use super::{Address, Config, ConfigError, Flags, InvalidAddress, Join, Peers};

impl Config {
    /// Returns the likely peer addresses of the masters of `--join`, whose two ports are taken to
    /// be as far apart as this master's.
    pub(crate) fn peer_seeds(&self) -> Vec<String> {
        let offset = self.peer_listen.port.wrapping_sub(self.advertise.port);
        let masters = self.join.iter().flat_map(|join| &join.addresses);
        masters.map(|it| it.with_port(it.port.wrapping_add(offset)).to_string()).collect()
    }
}

impl Flags {
    /// Returns the initial members, which include this master, or the cluster to join.
    pub(super) fn members(&self, id: MasterId) -> Result<(Peers, Option<Join>), ConfigError> {
        match (&self.peers, &self.join) {
            // An initialised master reads the members from its log.
            (None, None) if raft::is_initialised(&self.work_dir) => Ok((Peers::new(), None)),
            (None, None) => Err(ConfigError::NoPeers),
            (Some(_), Some(_)) => Err(ConfigError::PeersAndJoin),
            (None, Some(join)) => {
                Ok((Peers::new(), Some(join.parse().map_err(ConfigError::Join)?)))
            }
            (Some(text), None) => {
                let peers = peers(text)?;
                if peers.contains_key(&id) {
                    return Ok((peers, None));
                }
                let found: Vec<String> = peers.keys().map(ToString::to_string).collect();
                Err(ConfigError::OwnId { id, found: found.join(", ") })
            }
        }
    }
}

fn peers(text: &str) -> Result<Peers, ConfigError> {
    let mut peers = Peers::new();
    for entry in edge::input::list(text) {
        let fail = |reason: String| ConfigError::Peer { entry: entry.to_owned(), reason };
        let (id, address) = entry.split_once('=').ok_or_else(|| fail("found no '='".to_owned()))?;
        let id = match id.trim().parse::<u64>() {
            Ok(id) if id > 0 => MasterId(id),
            _ => return Err(fail("the id must be a positive integer".to_owned())),
        };
        let address: Address =
            address.trim().parse().map_err(|e: InvalidAddress| fail(e.to_string()))?;
        if address.is_wildcard() {
            return Err(fail("the address must be one that the peers can reach".to_owned()));
        }
        if peers.insert(id, address).is_some() {
            return Err(fail(format!("the id {id} is listed twice")));
        }
    }
    if peers.is_empty() { Err(ConfigError::NoPeers) } else { Ok(peers) }
}
