//! Runtime access control lists. `GET /api/v1/acls` returns the active ACLs, `PUT` replaces them on
//! every master, and `GET /api/v1/acls/may` checks one permission.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::types::id::Principal;
use resources::types::shared_str::Text;
use serde::Serialize;
use serde_json::Value;

use crate::api::App;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::unversioned::read;
use crate::api::write::rules;
use crate::auth::{Acls, Action, Forbidden};
use crate::leader::View;
use crate::process::acl_sync;
use crate::state::Rule;
use crate::state::cluster::acls::AclUpdate;
use crate::state::command::limits::ACL_BYTES_MAX;

/// The active ACLs and their origin.
#[derive(Serialize)]
struct InForce {
    /// `cluster`, `flags`, or `none` (everything is allowed).
    source: &'static str,
    acls: Option<Value>,
}

/// Handles `GET /api/v1/acls`. Requires the permission to view flags, since ACLs start as a flag.
pub(crate) fn show(app: &App, view: &View, incoming: &Incoming) -> Result<Response, Failure> {
    if !app.viewer(incoming).sees_flags() {
        return Err(Failure::Forbidden("not authorized to view the ACLs".to_owned()));
    }
    let own = app.config.authorizer.own_text();
    let in_force = match (view.state.acls(), own) {
        (Some(text), _) => InForce { source: "cluster", acls: serde_json::from_str(text).ok() },
        (None, Some(text)) => InForce { source: "flags", acls: serde_json::from_str(text).ok() },
        (None, None) => InForce { source: "none", acls: None },
    };
    read::json(incoming, &in_force)
}

/// Handles `PUT /api/v1/acls`. A body of `null` reverts to the ACLs in each master's flags.
pub(crate) async fn write(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    let body = incoming.bytes().await?;
    // Checked before parsing, which takes many times the size of the text in memory.
    if body.len() as u64 > ACL_BYTES_MAX {
        return Err(Failure::OverLimit(format!(
            "The access control lists have {} bytes; the limit is {ACL_BYTES_MAX}. Merge rules \
             that name the same principals",
            body.len()
        )));
    }
    let text = std::str::from_utf8(&body)
        .map_err(|_| Failure::bad_request("Expecting access control lists as JSON"))?;
    let acls = match text.trim() {
        "null" => None,
        lists => Some(Acls::parse(lists).map_err(|error| {
            Failure::bad_request(format!("Invalid access control lists: {error}"))
        })?),
    };
    let principal = incoming.principal.as_ref();
    let permitted = match app.config.authorizer.may_replace(principal) {
        true => Ok(()),
        false => Err(Forbidden::of(principal, "replace", "the access control lists")),
    };
    let is_forced = incoming.query()?.get("force").is_some_and(|force| force == "true");
    let keeps = acls.as_ref().is_none_or(|acls| acls.may_replace(principal));
    if permitted.is_ok() && !keeps && !is_forced {
        return Err(Failure::bad_request(
            "You could not change these ACLs again: grant yourself 'manage_acls', or set \
             them with ?force=true",
        ));
    }
    let update = AclUpdate { text: acls.is_some().then(|| Text::new(text)) };
    let response = rules::set(app, incoming, Rule::Acls(update), permitted).await?;
    // Apply the new ACLs here before responding. Other masters do so when they apply the entry.
    acl_sync::adopt(&app.config.authorizer, app.handle.acls().borrow().as_ref());
    Ok(response)
}

/// Handles `GET /api/v1/acls/may?action=KEY&object=NAME`, where `KEY` is a key of Mesos' ACL JSON.
/// A caller who may view the ACLs can check another `principal`.
pub(crate) fn may(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    let query = incoming.query()?;
    let key = query.get("action").map_or("", String::as_str);
    let action = Action::ALL.iter().find(|action| action.key() == key).ok_or_else(|| {
        let keys: Vec<&str> = Action::ALL.iter().map(|action| action.key()).collect();
        let keys = keys.join(" ");
        Failure::bad_request(format!("Expecting 'action' to be one of {keys}, found '{key}'"))
    })?;
    let other = query.get("principal").map(|name| Principal::new(name.clone()));
    if other.is_some() && !app.viewer(incoming).sees_flags() {
        return Err(Failure::Forbidden("not authorized to view the ACLs".to_owned()));
    }
    let asker = other.as_ref().or(incoming.principal.as_ref());
    let authorizer = &app.config.authorizer;
    let may = match action {
        Action::ManageAcls => authorizer.may_replace(asker),
        _ => authorizer.may(asker, *action, query.get("object").map(String::as_str)),
    };
    read::json(incoming, &BTreeMap::from([("allowed", may)]))
}
