//! Reports how an agent's disk differs from the log, and handles `POST
//! /api/v1/agents/{id}/reconcile`, with which an operator adopts, forgets or recreates each
//! differing object.

use std::collections::BTreeSet;

use axum::response::Response;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::AgentId;
use schema::{
    Action, CheckFailure, DifferingObject, Discrepancy, ReconcileRequest, ReconcileResponse, Step,
};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::typed;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::Viewer;
use crate::leader::Consistency;
use crate::state::State;
use crate::state::agents::Agent;
use crate::state::agents::reconcile::{Choice, Difference, DiskState, ReconcileRefusal};
use crate::state::command::rejection::Rejection;
use crate::state::command::{CommandKind, SyncStatus};

/// Only the round that settles the last difference can give orders. An object that an earlier round
/// was to recreate would be forgotten instead.
const TOO_MANY_TO_RECREATE: &str = "too many objects differ to recreate them: put back the newer \
    disk of the side that was restored; --accept would forget them, and leave their files in place";

/// Returns the differences on an agent that the caller may view.
pub(super) fn discrepancy(agent: &Agent, viewer: &Viewer<'_>) -> Option<Discrepancy> {
    let sync_status = agent.status.sync_status();
    if sync_status == SyncStatus::InSync {
        return None;
    }
    let difference = agent.status.difference();
    let is_truncated =
        difference.as_ref().is_some_and(|found| agent.is_difference_truncated(found));
    let next_step = match &difference {
        None => "wait until the agent is connected and reports its resources".to_owned(),
        Some(found)
            if is_truncated
                && found.missing.iter().any(|it| keep_recreates(found, sync_status, it, true)) =>
        {
            TOO_MANY_TO_RECREATE.to_owned()
        }
        Some(found) => {
            let drops_nothing =
                !found.missing.iter().any(|it| keep_recreates(found, sync_status, it, true));
            let flag = if drops_nothing { "--accept" } else { "--keep" };
            format!(
                "put back the newer disk of the side that was restored, or keep the volumes of \
                 both sides with their data: holdfast agent reconcile {} {flag}",
                agent.id
            )
        }
    };
    let (foreign, missing) = difference.as_ref().map(|d| (&*d.foreign, &*d.missing)).unzip();
    let (foreign, missing) = (foreign.unwrap_or_default(), missing.unwrap_or_default());
    let objects = |kind: &'static str,
                   list: &[Resource],
                   next_step: fn(&Resource) -> &'static str|
     -> Vec<DifferingObject> {
        let numbered = list.iter().zip(1..).filter(|(resource, _)| viewer.can_view(resource));
        let object = |(resource, number): (&Resource, usize)| {
            let next_step = next_step(resource).to_owned();
            let (name, resource) = (format!("{kind}-{number}"), typed::resource(resource));
            DifferingObject { name, next_step, resource }
        };
        numbered.map(object).collect()
    };
    Some(Discrepancy {
        sync_status: sync_status.to_string(),
        applied_seq: difference.as_ref().map(|found| found.disk_state.applied_seq.0),
        digest: difference.as_ref().map(|found| digest(found.disk_state)),
        foreign: objects("foreign", foreign, |_| "--adopt: the masters record it as it is"),
        missing: objects("missing", missing, missing_options),
        is_truncated,
        next_step: consequences(agent) + &next_step,
    })
}

/// Returns the ways to reconcile an agent, outside a restore of the masters.
pub(crate) fn steps(state: &State, agent: &Agent) -> Vec<Step> {
    let Some(found) = agent.status.difference() else {
        return vec![Action::Wait.step(format!("wait until {} reports its resources", agent.id))];
    };
    let recreates =
        |it: &Resource, all| keep_recreates(&found, agent.status.sync_status(), it, all);
    let lacks_volumes = found.missing.iter().any(|it| recreates(it, false));
    let is_truncated = agent.is_difference_truncated(&found);
    let step = |accept: bool, text: &str| {
        let body = ReconcileRequest { accept, keep: !accept, ..ReconcileRequest::default() };
        let plan = choices(&body, &found, |it| !accept && recreates(it, false)).ok()?;
        state.try_reconcile(&agent.id, found.disk_state, &plan).ok()?;
        let step = Action::Reconcile { agent: agent.id.to_string(), accept }.step(text);
        Some(step.giving_up_data(lacks_volumes))
    };
    let mut steps =
        vec![Action::InspectAgent { agent: agent.id.to_string() }.step("see what differs")];
    if lacks_volumes {
        let text = format!("if the disk of {} was restored, put back the newer one", agent.id);
        steps.push(Action::MountDisk { agent: agent.id.to_string() }.step(text));
    }
    if !is_truncated && found.missing.iter().any(|it| recreates(it, true)) {
        steps.extend(step(false, "recreate what the agent lacks, with the files that are left"));
    }
    steps.extend(step(true, "follow the agent, and forget what it lacks"));
    steps
}

