//! Before-and-after descriptions for the audit log, for commands other than resource operations. An
//! operation already names the resources that it consumes and produces.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::{AgentId, FrameworkId};

use crate::State;
use crate::command::audit::AuditDiff;
use crate::command::{Code, CommandKind, Message, level};
use crate::reservations::safeguards::volume_name;
use crate::values::digest;

/// A description of some objects, one line each.
pub(crate) type Lines = Vec<Message>;

impl AuditDiff {
    pub(crate) fn between(old: &Lines, new: &Lines) -> Self {
        // Lines are compared and sorted by their frozen text, or else by their digest.
        let [old, new]: [BTreeMap<_, _>; 2] = [old, new].map(|lines| {
            lines.iter().map(|it| (it.frozen().ok_or_else(|| digest(it)), it)).collect()
        });
        let [before, after] = [(&old, &new), (&new, &old)].map(|(own, other)| {
            let only = own.iter().filter(|(text, _)| !other.contains_key(*text));
            only.map(|(_, line)| Message::clone(line)).collect()
        });
        Self { before, after }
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
            | CommandKind::AdoptGone { agent_id }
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

    fn agent_line(&self, id: &AgentId) -> Message {
        Code::AgentActivation(id.clone(), self.agent(id).map(|it| it.activation)).into()
    }

    fn volume_line(&self, agent_id: &AgentId, volume: &Resource) -> Option<Message> {
        let (role, id) = volume_name(volume)?;
        let kind = self.agent(agent_id)?.safeguard(volume).map(|it| it.kind());
        Some(Code::VolumeSafeguard(role, id, kind).into())
    }

    fn lease_line(&self, agent_id: &AgentId, resource: &Resource) -> Option<Message> {
        let lease = self.agent(agent_id)?.lease(&resource.reservations)?;
        let id = reservation_id(agent_id, &resource.reservations);
        Some(Code::LeaseSeconds(id.to_string(), lease.until.since(self.clock).as_secs()).into())
    }

    fn framework_line(&self, id: &FrameworkId) -> Message {
        Code::FrameworkTasks(id.clone(), self.framework(id).map(|it| it.tasks.len())).into()
    }
}
