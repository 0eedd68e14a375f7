//! The DNS server for the names of services (see docs/services/names.md).
//!
//! A task's `resolv.conf` lists two loopback addresses. The agent serves the first. The supervisor
//! of one task serves the second, from the names that the agent has stored, so that lookups succeed
//! while the agent is down. The host's servers are not listed, because they would deny these names.
//!
//! - `zone.rs`: the known names, and the answers that follow from them
//! - `directory.rs`: keeps the zone up to date and on disk
//! - `link.rs`: the stream from the leader
//! - `hosts.rs`: resolves the host names of agents
//! - `server.rs`: sockets and the request handler
//! - `wildcard.rs`: UDP on all addresses
//! - `forward.rs`: passes other names to the host's servers
//! - `resolver.rs`: the two addresses, and the files that point a task at them

mod directory;
mod forward;
mod hosts;
mod link;
pub(crate) mod resolver;
mod server;
mod wildcard;
mod zone;

use std::io;
use std::path::Path;
use std::sync::Arc;

use resources::types::id::CheckpointId;
use tokio::task::JoinSet;
use tracing::{info, warn};

pub(crate) use self::directory::Directory;
pub(crate) use self::hosts::HostAddresses;
use self::resolver::Resolver;
pub(crate) use self::server::serve_standby;
use self::server::{Handler, Sockets, Source};
use crate::RunError;
use crate::config::Config;

/// The file in the work directory with the known names.
const ZONE_FILE: &str = "meta/names";

/// The bound sockets of an agent that has yet to serve them.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    tasks: Option<(Sockets, Resolver)>,
    outside: Option<Sockets>,
}

impl Listeners {
    /// Binds `--dns-listen`, and the address for tasks if they get mount namespaces.
    pub(crate) fn bind(
        config: &Config,
        work_dir: &Path,
        checkpoint_id: &CheckpointId,
        has_mounts: bool,
    ) -> Result<Self, RunError> {
        let outside = config.dns.listen.map(|address| {
            let failure =
                |source| RunError::Listen { address: format!("{address} (--dns-listen)"), source };
            Sockets::for_outside(address).map_err(failure)
        });
        let mut listeners = Self { tasks: None, outside: outside.transpose()? };
        if has_mounts && config.dns.serves_tasks {
            let resolver = Resolver::new(work_dir, checkpoint_id, config.dns.upstreams.clone());
            let address = resolver.primary;
            match Sockets::for_tasks(address) {
                Ok(sockets) => {
                    info!(%address, "tasks resolve the names of services");
                    listeners.tasks = Some((sockets, resolver));
                }
                Err(error) => warn!(
                    %address, %error,
                    "tasks cannot resolve the names of services; if another DNS server listens on \
                     all addresses, restrict it to specific ones and restart the agent"
                ),
            }
        }
        Ok(listeners)
    }

    /// Returns the settings for tasks, if they can resolve names.
    pub(crate) fn resolver(&self) -> Option<Resolver> {
        self.tasks.as_ref().map(|(_, resolver)| resolver.clone())
    }

    /// Serves the sockets until the returned jobs are dropped. Without any there is no directory.
    pub(crate) fn serve(
        self,
        config: &Config,
    ) -> io::Result<(Option<Arc<Directory>>, JoinSet<()>)> {
        let mut jobs = JoinSet::new();
        if self.tasks.is_none() && self.outside.is_none() {
            return Ok((None, jobs));
        }
        let directory =
            Directory::open(config.work_dir.join(ZONE_FILE), &config.masters, &mut jobs);
        let tasks = self.tasks.map(|(sockets, resolver)| (sockets, Some(resolver.forwarder())));
        for (sockets, forwarder) in tasks.into_iter().chain(self.outside.map(|it| (it, None))) {
            let source = Source::Agent(Arc::clone(&directory));
            jobs.spawn(sockets.serve(Handler { source, forwarder })?);
        }
        Ok((Some(directory), jobs))
    }
}

#[cfg(test)]
mod tests;
