//! Actions take three steps: a form, the API's dry run, and the confirmation. The page of the dry
//! run holds the call's body and an idempotency key. Confirming therefore sends exactly what was
//! previewed, and a repeated submission acts once, on any master.
//!
//! - `catalog.rs`: the texts, inputs and permission of each action
//! - `calls.rs`: turns a form into a call
//! - `edit.rs`: the editor of a service's definition

mod calls;
mod catalog;
mod edit;

use axum::response::{IntoResponse as _, Redirect};
use http::StatusCode;
use resources::format::parse::resources_text;
use resources::operation::rules::is_file_name;
use resources::types::id::VolumeId;
use resources::types::role::Role;
use schema::*;
use serde_json::{Value, json};

use self::calls::decode;
pub(crate) use self::catalog::Action;
use self::catalog::Field;
use crate::api::Error;
use crate::context::Context;
use crate::url::{self, Params};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Button, Form, Input, Link, Notice, Page, Reply, cell};

/// The parameters that name the subject of an action.
const SUBJECT: [&str; 5] = ["agent", "role", "id", "reservation", "service"];

impl Action {
    pub(crate) fn label(self) -> &'static str {
        self.spec().label
    }

    /// Returns the URL of the form, with some values filled in.
    pub(crate) fn href(self, given: &[(&str, &str)]) -> String {
        url::query(&url::page(&["actions", self.spec().name]), given)
    }

    pub(crate) async fn is_available(self, cx: &Context, object: &str) -> bool {
        self.button(cx, &[], object).await.obstacle.is_empty()
    }

    /// Returns the button that starts this action. `object` is its object in the ACLs.
    pub(crate) async fn button(self, cx: &Context, given: &[(&str, &str)], object: &str) -> Button {
        let spec = self.spec();
        // Without a role there is nothing to check yet. The API decides in any case.
        let is_open = object.is_empty() && matches!(self, Self::Reserve | Self::Create | Self::New);
        let obstacle = if cx.api.is_stale() {
            "Actions are disabled while there is no leader"
        } else if !is_open && !cx.may(spec.acl, object).await {
            "You are not authorized to do this"
        } else {
            ""
        };
        let link = Link::new(spec.label, self.href(given));
        Button { link, class: self.class(), is_post: spec.fields.is_empty(), obstacle }
    }
}

pub(crate) async fn serve(cx: &Context, name: &str, is_post: bool) -> Result<Reply, Error> {
    let action = Action::named(name).ok_or_else(|| Error::missing("action", name))?;
    let (spec, mut params) = (action.spec(), cx.params.clone());
    let step = if is_post { cx.params.get("step") } else { "edit" };
    let outcome = match step {
        "edit" => calls::prefill(cx, action, &mut params).await,
        "confirm" => match execute(cx, action).await {
            Ok(next) => return Ok(Reply::Raw(Redirect::to(&next).into_response())),
            Err(error) => Err(error),
        },
        _ => preview(cx, action, &mut params).await,
    };
    let mut error = match outcome {
        Err(error) if error.challenge.is_some() => return Err(error),
        outcome => outcome.err(),
    };
    // If the outcome is unknown, the next attempt must have the same body and key.
    let is_previewed = match &mut error {
        Some(error) if step == "confirm" && error.status.is_server_error() => {
            error.details = vec!["Confirm again: the change is made at most once.".to_owned()];
            true
        }
        Some(error) => error.field == "confirmation",
        None => step != "edit",
    };
    if let Some(error) = error.as_mut().filter(|_| matches!(action, Action::New | Action::Edit)) {
        // The details before the hint only repeat the message.
        error.details = error.details.pop().into_iter().collect();
    }
    let (list, subject) = action.subject(&params);
    let mut page = Page::detail(list, spec.title, "").subtitle(spec.about);
    page.status = error.as_ref().map_or(StatusCode::OK, |error| error.status);
    page.crumbs.extend(subject);
    let mut form = if is_previewed { confirmation(action, &params) } else { Form::default() };
    form.action = url::query(&cx.path, &SUBJECT.map(|name| (name, params.get(name))));
    form.cancel = page.crumbs.last().map(|crumb| crumb.href.clone()).unwrap_or_default();
    for field in spec.fields {
        // Below the editor, an error would be out of sight.
        let is_editor = field.name == edit::TEXT && !is_previewed;
        let own = error.take_if(|error| is_editor || error.field == field.name);
        form.inputs.push(input(cx, field, params.get(field.name), own).await);
    }
    form.errors.extend(error.as_ref().map(Notice::from));
    let current =
        if action == Action::Edit { edit::complete(cx, &params, &mut form).await } else { None };
    Ok(Reply::Page(page.section("", Body::Form(Box::new(form))).with(current)))
}

