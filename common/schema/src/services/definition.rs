//! The definition of a service. Programs read, edit and apply it, so it keeps unknown keys at every
//! depth. The masters read it as a file, which refuses them by name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Number, Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

versioned! {
    mod released_definition { use crate::released::ServiceValue; }

    /// A service file in its canonical form. Requests may also use YAML and the file's short forms.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceDefinition {
        /// The service's name.
        pub name: String,
        /// The role that its resources are reserved for.
        pub role: String,
        /// The number of instances. The default is 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub instances: Option<u32>,
        /// The user that runs the command.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub user: Option<String>,
        /// A container image.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub image: Option<String>,
        /// A shell command. Required without `argv` and `image`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
        /// Environment variables.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub env: BTreeMap<String, String>,
        /// Files to fetch into the sandbox.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub uris: Vec<ServiceUri>,
        /// The resources of each instance.
        pub resources: ServiceResources,
        /// The names of the ports that each instance gets.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub ports: Vec<String>,
        /// The volumes of each instance.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub volumes: Vec<ServiceVolume>,
        /// The health check.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub health: Option<HealthCheck>,
        /// Constraints on the agents.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub placement: Option<Placement>,
        /// Whether instances start only once all are placed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub wait_for_peers: bool,
        /// The time between SIGTERM and SIGKILL.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub stop_grace: Option<String>,
        /// Voluntary stops wait while this many instances are down or unhealthy. The default is 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(minimum = 1)]
        pub max_unavailable: Option<u32>,
        /// A command that runs without a shell. A file writes it as a list under `command`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub argv: Vec<ServiceValue>,
        /// Arguments for the command, or for the entry point of the image.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub args: Vec<ServiceValue>,
        /// Variables from secrets and templates. A file writes them under `env`.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub env_from: BTreeMap<String, ServiceValue>,
        /// The fixed numbers of `ports`. A file writes `ports` as a mapping.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub port_numbers: BTreeMap<String, u16>,
        /// The disks of `volumes` by name. A file writes `disk` in the volume.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub volume_disks: BTreeMap<String, String>,
        /// Files to write before each start.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub files: Vec<ServiceFile>,
        /// Steps that run in order before each start.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub init: Vec<ServiceProcess>,
        /// Processes that run beside the command.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub sidecars: Vec<ServiceProcess>,
        /// The readiness check.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub ready: Option<ReadyCheck>,
        /// How an instance is stopped.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub stop: Option<ServiceStop>,
        /// `serial`, or by default `parallel`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub order: Option<String>,
        /// The services that must be ready before this one starts.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub after: Vec<String>,
        /// Limits such as `nofile`, each a number or `unlimited`, and the size `shm`.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub limits: BTreeMap<String, String>,
        /// Additional Linux capabilities, such as `IPC_LOCK`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub capabilities: Vec<String>,
        /// Backups of the instances.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub backup: Option<ServiceBackup>,
    } + {
        /// The consecutive failures that end readiness. A file writes `failures` under `ready`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub ready_failures: Option<u32>,
        /// The time for which an updated instance must stay healthy before the next one stops.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("10s"))]
        pub min_ready: Option<String>,
        /// The check that only the primary passes.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub primary: Option<PrimaryCheck>,
        /// The commands that add and remove a member of the database.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub members: Option<MemberCommands>,
        /// The absolute paths of empty directories that all processes of an instance share.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub scratch: Vec<String>,
        /// The only hosts that may get instances. A file writes `hosts` under `placement`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schema(nullable)] // Otherwise generated Java code sends an empty list, which is refused.
        pub placement_hosts: Vec<String>,
        /// Whether an instance on empty volumes gets its data from the others.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub replicated: bool,
        /// The time between readings of all data of the newest backup. A file writes `verify_every`
        /// under `backup`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("168h"))]
        pub backup_verify_every: Option<String>,
    }

    /// A file to fetch.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceUri {
        /// A URL, or a path on the agent.
        pub value: String,
        /// Whether to make it executable. The default is false.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub executable: Option<bool>,
        /// Whether to unpack an archive. The default is true.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub extract: Option<bool>,
        /// Whether to use the agent's cache. The default is false.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cache: Option<bool>,
        /// Its name in the sandbox.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub output_file: Option<String>,
    }

    /// The resources of one instance. At least one is required.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceResources {
        /// The number of CPUs.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<f64>)]
        pub cpus: Option<Number>,
        /// Memory, such as `256MiB`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub mem: Option<String>,
        /// Space for the sandbox, such as `1GiB`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub disk: Option<String>,
        /// A whole number of GPUs.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<f64>)]
        pub gpus: Option<Number>,
        /// Other scalar resources.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        #[schema(value_type = BTreeMap<String, f64>)]
        pub custom: BTreeMap<String, Number>,
    }

    /// A volume of each instance.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceVolume {
        /// Its name within the service.
        pub name: String,
        /// The path at which the task sees it. The default is its name.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub path: Option<String>,
        /// A size such as `1GiB`.
        pub size: String,
    }

    /// A health check with exactly one of `tcp`, `http` and `command`.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct HealthCheck {
        /// The name of a port that must accept connections.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tcp: Option<String>,
        /// A request that must succeed.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub http: Option<HttpProbe>,
        /// A shell command that must succeed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
        /// The time between checks.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub interval: Option<String>,
        /// The time limit of one check.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub timeout: Option<String>,
        /// The time after the start in which failures do not count.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub grace: Option<String>,
        /// The number of consecutive failures that ends the task.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub failures: Option<u32>,
    }

    /// The request of a health check.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct HttpProbe {
        /// The name of a port.
        pub port: String,
        /// The default is `/`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub path: Option<String>,
    }

    /// Constraints on the agents of a service.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct Placement {
        /// `agent`, or the attribute over whose values the instances are spread.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub spread: Option<String>,
        /// Attributes that an agent must have.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub attributes: BTreeMap<String, String>,
    }

    /// The command of an init step or a sidecar.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(untagged)]
    pub enum ServiceProgram {
        /// A shell command.
        Shell(String),
        /// An executable and its arguments.
        Exec(Vec<ServiceValue>),
    }

    /// A file with exactly one of `content`, `template` and `secret`.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceFile {
        /// Relative to the sandbox, or absolute in an image.
        pub path: String,
        /// Text that is written as it is.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub content: Option<String>,
        /// Text that is rendered at each start.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub template: Option<String>,
        /// The name of a secret.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub secret: Option<String>,
        /// Octal permissions. The default is `0600` for a secret, and otherwise `0644`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub mode: Option<String>,
    }

    /// An init step or a sidecar.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceProcess {
        /// The default is `init-<index>` or `sidecar-<index>`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub name: Option<String>,
        /// The default is the entry point of the image.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub command: Option<ServiceProgram>,
        /// Arguments for the entry point, or for the command.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub args: Vec<ServiceValue>,
        /// The default is the service's image.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub image: Option<String>,
        /// Variables in addition to the service's.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub env: BTreeMap<String, ServiceValue>,
        /// The default is the service's user.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub user: Option<String>,
        /// Resources that a sidecar adds to the instance's.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub resources: Option<ServiceResources>,
    }

    /// A readiness check with exactly one of `tcp`, `http` and `command`.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ReadyCheck {
        /// The name of a port that must accept connections.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tcp: Option<String>,
        /// A request that must succeed.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub http: Option<HttpProbe>,
        /// A shell command that must succeed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
        /// The time between checks, such as `1s`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub interval: Option<String>,
        /// The time limit of one check.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timeout: Option<String>,
    }

    /// How an instance is stopped.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceStop {
        /// A signal such as `SIGINT`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub signal: Option<String>,
        /// A shell command that runs before the signal.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
    }

    /// A secret of the service's role.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct SecretReference {
        /// The secret's name.
        pub secret: String,
    }

    /// Where and when the instances are backed up.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct ServiceBackup {
        /// An absolute directory, or `s3:URL`.
        pub to: String,
        /// The password of the repositories.
        pub password: SecretReference,
        /// Required for S3.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub access_key: Option<SecretReference>,
        /// Required for S3.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub secret_key: Option<SecretReference>,
        /// The S3 region.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub region: Option<String>,
        /// The time between backups, such as `1h`. By default they are made only on request.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub every: Option<String>,
        /// The backups to keep. By default all are kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        pub keep: Option<BackupKeep>,
        /// The longest freeze of an instance. The default is `1s`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub max_pause: Option<String>,
        /// A shell command that writes the backup to stdout.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
        /// A shell command that reads it from stdin.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub restore_command: Option<String>,
    }

    /// A backup is kept if any rule selects it.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct BackupKeep {
        /// The number of newest backups.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last: Option<u32>,
        /// The number of hours whose newest backup is kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub hourly: Option<u32>,
        /// The number of days whose newest backup is kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub daily: Option<u32>,
        /// The number of weeks whose newest backup is kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub weekly: Option<u32>,
        /// The number of months whose newest backup is kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub monthly: Option<u32>,
        /// The number of years whose newest backup is kept.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub yearly: Option<u32>,
    }

    /// A check with the keys of a readiness check.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct PrimaryCheck {
        /// The test and its timing.
        #[serde(flatten)]
        pub check: ReadyCheck,
        /// The consecutive failures after which an instance is no longer the primary. The default
        /// is 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub failures: Option<u32>,
    }

    /// Shell commands that run on a healthy member, with their subject in `HOLDFAST_MEMBER`.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct MemberCommands {
        /// Adds a member.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub join: Option<String>,
        /// Removes a member.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub leave: Option<String>,
        /// The time limit of one attempt. The default is `1m`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timeout: Option<String>,
    }
}

