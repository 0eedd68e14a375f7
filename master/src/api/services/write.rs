//! Authorizes and executes the commands on services, for all their endpoints. The caller needs
//! `manage_services` for the role, and the permissions for what the scheduler will do for it.

use axum::response::Response;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Value;
use resources::types::id::Principal;
use resources::types::role::Role;
use schema::{InstanceChoice, ReplaceInstance, RestartService, ScaleService, ServiceResponse};
use serde::de::DeserializeOwned;

use super::definitions::try_templates;
use super::draft::try_on;
use super::warnings;
use crate::advice::Adviser;
use crate::advice::visibility::hidden_dependencies;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::advised::check_advised;
use crate::api::write::{admin, rules};
use crate::auth::{Action, Viewer};
use crate::leader::{Consistency, Mutation, View};
use crate::services::file;
use crate::services::instance::Context;
use crate::services::preview::{disk_warning, preview};
use crate::state::command::rejection::Rejection;
use crate::state::command::service::{
    Disruption, ServiceAction, ServiceChange, ServiceCommand, ServiceOutcome, ServiceRefusal,
};
use crate::state::command::{CommandKind, level};
use crate::state::services::definition::{Definition, check_name};
use crate::state::services::holdings::{Holdings, Owner, Part, Site};
use crate::state::services::secrets::SecretRefusal;
use crate::state::{self, State};