async fn input(cx: &Context, field: &Field, value: &str, error: Option<Error>) -> Input {
    let mut suggestions = Vec::new();
    if field.name == "role" {
        let roles = cx.search::<RoleRow>(&[]).await.unwrap_or_default().items;
        suggestions.extend(roles.into_iter().map(|role| role.name));
    } else if matches!(field.name, "agent" | "to") {
        let agents = cx.search::<AgentRow>(&[]).await.unwrap_or_default().items;
        for AgentRow { id, hostname, .. } in &agents {
            let is_unique = agents.iter().filter(|it| it.hostname == *hostname).count() == 1;
            suggestions.push(if is_unique { hostname } else { id }.clone());
        }
    }
    Input {
        name: field.name,
        label: field.label,
        help: field.help,
        value: value.to_owned(),
        is_multiline: field.name == edit::TEXT,
        choices: field.choices.iter().map(|it| (it.0, it.1, it.0 == value)).collect(),
        suggestions,
        error: error.as_ref().map(Notice::from),
    }
}

/// Runs the dry run, and stores its result, the call and a new key in `params`.
async fn preview(cx: &Context, action: Action, params: &mut Params) -> Result<(), Error> {
    // A refused form keeps the values as they were typed.
    let mut normalized = params.clone();
    let mut body = Box::pin(calls::body(cx, action, &mut normalized)).await?;
    let is_taken = action == Action::Create && calls::volume(cx, &normalized).await.is_ok();
    let refused = |mut error: Error| {
        error.field = locate(action, &normalized, is_taken, &error).unwrap_or_default();
        cx.translate(error.details.iter_mut().chain([&mut error.message]));
        error
    };
    let request = match action {
        // A cancellation only needs the drain to exist.
        Action::CancelDrain => routes::get_drain(params.get("agent")).into(),
        _ => calls::request(action, params, &body)?.query([("dry_run", "true")]).read_only(),
    };
    let request = request.query((action == Action::New).then_some(("plan", "true")));
    let answer: Value = cx.api.json(request).await.map_err(refused)?;
    if let Some(failure) = decode::<DryRun>(&answer).into_iter().flat_map(|it| it.failing).next() {
        let status = failure.status.try_into().unwrap_or(StatusCode::CONFLICT);
        return Err(refused(Error::of_body(status, failure.report)));
    }
    if action == Action::New {
        edit::check_new(&answer)?;
    }
    if action == Action::Move {
        body["to"] = json!(decode::<MovePreview>(&answer)?.to);
    }
    if action == Action::RestoreBackup {
        // A backup that ends before the confirmation is not the one that was shown.
        body["restore"]["backup_id"] = answer["jobs"][0]["backup_id"].clone();
    }
    *params = normalized;
    params.0.extend([
        ("key".to_owned(), format!("ui-{:032x}", rand::random::<u128>())),
        ("call".to_owned(), body.to_string()),
        ("dry_run".to_owned(), answer.to_string()),
    ]);
    Ok(())
}

