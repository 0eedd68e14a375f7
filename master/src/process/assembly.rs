//! Assembles a master from the replica, the leader's event loop and the public service.
//! [`crate::run`] gives them real threads and sockets, and a simulation runs the same parts as
//! tasks in its own environment.

use std::net::SocketAddr;
use std::sync::Arc;

use raft::adapter::env::Network;
use raft::{Environment, Limits, Node, NodeConfig, PeerAddresses, StartError};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::api::grpc::agent;
use crate::api::{App, Service};
use crate::config::Config;
use crate::fitness::AskAgent;
use crate::leader::{Handle, MasterIdentity, WallClock};
use crate::machine::Replica;
use crate::{api, background, fitness, leader};

/// A master's external dependencies, which a simulation replaces.
#[derive(Clone)]
pub struct World {
    /// Disk, network, threads and the handling of fatal errors.
    pub environment: Environment,
    /// Size and retention limits of the log.
    pub limits: Limits,
    /// Source of wall time, used for display.
    pub wall: WallClock,
}

impl World {
    /// Returns the operating system's implementations.
    #[must_use]
    pub fn os() -> Self {
        Self {
            environment: Environment::os(),
            limits: Limits::default(),
            wall: WallClock::default(),
        }
    }
}

/// A master that runs as tasks on the caller's runtime and stops with it.
pub struct Master {
    node: Node<Replica>,
    app: Arc<App>,
    service: Service,
}

impl Master {
    /// Starts a master with the given dependencies. It binds no public port; pass connections to
    /// [`Self::serve`]. `wrap_loop` can delay the event loop.
    ///
    /// # Errors
    /// Fails if the Raft node cannot start.
    pub async fn start_in(
        config: Config,
        world: World,
        wrap_loop: impl FnOnce(leader::Task) -> leader::Task,
    ) -> Result<Self, StartError> {
        let node = start_node(&config, world.clone()).await?;
        let handle =
            Handle::start_wrapped(node.clone(), leader_config(&config, world.wall), wrap_loop);
        tokio::spawn(handle.clone().watch_loop());
        tokio::spawn(handle.clone().run_membership_worker());
        let app = Arc::new(App::new(handle, Arc::new(config)));
        let service = service(&app);
        tokio::spawn(background::services::run(app.clone()));
        Ok(Self { node, app, service })
    }

    /// Returns the Raft node.
    #[must_use]
    pub const fn node(&self) -> &Node<Replica> {
        &self.node
    }

    /// Returns the interface of the leader's loop.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.app.handle
    }

    /// Starts the tests of fitness. They reach the public ports of the other masters through
    /// `network`, and the agents through `ask_agent`.
    pub fn watch_fitness(&self, network: Arc<dyn Network>, ask_agent: AskAgent) {
        self.app.fitness.ask_agent.get_or_init(|| ask_agent);
        tokio::spawn(fitness::port::watch(self.node.clone(), network));
        tokio::spawn(background::watch_fitness(self.app.clone()));
    }

    /// Serves one public connection until it closes.
    pub fn serve<S>(&self, stream: S, peer: SocketAddr) -> impl Future<Output = ()> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        api::serve_stream(stream, self.service.clone(), peer)
    }
}

/// Starts the Raft node, either as a member or waiting to be added.
pub(crate) async fn start_node(config: &Config, world: World) -> Result<Node<Replica>, StartError> {
    let node = NodeConfig {
        id: config.id,
        peers: config.peers.iter().map(|(id, address)| (*id, address.to_string())).collect(),
        listen: config.peer_listen.to_string(),
        addresses: PeerAddresses {
            own: Some(config.peer_address().to_string()),
            seeds: config.peer_seeds(),
        },
        work_dir: config.work_dir.clone(),
        advertise: config.advertise.to_string(),
        heartbeat: config.heartbeat,
        election_timeout: config.election_timeout,
        limits: world.limits,
    };
    match &config.join {
        None => Node::start_in(node, world.environment).await,
        Some(_) => Node::join_in(node, world.environment).await,
    }
}

/// Builds the service for the public port.
pub(crate) fn service(app: &Arc<App>) -> Service {
    let (handle, returns) = (app.handle.clone(), Arc::clone(&app.returns));
    let (refusals, releases) = (Arc::clone(&app.refused_agents), Arc::clone(&app.releases));
    let (config, audit) = (&app.config, app.audit_buffer());
    let agents = agent::AgentGrpcService::new(handle, config, audit, returns, refusals, releases);
    Service::new(Arc::clone(app), agents)
}

/// Builds the leader's configuration.
pub(crate) fn leader_config(config: &Config, wall: WallClock) -> leader::Config {
    leader::Config {
        identity: MasterIdentity {
            id: config.id,
            advertise: config.advertise.to_string(),
            started_at: wall.now(),
        },
        wall,
        agent_ping_timeout: config.agent_ping_timeout,
        agent_pings_missed_max: config.agent_pings_missed_max,
        election_timeout_max: config.election_timeout * 2,
        allocator: config.allocator.clone(),
        offer_timeout: config.offer_timeout,
        agent_reregister_timeout: config.agent_reregister_timeout,
        weights: config.weights.clone(),
        removal: config.removal,
        agent_gc: config.agent_gc,
        finishes_upgrades: config.finishes_upgrades,
    }
}