/// The requested change, with the name of the service.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    Delete(&'a str),
    Scale(&'a str),
    Stop(&'a str),
    Start(&'a str),
    Restart(&'a str),
    Replace(&'a str),
}

pub(crate) async fn call(
    app: &App,
    request: &mut ApiRequest,
    route: Change<'_>,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body = request.bytes().await?;
    let (name, action) = parse(request, route, &body)?;
    app.check_level(level::SERVICES)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let command = prepare(app, request, &view.state, name, action)?;
    if let ServiceAction::Scale { instances: instances @ 1.. } = command.action
        && let Some(service) = view.state.service(&command.name)
    {
        let scaled = Definition { instances, ..Definition::clone(&service.definition) };
        try_templates(app, request, &view.state, &scaled.into())?;
    }
    check_decryptable(app, request, &view.state, &command).await?;
    let mut risks = Vec::new();
    if let ServiceAction::Replace { instance, .. } = &command.action
        && let Some(service) = view.state.service(&command.name)
        && let Some(index) = service.index_of(instance)
    {
        risks = Adviser::new(&app.facts(request, &view), []).replacement_risks(service, index);
    }
    let mut result = execute(app, request, &view, options, command).await?;
    result.differences.extend(risks.iter().map(|text| format!("warning: {text}")));
    respond::json(request, &result)
}

/// Refuses the forced restart of an instance that this leader could not start again. The scheduler
/// checks that for other stops, but this command kills the task itself.
async fn check_decryptable(
    app: &App,
    request: &ApiRequest,
    state: &State,
    command: &ServiceCommand,
) -> Result<(), ApiError> {
    let ServiceAction::Restart { instance: Some(instance) } = &command.action else {
        return Ok(());
    };
    let service = state.service(&command.name).filter(|_| command.overrides_budget);
    let Some((service, index)) = service.and_then(|it| Some((it, it.index_of(instance)?))) else {
        return Ok(());
    };
    let (keys, (revision, definition)) = (app.keyring().await, service.target(index));
    for secret in state.secrets_of_revision(service, (revision, &**definition), Some(index)) {
        if let Err(reason) = keys.check([secret]) {
            let refusal = SecretRefusal::Undecryptable(instance.clone(), reason);
            let rejection = Rejection::Secret { id: secret.id.clone(), refusal };
            return Err(ApiError::Rejected(Box::new(RejectionError::new(
                rejection,
                &app.viewer(request),
            ))));
        }
    }
    Ok(())
}

/// Returns the command for an action, if the caller may make it.
pub(super) fn prepare(
    app: &App,
    request: &ApiRequest,
    state: &State,
    name: String,
    action: ServiceAction,
) -> Result<ServiceCommand, ApiError> {
    let authorized_role = state.service(&name).map(|it| it.definition.role.clone());
    let may_force = matches!(
        action,
        ServiceAction::Apply { .. } | ServiceAction::Restart { .. } | ServiceAction::Scale { .. }
    );
    let overrides_budget = may_force && request.flag("force")?;
    let command = ServiceCommand { name, authorized_role, action, overrides_budget };
    // Of several services, the audit log names the one that is refused.
    authorize(app, request.principal.as_ref(), state, &command)
        .inspect_err(|_| request.set_command(&CommandKind::Service(Box::new(command.clone()))))?;
    Ok(command)
}

/// Proposes a command, or simulates it in a dry run.
pub(super) async fn execute(
    app: &App,
    request: &ApiRequest,
    view: &View,
    options: Options,
    command: ServiceCommand,
) -> Result<ServiceResponse, ApiError> {
    let kind = CommandKind::Service(Box::new(command.clone()));
    request.set_command(&kind);
    check_advised(app, request, &options, &kind).await?;
    let response = match check_stopped(view, &command) {
        Err(refusal) => {
            state::Response::Rejected(Rejection::Service { name: command.name.clone(), refusal })
        }
        Ok(()) if options.run_mode == RunMode::DryRun => {
            app.handle.preview_space(|| Mutation::Admin(kind))?;
            return simulate(app, request, view, &mut State::clone(&view.state), command);
        }
        Ok(()) => admin::execute_cluster(app, request, options, kind).await?,
    };
    app.services.changed.notify_one();
    let mut result = describe(app, request, (&view.state, &command), response, false)?;
    // The command is committed, so a failed read only costs the warning.
    if may_add_instances(&command, &result)
        && let Ok(after) = app.view(request, Consistency::Stale).await
    {
        result.differences.extend(warn_of_disks(app, request, view, &after.state, &command));
    }
    Ok(result)
}

fn may_add_instances(command: &ServiceCommand, result: &ServiceResponse) -> bool {
    matches!(command.action, ServiceAction::Apply { .. } | ServiceAction::Scale { .. })
        && result.change != schema::ServiceChange::Unchanged
}

/// Warns if new instances find no safe disk. It reads the agents from the view before the command,
/// because the scheduler may have placed the instances since.
fn warn_of_disks(
    app: &App,
    request: &ApiRequest,
    before: &View,
    after: &State,
    command: &ServiceCommand,
) -> Option<String> {
    let service = after.service(&command.name)?;
    app.facts(request, before).with_context(service, |it, _| disk_warning(it))
}

/// Applies a command to a copy of the state.
pub(super) fn simulate(
    app: &App,
    request: &ApiRequest,
    view: &View,
    state: &mut State,
    command: ServiceCommand,
) -> Result<ServiceResponse, ApiError> {
    let kind = CommandKind::Service(Box::new(command.clone()));
    app.check_level(kind.required_level())?;
    let mut result = describe(
        app,
        request,
        (&view.state, &command),
        try_on(state, view, request, kind.clone()),
        true,
    )
    .inspect_err(|_| request.set_command(&kind))?;
    let state = &*state;
    if request.flag("plan")?
        && result.change == schema::ServiceChange::Created
        && let Some(service) = state.service(&command.name)
    {
        let lines = app
            .facts(request, view)
            .with_context(service, |it, _| preview(&Context { state, ..*it }));
        result.differences.extend(lines);
    }
    if may_add_instances(&command, &result) {
        result.differences.extend(warn_of_disks(app, request, view, state, &command));
    }
    Ok(result)
}

fn describe(
    app: &App,
    request: &ApiRequest,
    (before, command): (&State, &ServiceCommand),
    response: state::Response,
    dry_run: bool,
) -> Result<ServiceResponse, ApiError> {
    let mut result = result(app, request, &command.name, response, dry_run)?;
    if result.change != schema::ServiceChange::Unchanged {
        result.differences.extend(warnings::of(&app.viewer(request), before, command));
    }
    Ok(result)
}

/// Describes the response to a command on a service, without warnings.
pub(crate) fn result(
    app: &App,
    request: &ApiRequest,
    name: &str,
    response: state::Response,
    dry_run: bool,
) -> Result<ServiceResponse, ApiError> {
    let (change, outcome) = outcome(app, request, response)?;
    let (name, revision) = (name.to_owned(), outcome.revision);
    let differences = outcome.lines(file::differences);
    Ok(ServiceResponse { name, change, revision, differences, dry_run })
}

/// Unpacks the response to a command on a service or secret.
pub(super) fn outcome(
    app: &App,
    request: &ApiRequest,
    response: state::Response,
) -> Result<(schema::ServiceChange, ServiceOutcome), ApiError> {
    match response {
        state::Response::Service(outcome) => {
            let change = match outcome.change {
                ServiceChange::Created => schema::ServiceChange::Created,
                ServiceChange::Updated => schema::ServiceChange::Updated,
                ServiceChange::Unchanged => schema::ServiceChange::Unchanged,
                ServiceChange::Deleted => schema::ServiceChange::Deleted,
            };
            Ok((change, *outcome))
        }
        state::Response::Rejected(rejection) => {
            Err(ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request)))))
        }
        other => Err(ApiError::Internal(format!("not a response on a service: {other}"))),
    }
}

