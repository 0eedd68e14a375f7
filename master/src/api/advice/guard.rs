//! The query parameter `lost`: a request with it proceeds only while it is advised.

use schema::{Action, Step};

use super::{Adviser, absences, copies, instances};
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::leader::Consistency;
use crate::state::command::CommandKind;
use crate::state::command::backup::{BackupCommand, DataSource, JobAction, JobRequest};
use crate::state::command::service::ServiceAction;

/// Refuses an authorized command that has the parameter, unless `doctor` would advise it now.
pub(crate) async fn check_advised(
    app: &App,
    request: &ApiRequest,
    options: &Options,
    kind: &CommandKind,
) -> Result<(), ApiError> {
    let Some(lost) = request.query()?.get("lost") else { return Ok(()) };
    if request.flag("force")? {
        return Err(ApiError::bad_request("Expecting only one of 'lost' and 'force'"));
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    // A retry gets its first response.
    if options
        .key
        .clone()
        .is_some_and(|it| view.state.keys().contains(request.principal.clone(), it))
    {
        return Ok(());
    }
    let adviser = Adviser::new(app, &view, app.viewer(request), view.state.services());
    let unsupported = || ApiError::bad_request("This request does not take 'lost'");
    let steps = matching_steps(&adviser, kind).ok_or_else(unsupported)?;
    let is_meant = |step: &Step| {
        let agent = step.agent.as_deref().unwrap_or_default();
        // `agent gone` names its agent anyway.
        lost.is_empty() && matches!(step.action, Action::MarkGone { .. })
            || agent == lost
            || agent.ends_with(&format!("-{lost}"))
            || view.state.agents().any(|it| it.id.as_str() == agent && it.info.hostname == *lost)
    };
    if steps.iter().any(is_meant) { Ok(()) } else { Err(ApiError::NotAdvised) }
}

/// Returns the current steps that ask for a command, or `None` if no step ever does.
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
            steps.retain(|it| matches!(it.action, Action::MarkGone { .. }));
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
