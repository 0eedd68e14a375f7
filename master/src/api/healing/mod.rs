//! `/api/v1/heal`: each call decides one step on the current state, and commits it. The masters run
//! no job, and a healer's principal needs no right on services.
//!
//! - `facts.rs`: the input of the decision

mod facts;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::account::Rights;
use axum::response::Response;
use schema::{HealPause, HealRequest, HealStatus, HealStep, HealingReport, Loss, build};
use serde::de::DeserializeOwned;

use crate::api::advice::Adviser;
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::leader::{Consistency, View};
use crate::services::healing::{Decision, Rescue, decide};
use crate::state::command::backup::{DataSource, JobAction, RestoreRequest};
use crate::state::command::healing::{HealCommand, Verdict, VerdictKind};
use crate::state::command::service::{ServiceAction, ServiceCommand};
use crate::state::command::{Code, Rejection, level};
use crate::state::services::Lifecycle;
use crate::state::{Agent, CommandKind};

/// A longer reason is cut and not refused, so that the failure is still recorded.
const REASON_BYTES_MAX: usize = 1_000;

/// Returns the part of healing that `doctor` reports.
pub(crate) fn report(view: &View) -> HealingReport {
    let (record, text) = (view.state.healing(), |it| view.state.healing_verdict(it));
    let pause = Some(record.paused_until).filter(|it| *it > view.wall);
    build!(HealingReport {
        paused_until: pause.map(unversioned::seconds),
        refused: text(VerdictKind::Refused).map(str::to_owned),
        failed: text(VerdictKind::Failed).map(str::to_owned),
        losses: record.losses.clone(),
    })
}

async fn admit<T: DeserializeOwned>(
    app: &App,
    request: &mut ApiRequest,
) -> Result<(Options, T), ApiError> {
    let (acls, principal) = (&app.config.authorizer, request.principal.as_ref());
    if acls.rights(principal) != Some(Rights::Healer) && !acls.may_replace(principal) {
        let text = "not authorized to heal; this needs 'manage_acls', or a principal from \
                    `holdfast principal create --heal`";
        return Err(ApiError::Forbidden(text.to_owned()));
    }
    app.check_level(level::HEALING)?;
    let options = Options::for_cluster(request)?;
    let body = negotiate::json_object(&request.bytes().await?);
    Ok((options, body.map_err(|error| ApiError::bad_request(format!("Malformed body: {error}")))?))
}

/// Handles `POST /api/v1/heal/pause`.
pub(crate) async fn pause(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (options, HealPause { seconds, .. }) = admit(app, request).await?;
    if options.run_mode == RunMode::DryRun {
        return dry_run::verdict(request, None);
    }
    let time = Duration::from_secs(seconds.into());
    let command = if time.is_zero() { HealCommand::Resume } else { HealCommand::Pause(time) };
    admin::execute_cluster(app, request, options, CommandKind::Heal(Box::new(command))).await?;
    respond::json(request, &schema::Empty {})
}

/// Handles `POST /api/v1/heal`.
pub(crate) async fn step(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (options, wanted): (_, HealRequest) = admit(app, request).await?;
    let is_real = options.run_mode == RunMode::Real;
    if wanted.cycle_timeout_seconds == 0 {
        return Err(ApiError::invalid("cycle_timeout_seconds", "expected at least 1"));
    }
    match &wanted.result {
        Some(it) if it.step == HealStep::Cycle && is_real => {
            let error = it.error.as_deref().map(one_line);
            commit(app, request, HealCommand::Finish { run: wanted.run, error }).await?;
        }
        Some(it) if it.step != HealStep::Probe => {
            return Err(ApiError::invalid("result", "expected 'probe', or 'cycle' in a real run"));
        }
        _ => {}
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    let (mut status, command) = plan(app, request, &view, &wanted)?;
    if let Some(command) = command.filter(|_| is_real) {
        match commit(app, request, command).await {
            Ok(()) => app.services.changed.notify_one(),
            Err(ApiError::Rejected(it)) if is_outdated(&it.rejection) => {
                status.text = format!("not done, because the cluster has changed: {}", status.text);
                status.step = HealStep::Wait;
            }
            Err(error) => return Err(error),
        }
    }
    respond::json(request, &status)
}

/// Returns whether another run, an operator or the agent has come between decision and commit.
fn is_outdated(rejection: &Rejection) -> bool {
    let Rejection::Invalid { reason, .. } = rejection else { return false };
    matches!(reason.code(), Some(Code::HealingOutdated))
}

/// Proposes without a key, because a stored response would bypass the checks.
async fn commit(app: &App, request: &ApiRequest, command: HealCommand) -> Result<(), ApiError> {
    let kind = CommandKind::Heal(Box::new(command));
    admin::propose(app, request, None, BTreeMap::new(), kind).await.map(drop)
}

/// Makes a reason fit for other operators' terminals.
fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " ")
}

