//! The endpoints that apply, show and edit a file, show a service's history, and revert to a
//! version in it.

use axum::response::Response;
use resources::types::truncate;
use schema::{
    RevertService, ServiceHistory, ServiceResponseList, ServiceResponses, ServiceText,
    ServiceVersion,
};
use sha2::{Digest as _, Sha256};

use super::old_clients;
use super::write::{execute, json, prepare, simulate};
use crate::advice::visibility::{is_visible, may_view};
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, staleness};
use crate::leader::{Consistency, View};
use crate::services::file::{self, Document};
use crate::state::State;
use crate::state::command::level;
use crate::state::command::service::{ServiceAction, ServiceCommand};
use crate::state::services::Service;

pub(crate) async fn apply(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body = request.bytes().await?;
    let text = std::str::from_utf8(&body)
        .map_err(|_| ApiError::bad_request("The definition is not UTF-8"))?;
    let documents = parse(app, request, text)?;
    app.check_level(level::SERVICES)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let result = match &documents[..] {
        [document] => {
            let command = check(app, request, &view.state, document, None)?;
            old_clients::check_body(request, text, view.state.service(&command.name))?;
            ServiceResponses::One(execute(app, request, &view, options, command).await?)
        }
        several => apply_several(app, request, &view, options, several).await?,
    };
    respond::json(request, &result)
}

/// Parses a file. A team with one role need not name it.
fn parse(app: &App, request: &ApiRequest, text: &str) -> Result<Vec<Document>, ApiError> {
    let roles = app.config.authorizer.roles(request.principal.as_ref());
    let role = if let [only] = &roles[..] { Some(only.as_str()) } else { None };
    file::parse_all(text, role).map_err(|it| ApiError::bad_request(it.to_string()))
}

/// Applies all services to a copy of the state, and only then proposes them one by one.
async fn apply_several(
    app: &App,
    request: &ApiRequest,
    view: &View,
    options: Options,
    documents: &[Document],
) -> Result<ServiceResponses, ApiError> {
    let (mut state, mut commands, mut services) =
        (State::clone(&view.state), Vec::new(), Vec::new());
    for document in documents {
        let command = check(app, request, &state, document, None)?;
        services.push(simulate(app, request, view, &mut state, command.clone())?);
        commands.push(command);
        tokio::task::yield_now().await;
    }
    if options.run_mode == RunMode::Real {
        for (command, result) in commands.into_iter().zip(&mut services) {
            // Each service has its own key, so that a repeated request completes the file.
            let key = options.key.as_ref().map(|key| {
                let digest = Sha256::digest(key.as_str());
                let hex: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
                Options::key(&format!("{}/{}", hex.concat(), command.name))
            });
            let options = Options { key: key.transpose()?, ..options };
            *result = execute(app, request, view, options, command).await?;
        }
    }
    Ok(ServiceResponses::Several(ServiceResponseList { services }))
}

/// Makes the checks of a definition that the state machine does not, and returns its command.
fn check(
    app: &App,
    request: &ApiRequest,
    state: &State,
    document: &Document,
    based_on: Option<String>,
) -> Result<ServiceCommand, ApiError> {
    let definition = Box::new(document.definition.clone());
    let allows_data_loss = request.flag("allow_data_loss")?;
    let action = ServiceAction::Apply { definition, allows_data_loss, based_on };
    let command = prepare(app, request, state, document.definition.name.clone(), action)?;
    if request.flag("basic")? {
        state.service(&command.name).map_or(Ok(()), old_clients::check_basic)?;
    }
    try_templates(app, request, state, document)?;
    Ok(command)
}

pub(super) fn try_templates(
    app: &App,
    request: &ApiRequest,
    state: &State,
    document: &Document,
) -> Result<(), ApiError> {
    let viewer = app.viewer(request);
    let find =
        |name: &str| Some(&*state.service(name).filter(|it| is_visible(&viewer, it))?.definition);
    document.try_templates(&find).map_err(|it| ApiError::bad_request(it.to_string()))
}

pub(super) fn find<'a>(
    app: &App,
    request: &ApiRequest,
    view: &'a View,
    name: &str,
) -> Result<&'a Service, ApiError> {
    let service = view.state.service(name).filter(|it| is_visible(&app.viewer(request), it));
    service.ok_or_else(|| {
        ApiError::NotFound(format!("Service '{}' does not exist", truncate::text(name)))
    })
}

pub(crate) async fn show(
    app: &App,
    request: &ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    let view = app.view(request, consistency).await?;
    let service = find(app, request, &view, name)?;
    let (text, digest) = (file::to_yaml(&service.definition), service.definition_digest());
    let mut response = respond::json(request, &ServiceText { text, digest })?;
    staleness::add_headers(&app.handle, consistency, view.applied, &mut response);
    Ok(response)
}

pub(crate) async fn edit(
    app: &App,
    request: &mut ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let ServiceText { text, digest } = json(&request.bytes().await?)?;
    if digest.len() != 2 * Sha256::output_size() {
        return Err(ApiError::bad_request("Expecting the 'digest' that was read with the file"));
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    find(app, request, &view, name)?;
    let documents = parse(app, request, &text)?;
    let command = match &documents[..] {
        [document] if document.definition.name == name => {
            check(app, request, &view.state, document, Some(digest))?
        }
        _ => {
            return Err(ApiError::bad_request(format!(
                "An edit must define only the service '{name}'; create others with `holdfast \
                 service apply`"
            )));
        }
    };
    let result = execute(app, request, &view, options, command).await?;
    respond::json(request, &result)
}

pub(crate) async fn history(
    app: &App,
    request: &ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    let (view, viewer) = (app.view(request, consistency).await?, app.viewer(request));
    let mut all = find(app, request, &view, name)?.versions();
    // An earlier version may have another role or user.
    all.retain(|it| may_view(&viewer, &it.definition));
    let versions = all.iter().enumerate().map(|(index, it)| ServiceVersion {
        version: it.number,
        revision: it.revision,
        applied_at: it.applied_at.map(unversioned::seconds),
        principal: it.principal.as_ref().map(ToString::to_string),
        differences: file::differences(&all[index.saturating_sub(1)].definition, &it.definition),
    });
    let mut response = respond::json(request, &ServiceHistory { versions: versions.collect() })?;
    staleness::add_headers(&app.handle, consistency, view.applied, &mut response);
    Ok(response)
}

pub(crate) async fn revert(
    app: &App,
    request: &mut ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let RevertService { version } = json(&request.bytes().await?)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let definition = find(app, request, &view, name)?.reverted_to(version);
    let definition =
        definition.filter(|it| may_view(&app.viewer(request), it)).ok_or_else(|| {
            ApiError::NotFound(format!(
                "Service '{name}' has no version {version}; see `holdfast service history {name}`"
            ))
        })?;
    let command = check(app, request, &view.state, &definition.into(), None)?;
    let result = execute(app, request, &view, options, command).await?;
    respond::json(request, &result)
}