/// Finds the input that caused the API's refusal. Other refusals appear below all inputs.
fn locate(action: Action, form: &Params, is_taken: bool, error: &Error) -> Option<&'static str> {
    // The entries of `wanted` are resources in Mesos' notation, which begins with the name.
    let wanted = error.body.iter().flat_map(|it| it.wanted.iter().flatten());
    let lacks =
        |name: &str| wanted.clone().any(|it| it.split([':', '(', '[']).next() == Some(name));
    let is_invalid = |name: &str| match (name, form.get(name)) {
        ("role", role) => !Role::parse(role).is_ok_and(|it| it != Role::star()),
        ("id", id) => is_taken || VolumeId::parse(id).is_err(),
        ("path", path) => !is_file_name(path),
        ("cpus" | "mem" | "disk", "" | "0") => false,
        ("cpus" | "mem" | "disk" | "size", amount) => {
            !resources_text(&format!("x:{amount}"), &Role::star()).is_ok_and(|it| !it.is_empty())
        }
        _ => false,
    };
    let mut names = action.spec().fields.iter().map(|field| field.name);
    match (action, error.status.as_u16()) {
        (Action::Resize | Action::Scale | Action::Unreserve, 400 | 409) => names.next(),
        (Action::Create, 409) => lacks("disk").then_some("size"),
        (Action::Reserve, 409) => names.find(|name| lacks(name)),
        (Action::Create | Action::Reserve, 400) => names.find(|name| is_invalid(name)),
        _ => None,
    }
}

fn confirmation(action: Action, params: &Params) -> Form {
    let answer: Value = serde_json::from_str(params.get("dry_run")).unwrap_or_default();
    // The answer has one of these types, depending on the action.
    let dry_run: DryRun = decode(&answer).unwrap_or_default();
    let service = decode::<ServiceResponse>(&answer).ok();
    let removed = dry_run.changes.iter().flat_map(|it| &it.removed).map(format::resource);
    let added = dry_run.changes.iter().flat_map(|it| &it.added).map(format::resource);
    let mut changes = Vec::new();
    changes.extend(removed.chain(dry_run.before.unwrap_or_default()).map(|it| ("removed", it)));
    changes.extend(added.chain(dry_run.after.unwrap_or_default()).map(|it| ("added", it)));
    for line in service.iter().flat_map(|it| &it.differences) {
        changes
            .push((if line.starts_with("warning: ") { "note warn" } else { "note" }, line.clone()));
    }
    for (name, target) in decode::<DrainPreview>(&answer).into_iter().flat_map(|it| it.targets) {
        changes.push(("note", format!("{name} would move to agent {}.", cell::suffix(&target))));
    }
    let jobs = decode::<schema::StartedBackupJobs>(&answer).into_iter().flat_map(|it| it.jobs);
    for job in jobs.filter(|_| action == Action::RestoreBackup) {
        changes.extend(job.backup_id.zip(job.captured_at).map(|(id, at)| {
            let (age, time) = (format::duration((format::now() - at).ceil()), format::utc(at));
            ("note", format!("Backup {id} is {age} old, and lacks all writes after {time}."))
        }));
    }
    let note = match (action, params.get("grace")) {
        (Action::Destroy, "none") => "The data is deleted at once and cannot be restored.".into(),
        (Action::Destroy, grace) => format!("The volume can be restored for {grace}."),
        (Action::Delete, _) if params.get("volumes") == "trash" => {
            "All instances stop. Their volumes can be restored for a day.".into()
        }
        (Action::Delete, _) => {
            "All instances stop. Their volumes are kept for a service of the same name.".into()
        }
        (Action::Drain, _) => format!("Tasks that will be stopped: {}", dry_run.tasks.text()),
        (Action::Evacuate, _) => "Tasks that belong to no service will be stopped.".into(),
        (Action::Move, _) => decode(&answer).map_or(String::new(), |it: MovePreview| {
            let (from, to) = (cell::suffix(&it.from), cell::suffix(&it.to));
            let text = format!("The volume moves from agent {from} to agent {to}.");
            it.warnings.iter().fold(text, |text, warning| format!("{text} Warning: {warning}."))
        }),
        (Action::New, _) => format!("The service {} is created.", service.map(|it| it.name).text()),
        _ if service.is_some_and(|it| it.change == ServiceChange::Unchanged) => {
            "Nothing changes.".into()
        }
        _ if changes.is_empty() => action.spec().about.into(),
        _ => String::new(),
    };
    changes.extend((!note.is_empty()).then_some(("note", note)));
    Form {
        changes,
        hidden: ["key", "call", "dry_run"].map(|name| (name, params.get(name).to_owned())).into(),
        confirm: Some((action.spec().title, action.class())),
        challenge: action.challenge(params).to_owned(),
        ..Form::default()
    }
}

