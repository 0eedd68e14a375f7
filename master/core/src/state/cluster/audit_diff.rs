//! Before-and-after descriptions for the audit log, for commands other than resource operations. An
//! operation already names the resources that it consumes and produces.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::{AgentId, FrameworkId};

use crate::state::State;
use crate::state::command::audit::AuditDiff;
use crate::state::command::{CommandKind, level};
use crate::state::reservations::safeguards::volume_name;

/// A description of some objects, one line each.
pub(crate) type Lines = BTreeSet<String>;

impl AuditDiff {
    pub(crate) fn between(old: &Lines, new: &Lines) -> Self {
        let (before, after) = (old.difference(new), new.difference(old));
        Self { before: before.cloned().collect(), after: after.cloned().collect() }
    }
}

impl State {
    /// Describes the objects that an operator's command affects. Returns `None` for commands that
    /// have no audit diff.
    #[expect(clippy::wildcard_enum_match_arm, reason = "adding a command needs a feature level")]
    pub(crate) fn describe_affected(&self, kind: &CommandKind) -> Option<Lines> {
        if self.level() < level::AUDIT_DIFFS {
            return None;
        }
        Some(match kind {
            CommandKind::Deactivate { agent_id }
            | CommandKind::Reactivate { agent_id }
            | CommandKind::Drain { agent_id, .. }
            | CommandKind::MarkGone { agent_id } => [self.agent_line(agent_id)].into(),
            CommandKind::Safeguard { agent_id, volumes, .. } => {
                volumes.iter().filter_map(|volume| self.volume_line(agent_id, volume)).collect()
            }
            CommandKind::Renew { agent_id, resources } => resources
                .iter()
                .filter_map(|resource| self.lease_line(agent_id, resource))
                .collect(),
            CommandKind::RemoveFramework { framework_id, expected: None } => {
                [self.framework_line(framework_id)].into()
            }
            _ => return None,
        })
    }

    /// Compares the affected objects with their description from before the command.
    pub(crate) fn diff_since(&self, old: &Lines, kind: &CommandKind) -> AuditDiff {
        AuditDiff::between(old, &self.describe_affected(kind).unwrap_or_default())
    }

    fn agent_line(&self, id: &AgentId) -> String {
        match self.agent(id) {
            Some(agent) => format!("agent {id}: {}", agent.activation),
            None => format!("agent {id}: GONE"),
        }
    }

    fn volume_line(&self, agent_id: &AgentId, volume: &Resource) -> Option<String> {
        let (role, id) = volume_name(volume)?;
        Some(match self.agent(agent_id)?.safeguard(volume) {
            Some(safeguard) => format!("volume {role}/{id}: {}", safeguard.kind()),
            None => format!("volume {role}/{id}: unguarded"),
        })
    }

    fn lease_line(&self, agent_id: &AgentId, resource: &Resource) -> Option<String> {
        let lease = self.agent(agent_id)?.lease(&resource.reservations)?;
        let id = reservation_id(agent_id, &resource.reservations);
        Some(format!("reservation {id}: {} s left", lease.until.since(self.clock).as_secs()))
    }

    fn framework_line(&self, id: &FrameworkId) -> String {
        match self.framework(id) {
            Some(framework) => format!("framework {id}: live, tasks {}", framework.tasks.len()),
            None => format!("framework {id}: removed"),
        }
    }
}
