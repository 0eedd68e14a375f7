//! The mutating endpoints of services: apply, scale, restart, replace and delete. The caller needs
//! `manage_services` for the role, and the permissions for what the scheduler will do for it.

use axum::response::Response;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Value;
use resources::types::id::Principal;
use resources::types::role::Role;
use schema::{ReplaceInstance, RestartService, ScaleService, ServiceResponse};
use serde::de::DeserializeOwned;

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, rules};
use crate::auth::Action;
use crate::leader::{Consistency, View};
use crate::services::file;
use crate::state::command::rejection::Rejection;
use crate::state::command::service::{
    Disruption, ServiceAction, ServiceChange, ServiceCommand, ServiceOutcome, ServiceRefusal,
};
use crate::state::command::{CommandKind, level};
use crate::state::services::definition::{Definition, check_name};
use crate::state::services::holdings::{Holdings, Owner, Part, Site};
use crate::state::{self, Moment, State};

/// The requested change, with the name of the service.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    Apply,
    Delete(&'a str),
    Scale(&'a str),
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
    let authorized_role = view.state.service(&name).map(|it| it.definition.role.clone());
    let may_force = matches!(action, ServiceAction::Apply { .. } | ServiceAction::Restart { .. });
    let overrides_budget = may_force && request.flag("force")?;
    let command = ServiceCommand { name: name.clone(), authorized_role, action, overrides_budget };
    let kind = CommandKind::Service(Box::new(command.clone()));
    request.set_command(&kind);
    authorize(app, request.principal.as_ref(), &view.state, &command)?;
    let refuse = |rejection| {
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
    };
    check_stopped(&view, &command)
        .map_err(|refusal| refuse(Rejection::Service { name: name.clone(), refusal }))?;
    if app.handle.is_disk_full() && matches!(command.action, ServiceAction::Apply { .. }) {
        return Err(ApiError::DiskFull);
    }
    let dry_run = options.run_mode == RunMode::DryRun;
    let response = if dry_run {
        let now = Moment { index: view.applied, clock: view.now, wall: view.now };
        let command = request.caller(None).command(Default::default(), kind);
        State::clone(&view.state).apply(now, &command).0
    } else {
        admin::execute_cluster(app, request, options, kind).await?
    };
    app.services.changed.notify_one();
    match response {
        state::Response::Service(outcome) => {
            let ServiceOutcome { change, revision, .. } = *outcome;
            let differences = outcome.lines(file::differences);
            let change = match change {
                ServiceChange::Created => schema::ServiceChange::Created,
                ServiceChange::Updated => schema::ServiceChange::Updated,
                ServiceChange::Unchanged => schema::ServiceChange::Unchanged,
                ServiceChange::Deleted => schema::ServiceChange::Deleted,
            };
            respond::json(
                request,
                &ServiceResponse { name, change, revision, differences, dry_run },
            )
        }
        state::Response::Rejected(rejection) => Err(refuse(rejection)),
        other => Err(ApiError::Internal(format!("not a response on a service: {other}"))),
    }
}

fn parse(
    request: &ApiRequest,
    route: Change<'_>,
    body: &[u8],
) -> Result<(String, ServiceAction), ApiError> {
    let (name, action) = match route {
        Change::Apply => {
            let text = std::str::from_utf8(body)
                .map_err(|_| ApiError::bad_request("The definition is not UTF-8"))?;
            let definition =
                file::parse(text).map_err(|it| ApiError::bad_request(it.to_string()))?;
            let (name, definition) = (definition.name.clone(), Box::new(definition));
            let allows_data_loss = request.flag("allow_data_loss")?;
            return Ok((name, ServiceAction::Apply { definition, allows_data_loss }));
        }
        Change::Delete(name) => {
            (name, ServiceAction::Delete { deletes_volumes: request.flag("delete_volumes")? })
        }
        Change::Scale(name) => {
            (name, ServiceAction::Scale { instances: json::<ScaleService>(body)?.instances })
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
            (name, ServiceAction::Replace { instance, is_forced: request.flag("force")? })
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

fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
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
    command.authorized_role.iter().try_for_each(may_manage)?;
    match &command.action {
        ServiceAction::Apply { definition, .. } => {
            may_manage(&definition.role)?;
            authorize_definition(app, principal, definition)?;
        }
        // The scheduler stops the instances as the caller.
        ServiceAction::Delete { .. } => {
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
fn authorize_definition(
    app: &App,
    principal: Option<&Principal>,
    definition: &Definition,
) -> Result<(), ApiError> {
    let (authorizer, role) = (&app.config.authorizer, &definition.role);
    rules::check_allowed(app, [role])?;
    authorizer.framework(principal, &[role.clone()].into())?;
    let user = definition.acl_user();
    if !app.config.allows_root && edge::auth::user::is_root(user) {
        return Err(ApiError::Forbidden(
            "tasks may not run as root with --root-submissions=false; set 'user'".to_owned(),
        ));
    }
    authorizer.task(principal, user)?;
    let owner = Owner { service: &definition.name, index: 0, part: Part::Amounts };
    let resources = definition.resources.iter().map(|(name, amount)| {
        let resource = Resource::plain(name.as_str(), Value::Scalar(*amount));
        resource.push_reservation(owner.reservation(role, principal))
    });
    let reserve = Operation::Reserve { resources: resources.collect(), source: Vec::new() };
    authorizer.operation(principal, &reserve, |_| None)?;
    if !definition.volumes.is_empty() {
        authorizer.role(principal, Action::CreateVolume, role.as_str())?;
    }
    Ok(())
}

/// Refuses to replace an instance that may still run on a disconnected agent, or whose peers are on
/// such agents, unless forced.
fn check_stopped(view: &View, command: &ServiceCommand) -> Result<(), ServiceRefusal> {
    let ServiceAction::Replace { instance, is_forced: false } = &command.action else {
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
    if let Some(site) = sites.iter().copied().find(may_run) {
        let (instance, agent) = (instance.clone(), site.agent_id.to_string());
        return Err(ServiceRefusal::MayStillRun { instance, agent });
    }
    if sites.is_empty() {
        return Ok(());
    }
    view.budget(service).check(index, Disruption::Replace).map_err(ServiceRefusal::Budget)
}
