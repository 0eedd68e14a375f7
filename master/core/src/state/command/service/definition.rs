//! The definition of a service, as the log stores it. `services::file` parses it from YAML or JSON.

use std::collections::BTreeMap;

use resources::resource::value::Scalar;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use crate::state::command::level;

/// Maximum length of the name of a service, port or volume.
pub const NAME_BYTES_MAX: usize = 48;
/// Maximum number of instances of one service.
pub const INSTANCES_MAX: u32 = 10_000;
/// Maximum number of instances that get each other's addresses in their environment.
pub const PEERS_MAX: u32 = 100;
/// Maximum number of ports, of volumes, of resources and of URIs of one instance.
pub const ITEMS_MAX: usize = 32;
/// Maximum size of a definition file.
pub const DEFINITION_BYTES_MAX: usize = 64 * 1024;

/// The user of a definition that names none. An agent that is not root uses its own instead, and
/// an image may choose another.
pub const DEFAULT_USER: &str = "root";

/// The desired state of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The name, which is unique in the cluster. Instances are called `<name>-<index>`.
    pub name: String,
    /// The role for which instances reserve their resources.
    pub role: Role,
    /// The number of instances, which may be zero.
    pub instances: u32,
    /// A shell command. `None` runs the entry point of the image.
    pub command: Option<String>,
    /// The Unix user. `None` is the image's user, or else that of the agent's process.
    pub user: Option<String>,
    /// The name of a container image.
    pub image: Option<String>,
    /// Additional environment variables.
    pub env: BTreeMap<String, String>,
    /// Files to fetch into the sandbox.
    pub uris: Vec<Uri>,
    /// Scalar resources of each instance by name, without its volumes. `mem` and `disk` are in MB.
    pub resources: BTreeMap<String, Scalar>,
    /// The names of the ports that each instance reserves.
    pub ports: Vec<String>,
    /// The persistent volumes of each instance.
    pub volumes: Vec<Volume>,
    /// The health check. Without one, a running instance counts as healthy.
    pub health: Option<Health>,
    /// Where instances may be placed.
    pub placement: Placement,
    /// Whether no instance starts until all have their addresses.
    pub wait_for_peers: bool,
    /// Time between SIGTERM and SIGKILL when an instance is stopped. `None` is 30 seconds.
    pub stop_grace_ms: Option<u64>,
    /// A voluntary stop waits while this many instances are unavailable. `None` is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<u32>,
}

/// A file to fetch before an instance starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uri {
    /// The URL or the path on the agent.
    pub value: String,
    /// Whether to make the file executable.
    pub executable: bool,
    /// Whether to unpack the file if it is an archive.
    pub extract: bool,
    /// Whether to use the agent's fetcher cache.
    pub cache: bool,
    /// The name of the file in the sandbox.
    pub output_file: Option<String>,
}

/// A persistent volume of each instance. Its id is `<service>-<index>-<name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The name, which is unique in the service.
    pub name: String,
    /// Where the instance sees the volume: relative to its sandbox, or absolute.
    pub path: String,
    /// The size in MB.
    pub size: Scalar,
}

/// A health check. Timings that are `None` take their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The test to make.
    pub probe: Probe,
    /// Time between checks. The default is 1 second.
    pub interval_ms: Option<u64>,
    /// Time after which a check has failed. The default is 5 seconds.
    pub timeout_ms: Option<u64>,
    /// Time after the start in which failures do not count. The default is 60 seconds.
    pub grace_ms: Option<u64>,
    /// Consecutive failures after which the instance is restarted. The default is 10.
    pub failures: Option<u32>,
}

/// The test that a health check makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// A TCP connection succeeds.
    Tcp {
        /// One of [`Definition::ports`].
        port: String,
    },
    /// An HTTP GET is answered with a status from 200 to 399.
    Http {
        /// One of [`Definition::ports`].
        port: String,
        /// The path, which starts with a slash.
        path: String,
    },
    /// A shell command exits with status 0.
    Command(String),
}

/// Constraints on the agents of new instances. Instances that are already placed stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// What no two instances may share.
    pub spread: Option<Spread>,
    /// Attributes that the agent must have, with their values.
    pub attributes: BTreeMap<String, String>,
}

/// The failure domain of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spread {
    /// At most one instance on each agent.
    Agent,
    /// At most one instance for each value of this attribute.
    Attribute(String),
}

/// Checks the name of a service, port or volume.
///
/// # Errors
/// States the rule that the name breaks.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("a name has at most {NAME_BYTES_MAX} bytes, not {}", name.len()));
    }
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(is_allowed) {
        return Err(format!(
            "the name '{name}' must start with a lowercase letter and contain only lowercase \
             letters, digits, '-' and '_'"
        ));
    }
    Ok(())
}

/// Returns the part of an environment variable that stands for a port: `MAIN` for `main`.
#[must_use]
pub fn port_variable(port: &str) -> String {
    port.to_ascii_uppercase().replace('-', "_")
}

impl Definition {
    /// Returns the name of an instance.
    #[must_use]
    pub fn instance_name(&self, index: u32) -> String {
        format!("{}-{index}", self.name)
    }

    /// Returns the user that the ACLs must permit. Without one, an instance has the privileges of
    /// its agent or those that its image asks for, and either may be root's.
    #[must_use]
    pub fn acl_user(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT_USER)
    }

    /// Returns whether running instances must restart to follow the new definition.
    #[must_use]
    pub fn needs_restart(&self, new: &Self) -> bool {
        // No `..`, so that each new field is put in one of the two groups.
        let task_part = |it: Self| Self {
            name: it.name,
            role: it.role,
            command: it.command,
            user: it.user,
            image: it.image,
            env: it.env,
            uris: it.uris,
            resources: it.resources,
            ports: it.ports,
            volumes: it.volumes,
            health: it.health,
            stop_grace_ms: it.stop_grace_ms,
            // These change without a restart.
            instances: 0,
            placement: Placement::default(),
            wait_for_peers: false,
            max_unavailable: None,
        };
        task_part(self.clone()) != task_part(new.clone())
    }

    /// Returns the feature level that introduced every key in use. An older master would drop a
    /// field that it does not know, and diverge. No pattern has `..`, so that none is forgotten.
    pub(super) fn required_level(&self) -> u32 {
        let Self {
            name: _,
            role: _,
            instances: _,
            command: _,
            user: _,
            image: _,
            env: _,
            uris,
            resources: _,
            ports: _,
            volumes,
            health,
            placement: Placement { spread, attributes: _ },
            wait_for_peers: _,
            stop_grace_ms: _,
            max_unavailable,
        } = self;
        let first = level::SERVICES;
        let levels = [
            uris.iter()
                .map(|Uri { value: _, executable: _, extract: _, cache: _, output_file: _ }| first)
                .max(),
            volumes.iter().map(|Volume { name: _, path: _, size: _ }| first).max(),
            spread.as_ref().map(|(Spread::Agent | Spread::Attribute(_))| first),
            health.as_ref().map(Health::required_level),
            max_unavailable.map(|_| level::DISRUPTION_BUDGET),
        ];
        levels.into_iter().flatten().fold(first, u32::max)
    }
}

impl Health {
    const fn required_level(&self) -> u32 {
        let Self { probe, interval_ms: _, timeout_ms: _, grace_ms: _, failures: _ } = self;
        match probe {
            Probe::Tcp { port: _ } | Probe::Http { port: _, path: _ } | Probe::Command(_) => {
                level::SERVICES
            }
        }
    }
}