impl ServiceDefinition {
    /// Returns the definition as a file has it: with keys such as `argv` and `env_from` merged into
    /// those that they extend.
    #[must_use]
    pub fn to_file(&self) -> Value {
        let (argv, env_from, port_numbers, volume_disks) = Default::default();
        let rest = Self { argv, env_from, port_numbers, volume_disks, ..self.clone() };
        let (ready_failures, placement_hosts, backup_verify_every) = Default::default();
        let mut file = json!(Self { ready_failures, placement_hosts, backup_verify_every, ..rest });
        if !self.argv.is_empty() {
            file["command"] = json!(self.argv);
        }
        for (name, value) in &self.env_from {
            file["env"][name] = json!(value);
        }
        if !self.port_numbers.is_empty() {
            let number = |name| self.port_numbers.get(name).map_or(json!("any"), |it| json!(it));
            file["ports"] = self.ports.iter().map(|name| (name.clone(), number(name))).collect();
        }
        for (index, volume) in self.volumes.iter().enumerate() {
            if let Some(disk) = self.volume_disks.get(&volume.name) {
                file["volumes"][index]["disk"] = json!(disk);
            }
        }
        if let Some(failures) = self.ready_failures {
            file["ready"]["failures"] = json!(failures);
        }
        if !self.placement_hosts.is_empty() {
            file["placement"]["hosts"] = json!(self.placement_hosts);
        }
        if let Some(every) = &self.backup_verify_every {
            file["backup"]["verify_every"] = json!(every);
        }
        file
    }
}

/// The value of a variable or an argument.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[non_exhaustive]
pub enum ServiceValue {
    /// Text that is used as written.
    Plain(String),
    /// Text that is rendered at each start.
    Template {
        /// The template's source.
        template: String,
    },
    /// The value of a secret. An argument cannot be one.
    Secret {
        /// The secret's name.
        secret: String,
    },
    /// A form of a newer release. It is written back unchanged.
    Unknown(Value),
}

// The masters refuse `Unknown`, and a derived schema cannot leave out a variant.
impl PartialSchema for ServiceValue {
    fn schema() -> RefOr<Schema> {
        crate::released::ServiceValue::schema()
    }
}

impl ToSchema for ServiceValue {}
