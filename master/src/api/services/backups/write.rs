//! Starts and ends jobs. The caller needs `backup_services` for one that only writes or checks a
//! backup, and `restore_services` for the others.

use std::time::Duration;

use agent_protocol::transfer::JobId;
use axum::response::Response;
use http::StatusCode;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, Principal};
use schema::StartedBackupJobs;

use super::parse::Parser;
use super::read;
use crate::advice::steps::keep_risk;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::services::definitions::try_templates;
use crate::api::services::draft::try_on;
use crate::api::services::secrets;
use crate::api::services::write::{authorize_definition, json};
use crate::api::write::admin;
use crate::api::write::advised::check_advised;
use crate::auth::Action;
use crate::leader::{Consistency, View};
use crate::state::command::backup::{BackupCommand, DataSource, JobAction, JobRequest};
use crate::state::command::{CommandKind, level};
use crate::state::jobs::backups::{Job, JobKind, Rescan};
use crate::state::services::holdings::owner;
use crate::state::{self, State};

/// The time after an election in which agents that have not registered are waited for.
const REGISTRATION_TIME: Duration = Duration::from_secs(5);
/// The same, for a request that would be refused without them.
const NEEDED_REGISTRATION_TIME: Duration = Duration::from_secs(30);

/// Handles `POST /api/v1/backup-jobs`. Returns 202 with the jobs once they are committed.
pub(crate) async fn start(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body = json(&request.bytes().await?)?;
    app.check_level(level::BACKUP_JOBS)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let overrides_budget = request.flag("force")?;
    let mut wanted =
        Parser { view: &view, viewer: app.viewer(request), overrides_budget }.parse(body)?;
    if let JobAction::Rekey(new) = &wanted.action
        && let Some(change) =
            secrets::new_password(app, request, &view.state, &wanted.service, new).await
    {
        wanted.action = JobAction::ChangePassword(new.clone(), Box::new(change));
    }
    let kind = CommandKind::Backup(BackupCommand::Start(Box::new(wanted.clone())));
    request.set_command(&kind);
    app.check_level(kind.required_level())?;
    authorize(app, request.principal.as_ref(), &view.state, &wanted)?;
    if let JobAction::Clone { definition, .. } = &wanted.action {
        try_templates(app, request, &view.state, &(**definition).clone().into())?;
    }
    if view.state.awaited_scan(&wanted) == Some(&Rescan::Due) {
        let reason = "the restored masters are running a backup scan to find the newest backup";
        return Err(ApiError::Overloaded { reason, retry_after: Duration::from_secs(1) });
    }
    check_registered(request, &view, wanted)?;
    check_advised(app, request, &options, &kind).await?;
    let dry_run = options.run_mode == RunMode::DryRun;
    let (response, state) = execute(app, request, options, &view, kind).await?;
    started(app, request, &view, &state, &response, dry_run)
}

/// Responds with the jobs that a command has started. `state` is the state after it.
pub(crate) fn started(
    app: &App,
    request: &ApiRequest,
    view: &View,
    state: &State,
    response: &state::Response,
    dry_run: bool,
) -> Result<Response, ApiError> {
    let state::Response::MoveStarted { move_id } = response else {
        return Err(ApiError::Internal(format!("not a response on a job: {response}")));
    };
    let first = read::find(app, state, request, &move_id.to_string())?;
    let clone = |job: &Job| (job.kind == JobKind::Clone).then_some(job.created_at);
    let started = state.jobs().filter(|job| {
        let is_same_clone = clone(first).is_some() && clone(job) == clone(first);
        job.id == first.id
            || (first.group.is_some() && job.group == first.group)
            || (is_same_clone && job.service == first.service)
    });
    let mut jobs: Vec<_> = started.map(|job| read::describe(view, state, job)).collect();
    if first.kind == JobKind::KeepRecovered
        && let Some(service) = view.state.service(&first.service)
        && service.definition.role == first.role
        && let Some(risk) = keep_risk(view, service, first.index)
    {
        jobs[0].warnings.push(format!(
            "the volumes that go to the trash may be the only good copy of {}: {risk}; \
             `holdfast volume restore` takes them back",
            first.instance()
        ));
    }
    let mut response = respond::json(request, &StartedBackupJobs { jobs, dry_run })?;
    *response.status_mut() = if dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(response)
}

