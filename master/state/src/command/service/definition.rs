//! The definition of a service, as the log stores it. `services::file` parses it from YAML or JSON.

use std::collections::{BTreeMap, BTreeSet};

use resources::cluster::capability::Features;
use resources::resource::value::Scalar;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

pub use super::backup_policy::{BackupPolicy, Keep};
pub use super::checks::{Health, Members, Probe, Ready};
pub use super::process::{Content, File, Limits, Process, Program, Stop};
use crate::command::level;
pub use crate::values::{DiskChoice, Placement, Spread};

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

/// The part of a secret's name that each instance replaces by its index.
pub const INDEX_PLACEHOLDER: &str = "{index}";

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
    /// `None` runs the entry point of the image.
    pub command: Option<Program>,
    /// The Unix user. `None` is the image's user, or else that of the agent's process.
    pub user: Option<String>,
    /// The name of a container image.
    pub image: Option<String>,
    /// Additional environment variables.
    pub env: BTreeMap<String, Content>,
    /// Files to fetch into the sandbox.
    pub uris: Vec<Uri>,
    /// Scalar resources of each instance by name, without its volumes and sidecars. `mem` and
    /// `disk` are in MB.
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
    /// Arguments for the entry point of the image, or after those of `command`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub args: Vec<Content>,
    /// The numbers of those `ports` that have a fixed one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fixed_ports: BTreeMap<String, u16>,
    /// Files to write before each start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub files: Vec<File>,
    /// Steps that run in order before each start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub init: Vec<Process>,
    /// Processes that run beside the command.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sidecars: Vec<Process>,
    /// The readiness check. Without one, a healthy instance is ready.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ready: Option<Ready>,
    /// How an instance is stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop: Stop,
    /// The order in which instances start and stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: StartOrder,
    /// The services that must be ready before this one starts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub after: Vec<String>,
    /// Limits of the processes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// Additional Linux capabilities, such as `IPC_LOCK`, sorted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub capabilities: Vec<String>,
    /// Backups of the instances.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: Option<BackupPolicy>,
    /// Time for which an updated instance must stay healthy before the next one stops.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_ready_ms: Option<u64>,
    /// The check that only the primary passes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary: Option<Ready>,
    /// The commands that add and remove members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Option<Members>,
    /// The absolute paths of empty directories that all processes of an instance share.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scratch: Vec<String>,
    /// Whether an instance on empty volumes gets its data from the others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replicated: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The order in which the instances of a service start and stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartOrder {
    /// All at once.
    #[default]
    Parallel,
    /// They start by index, and stop in reverse.
    Serial,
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
    /// The disk for a new volume. `None` is any that has room. Existing volumes stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskChoice>,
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

/// Returns the name of the secret that an instance gets for a name in the file.
#[must_use]
pub fn secret_of_instance(pattern: &str, index: u32) -> String {
    pattern.replace(INDEX_PLACEHOLDER, &index.to_string())
}

impl Definition {
    /// Returns the volume of this name.
    #[must_use]
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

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

    /// Returns [`Self::acl_user`] and the users of the init steps and sidecars. Capabilities
    /// count as root, because many of them lead to all its rights.
    #[must_use]
    pub fn acl_users(&self) -> BTreeSet<&str> {
        let root = self.capabilities.first().map(|_| DEFAULT_USER);
        self.processes()
            .filter_map(|it| it.user.as_deref())
            .chain(root)
            .chain([self.acl_user()])
            .collect()
    }

    /// Returns whether the task needs an agent with `Features::TASK_EXTRAS`.
    #[must_use]
    pub fn has_task_extras(&self) -> bool {
        let has_parameters =
            matches!(self.command, Some(Program::Shell(_))) && !self.args.is_empty();
        has_parameters
            || self.env.values().any(|it| it.secret().is_some())
            || self.processes().next().is_some()
            || self.ready.is_some()
            || self.primary.is_some()
            || !(self.files.is_empty() && self.capabilities.is_empty())
            || !(is_default(&self.stop) && is_default(&self.limits))
    }

    /// Returns the features that an agent needs for the task.
    #[must_use]
    pub fn required_features(&self) -> Features {
        let has_member_keys = self.primary.is_some()
            || self.members.is_some()
            || self.ready.as_ref().is_some_and(|it| it.failures.is_some())
            || !self.scratch.is_empty();
        let all =
            [(self.has_task_extras(), Features::TASK_EXTRAS), (has_member_keys, Features::MEMBERS)];
        all.into_iter().filter(|it| it.0).fold(Features::NONE, |all, it| all.with(it.1))
    }

