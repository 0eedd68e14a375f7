//! Describes the frameworks that are stuck, with the steps that help.

use std::collections::BTreeMap;

use edge::auth::Viewer;
use master_leader::leader::types::stalls::{Attempt, Stall};
use master_leader::state::command::refusal::Cause;
use master_leader::state::reservations::safeguards::volume_name;
use master_leader::state::values::SafeguardKind;
use master_leader::state::{Agent, Framework, Rejection, State};
use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::FrameworkId;
use resources::types::truncate;
use schema::{Action, FrameworkFault, FrameworkFaultKind, Step};

const FAULTS_MAX: usize = 100;
/// Maximum number of faults of one framework in the list of all frameworks.
const PER_FRAMEWORK_MAX: usize = 3;

/// Returns the faults that the viewer may see, of `only` that framework or else of all.
pub(crate) fn all(
    state: &State,
    viewer: &Viewer<'_>,
    stalls: &[(FrameworkId, Stall)],
    only: Option<&str>,
) -> Vec<FrameworkFault> {
    let mut counts = BTreeMap::<&FrameworkId, usize>::new();
    let wanted = stalls.iter().filter(|(id, _)| only.is_none_or(|only| id.as_str() == only));
    let faults = wanted.filter_map(|(id, stall)| {
        let framework = state.framework(id).filter(|it| is_visible(viewer, it, stall))?;
        let fault = describe(state, framework, stall)?;
        let count = counts.entry(id).or_default();
        *count += 1;
        (only.is_some() || *count <= PER_FRAMEWORK_MAX).then_some(fault)
    });
    faults.take(FAULTS_MAX).collect()
}

/// A reason may quote resources of any of the framework's roles, or the fields of a task.
fn is_visible(viewer: &Viewer<'_>, framework: &Framework, stall: &Stall) -> bool {
    let info = &framework.info;
    let Stall::Refused { attempt, .. } = stall else { return viewer.can_view_framework(info) };
    viewer.can_view_framework(info)
        && info.roles.iter().all(|role| viewer.can_view_role(role.as_str()))
        && attempt.consumed.iter().all(|it| viewer.can_view(it))
        && (!attempt.consumed.is_empty() || viewer.can_view_task(info, None))
}

fn describe(state: &State, framework: &Framework, stall: &Stall) -> Option<FrameworkFault> {
    let id = &framework.id;
    let (kind, detail, steps) = match stall {
        Stall::Refused { attempt, times } => {
            let (kind, cause) = (&attempt.kind, truncate::message(&attempt.cause));
            let place = attempt.agent_id.as_ref().map(|it| format!(" on agent {it}"));
            let place = place.unwrap_or_default();
            let detail = format!("its {kind}{place} was refused {times} times: {cause}");
            (FrameworkFaultKind::Refused, detail, steps(state, attempt)?)
        }
        Stall::Holding { agent_id, age, count } => {
            let (seconds, others) = (age.as_secs(), count - 1);
            let more = if others > 0 { format!(", and {others} more") } else { String::new() };
            let detail = format!(
                "it has held an offer of agent {agent_id} for {seconds} s{more}; other frameworks \
                 cannot use those resources"
            );
            let texts = [
                "have its scheduler decline the offers that it does not use, or stop it".to_owned(),
                "restart the masters in turn with --offer-timeout 30secs".to_owned(),
                format!("remove it, which kills its tasks: holdfast framework teardown {id}"),
            ];
            (
                FrameworkFaultKind::OffersHeld,
                detail,
                texts.map(|it| Action::Manual.step(it)).to_vec(),
            )
        }
    };
    let mut fault = FrameworkFault::new(kind, detail, steps);
    fault.framework_id = id.to_string();
    fault.name = truncate::text(&framework.info.name).to_string();
    Some(fault)
}

/// Returns the steps against a refusal, or `None` if the state shows that its cause has ended.
fn steps(state: &State, attempt: &Attempt) -> Option<Vec<Step>> {
    let correct = Action::Manual.step("have its scheduler correct or stop the request");
    let Some(agent_id) = &attempt.agent_id else { return Some(vec![correct]) };
    let agent = state.agent(agent_id)?;
    if let Cause::Rejected(rejection) = &attempt.cause
        && let Rejection::VolumesGuarded { volumes, guard: SafeguardKind::Protected, .. } =
            &**rejection
    {
        let volume = volumes.iter().find(|it| is_protected(agent, it))?;
        let (role, id) = volume_name(volume)?;
        let (agent, role, volume) = (agent_id.to_string(), role.to_string(), id.to_string());
        let keep = "if you need its data, save it first with `holdfast volume export`";
        let unprotect = Action::UnprotectVolume { agent, role, volume };
        return Some(vec![Action::Manual.step(keep), unprotect.step("let it destroy the volume")]);
    }
    if !attempt.is_denied {
        return Some(vec![correct]);
    }
    let text = "permit it: edit the output of `holdfast auth acls`, and load that with --set FILE";
    let mut steps = vec![Action::Manual.step(text), correct];
    if attempt.kind == "UNRESERVE" {
        let left = attempt.consumed.iter().find(|it| agent.total.contains_one(it))?;
        let id = reservation_id(agent_id, &left.reservations).to_string();
        steps.push(Action::DeleteReservation { id }.step("release the whole reservation yourself"));
    }
    Some(steps)
}

fn is_protected(agent: &Agent, volume: &Resource) -> bool {
    agent.safeguard(volume).is_some_and(|it| it.kind() == SafeguardKind::Protected)
}