/// Handles `POST /api/v1/backup-jobs/{id}/cancel`.
pub(crate) async fn cancel(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    change(app, request, id, BackupCommand::Cancel).await
}

/// Handles `POST /api/v1/backup-jobs/{id}/uploaded`.
pub(crate) async fn complete_upload(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    change(app, request, id, BackupCommand::Uploaded).await
}

async fn change(
    app: &App,
    request: &ApiRequest,
    id: &str,
    command: fn(JobId) -> BackupCommand,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let job = read::find(app, &view.state, request, id)?;
    let kind = CommandKind::Backup(command(job.id));
    request.set_command(&kind);
    let is_backup = matches!(job.kind, JobKind::Backup | JobKind::Verify);
    let action = if is_backup { Action::BackupService } else { Action::RestoreService };
    app.config.authorizer.role(request.principal.as_ref(), action, job.role.as_str())?;
    let (_, state) = execute(app, request, options, &view, kind).await?;
    respond::json(request, &read::describe(&view, &state, read::find(app, &state, request, id)?))
}

/// Commits a command, or applies it to a copy in a dry run. Returns the state after it.
async fn execute(
    app: &App,
    request: &ApiRequest,
    options: Options,
    view: &View,
    kind: CommandKind,
) -> Result<(state::Response, State), ApiError> {
    if options.run_mode == RunMode::Real {
        let response = admin::execute_cluster(app, request, options, kind).await?;
        app.services.changed.notify_one();
        // A stale read suffices: the leader applies every write before it responds.
        return Ok((response, State::clone(&app.view(request, Consistency::Stale).await?.state)));
    }
    let mut state = State::clone(&view.state);
    match try_on(&mut state, view, request, kind) {
        state::Response::Rejected(rejection) => {
            Err(ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request)))))
        }
        response => Ok((response, state)),
    }
}

/// Right after an election, every agent would count as lost. One that is lost never registers, so
/// the wait is limited.
fn check_registered(request: &ApiRequest, view: &View, wanted: JobRequest) -> Result<(), ApiError> {
    // Until this leader's announcement is applied, the state has the time of an earlier election.
    let election = view.leader().filter(|it| it.term == view.term);
    let age = election.map(|it| view.wall.since(it.elected_at));
    let is_accepted = |wanted| {
        let kind = CommandKind::Backup(BackupCommand::Start(Box::new(wanted)));
        let response = try_on(&mut State::clone(&view.state), view, request, kind);
        !matches!(response, state::Response::Rejected(_))
    };
    if awaits_agents(wanted, age, |id| view.has_registered(id), is_accepted) {
        let reason = "the agents have not yet registered with the new leader";
        return Err(ApiError::Overloaded { reason, retry_after: Duration::from_secs(1) });
    }
    Ok(())
}

fn awaits_agents(
    wanted: JobRequest,
    leader_age: Option<Duration>,
    has_registered: impl Fn(&AgentId) -> bool,
    is_accepted: impl Fn(JobRequest) -> bool,
) -> bool {
    let (age, mut later) = (leader_age.unwrap_or_default(), wanted.clone());
    later.unusable.retain(|id, _| has_registered(id));
    if later.unusable == wanted.unusable || age >= NEEDED_REGISTRATION_TIME {
        return false;
    }
    age < REGISTRATION_TIME || !is_accepted(wanted) && is_accepted(later)
}

