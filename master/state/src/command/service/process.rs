//! The parts of a definition that describe an instance's processes and their inputs.

use std::collections::BTreeMap;

use resources::resource::value::Scalar;
use serde::{Deserialize, Serialize};

/// The value of a variable, an argument or a file. A plain one is stored as a bare string, which
/// is the only form that earlier feature levels have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Content {
    /// Text that is used as written.
    Plain(String),
    /// Text that the leader renders at each start.
    Template {
        /// The template's source.
        template: String,
    },
    /// The value of a secret. An argument is never one.
    Secret {
        /// The secret's name.
        secret: String,
    },
}

impl Content {
    /// Returns the text, unless it is a template or a secret.
    #[must_use]
    pub fn plain(&self) -> Option<&str> {
        if let Self::Plain(text) = self { Some(text) } else { None }
    }

    /// Returns the source, if this is a template.
    #[must_use]
    pub fn template(&self) -> Option<&str> {
        if let Self::Template { template } = self { Some(template) } else { None }
    }

    /// Returns the name, if this is a secret.
    #[must_use]
    pub fn secret(&self) -> Option<&str> {
        if let Self::Secret { secret } = self { Some(secret) } else { None }
    }
}

/// The value of `command`. A script is stored as a bare string, as at earlier feature levels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Program {
    /// A script for `sh -c`. It gets `args` as `"$@"`.
    Shell(String),
    /// An executable and its first arguments, run without a shell. It is never empty.
    Exec(Vec<Content>),
}

impl Program {
    /// Returns the executable and its arguments, or nothing for a script.
    #[must_use]
    pub fn words(&self) -> &[Content] {
        if let Self::Exec(words) = self { words } else { &[] }
    }
}

/// A file that is written before each start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// A normalized path without `..`: relative to the sandbox, or absolute in an image.
    pub path: String,
    pub content: Content,
    /// The permission bits. `None` is 0600 for a secret, and otherwise 0644.
    pub mode: Option<u32>,
}

/// An init step or a sidecar. It shares the instance's sandbox and volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The name, which is unique among the service's init steps and sidecars.
    pub name: String,
    /// `None` runs the entry point of the image.
    pub command: Option<Program>,
    /// Arguments for the entry point, or after those of `command`.
    pub args: Vec<Content>,
    /// `None` is the service's image.
    pub image: Option<String>,
    /// Variables that add to the service's, or replace them.
    pub env: BTreeMap<String, Content>,
    /// `None` is the service's user.
    pub user: Option<String>,
    /// Scalar resources that a sidecar adds to the instance's. An init step has none.
    pub resources: BTreeMap<String, Scalar>,
}

/// How an instance is stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// A name such as `SIGINT`. `None` is the image's signal, or else SIGTERM.
    pub signal: Option<String>,
    /// A shell command that runs before the signal, within the grace period.
    pub command: Option<String>,
}

/// Limits of an instance's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Soft and hard limits by lowercase name, such as `nofile`, in the units of `setrlimit`.
    /// `None` is unlimited.
    pub rlimits: BTreeMap<String, Option<u64>>,
    /// The size of `/dev/shm` in MB.
    pub shm: Option<Scalar>,
}
