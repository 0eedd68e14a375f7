//! Recognizes the commands that are advised now, so that the leader can refuse an advised command
//! that is run late or twice.

use master_leader::state::command::CommandKind;
use master_leader::state::command::backup::{BackupCommand, DataSource, JobAction, JobRequest};
use master_leader::state::command::service::ServiceAction;
use schema::{Action, Step};

use super::{Adviser, absences, copies, instances};

impl Adviser<'_> {
    /// Returns whether a command is advised for the agent that `lost` names, or `None` if no step
    /// ever asks for such a command.
    #[must_use]
    pub fn advises(&self, kind: &CommandKind, lost: &str) -> Option<bool> {
        let is_meant = |step: &Step| {
            let agent = step.agent.as_deref().unwrap_or_default();
            // `agent gone` names its agent anyway.
            lost.is_empty() && matches!(step.action, Action::MarkGone { .. })
                || agent == lost
                || agent.ends_with(&format!("-{lost}"))
                || self
                    .view
                    .state
                    .agents()
                    .any(|it| it.id.as_str() == agent && it.info.hostname == lost)
        };
        Some(matching_steps(self, kind)?.iter().any(is_meant))
    }
}

/// Returns the current steps that ask for a command, or `None` if no step ever does.
#[expect(clippy::wildcard_enum_match_arm, reason = "few commands give up data")]
fn matching_steps(adviser: &Adviser<'_>, kind: &CommandKind) -> Option<Vec<Step>> {
    let state = &adviser.view.state;
    let of_service = |name: &str| {
        let own = adviser.affected.iter().filter(|it| it.service.name() == name);
        let mut steps = Vec::from_iter(own.flat_map(|it| instances::steps(adviser, it)));
        steps.extend(copies::lost(adviser).iter().flat_map(|it| it.steps.to_vec()));
        steps
    };
    let mut steps;
    match kind {
        CommandKind::MarkGone { agent_id } => {
            steps =
                state.agent(agent_id).map(|it| absences::steps(adviser, it)).unwrap_or_default();
            let on_it = adviser.affected.iter().filter(|it| {
                state.agents_of_instance(it.service.name(), it.index).any(|own| own.id == *agent_id)
            });
            steps.extend(on_it.flat_map(|it| instances::steps(adviser, it)));
            steps.retain(|it| it.action == Action::MarkGone { agent: agent_id.to_string() });
            steps.iter_mut().for_each(|it| it.agent = Some(agent_id.to_string()));
        }
        CommandKind::Service(command) => {
            let ServiceAction::Replace { instance: own, .. } = &command.action else { return None };
            steps = of_service(&command.name);
            steps.retain(
                |it| matches!(&it.action, Action::Replace { instance, .. } if instance == own),
            );
        }
        CommandKind::Backup(BackupCommand::Start(job)) => {
            let (action, backup) = action_of(job)?;
            steps = of_service(&job.service);
            if let JobAction::KeepRecovered(index) | JobAction::KeepReturned { index, .. } =
                job.action
            {
                steps.extend(copies::superseded(adviser, state.service(&job.service)?, index));
            }
            steps.retain(|it| it.action == action && (backup.is_none() || it.backup == backup));
        }
        _ => return None,
    }
    Some(steps)
}

/// Returns the action that asks for a job, and the backup that the request names.
#[expect(clippy::wildcard_enum_match_arm, reason = "few jobs give up data")]
fn action_of(job: &JobRequest) -> Option<(Action, Option<u64>)> {
    let name = |index: u32| format!("{}-{index}", job.service);
    let named = |source: &DataSource| match source {
        DataSource::Backup(id) => Some(id.0),
        DataSource::Newest | DataSource::Upload(_) => None,
    };
    Some(match &job.action {
        JobAction::Restore(it) => (Action::Restore { instance: name(it.index) }, named(&it.source)),
        JobAction::Recover { restore: it, .. } => {
            (Action::Recover { instance: name(it.index) }, named(&it.source))
        }
        JobAction::RestoreService { backup, .. } => {
            (Action::Recover { instance: job.service.clone() }, backup.map(|id| id.0))
        }
        JobAction::KeepRecovered(index) => (Action::KeepRecovered { instance: name(*index) }, None),
        JobAction::KeepReturned { index, .. } => {
            (Action::KeepReturned { instance: name(*index) }, None)
        }
        _ => return None,
    })
}
