//! One-line formatting of commands, for logs and golden scripts.

use std::fmt;

use resources::set::digest;

use super::CommandKind;
use super::rejection::list;
use crate::values::{Member, describe};

impl fmt::Display for CommandKind {
    #[expect(clippy::too_many_lines, reason = "one simple arm for each command")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FormCluster { cluster_id } => write!(f, "form-cluster {cluster_id}"),
            Self::AnnounceLeader { master_id, advertise, term } => {
                write!(f, "announce-leader master {master_id} at {advertise} term {term}")
            }
            Self::RegisterAgent(registration) => {
                write!(
                    f,
                    "register-agent {} boot {} applied {}",
                    registration.checkpoint_id, registration.boot_counter, registration.applied_seq
                )?;
                let is_quick = digest::is_quick(registration.resources_digest);
                f.write_str(if is_quick { " quick digest" } else { "" })
            }
            Self::Operate { agent_id, operation_id, operation } => {
                write!(f, "operate {agent_id} {operation_id} {}", describe(operation))
            }
            Self::Safeguard { agent_id, volumes, action } => {
                write!(f, "safeguard {agent_id} {action} {}", list(volumes))
            }
            Self::EmptyTrash { agent_id, operation_id, volume: (role, id), until: _ } => {
                write!(f, "empty-trash {agent_id} {operation_id} {role}/{id}")
            }
            Self::Renew { agent_id, resources } => {
                write!(f, "renew {agent_id} {}", list(resources))
            }
            Self::Purge { scope } => write!(f, "purge {scope}"),
            Self::ChangeMembers(change) => write!(f, "change-members to {change}"),
            Self::EndMemberChange { change_id, outcome: Ok(()) } => {
                write!(f, "end-member-change {change_id}")
            }
            Self::EndMemberChange { change_id, outcome: Err(error) } => {
                write!(f, "end-member-change {change_id}: {error}")
            }
            Self::Drill(command) => command.fmt(f),
            Self::DrillLog(command) => command.fmt(f),
            Self::Heal(command) => command.fmt(f),
            Self::Client(command) => command.fmt(f),
            Self::PlanElection { term, cause } => write!(f, "plan-election {term} {cause:?}"),
            Self::CancelPurge { purge_id } => write!(f, "cancel-purge {purge_id}"),
            Self::Reclaim { agent_id, name } => write!(f, "reclaim {agent_id} {name}"),
            Self::Move(command) => command.fmt(f),
            Self::Backup(command) => command.fmt(f),
            Self::Declare { declaration, .. } => declaration.report.fmt(f),
            Self::Transact { transaction_id, members } => {
                write!(f, "transact {transaction_id}")?;
                members.iter().try_for_each(|Member { agent_id, operation_id, operation }| {
                    write!(f, " [{agent_id} {operation_id} {}]", describe(operation))
                })
            }
            Self::Confirm { agent_id, upto, exceptions } => {
                write!(f, "confirm {agent_id} upto {upto}")?;
                exceptions.iter().try_for_each(|(seq, reason)| write!(f, " {seq}=FAILED({reason})"))
            }
            Self::RecordDivergence { agent_id, foreign, missing, held: _ } => {
                let (foreign, missing) = (list(foreign), list(missing));
                write!(f, "record-divergence {agent_id} foreign {foreign}, missing {missing}")
            }
            Self::MarkAway { agents, since: _ } => {
                write!(f, "depart")?;
                agents.iter().try_for_each(|(id, deadline)| write!(f, " {id} until {deadline}"))
            }
            Self::MarkPresent { agent_id, epoch } => write!(f, "return {agent_id}@{epoch}"),
            Self::MarkUnreachable { agent_id, expected } => {
                write!(f, "mark-unreachable {agent_id}@{}", expected.epoch)
            }
            Self::Unregister { agent_id } => write!(f, "unregister {agent_id}"),
            Self::AdoptGone { agent_id } => write!(f, "adopt-gone {agent_id}"),
            Self::MarkGone { agent_id } => write!(f, "mark-gone {agent_id}"),
            Self::Forget { agents } => {
                write!(f, "forget")?;
                agents.iter().try_for_each(|(id, since)| write!(f, " {id} absent since {since}"))
            }
            Self::Deactivate { agent_id } => write!(f, "deactivate {agent_id}"),
            Self::Reactivate { agent_id } => write!(f, "reactivate {agent_id}"),
            Self::BindAgent { agent_id, principal } => {
                write!(f, "bind-agent {agent_id} to {principal}")
            }
            Self::Token(command) => command.fmt(f),
            Self::SetAgentPrincipal { agent_id, principal } => {
                write!(f, "set-agent-principal {agent_id}")?;
                principal.iter().try_for_each(|principal| write!(f, " to {principal}"))
            }
            Self::Drain { agent_id, max_grace, mark_gone } => {
                write!(f, "drain {agent_id}")?;
                max_grace.map_or(Ok(()), |grace| write!(f, " within {grace:?}"))?;
                if *mark_gone { f.write_str(" then gone") } else { Ok(()) }
            }
            Self::CompleteDrain { agent_id } => write!(f, "complete-drain {agent_id}"),
            Self::Reconcile { agent_id, held, choices } => {
                write!(f, "reconcile {agent_id} at {}", held.applied_seq)?;
                choices.iter().try_for_each(|choice| write!(f, " [{choice}]"))
            }
            Self::RaiseLevel { level } => write!(f, "raise-level {level}"),
            Self::Volume(command) => command.fmt(f),
            Self::Restore(decision) => write!(f, "restore {decision}"),
            Self::NewIncarnation { incarnation } => write!(f, "new-incarnation {incarnation}"),
            Self::SetRule(rule) => rule.fmt(f),
            Self::Service(command) => command.fmt(f),
            Self::Secret(command) => command.fmt(f),
            Self::RecordRequests { requests, omitted } => {
                write!(f, "record-requests")?;
                requests.iter().try_for_each(|request| write!(f, " [{request}]"))?;
                if *omitted > 0 { write!(f, " and {omitted} more") } else { Ok(()) }
            }
            Self::RaiseAlarm { agent_id: Some(agent_id), text } => {
                write!(f, "raise-alarm {agent_id}: {text}")
            }
            Self::RaiseAlarm { agent_id: None, text } => write!(f, "raise-alarm {text}"),
            Self::Subscribe { framework_id, subscription } => {
                write!(f, "subscribe '{}'", subscription.info.name)?;
                framework_id.as_ref().map_or(Ok(()), |id| write!(f, " as {id}"))
            }
            Self::UpdateFramework { framework_id, subscription: _ } => {
                write!(f, "update-framework {framework_id}")
            }
            Self::SetSuppressed { framework_id, suppressed } => {
                write!(f, "set-suppressed {framework_id}")?;
                suppressed.iter().try_for_each(|role| write!(f, " {role}"))
            }
            Self::Disconnect { frameworks, grace: _ } => {
                write!(f, "disconnect")?;
                frameworks.iter().try_for_each(|(id, epoch)| write!(f, " {id}@{epoch}"))
            }
            Self::RemoveFramework { framework_id, expected } => {
                write!(f, "remove-framework {framework_id}")?;
                expected.map_or(Ok(()), |absence| write!(f, " absent since {}", absence.epoch))
            }
            Self::Accept { name, accept } => write!(f, "{name} {accept}"),
            Self::Kill { framework_id, task_id, grace: _ } => {
                write!(f, "kill {framework_id}/{task_id}")
            }
            Self::UpdateTasks { agent_id, updates, exited } => {
                write!(f, "update-tasks {agent_id}")?;
                updates.iter().try_for_each(|update| {
                    write!(f, " [{} {}]", update.framework_id, update.status)
                })?;
                exited.iter().try_for_each(|exit| write!(f, " exited {}", exit.executor))
            }
            Self::AcknowledgeTask { framework_id, task_id, uuid } => {
                write!(f, "acknowledge-task {framework_id}/{task_id} #{uuid}")
            }
            Self::AcknowledgeOperation { framework_id, framework_operation_id, uuid } => {
                write!(f, "acknowledge-operation {framework_id} '{framework_operation_id}' #{uuid}")
            }
        }
    }
}
