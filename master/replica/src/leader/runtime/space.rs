//! Classifies the commands for a cluster whose voters with free space are no majority. The proposer
//! refuses those that add data. Every entry takes some of a full disk's reserve, so the others are
//! those that release something, protect what exists, record what has happened, or help to replace
//! a master.

use resources::operation::Operation;

use crate::leader::types::request::Mutation;
use crate::state::State;
use crate::state::command::accept::Step;
use crate::state::command::backup::BackupCommand;
use crate::state::command::healing::HealCommand;
use crate::state::command::moves::MoveCommand;
use crate::state::command::service::secret::SecretCommand;
use crate::state::command::service::{ServiceAction, ServiceCommand};
use crate::state::command::{Command, CommandKind, EdgeOutcome};
use crate::state::values::{MaintenanceUpdate, PrincipalAction, Rule, TokenCommand, TokenKind};

/// Returns whether a command would add data. A retry only gets its stored response.
pub(crate) fn command(state: &State, command: &Command) -> bool {
    let is_stored = |key| state.keys().contains(command.principal.clone(), key);
    kind(state, &command.kind) && !command.key.clone().is_some_and(is_stored)
}

/// Returns whether the command for a request would add data.
pub(crate) fn mutation(state: &State, mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Operate(_, it) => operation(it),
        Mutation::Transact(all) | Mutation::Declare(all, _) => {
            all.iter().any(|(_, it)| operation(it))
        }
        Mutation::SetRule(it) => rule(it),
        Mutation::Admin(it) => kind(state, it),
    }
}

fn kind(state: &State, kind: &CommandKind) -> bool {
    use CommandKind as Kind;
    match kind {
        Kind::Operate { operation: it, .. } => operation(it),
        Kind::Transact { members, .. } | Kind::Declare { members, .. } => {
            members.iter().any(|it| operation(&it.operation))
        }
        Kind::Accept { accept, .. } => accept.steps.iter().any(step),
        // A framework must resubscribe after an election before it can release anything.
        Kind::Subscribe { framework_id, .. } => framework_id.is_none(),
        Kind::SetRule(it) => rule(it),
        Kind::Service(it) => service(state, it),
        Kind::Secret(it) => secret(it),
        Kind::Move(it) => move_step(it),
        Kind::Backup(it) => backup_step(it),
        Kind::Heal(it) => healing_step(it),
        Kind::Token(it) => token(it),
        // Denied calls and dry runs wait in a bounded buffer. An action's record cannot wait.
        Kind::RecordRequests { requests, .. } => {
            requests.iter().all(|it| it.outcome != EdgeOutcome::Started)
        }
        Kind::UpdateFramework { .. } | Kind::DrillLog(_) => true,
        Kind::FormCluster { .. }
        | Kind::AnnounceLeader { .. }
        | Kind::RegisterAgent(_)
        | Kind::Safeguard { .. }
        | Kind::EmptyTrash { .. }
        | Kind::Renew { .. }
        | Kind::Purge { .. }
        | Kind::CancelPurge { .. }
        | Kind::Reclaim { .. }
        | Kind::Confirm { .. }
        | Kind::RecordDivergence { .. }
        | Kind::Reconcile { .. }
        | Kind::NewIncarnation { .. }
        | Kind::Restore(_)
        | Kind::RaiseLevel { .. }
        | Kind::SetSuppressed { .. }
        | Kind::Disconnect { .. }
        | Kind::RemoveFramework { .. }
        | Kind::Kill { .. }
        | Kind::UpdateTasks { .. }
        | Kind::AcknowledgeTask { .. }
        | Kind::AcknowledgeOperation { .. }
        | Kind::MarkAway { .. }
        | Kind::MarkPresent { .. }
        | Kind::MarkUnreachable { .. }
        | Kind::Unregister { .. }
        | Kind::MarkGone { .. }
        | Kind::Forget { .. }
        | Kind::Deactivate { .. }
        | Kind::Reactivate { .. }
        | Kind::BindAgent { .. }
        | Kind::SetAgentPrincipal { .. }
        | Kind::AdoptGone { .. }
        | Kind::Drain { .. }
        | Kind::CompleteDrain { .. }
        | Kind::ChangeMembers(_)
        | Kind::EndMemberChange { .. }
        | Kind::Drill(_)
        | Kind::RaiseAlarm { .. }
        | Kind::PlanElection { .. }
        | Kind::Volume(_)
        | Kind::Client(_) => false,
    }
}