/// Sends the previewed call, and returns the URL of the page that shows its result.
async fn execute(cx: &Context, action: Action) -> Result<String, Error> {
    let params = &cx.params;
    let (call, key, id) = (params.get("call"), params.get("key"), params.get("id"));
    let body = serde_json::from_str(call).ok().filter(|_| !key.is_empty());
    let body: Value = body.ok_or_else(|| Error::invalid("Preview the action first."))?;
    let challenge = action.challenge(params);
    if params.get("confirmation") != challenge {
        let text = format!("Nothing was changed. Type {challenge} to confirm.");
        return Err(Error::invalid(text).at("confirmation"));
    }
    let response = cx.api.send(calls::request(action, params, &body)?.key(key)).await?;
    let header = |name| response.header(name).unwrap_or_default();
    let mut pairs = vec![
        ("done", action.spec().name),
        ("operation", header("holdfast-operation-id")),
        ("transaction", header("holdfast-transaction-id")),
    ];
    let (agent, role) = (params.get("agent"), params.get("role"));
    let path = match action {
        Action::Reserve | Action::Unreserve => {
            pairs.extend([("agent_id", agent), ("role", role)]);
            url::page(&["reservations"])
        }
        Action::New => {
            let answer: Value = serde_json::from_str(params.get("dry_run")).unwrap_or_default();
            url::page(&["services", answer["name"].as_str().unwrap_or_default()])
        }
        Action::Delete => url::page(&["services"]),
        Action::Create => url::page(&["volumes", agent, role, id]),
        Action::Destroy if params.get("grace") == "none" => url::page(&["volumes"]),
        _ => action.subject(params).1.unwrap_or_default().href,
    };
    Ok(url::query(&path, &pairs))
}

/// Reports on the action that led to this page. An agent can still fail an accepted operation.
pub(crate) async fn outcome(cx: &Context) -> Option<Notice> {
    let spec = Action::named(cx.notices.get("done"))?.spec();
    let operations = match (cx.notices.get("transaction"), cx.notices.get("operation")) {
        ("", "") => Ok(Vec::new()),
        ("", id) => cx.api.get(routes::get_operation(id)).await.map(|it| vec![it]),
        (id, _) => cx.api.get(routes::get_transaction(id)).await.map(|it| it.operations),
    };
    let unfinished = operations.iter().flatten().find(|it| it.state != OperationState::Finished);
    let Some(operation) = unfinished else {
        return Some(Notice::new("good", spec.done).link("Dismiss", cx.link(&[])));
    };
    let notice = match operation.state {
        OperationState::Pending => Notice::new("info", "Accepted, and waiting for the agent"),
        _ => Notice::new("bad", "The operation failed on the agent").line(operation.message.text()),
    };
    Some(notice.link("View operation", url::page(&["operations", &operation.operation_id])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_input_at_fault_does_not_depend_on_the_message() {
        for (action, status, change, wanted, expected) in [
            (Action::Reserve, 400, ("role", "a b"), "", Some("role")),
            (Action::Reserve, 400, ("role", "*"), "", Some("role")),
            (Action::Reserve, 400, ("mem", "-1"), "", Some("mem")),
            (Action::Reserve, 400, ("labels", "="), "", None),
            (Action::Reserve, 409, ("mem", "9"), "mem:9", Some("mem")),
            (Action::Reserve, 403, ("role", "*"), "", None),
            (Action::Create, 400, ("id", "a/b"), "", Some("id")),
            (Action::Create, 400, ("id", "taken"), "", Some("id")),
            (Action::Create, 400, ("path", "a/b"), "", Some("path")),
            (Action::Create, 400, ("size", "0"), "", Some("size")),
            (Action::Create, 409, ("size", "9"), "disk[PATH:/p]:9", Some("size")),
        ] {
            let pairs = [("role", "ads"), ("id", "v"), ("path", "data"), ("size", "1"), change];
            let form = Params(pairs.iter().map(|it| (it.0.into(), it.1.into())).collect());
            let body =
                json!({"code": "", "message": "invalid role", "hint": "", "wanted": [wanted]});
            let error =
                Error::of_body(StatusCode::from_u16(status).unwrap(), decode(&body).unwrap());
            assert_eq!(locate(action, &form, change.1 == "taken", &error), expected, "{change:?}");
        }
    }
}