/// Returns the response, and the command that must be committed before it.
fn plan(
    app: &App,
    request: &ApiRequest,
    view: &View,
    wanted: &HealRequest,
) -> Result<(HealStatus, Option<HealCommand>), ApiError> {
    let (state, is_test) = (&*view.state, wanted.test.is_some());
    let note = |it| (state.healing().verdict != it).then_some(HealCommand::Note(it));
    let stop = |kind, agent: Option<&Agent>, text: &str| {
        let (agent_id, text) = (agent.map(|it| it.id.clone()), one_line(text));
        (status(step_of(kind), agent, text.clone()), note(Some(Verdict { kind, agent_id, text })))
    };
    // Every run checks the list, so that a wrong name is found long before it is needed.
    for name in wanted.recover.keys() {
        let fault = match state.service(name).filter(|it| it.lifecycle == Lifecycle::Active) {
            None => "does not exist",
            Some(it) if it.definition.backup.is_none() => "has no `backup`",
            Some(_) => continue,
        };
        let text = format!("the service '{name}' of --recover {fault}");
        return Ok(stop(VerdictKind::Refused, None, &text));
    }
    let agent = match (&wanted.test, facts::absent(view).first()) {
        (Some(id), _) => {
            state.agents().find(|it| it.id.as_str() == id).ok_or_else(admin::agent_not_found)?
        }
        (None, Some(&(agent, _))) => agent,
        (None, None) => {
            return Ok((status(HealStep::Idle, None, "no agent is absent".to_owned()), note(None)));
        }
    };
    let adviser = Adviser::new(app, view, app.viewer(request), state.services());
    let facts = facts::gather(&adviser, &app.handle.members(), agent, wanted);
    let cycle = format!("cycle the power of {}", facts.host);
    let (step, text, command) = match decide(&facts, wanted) {
        Decision::Stop(kind, text) => {
            // A failed test is a finding although its agent is present.
            let is_lasting = is_test && kind == VerdictKind::Failed;
            return Ok(stop(kind, Some(agent).filter(|_| !is_lasting), &text));
        }
        Decision::Wait(text) => (HealStep::Wait, text, note(None).filter(|_| !is_test)),
        Decision::Postpone(text) => (HealStep::Wait, text, None),
        Decision::Probe => (HealStep::Probe, format!("probe {}", facts.host), None),
        Decision::Cycle => (HealStep::Cycle, cycle, None),
        Decision::Claim => {
            let (agent_id, run) = (agent.id.clone(), wanted.run);
            let timeout = Duration::from_secs(wanted.cycle_timeout_seconds.into());
            (HealStep::Cycle, cycle, Some(HealCommand::Claim { agent_id, run, timeout, is_test }))
        }
        Decision::Rescue(chosen) => {
            let (text, command) = rescue(&adviser, agent, &chosen);
            (HealStep::Acted, text, Some(command))
        }
    };
    Ok((status(step, Some(agent), text), command))
}

const fn step_of(kind: VerdictKind) -> HealStep {
    match kind {
        VerdictKind::Skipped => HealStep::Skipped,
        VerdictKind::Refused => HealStep::Refused,
        VerdictKind::Failed => HealStep::Failed,
        VerdictKind::Passed => HealStep::Passed,
    }
}

fn status(step: HealStep, agent: Option<&Agent>, text: String) -> HealStatus {
    let agent_id = agent.map(|it| it.id.to_string());
    let hostname = agent.map(|it| it.info.hostname.clone());
    let address = agent.map(|it| unversioned::authority(&it.info.host, it.info.port));
    build!(HealStatus { step, text, agent_id, hostname, address })
}

/// Returns the description and command of a rescue. The power cycle is its confirmation.
fn rescue(adviser: &Adviser<'_>, agent: &Agent, chosen: &Rescue) -> (String, HealCommand) {
    let service = adviser.view.state.service(&chosen.service).expect("the view has advised it");
    let (instance, host) = (chosen.instance(), &agent.info.hostname);
    let (text, command) = if chosen.loses == Loss::Nothing {
        let command = ServiceCommand {
            name: chosen.service.clone(),
            authorized_role: Some(service.definition.role.clone()),
            action: ServiceAction::Replace { instance: instance.clone(), is_forced: true },
            overrides_budget: false,
        };
        (
            format!("replace {instance}, which loses no write"),
            CommandKind::Service(Box::new(command)),
        )
    } else {
        let (index, source) = (chosen.index, DataSource::Newest);
        let restore = RestoreRequest { index, source, target: None, overrides_budget: false };
        let age = schema::rounded_duration(chosen.backup_age.unwrap_or_default().as_secs_f64());
        let text = format!(
            "recover {instance}, without its writes since about {age} before {host} fell silent"
        );
        (text, adviser.job(service, JobAction::Recover { restore, is_confirmed: true }))
    };
    let (agent_id, loss) =
        (agent.id.clone(), (chosen.loses != Loss::Nothing).then(|| text.clone()));
    (text, HealCommand::Rescue { agent_id, instance, loss, command: Box::new(command) })
}