fn parse(
    request: &ApiRequest,
    route: Change<'_>,
    body: &[u8],
) -> Result<(String, ServiceAction), ApiError> {
    let (name, action) = match route {
        Change::Delete(name) => {
            (name, ServiceAction::Delete { deletes_volumes: request.flag("delete_volumes")? })
        }
        Change::Scale(name) => {
            (name, ServiceAction::Scale { instances: json::<ScaleService>(body)?.instances })
        }
        Change::Stop(name) => {
            let instance =
                json::<InstanceChoice>(body)?.instance.map(check_instance).transpose()?;
            (name, ServiceAction::Suspend { instance, is_forced: request.flag("force")? })
        }
        Change::Start(name) => {
            let instance =
                json::<InstanceChoice>(body)?.instance.map(check_instance).transpose()?;
            (name, ServiceAction::Resume { instance, is_forced: request.flag("force")? })
        }
        Change::Restart(name) => {
            let instance =
                json::<RestartService>(body)?.instance.map(check_instance).transpose()?;
            if request.flag("cancel")? {
                (name, ServiceAction::CancelRestart { instance })
            } else {
                (name, ServiceAction::Restart { instance })
            }
        }
        Change::Replace(name) => {
            let instance = check_instance(json::<ReplaceInstance>(body)?.instance)?;
            // An instance that is lost needs no budget, and `execute` checks that it is.
            let is_forced = request.flag("force")? || request.query()?.contains_key("lost");
            (name, ServiceAction::Replace { instance, is_forced })
        }
    };
    check_name(name).map_err(|rule| ApiError::NotFound(format!("No such service: {rule}")))?;
    Ok((name.to_owned(), action))
}

fn check_instance(instance: String) -> Result<String, ApiError> {
    // The limit of a service's name leaves no room for the index.
    let (name, index) = instance.rsplit_once('-').unwrap_or((&instance, ""));
    if check_name(name).is_err() || index.parse::<u32>().is_err() {
        return Err(ApiError::bad_request("Expecting 'instance' to be a name such as 'cache-0'"));
    }
    Ok(instance)
}

pub(super) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    negotiate::json_object(body).map_err(|error| {
        ApiError::bad_request(format!(
            "Malformed body: {}",
            resources::types::truncate::text(&error.to_string())
        ))
    })
}

