//! Explains why a framework receives no offers: renders the allocator's findings, omitting anything
//! the caller may not view.

use std::time::Duration;

use proto::mesos::v1;
use proto::mesos::v1::master::response::explain::{Check, Finding as Told};
use resources::resource::quantity::Quantities;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;

use super::with_agent;
use crate::allocator::obstacle::{Bound, Evidence, Finding, Holder, Obstacle};
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, capitalize};
use crate::api::write::execute;
use crate::auth::Viewer;
use crate::leader::{RequestError, View};
use crate::state::{Agent, State};

/// Returns, per agent and role, the resources a framework would be offered or the obstacle.
pub(super) async fn explain(
    app: &App,
    request: &ApiRequest,
    view: &View,
    id: &v1::FrameworkId,
    role: Option<&str>,
    agents: &[&Agent],
) -> Result<Vec<Told>, ApiError> {
    let (state, viewer) = (&view.state, app.viewer(request));
    let framework = FrameworkId::parse(id.value.as_str()).ok().and_then(|id| state.framework(&id));
    let framework = framework.filter(|framework| viewer.can_view_framework(&framework.info));
    let Some(framework) = framework else {
        return Err(ApiError::bad_request("No framework found with specified ID"));
    };
    let is_selected = |own: &Role| role.is_none_or(|role| role == own.as_str());
    if !framework.info.roles.iter().any(is_selected) {
        let text = format!("Framework {} is not in that role", framework.id);
        return Err(ApiError::bad_request(text));
    }
    let agents: Vec<AgentId> = agents.iter().map(|agent| agent.id.clone()).collect();
    let query = || async {
        let findings = app.handle.explain(&framework.id, &agents).await;
        findings.map_err(RequestError::Propose)
    };
    let mut findings = execute::call_leader(app, request, query).await?;
    findings.retain(|finding| is_selected(&finding.role));
    findings.sort_by(|one, other| (&one.agent_id, &one.role).cmp(&(&other.agent_id, &other.role)));
    let renderer = FindingRenderer { state, viewer };
    let rendered = findings.iter().map(|finding| {
        let rendered = renderer.render(finding);
        match finding.agent_id.as_ref().and_then(|id| state.agent(id)) {
            Some(agent) => with_agent(view, &viewer, agent, rendered),
            None => rendered,
        }
    });
    Ok(rendered.collect())
}

/// Renders allocator findings for one caller.
struct FindingRenderer<'a> {
    state: &'a State,
    viewer: Viewer<'a>,
}