/// Describes what reconciling an agent ends after a restore of the masters.
fn consequences(agent: &Agent) -> String {
    let (stops, orders) = (agent.spared_processes().count(), agent.pending.len());
    if !agent.is_unreconciled() || stops + orders == 0 {
        return String::new();
    }
    format!(
        "reconciling stops {stops} tasks and executors that the restored masters do not know, each \
         with its grace period, and cancels {orders} pending orders; "
    )
}

fn missing_options(resource: &Resource) -> &'static str {
    if resource.is_persistent_volume() {
        "--recreate: the volume is created again, with the files that are still in its directory; \
         --forget: the volume is dropped, and its files stay on the disk, out of reach of tasks"
    } else if resource.is_dynamically_reserved() {
        "--recreate: it is reserved again; --forget: the reservation is dropped"
    } else {
        "--forget: the masters stop counting it as unreserved; no data is affected"
    }
}

/// Whether `keep` recreates a missing object, rather than forgetting it.
///
/// A volume is recreated unless the agent holds it in another size, which is adopted with its
/// data. A reservation is recreated only if the agent is the older side: otherwise the agent has
/// since unreserved it or turned it into a volume.
fn keep_recreates(
    difference: &Difference,
    sync_status: SyncStatus,
    missing: &Resource,
    with_reservations: bool,
) -> bool {
    if missing.is_persistent_volume() {
        let name = |it: &Resource| (it.reservation_role().cloned(), it.volume_id().cloned());
        return !difference.foreign.iter().any(|foreign| name(foreign) == name(missing));
    }
    with_reservations && sync_status == SyncStatus::Regressed && missing.is_dynamically_reserved()
}

fn digest(disk_state: DiskState) -> String {
    format!("{:032x}", disk_state.digest)
}

/// Handles `POST /api/v1/agents/{id}/reconcile`.
pub(crate) async fn call(
    app: &App,
    request: &mut ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let body = request.bytes().await?;
    let body: ReconcileRequest = negotiate::json_object(&body).map_err(|error| {
        ApiError::bad_request(format!("Expecting {{\"accept\":true}} or choices: {error}"))
    })?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let unknown = ApiError::unknown_agent;
    let agent_id = AgentId::parse(id).map_err(|_| unknown())?;
    let agent = view.state.agent(&agent_id).ok_or_else(unknown)?;
    let refuse = |refusal| {
        let rejection = Rejection::Reconcile { agent_id: agent_id.clone(), refusal };
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
    };
    let Some(difference) = agent.status.difference() else {
        return Err(refuse(match agent.status.sync_status() {
            SyncStatus::InSync => ReconcileRefusal::InSync,
            SyncStatus::Regressed | SyncStatus::Diverged => ReconcileRefusal::TotalUnknown,
        }));
    };
    if body.digest.as_ref().is_some_and(|seen| *seen != digest(difference.disk_state)) {
        return Err(refuse(ReconcileRefusal::Stale { found: difference.disk_state }));
    }
    let disk_state = difference.disk_state;
    let sync_status = agent.status.sync_status();
    let plan = |with_reservations| {
        choices(&body, &difference, |it| {
            body.keep && keep_recreates(&difference, sync_status, it, with_reservations)
        })
    };
    let mut choices = plan(true)?;
    if body.keep && view.state.try_reconcile(&agent_id, disk_state, &choices).is_err() {
        // The reservations of both sides may not fit together. Volumes come first.
        choices = plan(false)?;
    }
    let kind = CommandKind::Reconcile {
        agent_id: agent_id.clone(),
        held: disk_state,
        choices: choices.clone(),
    };
    request.set_command(&kind);
    authorize(app, request, &choices)?;
    // This stops the tasks that the backup lacks, even if no object differs.
    if view.state.is_restore_open() {
        admin::authorize_restore(app, request)?;
    }
    let mut response = describe(&agent_id, &choices, &app.viewer(request));
    response.is_truncated = agent.is_difference_truncated(&difference);
    if response.is_truncated && choices.iter().any(|choice| matches!(choice, Choice::Recreate(_))) {
        return Err(ApiError::bad_request(TOO_MANY_TO_RECREATE));
    }
    if options.run_mode == RunMode::DryRun {
        response.dry_run = true;
        if let Err(rejection) = view.state.try_reconcile(&agent_id, disk_state, &choices) {
            let refused = Box::new(RejectionError::new(rejection, &app.viewer(request)));
            let failure = ApiError::Rejected(refused);
            response.failing.push(CheckFailure::from(&failure));
            return dry_run::with_reasons(request, &response, &[failure]);
        }
        return respond::json(request, &response);
    }
    let if_versions = options.if_versions(&agent_id);
    request.set_reply(&response);
    admin::propose(app, request, options.key, if_versions, kind).await?;
    respond::json(request, &response)
}

