//! Runtime access control lists. `GET /api/v1/acls` returns the active ACLs, `PUT` replaces them on
//! every master, and `GET /api/v1/acls/may` checks one permission.
//! `principals.rs` manages the principals that are created at run time, and `teams.rs` the records
//! of their roles. `frameworks.rs` manages the principals of frameworks. `retired.rs` finds the
//! hosts that still accept a retired secret or authority.

pub(crate) mod frameworks;
pub(crate) mod principals;
pub(crate) mod retired;
pub(crate) mod teams;

use axum::response::Response;
use http::HeaderValue;
use resources::types::id::Principal;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;
use schema::{AclSource, ActiveAcls, Permission};

use crate::advice::faults;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::auth::{Acls, Action, Authorizer, Forbidden};
use crate::leader::{Consistency, View};
use crate::state::Rule;
use crate::state::cluster::acls::AclUpdate;
use crate::state::command::level;
use crate::state::command::limits::ACL_BYTES_MAX;

/// Maximum number of services that a warning names.
const NAMED_MAX: usize = 20;

/// Handles `GET /api/v1/acls`. Requires the permission to view flags, since ACLs start as a flag.
pub(crate) fn show(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.viewer(request).can_view_flags() {
        return Err(ApiError::Forbidden("not authorized to view the ACLs".to_owned()));
    }
    let from_flags = app.config.authorizer.startup_json();
    let active = match (view.state.acls(), from_flags) {
        (Some(text), _) => {
            ActiveAcls { source: AclSource::Cluster, acls: serde_json::from_str(text).ok() }
        }
        (None, Some(text)) => {
            ActiveAcls { source: AclSource::Flags, acls: serde_json::from_str(text).ok() }
        }
        (None, None) => ActiveAcls { source: AclSource::None, acls: None },
    };
    respond::json(request, &active)
}

/// Handles `PUT /api/v1/acls`. A body of `null` reverts to the ACLs in each master's flags.
pub(crate) async fn write(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    // Checked before parsing, which takes many times the size of the text in memory.
    if body.len() as u64 > ACL_BYTES_MAX {
        return Err(ApiError::OverLimit(format!(
            "The access control lists have {} bytes; the limit is {ACL_BYTES_MAX}. Merge rules \
             that name the same principals",
            body.len()
        )));
    }
    let text = std::str::from_utf8(&body)
        .map_err(|_| ApiError::bad_request("Expecting access control lists as JSON"))?;
    let invalid = |error| ApiError::bad_request(format!("Invalid access control lists: {error}"));
    let text = &*edge::input::json::acls(text).map_err(invalid)?;
    let acls = match text.trim() {
        "null" => None,
        lists => Some(Acls::parse_strictly(lists).map_err(|error| invalid(error.to_string()))?),
    };
    let principal = request.principal.as_ref();
    let permitted = if app.config.authorizer.may_replace(principal) {
        Ok(())
    } else {
        Err(Forbidden::of(principal, "replace", "the access control lists"))
    };
    let is_forced = request.flag("force")?;
    let keeps_access = app.config.authorizer.rights(principal).is_some()
        || acls.as_ref().is_none_or(|acls| acls.may_replace(principal));
    if permitted.is_ok() && !keeps_access && !is_forced {
        return Err(ApiError::bad_request(
            "You could not change these ACLs again: grant yourself 'manage_acls', or set \
             them with ?force=true",
        ));
    }
    if permitted.is_ok() && acls.as_ref().and_then(Acls::new_key).is_some() {
        // An older master would fail to parse these ACLs and deny everything.
        app.check_level(level::SERVICES)?;
    }
    if permitted.is_ok() && acls.as_ref().is_some_and(Acls::has_key_unknown_to_0_2) {
        app.check_level(level::SECRETS)?;
    }
    if permitted.is_ok() && acls.as_ref().is_some_and(Acls::has_key_unknown_to_0_5) {
        app.check_level(level::SELF_MANAGEMENT)?;
    }
    let update = AclUpdate { text: acls.is_some().then(|| SharedStr::new(text)) };
    let view = app.view(request, Consistency::Stale).await?;
    let response = rules::set(app, request, Rule::Acls(update), permitted).await?;
    // Apply the new ACLs here before responding. Other masters do so when they apply the entry.
    apply_acls(&app.config.authorizer, app.handle.acls().borrow().as_ref());
    let mut response = respond::or_done(response);
    if let Some(warning) = warning(app, &view, acls) {
        response.headers_mut().insert("holdfast-warning", warning);
    }
    Ok(response)
}

/// Names the services that cannot restart under `acls`, or else under the ACLs of the flags. The
/// change is not refused, because it must always be possible to revoke a permission.
fn warning(app: &App, view: &View, acls: Option<Acls>) -> Option<HeaderValue> {
    let from_flags = || Acls::parse(app.config.authorizer.startup_json()?).ok();
    let acls = Authorizer::new(acls.or_else(from_flags)?);
    let acls = acls.with_principals(app.config.authenticator.principals());
    let mut denied = view.state.services().filter_map(|it| faults::unauthorized(&acls, it));
    let names: Vec<String> = denied.by_ref().take(NAMED_MAX).map(|it| it.name).collect();
    let more = if denied.next().is_some() { " and more" } else { "" };
    let text = format!(
        "under these ACLs, these services cannot restart their instances: {}{more}; apply their \
         files again as a principal who may run them",
        names.join(", ")
    );
    HeaderValue::try_from(text).ok().filter(|_| !names.is_empty())
}

/// Handles `GET /api/v1/acls/may?action=KEY&object=NAME`, where `KEY` is a key of Mesos' ACL JSON.
/// A caller who may view the ACLs can check another `principal`.
pub(crate) fn check_permission(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let query = request.query()?;
    let key = query.get("action").map_or("", String::as_str);
    let action = Action::ALL.iter().find(|action| action.key() == key).ok_or_else(|| {
        let keys: Vec<&str> = Action::ALL.iter().map(|action| action.key()).collect();
        let keys = keys.join(" ");
        ApiError::bad_request(format!("Expecting 'action' to be one of {keys}, found '{key}'"))
    })?;
    let other = query.get("principal").map(|name| Principal::new(name.clone()));
    if other.is_some() && !app.viewer(request).can_view_flags() {
        return Err(ApiError::Forbidden("not authorized to view the ACLs".to_owned()));
    }
    let subject = other.as_ref().or(request.principal.as_ref());
    let authorizer = &app.config.authorizer;
    let object = query.get("object").map(String::as_str);
    // For a team, the question is about the tasks and resources of its own roles.
    let may_in = |role: &Role| authorizer.may_in(subject, *action, object, Some(role));
    let is_allowed = match action {
        Action::ManageAcls => authorizer.may_replace(subject),
        _ => {
            authorizer.may(subject, *action, object) || authorizer.roles(subject).iter().any(may_in)
        }
    };
    respond::json(request, &Permission { allowed: is_allowed })
}

/// Activates the replicated ACLs, or those from the flags if the cluster has none.
pub(crate) fn apply_acls(authorizer: &Authorizer, text: Option<&SharedStr>) {
    let acls = text.map(|text| {
        Acls::parse(text).unwrap_or_else(|error| {
            // Fail closed: a newer version may have written rules that deny something.
            tracing::error!(%error, "cannot parse the cluster's ACLs; denying all actions");
            Acls::deny_all()
        })
    });
    authorizer.replace(acls);
}
