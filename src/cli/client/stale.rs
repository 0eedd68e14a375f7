//! Reads from one master's own state while there is no leader.

use std::time::Duration;

use futures::future::join_all;
use schema::{GoneAgent, filters, routes};

use super::Client;
use crate::exit::Failure;

/// Time to look for a leader first. An election takes less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Runs `read` on the leader, or else with a warning on the master that has the newest state.
    /// Also returns whether the result is stale.
    pub(crate) async fn read_or_stale<T>(
        &mut self,
        read: impl AsyncFn(&mut Self) -> Result<T, Failure>,
    ) -> (Result<T, Failure>, bool) {
        let result = read(&mut self.with_api(self.api.clone())).await;
        if !matches!(result, Err(Failure::NoLeader(_) | Failure::Unknown(_))) {
            return (result, false);
        }
        let Some((applied, api)) = self.newest_master().await else {
            return (read(self).await, false);
        };
        anstream::eprintln!(
            "warning: no leader answers; using the stale state of master {}, at entry {applied}",
            api.masters().concat()
        );
        (read(&mut self.with_api(api.stale())).await, true)
    }

    /// Returns whether a master, leader or not, knows the agent at an address as gone. Its
    /// certificate stays valid, so TLS alone would let it have the caller's credential.
    pub(crate) async fn is_gone_at(&self, address: &str) -> bool {
        let Some((_, api)) = self.newest_master().await else { return false };
        let mut master = self.with_api(api.stale());
        let gone = routes::list_agents().flag(filters::GONE, true).returning::<Vec<GoneAgent>>();
        let was_here = master.get(gone).await;
        if !was_here.is_ok_and(|all| all.iter().any(|it| it.address == address)) {
            return false;
        }
        // The host may have joined again, as another agent.
        let current = master.get(routes::list_agents()).await;
        !current.is_ok_and(|all| all.iter().any(|it| it.address == address))
    }

    fn with_api(&self, api: ::client::Client) -> Self {
        Self { agents: self.agents.clone(), ..Self::quiet(api.with_deadline(LEADER_TIMEOUT)) }
    }

    /// Returns the highest applied index of the masters that answer, and a client of that master.
    async fn newest_master(&self) -> Option<(u64, ::client::Client)> {
        let probes = self.masters().iter().map(async |address| {
            let server = self.probe(address, routes::get_server()).await.ok()?;
            let is_usable = server.cluster_id.is_some() && server.quarantine.is_none();
            is_usable.then(|| (server.applied, address.clone()))
        });
        let (applied, address) = join_all(probes).await.into_iter().flatten().max()?;
        let api = ::client::Client::with_transport(&[address], self.api.transport().clone());
        Some((applied, api.ok()?))
    }
}