fn describe(agent_id: &AgentId, choices: &[Choice], viewer: &Viewer<'_>) -> ReconcileResponse {
    let (mut adopted, mut forgotten, mut recreated) = (Vec::new(), Vec::new(), Vec::new());
    for choice in choices {
        let (list, resource) = match choice {
            Choice::Adopt(resource) => (&mut adopted, resource),
            Choice::Forget(resource) => (&mut forgotten, resource),
            Choice::Recreate(resource) => (&mut recreated, resource),
        };
        if viewer.can_view(resource) {
            list.push(typed::resource(resource));
        }
    }
    let (agent_id, failing) = (agent_id.to_string(), Vec::new());
    ReconcileResponse {
        agent_id,
        dry_run: false,
        adopted,
        forgotten,
        recreated,
        is_truncated: false,
        failing,
    }
}

/// One choice for each object that the body names. `accept` and `keep` cover all the others:
/// foreign objects are adopted, and missing ones are forgotten unless `recreates` selects them.
fn choices(
    body: &ReconcileRequest,
    difference: &Difference,
    recreates: impl Fn(&Resource) -> bool,
) -> Result<Vec<Choice>, ApiError> {
    if body.accept && body.keep {
        return Err(ApiError::bad_request("Expecting either 'accept' or 'keep', not both"));
    }
    let mut chosen = BTreeSet::new();
    let mut choices = Vec::new();
    let lists = [
        ("foreign", &difference.foreign, &body.adopt, Choice::Adopt as fn(Resource) -> Choice),
        ("missing", &difference.missing, &body.forget, Choice::Forget),
        ("missing", &difference.missing, &body.recreate, Choice::Recreate),
    ];
    for (kind, objects, names, choice) in lists {
        for name in names {
            let found = position(kind, objects, name).ok_or_else(|| {
                ApiError::bad_request(format!("'{name}' is not one of the {kind} objects"))
            })?;
            if !chosen.insert((kind, found)) {
                return Err(ApiError::bad_request(format!("'{name}' is listed twice")));
            }
            choices.push(choice(objects[found].clone()));
        }
    }
    if body.accept || body.keep {
        let unchosen = |kind, objects: &[Resource]| -> Vec<Resource> {
            let remaining =
                objects.iter().enumerate().filter(|(index, _)| !chosen.contains(&(kind, *index)));
            remaining.map(|(_, resource)| resource.clone()).collect()
        };
        choices.extend(unchosen("foreign", &difference.foreign).into_iter().map(Choice::Adopt));
        let mut missing = unchosen("missing", &difference.missing);
        // Volumes first: one that came later would be carved out of a recreated reservation.
        missing.sort_by_key(|resource| !resource.is_persistent_volume());
        choices.extend(missing.into_iter().map(|resource| {
            if recreates(&resource) { Choice::Recreate(resource) } else { Choice::Forget(resource) }
        }));
    }
    Ok(choices)
}

