//! Updates of cluster-wide settings.

use std::collections::BTreeMap;
use std::fmt;

use agent_protocol::settings::Overlay;
use resources::cluster::machine::{MachineId, Window};
use resources::cluster::quota::QuotaConfig;
use resources::cluster::weight::Weight;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;
use serde::{Deserialize, Serialize};

/// An update of a cluster-wide setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// Role quotas.
    Quota(QuotaUpdate),
    /// Role weights.
    Weights(WeightUpdate),
    /// Machine maintenance.
    Maintenance(MaintenanceUpdate),
    /// Access control lists.
    Acls(AclUpdate),
    /// The role guard of a role.
    Guard(GuardUpdate),
    /// A principal that is created at run time.
    Principal(Box<super::PrincipalUpdate>),
    /// The record of a team.
    Team(Box<super::TeamUpdate>),
    /// The flags that hosts share.
    Settings(Box<SharedFlags>),
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quota(update) => update.fmt(f),
            Self::Weights(update) => update.fmt(f),
            Self::Maintenance(update) => update.fmt(f),
            Self::Acls(update) => update.fmt(f),
            Self::Guard(update) => update.fmt(f),
            Self::Principal(update) => update.fmt(f),
            Self::Team(update) => update.fmt(f),
            Self::Settings(update) => write!(f, "change-settings {}", update.lines().join(", ")),
        }
    }
}

/// An atomic update of role quotas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUpdate {
    /// The new quota of each role. An empty quota removes the existing one.
    pub configs: Vec<QuotaConfig>,
    /// Whether to skip the consumption and capacity checks.
    #[serde(default, skip_serializing_if = "is_false")]
    pub force: bool,
    /// Precondition on the roles' existing quotas.
    #[serde(default, skip_serializing_if = "QuotaPrecondition::is_any")]
    pub prior: QuotaPrecondition,
}

impl fmt::Display for QuotaUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.prior {
            QuotaPrecondition::Any => "update-quota",
            QuotaPrecondition::Without => "set-quota",
            QuotaPrecondition::With => "remove-quota",
        })?;
        let mut configs = self.configs.iter();
        configs.try_for_each(|config| write!(f, " [{} {}]", config.role, config.quota))?;
        if self.force { f.write_str(" by force") } else { Ok(()) }
    }
}

/// Whether a role must already have a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum QuotaPrecondition {
    /// No precondition (UPDATE_QUOTA).
    #[default]
    Any,
    /// The role must not have a quota (SET_QUOTA).
    Without,
    /// The role must have a quota (REMOVE_QUOTA).
    With,
}

impl QuotaPrecondition {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    const fn is_any(&self) -> bool {
        matches!(self, Self::Any)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_false(flag: &bool) -> bool {
    !*flag
}

/// An update of role weights. Roles that are not listed keep theirs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightUpdate {
    /// The new weight of each role.
    pub weights: BTreeMap<Role, Weight>,
}

impl fmt::Display for WeightUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("update-weights")?;
        self.weights.iter().try_for_each(|(role, weight)| write!(f, " {role}={weight}"))
    }
}

/// A change to the maintenance state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaintenanceUpdate {
    /// Replace the schedule.
    Schedule(Vec<Window>),
    /// Take scheduled machines down.
    Start(Vec<MachineId>),
    /// Bring machines back up and remove them from the schedule.
    Stop(Vec<MachineId>),
}

impl fmt::Display for MaintenanceUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |machines: &[MachineId]| {
            let names: Vec<String> = machines.iter().map(ToString::to_string).collect();
            names.join(", ")
        };
        match self {
            Self::Schedule(windows) => {
                f.write_str("schedule-maintenance")?;
                windows.iter().try_for_each(|window| {
                    write!(
                        f,
                        " [{} from {}",
                        list(&window.machines),
                        window.unavailability.start_ns
                    )?;
                    match window.unavailability.duration_ns {
                        Some(duration) => write!(f, " for {duration}]"),
                        None => f.write_str("]"),
                    }
                })
            }
            Self::Start(machines) => write!(f, "start-maintenance {}", list(machines)),
            Self::Stop(machines) => write!(f, "stop-maintenance {}", list(machines)),
        }
    }
}

/// Replaces the replicated ACLs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclUpdate {
    /// The ACLs in Mesos' JSON format. `None` reverts to each master's flags.
    pub text: Option<SharedStr>,
}

impl fmt::Display for AclUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => write!(f, "set-acls of {} bytes", text.len()),
            None => f.write_str("reset-acls"),
        }
    }
}

/// Turns the role guard of a role on or off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardUpdate {
    /// The role to change.
    pub role: Role,
    /// The new setting.
    pub is_guarded: bool,
}

impl fmt::Display for GuardUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_guarded { "guard-role" } else { "unguard-role" };
        write!(f, "{verb} {}", self.role)
    }
}

/// Flags of all masters and of all agents. In an update, the others keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedFlags {
    pub master: Overlay,
    pub agent: Overlay,
}

impl SharedFlags {
    /// Returns each flag by itself.
    pub(crate) fn split(&self) -> impl Iterator<Item = Self> {
        let each = |flags: &Overlay| flags.clone().into_iter().map(|it| Overlay::from([it]));
        let masters = each(&self.master).map(|master| Self { master, ..Self::default() });
        masters.chain(each(&self.agent).map(|agent| Self { agent, ..Self::default() }))
    }

    /// Describes each flag.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let kinds = [("master", &self.master), ("agent", &self.agent)].into_iter();
        let lines = kinds.flat_map(|(kind, flags)| {
            flags.iter().map(move |(name, value)| match value {
                Some(value) => format!("{kind} {name}={value}"),
                None => format!("{kind} {name} unset"),
            })
        });
        lines.collect()
    }
}