const fn operation(operation: &Operation) -> bool {
    match operation {
        Operation::Reserve { .. }
        | Operation::Create { .. }
        | Operation::Grow { .. }
        | Operation::Launch(_) => true,
        Operation::Unreserve { .. } | Operation::Destroy { .. } | Operation::Shrink { .. } => false,
    }
}

fn step(step: &Step) -> bool {
    match step {
        Step::Operate { operation: it, .. } => it.as_ref().is_ok_and(operation),
        Step::Launch { .. } | Step::LaunchGroup { .. } => true,
    }
}

fn rule(rule: &Rule) -> bool {
    match rule {
        Rule::Quota(_) | Rule::Weights(_) | Rule::Guard(_) | Rule::Settings(_) => true,
        Rule::Acls(update) => update.text.is_some(),
        Rule::Team(update) => update.team.is_some(),
        Rule::Maintenance(update) => match update {
            MaintenanceUpdate::Schedule(windows) => !windows.is_empty(),
            MaintenanceUpdate::Start(_) | MaintenanceUpdate::Stop(_) => false,
        },
        Rule::Principal(update) => match update.action {
            PrincipalAction::Create(..) | PrincipalAction::Redefine(_) => true,
            // A leaked secret must be replaceable at any time.
            PrincipalAction::Rotate(_)
            | PrincipalAction::RotateInFile(_)
            | PrincipalAction::Reinstate(_)
            | PrincipalAction::Revoke(_)
            | PrincipalAction::Delete { .. } => false,
        },
    }
}

fn service(state: &State, command: &ServiceCommand) -> bool {
    match command.action {
        ServiceAction::Scale { instances } => {
            state.service(&command.name).is_some_and(|it| instances > it.definition.instances)
        }
        // The last two would stop instances whose launches are refused.
        ServiceAction::Apply { .. }
        | ServiceAction::Restart { .. }
        | ServiceAction::Replace { .. } => true,
        ServiceAction::Delete { .. }
        | ServiceAction::Advance { .. }
        | ServiceAction::CleanUp
        | ServiceAction::CancelRestart { .. }
        | ServiceAction::Suspend { .. }
        | ServiceAction::Resume { .. }
        | ServiceAction::Stop { .. }
        | ServiceAction::Freeze { .. }
        | ServiceAction::RunMemberCommand { .. }
        | ServiceAction::ConfirmStart(_)
        | ServiceAction::LogRefusal(..) => false,
    }
}

const fn secret(command: &SecretCommand) -> bool {
    match command {
        SecretCommand::Set { .. } | SecretCommand::Rekey(_) => true,
        SecretCommand::Delete(_) | SecretCommand::ForceDelete(_) => false,
    }
}

const fn move_step(command: &MoveCommand) -> bool {
    match command {
        MoveCommand::Start(_) => true,
        MoveCommand::Cancel(_)
        | MoveCommand::Advance(_)
        | MoveCommand::Copied { .. }
        | MoveCommand::Fail { .. }
        | MoveCommand::Release(_)
        | MoveCommand::Drain(..) => false,
    }
}

const fn backup_step(command: &BackupCommand) -> bool {
    match command {
        BackupCommand::Start(_) => true,
        // Scheduled backups protect data, and their catalogs are bounded.
        BackupCommand::Schedule(_)
        | BackupCommand::Cancel(_)
        | BackupCommand::Uploaded(_)
        | BackupCommand::Advance(_)
        | BackupCommand::Report { .. }
        | BackupCommand::Probed { .. } => false,
    }
}

const fn healing_step(command: &HealCommand) -> bool {
    match command {
        HealCommand::Rescue { .. } => true,
        HealCommand::Claim { .. }
        | HealCommand::Finish { .. }
        | HealCommand::Note(_)
        | HealCommand::Pause(_)
        | HealCommand::Resume => false,
    }
}

const fn token(command: &TokenCommand) -> bool {
    match command {
        // A new master may bring the larger disk.
        TokenCommand::Create(token) => !matches!(token.kind, TokenKind::Master { .. }),
        TokenCommand::Use(_)
        | TokenCommand::Adopt(_)
        | TokenCommand::Revoke(_)
        | TokenCommand::UseBesideMaster(_)
        | TokenCommand::UseForMaster(_)
        | TokenCommand::Rotate(_) => false,
    }
}