impl FindingRenderer<'_> {
    fn render(&self, finding: &Finding) -> Told {
        let free = self.visible_strings(&finding.free);
        let rendered = match &finding.evidence {
            Evidence::Nothing => Told { available: free, ..Told::default() },
            Evidence::Filter(remaining) => {
                let remaining = Duration::from_secs(remaining.as_secs() + 1);
                let blocked_by = vec![format!("a decline filter for another {remaining:?}")];
                Told { available: free, blocked_by, ..Told::default() }
            }
            Evidence::Quota(bounds) => self.quota(&finding.role, free, bounds),
            Evidence::Resources { minimum, taken } => {
                let wanted: Vec<String> = minimum.0.iter().map(amounts).collect();
                let agent = finding.agent_id.as_ref().and_then(|id| self.state.agent(id));
                let reserved =
                    taken.iter().filter(|(holder_kind, _)| *holder_kind == Holder::Reservations);
                Told {
                    wanted: (!wanted.is_empty()).then(|| wanted.join(" or ")).into_iter().collect(),
                    available: free,
                    reserved: reserved.flat_map(|(_, part)| self.visible_strings(part)).collect(),
                    blocked_by: taken.iter().flat_map(|taken| self.holders(agent, taken)).collect(),
                    ..Told::default()
                }
            }
        };
        Told {
            role: Some(finding.role.to_string()),
            check: finding.obstacle.map(|obstacle| check(obstacle).into()),
            message: finding.obstacle.map(|obstacle| capitalize(&obstacle.to_string())),
            hint: finding.obstacle.map(|obstacle| obstacle.hint().to_owned()),
            ..rendered
        }
    }

    /// Renders a quota finding: `wanted` is the free resources, `available` the quota headroom.
    fn quota(&self, role: &Role, free: Vec<String>, bounds: &[Bound]) -> Told {
        let top = role.ancestors().last().unwrap_or_else(|| role.clone());
        if !self.viewer.can_view_quota(top.as_str()) {
            return Told { wanted: free, ..Told::default() };
        }
        let mut blocked_by = Vec::new();
        for Bound { kind, remaining: _, limit, consumed, missing, headroom } in bounds {
            if let Some(limit) = limit {
                let text =
                    format!("limit {kind}:{limit} of role {top}, which has {kind}:{consumed}");
                blocked_by.push(text);
            }
            if missing.is_positive() {
                let text =
                    format!("unmet guarantees of {kind}:{missing}, with {kind}:{headroom} free");
                blocked_by.push(text);
            }
        }
        let remaining = bounds.iter().map(|bound| format!("{}:{}", bound.kind, bound.remaining));
        Told { wanted: free, available: remaining.collect(), blocked_by, ..Told::default() }
    }

    /// Describes who holds which resources. Reservations are reported separately.
    fn holders(
        &self,
        agent: Option<&Agent>,
        (holder_kind, part): &(Holder, Resources),
    ) -> Vec<String> {
        let holders = match holder_kind {
            Holder::Tasks(id) => {
                vec![(format!("tasks of {}", self.framework_label(id)), part.clone())]
            }
            Holder::Offer(id) => {
                vec![(format!("an offer to {}", self.framework_label(id)), part.clone())]
            }
            Holder::Orders => agent.map(withheld).unwrap_or_default(),
            Holder::Reservations => Vec::new(),
        };
        let visible = holders
            .into_iter()
            .map(|(holder, part)| (holder, self.visible_strings(&part).join("; ")));
        let visible = visible.filter(|(_, part)| !part.is_empty());
        visible.map(|(holder, part)| format!("{holder} with {part}")).collect()
    }

    fn framework_label(&self, framework_id: &FrameworkId) -> String {
        let framework = self.state.framework(framework_id);
        let is_visible = framework.is_some_and(|other| self.viewer.can_view_framework(&other.info));
        if is_visible {
            format!("framework {framework_id}")
        } else {
            "another framework".to_owned()
        }
    }

    fn visible_strings(&self, resources: &Resources) -> Vec<String> {
        self.viewer.visible(resources).iter().map(ToString::to_string).collect()
    }
}

/// Breaks down the resources withheld from all offers. The allocator does not distinguish these
/// causes.
fn withheld(agent: &Agent) -> Vec<(String, Resources)> {
    let mut holders = vec![
        ("unconfirmed operations".to_owned(), agent.unconfirmed()),
        ("the trash".to_owned(), agent.trashed().collect()),
        ("moves".to_owned(), agent.withheld_by_jobs()),
        ("unavailable volumes".to_owned(), agent.unavailable.iter().collect()),
        ("volumes that await an import".to_owned(), agent.awaiting_import().collect()),
        ("missing hardware".to_owned(), agent.lacking()),
        ("failed disks".to_owned(), agent.on_failed_disks().filter(|it| it.volume_id().is_none())),
    ];
    holders
        .extend(agent.claims().map(|(id, remaining)| (format!("purge {id}"), remaining.clone())));
    holders
}

fn amounts(quantities: &Quantities) -> String {
    let amounts: Vec<String> =
        quantities.iter().map(|(name, amount)| format!("{name}:{amount}")).collect();
    amounts.join(";")
}

/// Maps an obstacle to the check reported in the response.
const fn check(obstacle: Obstacle) -> Check {
    match obstacle {
        Obstacle::Disconnected | Obstacle::Suppressed => Check::Framework,
        Obstacle::Recovering => Check::Recovery,
        Obstacle::Inactive => Check::Agent,
        Obstacle::Unlisted => Check::Whitelist,
        Obstacle::Gpus | Obstacle::Region | Obstacle::FlatRoles => Check::Capability,
        Obstacle::Constraints => Check::Constraints,
        Obstacle::Refused => Check::Refusal,
        Obstacle::Owner => Check::Owner,
        Obstacle::Quota => Check::Quota,
        Obstacle::Resources | Obstacle::Offered => Check::Resources,
    }
}