/// Finds an object by name (`missing-2`), or by `role/id` if exactly one volume matches.
fn position(kind: &str, objects: &[Resource], name: &str) -> Option<usize> {
    let number = name.strip_prefix(kind).and_then(|rest| rest.strip_prefix('-'));
    if let Some(number) = number.and_then(|number| number.parse::<usize>().ok()) {
        return number.checked_sub(1).filter(|index| *index < objects.len());
    }
    let (role, id) = name.rsplit_once('/')?;
    let mut matching = objects.iter().enumerate().filter(|(_, object)| {
        object.reservation_role().is_some_and(|actual| actual.as_str() == role)
            && object.volume_id().is_some_and(|actual| actual.as_str() == id)
    });
    let (index, _) = matching.next()?;
    matching.next().is_none().then_some(index)
}

/// Authorizes the equivalent operations: RESERVE and CREATE for adopted or recreated objects,
/// UNRESERVE and DESTROY for forgotten ones.
fn authorize(app: &App, request: &ApiRequest, choices: &[Choice]) -> Result<(), ApiError> {
    // Even without choices, a reconciliation can stop the tasks of other roles.
    if app.config.authorizer.is_confined(request.principal.as_ref()) {
        return Err(ApiError::Forbidden("a team may not reconcile agents".to_owned()));
    }
    for choice in choices {
        let operations = match choice {
            Choice::Adopt(resource) | Choice::Recreate(resource) => [
                as_reservation(resource)
                    .map(|resources| Operation::Reserve { resources, source: vec![] }),
                as_volume(resource).map(|volumes| Operation::Create { volumes }),
            ],
            Choice::Forget(resource) => [
                as_reservation(resource).map(|resources| Operation::Unreserve { resources }),
                as_volume(resource).map(|volumes| Operation::Destroy { volumes }),
            ],
        };
        for operation in operations.iter().flatten() {
            let creator = |volume: &Resource| {
                Some(volume.disk.as_ref()?.persistence.as_ref()?.principal.clone())
            };
            let principal = request.principal.as_ref();
            app.config
                .authorizer
                .operation(principal, operation, creator)
                .map_err(ApiError::from)?;
        }
    }
    Ok(())
}

fn as_reservation(resource: &Resource) -> Option<Vec<Resource>> {
    resource.is_dynamically_reserved().then(|| vec![resource.to_plain_disk()])
}

fn as_volume(resource: &Resource) -> Option<Vec<Resource>> {
    resource.is_persistent_volume().then(|| vec![resource.clone()])
}

#[cfg(test)]
mod tests {
    use resources::format::parse;
    use resources::types::id::Seq;
    use resources::types::role::Role;

    use super::*;

    fn difference() -> Difference {
        let list = |text| -> Vec<Resource> {
            parse::resources_text(text, &Role::star()).unwrap().iter().cloned().collect()
        };
        let disk_state = DiskState { applied_seq: Seq(3), digest: 7 };
        Difference { disk_state, foreign: list("cpus:1;mem:2"), missing: list("disk:3;gpus:1") }
    }

    fn check(body: &str, expected: Result<&[&str], &str>) {
        let body: ReconcileRequest = serde_json::from_str(body).unwrap();
        let found =
            choices(&body, &difference(), |_| false).map_err(|failure| format!("{failure:?}"));
        match (found, expected) {
            (Ok(found), Ok(expected)) => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                assert_eq!(found, expected);
            }
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => panic!("{found:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn choices_by_name() {
        let all: &[&str] = &["adopt cpus:1", "adopt mem:2", "forget disk:3", "forget gpus:1"];
        check(r#"{"accept":true}"#, Ok(all));
        check(r#"{"accept":true,"keep":true}"#, Err("not both"));
        check(r#"{}"#, Ok(&[]));
        check(
            r#"{"accept":true,"recreate":["missing-2"]}"#,
            Ok(&["recreate gpus:1", "adopt cpus:1", "adopt mem:2", "forget disk:3"]),
        );
        check(r#"{"adopt":["foreign-3"]}"#, Err("not one of the foreign objects"));
        check(r#"{"adopt":["missing-1"]}"#, Err("not one of the foreign objects"));
        check(r#"{"forget":["ads/v1"]}"#, Err("not one of the missing objects"));
        let twice = r#"{"forget":["missing-1"],"recreate":["missing-1"]}"#;
        check(twice, Err("listed twice"));
    }
}
