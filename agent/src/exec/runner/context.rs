//! The inputs of plans: the agent's settings, and the framework's encoded messages.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use edge::auth::Principals;
use resources::types::raw_message::RawMessage;

use crate::config::fetcher::FetcherConfig;
use crate::config::images::ImageConfig;
use crate::config::logs::LogConfig;
use crate::config::token::Tokens;
use crate::exec::isolation::host::Isolation;
use crate::names::HostAddresses;
use crate::storage::volumes::Volumes;

/// The agent-wide inputs of all plans.
#[derive(Debug, Clone)]
pub(crate) struct LaunchContext {
    /// The work directory.
    pub(crate) work_dir: PathBuf,
    /// The host's boot id.
    pub(crate) boot_id: String,
    /// `host:port` of the executor API.
    pub(crate) endpoint: String,
    /// The IP addresses for the variables of instances.
    pub(crate) addresses: Arc<HostAddresses>,
    /// The agent's id.
    pub(crate) agent_id: String,
    /// The default shutdown grace period of executors.
    pub(crate) shutdown_grace: Duration,
    /// Time for executors to resubscribe after an agent restart.
    pub(crate) reregistration_timeout: Duration,
    /// The volume directories.
    pub(crate) volumes: Volumes,
    /// Variables that every process starts with.
    pub(crate) environment: BTreeMap<String, String>,
    /// Set when custom executors have to authenticate.
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// The teams, with their users and directories.
    pub(crate) principals: Principals,
    /// The isolation of new executors.
    pub(crate) isolation: Isolation,
    /// The settings for URIs.
    pub(crate) fetcher: FetcherConfig,
    /// The settings for images.
    pub(crate) images: ImageConfig,
    /// The rotation of `stdout` and `stderr`.
    pub(crate) logs: LogConfig,
}

impl LaunchContext {
    /// Returns the agent's IP address. A name is not looked up, because plans are made on the event
    /// loop.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let advertised = self.endpoint.parse().map(|it: SocketAddr| it.ip()).ok();
        advertised.or_else(|| self.environment.get("LIBPROCESS_IP")?.parse().ok())
    }
}

pub(super) fn decode<T: prost::Message + Default>(bytes: &RawMessage) -> Result<T, String> {
    T::decode(bytes.as_bytes()).map_err(|error| format!("undecodable: {error}"))
}
