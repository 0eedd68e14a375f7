//! The editor of a service's definition. The form carries the digest of the definition that it was
//! opened with, so that the masters can refuse an outdated edit.
//!
//! The stored definition lacks the comments of the original file. If someone changes or scales the
//! service meanwhile, the form shows the current definition below the user's text, to be merged.
//! The preview of a new service lists the agents with room for an instance, but reserves nothing
//! and does not check quota.

use schema::{ServiceChange, ServiceResponse, ServiceText, TeamStatus, routes};
use serde_json::{Value, json};

use super::calls::decode;
use crate::api::Error;
use crate::context::Context;
use crate::url::Params;
use crate::view::{Body, Form, Section, diff};

/// The name of the input.
pub(super) const TEXT: &str = "text";
const DIGEST: &str = "digest";

async fn current(cx: &Context) -> Result<ServiceText, Error> {
    cx.api.optional(routes::get_service_file(cx.params.get("service")).into()).await
}

/// Fills a new form with the current definition.
pub(super) async fn prefill(cx: &Context, params: &mut Params) -> Result<(), Error> {
    if params.get(DIGEST).is_empty() {
        let ServiceText { text, digest } = current(cx).await?;
        params.0.extend([(TEXT.to_owned(), text), (DIGEST.to_owned(), digest)]);
    }
    Ok(())
}

pub(super) async fn body(cx: &Context, params: &mut Params) -> Result<ServiceText, Error> {
    if params.get("step") == "rebase" {
        params.0.insert(DIGEST.to_owned(), current(cx).await?.digest);
    }
    Ok(ServiceText { text: text(params), digest: params.get(DIGEST).to_owned() })
}

/// Browsers send each line break as CRLF, which would count against the size limit.
pub(super) fn text(params: &Params) -> String {
    params.get(TEXT).replace("\r\n", "\n")
}

/// Returns the definition that a new service starts from, in the viewer's team if it has one.
pub(super) async fn template(cx: &Context) -> String {
    let teams: Vec<TeamStatus> =
        cx.api.optional(routes::list_teams().into()).await.unwrap_or_default();
    let viewer = cx.api.principal().unwrap_or_default();
    let team = teams.iter().find(|it| it.principals.contains(&viewer));
    let role = json!(team.map_or("demo", |it| &it.role));
    let user = json!(team.and_then(|it| it.users.first()).map_or("nobody", String::as_str));
    format!(
        "name: counter\nrole: {role}\nuser: {user}\ninstances: 1\n\
         command: while sleep 1; do date | tee -a data/log; done\n\
         resources: {{cpus: 0.1, mem: 64MiB}}\nvolumes: [{{name: data, size: 64MiB}}]\n"
    )
}

/// Checks the dry run of a new service, because the same call also replaces a definition.
pub(super) fn check_new(answer: &Value) -> Result<(), Error> {
    let one = "Enter one service. For a file with several, run “holdfast service apply”.";
    let service: ServiceResponse = decode(answer).map_err(|_| Error::invalid(one))?;
    if service.change == ServiceChange::Created {
        return Ok(());
    }
    Err(Error::invalid(format!("The service '{}' exists. Open it and choose Edit.", service.name)))
}

/// Adds the changed lines and restarts to a preview. For an outdated edit, returns the current
/// definition.
pub(super) async fn complete(cx: &Context, params: &Params, form: &mut Form) -> Option<Section> {
    form.hidden.push((DIGEST, params.get(DIGEST).to_owned()));
    let current = current(cx).await.ok()?;
    if form.confirm.is_some() {
        form.lines = diff::lines(&current.text, params.get(TEXT));
        let after: ServiceResponse = serde_json::from_str(params.get("dry_run")).ok()?;
        if after.revision > cx.api.get(routes::get_service(&after.name)).await.ok()?.revision {
            form.changes.push(("note", "Running instances restart in turn.".to_owned()));
        }
        return None;
    }
    form.is_outdated = current.digest != params.get(DIGEST);
    form.is_outdated.then(|| Section::new("Current definition", Body::Text(current.text)))
}
