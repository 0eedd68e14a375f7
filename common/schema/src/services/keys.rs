//! The values of a definition's keys for processes, files and backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{HttpProbe, ServiceDefinition, ServiceResources};

impl ServiceDefinition {
    /// Returns the definition as a file has it: with `argv`, `env_from`, `port_numbers` and
    /// `volume_disks` merged into the keys that they extend.
    #[must_use]
    pub fn to_file(&self) -> Value {
        let (argv, env_from, port_numbers, volume_disks) = Default::default();
        let mut file = json!(Self { argv, env_from, port_numbers, volume_disks, ..self.clone() });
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
        file
    }
}

/// The value of a variable or an argument.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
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
pub struct ServiceFile {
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
pub struct ServiceProcess {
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
pub struct ReadyCheck {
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
pub struct ServiceStop {
    /// A signal such as `SIGINT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
    /// A shell command that runs before the signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// A secret of the service's role.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SecretReference {
    /// The secret's name.
    pub secret: String,
}

/// Where and when the instances are backed up.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceBackup {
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
pub struct BackupKeep {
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
