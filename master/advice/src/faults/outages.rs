//! Describes the frameworks that are down, and the schedulers whose subscription is refused.

use agent_protocol::account::Rights;
use edge::auth;
use master_leader::leader::types::view::View;
use master_leader::state::Framework;
use resources::types::truncate;
use schema::{Action, FrameworkFault, FrameworkFaultKind, FrameworkOutage, rounded_duration};

use crate::facts::Facts;
use crate::schedulers::{self, Attempt, Refusal};

const FAULTS_MAX: usize = 100;

/// Returns the outages that the viewer may see, of `only` that framework or else of all.
pub(crate) fn down(facts: &Facts<'_>, only: Option<&str>) -> Vec<FrameworkFault> {
    let Facts { view, viewer, .. } = facts;
    // A drill's own principal may view no framework, but has to name those that do not return.
    let sees_all = matches!(facts.authorizer.rights(viewer.principal()), Some(Rights::Drill(_)));
    let wanted = schedulers::outages(&view.state, view.now).into_iter().filter(|(it, _)| {
        only.is_none_or(|id| it.id.as_str() == id)
            && (sees_all || viewer.can_view_framework(&it.info))
    });
    wanted.take(FAULTS_MAX).map(|(it, outage)| describe_outage(view, it, outage)).collect()
}

fn describe_outage(view: &View, framework: &Framework, outage: FrameworkOutage) -> FrameworkFault {
    let detail = format!(
        "down for {}, with {} and {}; in {} its failover timeout removes it{}",
        rounded_duration(
            view.wall.since(framework.disconnected_at.unwrap_or_default()).as_secs_f64()
        ),
        count(outage.tasks, "task"),
        count(outage.volumes, "volume"),
        rounded_duration(outage.removed_in),
        if outage.tasks > 0 { " and kills its tasks" } else { "" },
    );
    let id = &framework.id;
    let steps = vec![
        Action::Manual.step("start its scheduler, or read that scheduler's log"),
        Action::Manual.step(format!(
            "if it is retired, kill its tasks and keep its volumes: holdfast framework teardown \
             {id}"
        )),
    ];
    let mut fault = FrameworkFault::new(FrameworkFaultKind::Other, detail, steps);
    fault.framework_id = id.to_string();
    fault.name = truncate::text(&framework.info.name).to_string();
    fault.outage = Some(outage);
    fault
}

/// Returns the refusals that the viewer may see, of `only` that framework or else of all.
pub(crate) fn refused(facts: &Facts<'_>, only: Option<&str>) -> Vec<FrameworkFault> {
    let Facts { view, viewer, .. } = facts;
    // A scheduler without a framework has no accepted user or role that a rule could match.
    let sees_all = [auth::Action::ViewFramework, auth::Action::ViewRole]
        .into_iter()
        .all(|action| facts.authorizer.may_on_all_objects(viewer.principal(), action));
    let current = facts.refusals.current(&view.state, view.now);
    let faults = current.into_iter().filter_map(|(attempt, refusal)| {
        let framework = attempt.framework(&view.state);
        let is_visible = framework.map_or(sees_all, |it| {
            viewer.can_view_framework(&it.info)
                && it.info.roles.iter().all(|role| viewer.can_view_role(role.as_str()))
        });
        is_visible.then(|| describe_refusal(framework, attempt, refusal))
    });
    // Schedulers without an id sort first, and must not displace the others.
    let wanted = faults.rev().filter(|it| only.is_none_or(|id| it.framework_id == id));
    wanted.take(FAULTS_MAX).collect()
}

fn describe_refusal(
    framework: Option<&Framework>,
    attempt: &Attempt,
    refusal: &Refusal,
) -> FrameworkFault {
    let times = count(refusal.times as usize, "time");
    let detail = format!("its {} was refused {times}: {}", attempt.call, refusal.reason);
    let mut steps = vec![Action::Manual.step("correct its scheduler's configuration")];
    let may_return = framework.is_none_or(|it| it.removed_at.is_none());
    if let Some(principal) = attempt.principal.as_ref().filter(|_| may_return) {
        steps.push(Action::Manual.step(format!(
            "if it lacks a role, list all its roles in `holdfast principal update {principal} \
             --role ROLES`, or in the ACLs"
        )));
    }
    let mut fault = FrameworkFault::new(FrameworkFaultKind::Refused, detail, steps);
    fault.framework_id = framework.map(|it| it.id.to_string()).unwrap_or_default();
    fault.name.clone_from(&attempt.name);
    fault
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
