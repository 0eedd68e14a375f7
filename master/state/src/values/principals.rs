//! Changes to the principals that are created at run time.

use std::collections::BTreeSet;
use std::fmt;

use agent_protocol::account::Rights;
use agent_protocol::rotated::RotatedSecret;
use resources::types::id::Principal;
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// An encrypted value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encrypted {
    /// Identifies the key without revealing it.
    pub key_id: String,
    /// An HMAC of the secret's id and value. It tells equal values apart from others, and unlike a
    /// plain hash, cannot be used to test guesses without the key.
    pub fingerprint: RawMessage,
    /// The nonce, the ciphertext and the tag.
    pub bytes: RawMessage,
}

/// A change to one principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalUpdate {
    pub name: Principal,
    /// The change.
    pub action: PrincipalAction,
    /// The further roles of a new principal.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub more_roles: BTreeSet<Role>,
    /// The new secret of a framework on libmesos. CRAM-MD5 cannot be verified against a digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver_secret: Option<Encrypted>,
    /// Whether it takes over a framework's principal from the leader's credentials file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopts: bool,
}

impl PrincipalUpdate {
    /// Returns a change without further roles.
    #[must_use]
    pub const fn new(name: Principal, action: PrincipalAction) -> Self {
        Self { name, action, more_roles: BTreeSet::new(), driver_secret: None, adopts: false }
    }

    pub(crate) const fn is_for_frameworks(&self) -> bool {
        self.adopts
            || self.driver_secret.is_some()
            || matches!(
                self.action,
                PrincipalAction::Create(Rights::Framework { .. }, _) | PrincipalAction::Redefine(_)
            )
    }

    pub(crate) const fn is_for_files(&self) -> bool {
        matches!(self.action, PrincipalAction::RotateInFile(_) | PrincipalAction::Reinstate(_))
    }

    pub(crate) const fn is_for_healing(&self) -> bool {
        matches!(self.action, PrincipalAction::Create(Rights::Healer, _))
    }

    pub(crate) const fn is_for_drills(&self) -> bool {
        matches!(self.action, PrincipalAction::Create(Rights::Drill(_), _))
    }
}

/// The kinds of change. Secrets appear only as digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrincipalAction {
    /// Create it with these rights and this secret.
    Create(Rights, String),
    /// Replace its secret.
    Rotate(String),
    /// Revoke this restored secret again, because an agent knows of its revocation.
    Revoke(String),
    /// Delete it.
    Delete {
        /// Takes over its services.
        new_owner: Option<Principal>,
        /// Without a new owner, releases the resources that its deleted services have left.
        caller: Option<Principal>,
        /// Whether the leader's credentials file has an administrator.
        has_file_admin: bool,
    },
    /// Replace the rights of a framework, which keeps its secret.
    Redefine(Rights),
    /// Replace the secret of a principal in the credentials files. It gets no account.
    RotateInFile(String),
    /// Store such a secret again, because a restore has lost its rotation.
    Reinstate(RotatedSecret),
}

impl fmt::Display for PrincipalUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.action {
            PrincipalAction::Create(rights, _) => {
                write!(f, "create-principal {name} {rights}")?;
                self.more_roles.iter().try_for_each(|role| write!(f, ", and for role {role}"))
            }
            PrincipalAction::Redefine(rights) => write!(f, "update-principal {name} {rights}"),
            PrincipalAction::Rotate(_) | PrincipalAction::RotateInFile(_) => {
                write!(f, "rotate-principal {name}")
            }
            PrincipalAction::Reinstate(_) => write!(f, "reinstate-secret {name}"),
            PrincipalAction::Revoke(_) => write!(f, "revoke-principal {name}"),
            PrincipalAction::Delete { new_owner, .. } => {
                write!(f, "delete-principal {name}")?;
                new_owner.iter().try_for_each(|owner| write!(f, " with new owner {owner}"))
            }
        }
    }
}

/// The reason that a change is rejected. The text follows the principal's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum PrincipalRefusal {
    #[error("does not exist")]
    Unknown,
    #[error("already exists")]
    Exists,
    #[error("is defined in the masters' credentials file")]
    InFile,
    #[error("would exceed the limit of {0} principals")]
    TooMany(usize),
    #[error("cannot have a secret that has been used before")]
    UsedSecret,
    #[error("is the last administrator")]
    LastAdmin,
    #[error("owns services, which need a new owner: {}", .0.join(", "))]
    OwnsServices(Vec<String>),
    #[error("owns service '{0}', which the new owner may not run")]
    UnfitOwner(String),
    #[error("owns services in the guarded role '{0}', whose volumes no new owner could use")]
    Guarded(Role),
    #[error("is not that of a framework")]
    NoFramework,
    #[error("has a framework that is subscribed in role '{0}'")]
    RoleInUse(Role),
}

impl PrincipalRefusal {
    /// Returns what the request needs in order to succeed.
    pub(crate) const fn wanted(&self) -> &'static str {
        match self {
            Self::Unknown | Self::InFile => "a principal that was created at run time",
            Self::NoFramework => "the principal of a framework",
            Self::RoleInUse(_) => "every role that its frameworks use",
            Self::Exists => "an unused name",
            Self::TooMany(_) => "room for another principal",
            Self::UsedSecret => "a new secret",
            Self::LastAdmin => "another administrator",
            Self::OwnsServices(_) | Self::UnfitOwner(_) => "a new owner who may run the services",
            Self::Guarded(_) => "a role without the role guard",
        }
    }

    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown | Self::TooMany(_) | Self::NoFramework => "See `holdfast principal list`",
            Self::RoleInUse(_) => "First take the role from the framework, or tear that down",
            Self::Exists => "Give it a new secret with `holdfast principal rotate`",
            Self::InFile => {
                "Edit the file of --credentials on each master, and that of --http-credentials on \
                 each agent, and restart them"
            }
            Self::UsedSecret => "Generate another secret",
            Self::LastAdmin => "First add one with `holdfast principal create NAME --admin`",
            Self::OwnsServices(_) | Self::UnfitOwner(_) => {
                "Name an administrator or a principal of the same role with --new-owner"
            }
            Self::Guarded(_) => {
                "Turn the guard off, or revoke only the secret with `holdfast principal rotate`"
            }
        }
    }
}