    /// Returns the init steps, and then the sidecars.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.init.iter().chain(&self.sidecars)
    }

    /// Returns every argument, variable and file, including those of init steps and sidecars.
    pub fn contents(&self) -> impl Iterator<Item = &Content> {
        let others = self.processes().map(|it| (&it.command, &it.args, &it.env));
        let all = [(&self.command, &self.args, &self.env)].into_iter().chain(others);
        all.flat_map(|(command, args, env)| {
            command.iter().flat_map(Program::words).chain(args).chain(env.values())
        })
        .chain(self.files.iter().map(|file| &file.content))
    }

    /// Returns the names of the tasks' secrets as the file has them.
    #[must_use]
    pub fn secret_patterns(&self) -> BTreeSet<&str> {
        self.contents().filter_map(Content::secret).collect()
    }

    /// Returns whether each instance gets a secret of its own.
    #[must_use]
    pub fn has_indexed_secrets(&self) -> bool {
        self.contents().filter_map(Content::secret).any(|it| it.contains(INDEX_PLACEHOLDER))
    }

    /// Returns the names of the secrets that the task of one instance gets, or those of all.
    #[must_use]
    pub fn task_secrets(&self, only: Option<u32>) -> BTreeSet<String> {
        let indexes = only.map_or(0..self.instances.min(PEERS_MAX), |it| it..it.saturating_add(1));
        let names = self.secret_patterns().into_iter().flat_map(|pattern| {
            let indexes = if pattern.contains(INDEX_PLACEHOLDER) { indexes.clone() } else { 0..1 };
            indexes.map(move |index| secret_of_instance(pattern, index))
        });
        names.collect()
    }

    /// Returns the names of all secrets in use, including those of `backup`.
    #[must_use]
    pub fn secrets(&self) -> BTreeSet<String> {
        let of_backup = self.backup.iter().flat_map(BackupPolicy::secrets).map(str::to_owned);
        of_backup.chain(self.task_secrets(None)).collect()
    }

    /// Replaces the index in the names of secrets.
    pub fn name_secrets_for(&mut self, index: u32) {
        let others = self.init.iter_mut().chain(&mut self.sidecars).map(|it| &mut it.env);
        let variables = others.chain([&mut self.env]).flat_map(BTreeMap::values_mut);
        for content in variables.chain(self.files.iter_mut().map(|it| &mut it.content)) {
            if let Content::Secret { secret } = content {
                *secret = secret_of_instance(secret, index);
            }
        }
    }

    /// Returns the scalar resources of an instance with its sidecars, without its volumes.
    #[must_use]
    pub fn total_resources(&self) -> BTreeMap<String, Scalar> {
        let mut total = self.resources.clone();
        for (name, amount) in self.sidecars.iter().flat_map(|it| &it.resources) {
            let sum = total.entry(name.clone()).or_default();
            *sum = Scalar::from_milli(sum.milli().saturating_add(amount.milli()));
        }
        total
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
            volumes: it.volumes.into_iter().map(|it| Volume { disk: None, ..it }).collect(),
            health: it.health,
            stop_grace_ms: it.stop_grace_ms,
            args: it.args,
            fixed_ports: it.fixed_ports,
            files: it.files,
            init: it.init,
            sidecars: it.sidecars,
            ready: it.ready,
            stop: it.stop,
            limits: it.limits,
            capabilities: it.capabilities,
            primary: it.primary,
            scratch: it.scratch,
            // A task of an earlier release cannot run the commands. Their text may change freely.
            members: it.members.map(|_| Members::default()),
            // These change without a restart.
            min_ready_ms: None,
            replicated: false,
            order: StartOrder::Parallel,
            after: Vec::new(),
            backup: None,
            instances: 0,
            placement: Placement::default(),
            wait_for_peers: false,
            max_unavailable: None,
        };
        task_part(self.clone()) != task_part(new.clone())
    }

    /// Returns the feature level that introduced every key in use. An older master would drop a
    /// field that it does not know, and diverge. No pattern has `..`, so that none is forgotten.
    pub(crate) fn required_level(&self) -> u32 {
        let Self {
            name: _,
            role: _,
            instances: _,
            command,
            user: _,
            image: _,
            env,
            uris,
            resources: _,
            ports: _,
            volumes,
            health,
            placement: Placement { spread, attributes: _, hosts },
            wait_for_peers: _,
            stop_grace_ms: _,
            max_unavailable,
            args,
            fixed_ports,
            files,
            init,
            sidecars,
            ready,
            stop,
            order,
            after,
            limits,
            capabilities,
            backup,
            min_ready_ms,
            primary,
            members,
            scratch,
            replicated,
        } = self;
        let has_member_keys = ready.as_ref().is_some_and(|it| it.failures.is_some())
            || min_ready_ms.is_some()
            || primary.is_some()
            || members.is_some()
            || !(scratch.is_empty() && hosts.is_empty())
            || self.has_indexed_secrets();
        let has_only_first_keys = !matches!(command, Some(Program::Exec(_)))
            && env.values().all(|it| it.plain().is_some())
            && volumes.iter().all(|Volume { name: _, path: _, size: _, disk }| disk.is_none())
            && is_default(args)
            && is_default(fixed_ports)
            && is_default(files)
            && is_default(init)
            && is_default(sidecars)
            && is_default(ready)
            && is_default(stop)
            && is_default(order)
            && is_default(after)
            && is_default(limits)
            && is_default(capabilities)
            && is_default(backup);
        let first = level::SERVICES;
        let levels = [
            uris.iter()
                .map(|Uri { value: _, executable: _, extract: _, cache: _, output_file: _ }| first)
                .max(),
            (!has_only_first_keys).then_some(level::DATABASE_KEYS),
            spread.as_ref().map(|(Spread::Agent | Spread::Attribute(_))| first),
            health.as_ref().map(Health::required_level),
            max_unavailable.map(|_| level::DISRUPTION_BUDGET),
            has_member_keys.then_some(level::MEMBER_KEYS),
            replicated.then_some(level::BACKUP_PROOFS),
            backup.as_ref().and_then(|it| it.verify_every_ms).map(|_| level::BACKUP_PROOFS),
        ];
        levels.into_iter().flatten().fold(first, u32::max)
    }
}