fn authorize(
    app: &App,
    principal: Option<&Principal>,
    state: &State,
    wanted: &JobRequest,
) -> Result<(), ApiError> {
    let authorizer = &app.config.authorizer;
    let may = |action| authorizer.role(principal, action, wanted.role.as_str());
    let is_backup = matches!(wanted.action, JobAction::Backup(_) | JobAction::Verify(_));
    may(if is_backup { Action::BackupService } else { Action::RestoreService })?;
    may(Action::ViewRole)?;
    let index = match &wanted.action {
        JobAction::Backup(_) | JobAction::Verify(_) => return Ok(()),
        // Backups that the cluster has not made can hold set-user-id programs, as an archive can.
        JobAction::Scan { .. } if authorizer.is_confined(principal) => {
            return Ok(may(Action::ImportVolume)?);
        }
        // A scan sends secrets of the role to a server of the caller's choice, as a service can.
        JobAction::Scan { .. } => return Ok(may(Action::ManageService)?),
        JobAction::Delete { .. } | JobAction::Rekey(_) | JobAction::ChangePassword(..) => {
            return Ok(may(Action::ManageService)?);
        }
        JobAction::RestoreService { .. } => None,
        JobAction::Clone { definition, .. } => {
            may(Action::ManageService)?;
            return authorize_definition(app, principal, definition);
        }
        JobAction::Restore(restore) | JobAction::Recover { restore, .. } => {
            if matches!(restore.source, DataSource::Upload(_)) {
                may(Action::ImportVolume)?;
            }
            Some(restore.index)
        }
        JobAction::KeepRecovered(index) | JobAction::KeepReturned { index, .. } => Some(*index),
    };
    if authorizer.has_no_acls() {
        return Ok(());
    }
    // The instance gives up volumes.
    let is_own = |it: &&Resource| {
        it.volume_id().is_some()
            && it.reservation_role() == Some(&wanted.role)
            && owner(it).is_some_and(|owner| {
                owner.service == wanted.service && index.is_none_or(|it| it == owner.index)
            })
    };
    for volume in state.agents().flat_map(|agent| agent.total.iter()).filter(is_own) {
        let destroy = Operation::Destroy { volumes: vec![volume.clone()] };
        authorizer.operation(principal, &destroy, |volume| Some(volume.creator().cloned()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_protocol::heartbeat::{Disk, Heartbeat};
    use master_leader::leader::types::confirmation::Confirmation;
    use master_leader::leader::types::event::SessionView;
    use resources::cluster::capability::Features;
    use resources::types::role::Role;

    use super::*;
    use crate::api::render::unversioned::tests::{apply, view};
    use crate::state::command::backup::Unusable;

    #[test]
    fn a_new_leader_refuses_no_job_for_an_agent_that_may_be_reconnecting() {
        let wanted = JobRequest {
            service: "db".to_owned(),
            role: Role::star(),
            action: JobAction::Verify(agent_protocol::transfer::JobId(1)),
            unusable: [(AgentId::parse("S0").unwrap(), Unusable::Disconnected)].into(),
            disks: [].into(),
        };
        for (seconds, has_registered, is_needed, waits) in [
            (None, false, false, true),
            (Some(1), true, true, false),
            (Some(10), false, true, true),
            (Some(10), false, false, false),
            (Some(30), false, true, false),
        ] {
            let is_accepted = |it: JobRequest| !is_needed || it.unusable.is_empty();
            let age = seconds.map(Duration::from_secs);
            let found = awaits_agents(wanted.clone(), age, |_| has_registered, is_accepted);
            assert_eq!(found, waits, "{age:?}, needed: {is_needed}");
        }
    }

    #[test]
    fn an_idle_agent_needs_no_heartbeats_but_is_unusable_while_it_hangs() {
        let mut view = view();
        let mut state = State::clone(&view.state);
        let id = state.agents().next().unwrap().id.clone();
        let session = serde_json::json!({"connected_at": view.now, "address": "agent"});
        let session = serde_json::from_value(session).unwrap();
        view.sessions.insert(id.clone(), SessionView { features: Features::BUILT_IN, ..session });
        let hung_disks = [Disk { root: None, path: "/w".to_owned() }].into();
        let hung = Confirmation::Current(Heartbeat { hung_disks, ..Heartbeat::default() }.into());
        for (level, confirmation, expected) in [
            (level::BACKUP_PROOFS, hung.clone(), None),
            (level::ONE_VIEW, hung, Some(Unusable::Stalled)),
            (level::ONE_VIEW, Confirmation::Lapsed(Arc::default()), None),
            (level::ONE_VIEW, Confirmation::Current(Arc::default()), None),
            (level::ONE_VIEW, Confirmation::Awaited, None),
        ] {
            apply(&mut state, 9, CommandKind::RaiseLevel { level });
            view.state = Arc::new(state.snapshot());
            view.registered.insert(id.clone(), confirmation);
            assert_eq!(view.unusable_agents().remove(&id), expected);
        }
    }
}
