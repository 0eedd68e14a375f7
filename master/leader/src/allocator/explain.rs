//! Explains why a framework gets no offers by running the checks of a cycle, in order, without
//! allocating. It has no rules of its own, so it cannot disagree with the allocator.

use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::Allocator;
use super::agents::entry::Agent;
use super::allocate::Cycle;
use super::fairness::drf::NodeId;
use super::frameworks::clients::Clients;
use super::obstacle::{Evidence, Finding, Holder, Obstacle};

impl Allocator {
    /// Returns, per role and agent, what a framework would be offered if it were next, or the first
    /// failing check. An obstacle common to all agents is reported once. An unknown framework has
    /// no findings.
    pub fn explain(
        &mut self,
        framework_id: &FrameworkId,
        agents: &[AgentId],
        now: Timestamp,
    ) -> Vec<Finding> {
        self.expire_filters(now);
        self.rebuild(usize::MAX);
        let is_recovering = self.is_recovering(now);
        let mut findings = Vec::new();
        for (role, client) in self.role_clients(framework_id) {
            let client =
                client.and_then(
                    |client| if is_recovering { Err(Obstacle::Recovering) } else { Ok(client) },
                );
            match client {
                Ok(client) => {
                    let per_agent =
                        agents.iter().map(|id| self.explain_agent(id, client, &role, now));
                    findings.extend(per_agent);
                }
                Err(obstacle) => findings.push(Finding {
                    role,
                    agent_id: None,
                    obstacle: Some(obstacle),
                    free: Resources::new(),
                    evidence: Evidence::Nothing,
                }),
            }
        }
        findings
    }

    fn explain_agent(
        &mut self,
        agent_id: &AgentId,
        client: NodeId,
        role: &Role,
        now: Timestamp,
    ) -> Finding {
        let mut finding = Finding {
            role: role.clone(),
            agent_id: Some(agent_id.clone()),
            obstacle: Some(Obstacle::Inactive),
            free: Resources::new(),
            evidence: Evidence::Nothing,
        };
        // Unreachable and unregistered agents may be unknown to the allocator.
        let Some(index) = self.by_agent_id.get(agent_id).copied() else { return finding };
        let Some(agent) = self.agents[index.0].as_deref() else { return finding };
        let mut cycle = Cycle::new(&mut self.totals, &self.filters, &self.settings);
        let obstacle = match cycle.dry_run(index, agent, client) {
            Ok(resources) => {
                (finding.obstacle, finding.free) = (None, resources);
                return finding;
            }
            Err(obstacle) => obstacle,
        };
        let Some(entry) = self.totals.clients.get(client) else { return finding };
        finding.obstacle = Some(obstacle);
        finding.free = agent.free.candidate(role, entry.capabilities, &Resources::new());
        finding.evidence = match obstacle {
            Obstacle::Refused => {
                let expiry = self.filters.filtered_until(index, client, &finding.free);
                expiry.map_or(Evidence::Nothing, |expiry| Evidence::Filter(expiry.since(now)))
            }
            Obstacle::Quota => {
                let (quotas, kinds) = (&self.totals.quotas, &mut self.totals.kinds);
                Evidence::Quota(quotas.bounds_of(kinds, &finding.free, role))
            }
            Obstacle::Resources => Evidence::Resources {
                minimum: entry.minimum(&self.settings).clone(),
                taken: holders(agent, role, &self.totals.clients),
            },
            Obstacle::Disconnected
            | Obstacle::Suppressed
            | Obstacle::Recovering
            | Obstacle::Inactive
            | Obstacle::Unlisted
            | Obstacle::Gpus
            | Obstacle::Region
            | Obstacle::FlatRoles
            | Obstacle::Constraints
            | Obstacle::Owner
            | Obstacle::Offered => Evidence::Nothing,
        };
        finding
    }
}

/// Lists the holders of an agent's resources that cannot be offered to a role.
fn holders(agent: &Agent, role: &Role, clients: &Clients) -> Vec<(Holder, Resources)> {
    let used = agent.resources.used.iter();
    let used = used.map(|((id, _), part)| (Holder::Tasks(id.clone()), part.clone()));
    let held = agent.held.iter();
    let held = held.map(|(client, part)| (Holder::Offer(clients.key(*client).0), part.clone()));
    let reserved = agent.free.all().filter(|resource| !resource.is_allocatable_to(role));
    let others =
        [(Holder::Orders, agent.resources.unconfirmed.clone()), (Holder::Reservations, reserved)];
    used.chain(held).chain(others).filter(|(_, part)| !part.is_empty()).collect()
}
