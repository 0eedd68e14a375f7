//! Joins the findings and their steps into the report that `holdfast doctor` reads.

use std::collections::BTreeMap;

use master_leader::leader::types::stalls::Stall;
use master_leader::state::State;
use master_services::strays::stray_reservations;
use resources::types::id::{AgentId, FrameworkId};
use schema::{Diagnostics, FrameworkFault};

use crate::facts::Facts;
use crate::faults::{self, frameworks, outages, returns, shortfalls, splits, teams, unused};
use crate::healing;
use crate::steps::{Adviser, absences, copies, declared, instances, jobs, losses, trash};

/// Maximum number of instances whose causes are listed.
const CAUSES_MAX: usize = 1_000;

/// Returns the faults of `only` that framework, or else of all.
#[must_use]
pub fn of_frameworks(
    facts: &Facts<'_>,
    stalls: &[(FrameworkId, Stall)],
    only: Option<&str>,
) -> Vec<FrameworkFault> {
    let Facts { view, viewer, .. } = facts;
    let mut faults = outages::down(facts, only);
    faults.extend(outages::refused(facts, only));
    faults.extend(frameworks::all(&view.state, viewer, stalls, only));
    faults.extend(splits::all(&view.state, viewer, only));
    faults
}

/// Returns all findings that the caller may view. Only a leader adds the steps.
#[must_use]
pub fn of_cluster(facts: &Facts<'_>, stalls: &[(FrameworkId, Stall)]) -> Diagnostics {
    let Facts { view, viewer, .. } = facts;
    let mut report = faults::collect(view, facts.authorizer, Some(viewer));
    report.frameworks = of_frameworks(facts, stalls, None);
    (report.undefined_services, report.ambiguous_instances) =
        stray_reservations(&view.state, |it| viewer.can_view(it));
    report.shortfalls = shortfalls::all(&view.state, viewer);
    report.returned_agents = returns::all(facts);
    report.failed_resizes = faults::failed_resizes(view, viewer);
    // A team would otherwise always be warned about the services of other teams.
    if viewer.is_confined() {
        report.services_hidden = 0;
    } else {
        report.healing = healing::report(view);
        report.rivals = faults::rivals::all(view);
    }
    if facts.is_leader() {
        let adviser = Adviser::new(facts, view.state.services());
        let causes = adviser.visible().filter_map(|it| Some((it.name(), it.cause()?)));
        report.causes = causes.take(CAUSES_MAX).collect();
        let (mut remedies, (absences, returns)) =
            (instances::all(&adviser), absences::all(&adviser));
        report.absences = Some(absences);
        remedies.extend(returns);
        remedies.extend(copies::all(&adviser, &report.ambiguous_instances));
        remedies.extend(jobs::all(&adviser));
        remedies.extend(teams::all(facts));
        report.remedies = Some(remedies);
        (report.last_copies, report.kept_copies) = trash::all(&adviser);
        report.lost_volumes = losses::all(&adviser);
        report.declared_twice = declared::all(facts);
        report.deactivated_agents = unused::deactivated_agents(view, viewer);
        report.read_only_disks = unused::read_only_disks(view, viewer);
        report.failed_disks = instances::failed_disks(&adviser);
    }
    report.hostnames = hostnames(&view.state, &report);
    report
}

/// Returns the host names of the agents that the findings of a report may name.
fn hostnames(state: &State, report: &Diagnostics) -> BTreeMap<String, String> {
    let subjects = report.remedies.iter().flatten().filter_map(|it| it.subject.split('/').next());
    let disks = report.disks.iter().map(|it| &it.agent_id);
    let ids = disks.chain(report.failed_disks.iter().map(|it| &it.agent_id));
    let ids = ids.chain(report.read_only_disks.iter().map(|it| &it.subject));
    let ids = ids.chain(report.healing.repeated_cycles.keys());
    let ids = ids.chain(&report.unreported_agents).map(String::as_str).chain(subjects);
    let agents = ids.filter_map(|id| state.agent(&AgentId::parse(id).ok()?));
    agents.map(|it| (it.id.to_string(), it.info.hostname.clone())).collect()
}
