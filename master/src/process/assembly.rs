//! What a master is made of: the replica, the leader's loop, and the service on its public port.
//! [`crate::run`] gives each its threads and sockets; a simulation brings a world of its own
//! and runs the same parts as tasks. Must not decide anything. Next: `lib.rs`.

use std::net::SocketAddr;
use std::sync::Arc;

use raft::{Environment, Limits, Node, NodeConfig, StartError};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::api::grpc::agent;
use crate::api::{App, Service};
use crate::config::Config;
use crate::leader::{Handle, Leader, MasterIdentity, WallClock};
use crate::machine::Replica;
use crate::{api, leader};

/// Everything through which a master touches the world.
#[derive(Clone)]
pub struct World {
    /// Disk, peers, threads, and what a fatal error does.
    pub environment: Environment,
    /// What the log keeps, and how much at a time.
    pub limits: Limits,
    /// Time for display.
    pub wall: WallClock,
}

impl World {
    /// The real one.
    #[must_use]
    pub fn os() -> Self {
        Self {
            environment: Environment::os(),
            limits: Limits::default(),
            wall: WallClock::default(),
        }
    }
}

/// A master as tasks of its caller. It ends with their runtime.
pub struct Master {
    node: Node<Replica>,
    service: Service,
}

impl Master {
    /// Starts a master in a given world. Nobody listens on its public port: connections are
    /// handed in with [`Self::serve`].
    ///
    /// # Errors
    /// [`StartError`], each one line for the operator.
    pub async fn start_in(config: Config, world: World) -> Result<Self, StartError> {
        let node = start_node(&config, world.clone()).await?;
        let handle = Leader::start(node.clone(), leader_config(&config, world.wall));
        tokio::spawn(handle.clone().steward());
        Ok(Self { node, service: service(&handle, &Arc::new(config)) })
    }

    /// Its replica.
    #[must_use]
    pub const fn node(&self) -> &Node<Replica> {
        &self.node
    }

    /// Serves a connection to the public port until it ends.
    pub fn serve<S>(&self, stream: S, peer: SocketAddr) -> impl Future<Output = ()> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        api::serve_stream(stream, self.service.clone(), peer)
    }
}

/// Starts the replica: a member, or a master that waits to be added.
pub(crate) async fn start_node(config: &Config, world: World) -> Result<Node<Replica>, StartError> {
    let node = NodeConfig {
        id: config.id,
        peers: config.peers.iter().map(|(id, address)| (*id, address.to_string())).collect(),
        listen: config.peer_listen.to_string(),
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

/// Everything that is served on the public port.
pub(crate) fn service(handle: &Handle, config: &Arc<Config>) -> Service {
    let app = App::new(handle.clone(), Arc::clone(config));
    let agents = agent::Agents::new(handle.clone(), config, app.refusals());
    Service::new(Arc::new(app), agents)
}

/// The settings of the leader's loop.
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
        forgetting: config.forgetting,
    }
}
