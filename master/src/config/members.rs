//! Validates `--peers` and `--join`, which determine this master's cluster.

use resources::types::id::MasterId;

use super::{
    Address, Config, ConfigError, Flags, InvalidAddress, Join, PEER_PORT_OFFSET, Peers, address,
};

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
    /// Returns `--listen`, `--advertise` and `--peer-listen`, or their defaults.
    pub(super) fn addresses(&self) -> Result<[Address; 3], ConfigError> {
        let listen = address("listen", &self.listen)?;
        let advertise = match &self.advertise {
            Some(text) => address("advertise", text)?,
            None => listen.clone(),
        };
        if advertise.is_wildcard() {
            let flag = if self.advertise.is_some() { "advertise" } else { "listen" };
            return Err(ConfigError::Wildcard { flag, value: advertise });
        }
        let peer_listen = match &self.peer_listen {
            Some(text) => address("peer-listen", text)?,
            None => listen.with_port(
                listen
                    .port()
                    .checked_add(PEER_PORT_OFFSET)
                    .ok_or(ConfigError::PeerPort { listen_port: listen.port() })?,
            ),
        };
        Ok([listen, advertise, peer_listen])
    }

    /// Returns this master's Raft address, and those of the others in `--peers`. It reads no file.
    ///
    /// # Errors
    /// Fails if an address is invalid.
    pub fn peer_addresses(&self) -> Result<(Address, Vec<Address>), ConfigError> {
        let [_, advertise, bound] = self.addresses()?;
        let mut others = self.peers.as_deref().map(peers).transpose()?.unwrap_or_default();
        let dialed = others.remove(&MasterId(self.id)).unwrap_or(advertise.with_port(bound.port));
        Ok((if bound.is_wildcard() { dialed } else { bound }, others.into_values().collect()))
    }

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