fn authorize(
    app: &App,
    principal: Option<&Principal>,
    state: &State,
    command: &ServiceCommand,
) -> Result<(), ApiError> {
    let authorizer = &app.config.authorizer;
    let may_manage = |role: &Role| authorizer.role(principal, Action::ManageService, role.as_str());
    let viewer = Viewer::new(authorizer, principal);
    if let Some(role) = &command.authorized_role {
        // A team sees neither that role nor the service, which may also be a deleted one.
        if viewer.is_confined() && !viewer.can_view_role(role.as_str()) {
            let text = format!("the name '{}' is taken by a service of another role", command.name);
            return Err(ApiError::Forbidden(text));
        }
        may_manage(role)?;
    }
    match &command.action {
        ServiceAction::Apply { definition, .. } => {
            may_manage(&definition.role)?;
            authorize_definition(app, principal, definition)?;
            if let Some(name) = hidden_dependencies(&viewer, state, definition).first() {
                return Err(ApiError::Forbidden(format!(
                    "after: the service '{name}' needs the permissions view_roles and view_tasks"
                )));
            }
        }
        // The scheduler stops the instances as the caller. Without a service, `apply` refuses.
        ServiceAction::Delete { .. } if command.authorized_role.is_some() => {
            authorizer.framework(principal, &command.authorized_role.iter().cloned().collect())?;
        }
        _ => {}
    }
    if authorizer.has_no_acls() {
        return Ok(());
    }
    // A request that the state refuses puts nothing at risk, and `apply` gives the reason.
    for at_risk in state.volumes_at_risk(principal, command).unwrap_or_default() {
        let agent = state.agent_by_checkpoint(&at_risk.checkpoint_id);
        let volume = agent.and_then(|it| it.total.find_volume(&at_risk.role, &at_risk.volume_id));
        let destroy = Operation::Destroy { volumes: volume.into_iter().cloned().collect() };
        authorizer.operation(principal, &destroy, |volume| Some(volume.creator().cloned()))?;
    }
    Ok(())
}

/// Refuses at once what every ACCEPT for this definition would be refused for.
pub(super) fn authorize_definition(
    app: &App,
    principal: Option<&Principal>,
    definition: &Definition,
) -> Result<(), ApiError> {
    let (authorizer, role) = (&app.config.authorizer, &definition.role);
    rules::check_allowed(app, [role])?;
    authorizer.framework(principal, &[role.clone()].into())?;
    for user in definition.acl_users() {
        if (!app.config.allows_root || authorizer.is_confined(principal))
            && edge::auth::user::is_root(user)
        {
            let cause =
                if app.config.allows_root { "for a team" } else { "with --root-submissions=false" };
            let more =
                if definition.capabilities.is_empty() { "" } else { " and no 'capabilities'" };
            return Err(ApiError::Forbidden(format!(
                "tasks may not run as root {cause}; set 'user'{more}"
            )));
        }
        authorizer.task(principal, role, user)?;
    }
    let owner = Owner { service: &definition.name, index: 0, part: Part::Amounts };
    let amounts = definition.total_resources();
    let resources = amounts.iter().map(|(name, amount)| {
        let resource = Resource::plain(name.as_str(), Value::Scalar(*amount));
        resource.push_reservation(owner.reservation(role, principal))
    });
    let reserve = Operation::Reserve { resources: resources.collect(), source: Vec::new() };
    authorizer.operation(principal, &reserve, |_| None)?;
    if definition.backup.is_some() {
        authorizer.role(principal, Action::BackupService, role.as_str())?;
    }
    if !definition.volumes.is_empty() {
        authorizer.role(principal, Action::CreateVolume, role.as_str())?;
    }
    Ok(())
}

/// Refuses to replace an instance that may still run on a disconnected agent, and to replace or
/// stop one whose peers are on such agents, unless forced.
fn check_stopped(view: &View, command: &ServiceCommand) -> Result<(), ServiceRefusal> {
    let (ServiceAction::Replace { instance, is_forced: false }
    | ServiceAction::Suspend { instance: Some(instance), is_forced: false }) = &command.action
    else {
        return Ok(());
    };
    let Some(service) = view.state.service(&command.name) else { return Ok(()) };
    let Some(index) = service.index_of(instance) else { return Ok(()) };
    let holdings = Holdings::of(&view.state, &command.name);
    let may_run = |site: &&Site| {
        let is_forced = service.abandonment(site).is_some_and(|it| it.is_forced);
        !is_forced && site.is_used(&view.state) && !view.is_connected(&site.agent_id)
    };
    let sites = service.sites(&holdings, index);
    let replaces = matches!(command.action, ServiceAction::Replace { .. });
    if let Some(site) = sites.iter().copied().find(may_run).filter(|_| replaces) {
        let (instance, agent) = (instance.clone(), site.agent_id.to_string());
        return Err(ServiceRefusal::MayStillRun { instance, agent });
    }
    if sites.is_empty() {
        return Ok(());
    }
    view.budget(service).check(index, Disruption::Replace).map_err(ServiceRefusal::Budget)
}
