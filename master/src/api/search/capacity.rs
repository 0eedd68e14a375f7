//! Agents and roles as rows, with their total, reserved and used amounts.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use resources::cluster::weight::Weight;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::role::Role;
use schema::SearchPage;

use super::query::{Field, Query, Row};
use crate::advice::faults::absences;
use crate::advice::faults::lost_volumes;
use crate::api::render::read_context::ReadContext;
use crate::api::request::error::ApiError;
use crate::leader::Leadership;
use crate::state::agents::activation::Activation;
use crate::state::agents::presence::Presence;
use crate::state::{Agent, AgentStatus};

const NAMES: [&str; 5] = ["cpus", "mem", "disk", "gpus", "ports"];

/// Sums of the standard resources, in the order of `NAMES`. Ports are counted.
#[derive(Clone, Copy, Default)]
pub(super) struct Amounts([Scalar; NAMES.len()]);

impl Amounts {
    pub(super) fn of<'a>(resources: impl Iterator<Item = &'a Resource>) -> Self {
        let mut amounts = Self::default();
        resources.for_each(|resource| amounts.add(resource));
        amounts
    }

    pub(super) fn add(&mut self, resource: &Resource) {
        let at = NAMES.iter().position(|name| *name == resource.name.as_str());
        if let Some(at) = at {
            self.0[at] = self.0[at].saturating_add(resource.value.quantity());
        }
    }

    fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_add(other.0[at])))
    }

    pub(super) fn get(&self, name: &str) -> Field<'static> {
        let at = NAMES.iter().position(|known| *known == name);
        at.map_or(Field::Null, |at| Field::Number(self.0[at].to_f64()))
    }
}

struct AgentRow<'a, 'v> {
    context: &'v ReadContext<'v>,
    agent: &'a Agent,
    /// The connected agents by location, shared by all rows.
    located: &'a OnceCell<BTreeMap<(&'v str, u16, &'v str), &'v Agent>>,
    /// Total, reserved and used.
    amounts: OnceCell<[Amounts; 3]>,
}

impl AgentRow<'_, '_> {
    /// Only the leader has sessions. A stale read elsewhere shows what the log says.
    fn is_connected(&self) -> bool {
        let view = self.context.view;
        let is_leader = matches!(view.leadership, Leadership::Leading { .. });
        self.agent.presence.is_present() && (!is_leader || view.is_connected(&self.agent.id))
    }

    fn displaced_by(&self) -> Option<&Agent> {
        if self.is_connected() {
            return None;
        }
        let context = self.context;
        let located = self.located.get_or_init(|| {
            let all = context.view.state.agents().filter(|it| context.view.is_connected(&it.id));
            all.map(|it| (it.location(), it)).collect()
        });
        located.get(&self.agent.location()).copied().filter(|it| it.displaces(self.agent))
    }

    fn state(&self) -> &'static str {
        match (&self.agent.presence, &self.agent.activation) {
            (Presence::Unreachable { .. }, _) => "unreachable",
            (Presence::Unregistered { .. }, _) => "unregistered",
            _ if self.agent.status != AgentStatus::Registered => "inconsistent",
            _ if !self.is_connected() => "disconnected",
            (_, Activation::Active) => "active",
            (_, Activation::Deactivated) => "deactivated",
            (_, Activation::Draining(_)) => "draining",
            (_, Activation::Drained(_)) => "drained",
        }
    }

    fn amounts(&self) -> &[Amounts; 3] {
        self.amounts.get_or_init(|| {
            let viewer = self.context.viewer;
            let [mut free, mut reserved] = [Amounts::default(); 2];
            for resource in self.agent.total.iter().filter(|it| viewer.can_view(it)) {
                if resource.is_reserved() { reserved.add(resource) } else { free.add(resource) }
            }
            let used = self.agent.used.iter().filter(|it| viewer.can_view(it));
            [free.plus(reserved), reserved, Amounts::of(used)]
        })
    }
}

impl Row for AgentRow<'_, '_> {
    const SEARCHED: &'static str = "id hostname state version";
    const OTHERS: &'static str = "connected healthy unavailable_volumes tasks cpus mem disk gpus \
        reserved_cpus reserved_mem reserved_disk reserved_gpus used_cpus used_mem used_disk \
        used_gpus displaced_by absence";

    fn get(&self, name: &str) -> Field<'_> {
        let (agent, viewer) = (self.agent, self.context.viewer);
        let state = &self.context.view.state;
        let unavailable = || lost_volumes(state, agent).filter(|it| viewer.can_view(it)).count();
        match name {
            "id" => Field::text(agent.id.as_str()),
            "hostname" => Field::text(&agent.info.hostname),
            "state" => Field::text(self.state()),
            "version" => Field::text(&agent.info.version),
            "connected" => Field::Flag(self.is_connected()),
            "healthy" => Field::Flag(
                !["unreachable", "inconsistent", "disconnected"].contains(&self.state())
                    && unavailable() == 0,
            ),
            "absence" => Field::absence(absences::render(self.context.view, agent)),
            "displaced_by" => Field::optional(self.displaced_by().map(|it| it.id.as_str())),
            "unavailable_volumes" => Field::Count(unavailable() as u64),
            "tasks" => Field::Count(agent.tasks.len() as u64),
            _ => match name.split_once('_') {
                None => self.amounts()[0].get(name),
                Some(("reserved", name)) => self.amounts()[1].get(name),
                Some((_, name)) => self.amounts()[2].get(name),
            },
        }
    }
}

pub(super) fn agents(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let (agents, located) = (context.view.state.agents(), &OnceCell::new());
    query.run(agents.map(|agent| AgentRow { context, agent, located, amounts: OnceCell::new() }))
}

/// The amounts of a role.
#[derive(Clone, Copy, Default)]
struct Share {
    reserved: Amounts,
    used: Amounts,
    /// The part of `used` that is not reserved. It counts against quota besides `reserved`.
    unreserved: Amounts,
}

struct RoleRow<'a> {
    context: &'a ReadContext<'a>,
    role: Role,
    /// Includes the role's descendants.
    share: Share,
}

impl Row for RoleRow<'_> {
    const SEARCHED: &'static str = "name";
    const OTHERS: &'static str = "parent weight guarded guarantees limits reserved_cpus \
        reserved_mem reserved_disk reserved_gpus used_cpus used_mem used_disk used_gpus \
        consumed_cpus consumed_mem consumed_disk consumed_gpus";

    fn get(&self, name: &str) -> Field<'_> {
        let (state, role, share) = (&self.context.view.state, &self.role, &self.share);
        let quota = state.quota(role).filter(|_| self.context.viewer.can_view_quota(role.as_str()));
        match name {
            "name" => Field::text(role.as_str()),
            "parent" => Field::optional(role.as_str().rsplit_once('/').map(|(parent, _)| parent)),
            "weight" => Field::Number(state.weight(role).map_or(1.0, Weight::to_f64)),
            "guarded" => Field::Flag(state.guarded_roles().contains(role)),
            "guarantees" => {
                let all = quota.into_iter().flat_map(|quota| quota.guarantees.iter());
                Field::List(all.map(|(name, it)| format!("{name}:{}", it.to_f64())).collect())
            }
            "limits" => {
                let all = quota.into_iter().flat_map(|quota| quota.limits.0.iter());
                Field::List(all.map(|(name, it)| format!("{name}:{}", it.to_f64())).collect())
            }
            _ => match name.split_once('_').unwrap_or_default() {
                ("reserved", name) => share.reserved.get(name),
                ("used", name) => share.used.get(name),
                (_, name) => share.reserved.plus(share.unreserved).get(name),
            },
        }
    }
}

/// Searches the roles in use and their ancestors. Unsorted, each follows its parent.
pub(super) fn roles(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let state = &context.view.state;
    let known = (context.frameworks().flat_map(|framework| &framework.info.roles))
        .chain(state.quotas().map(|(role, _)| role))
        .chain(state.weights().map(|(role, _)| role))
        .chain(state.guarded_roles().iter());
    let mut own: BTreeMap<&Role, Share> = known.map(|role| (role, Share::default())).collect();
    for agent in state.agents() {
        for resource in agent.total.iter() {
            if let Some(role) = resource.reservation_role() {
                own.entry(role).or_default().reserved.add(resource);
            }
        }
    }
    for ((_, role), used) in state.counted_agents().flat_map(|agent| &agent.used_by) {
        let share = own.entry(role).or_default();
        for resource in used.iter() {
            share.used.add(resource);
            if !resource.is_reserved() && !resource.revocable {
                share.unreserved.add(resource);
            }
        }
    }
    let mut totals: BTreeMap<Role, Share> = BTreeMap::new();
    for (role, share) in own {
        for role in role.ancestors().chain([role.clone()]) {
            let total = totals.entry(role).or_default();
            total.reserved = total.reserved.plus(share.reserved);
            total.used = total.used.plus(share.used);
            total.unreserved = total.unreserved.plus(share.unreserved);
        }
    }
    totals.retain(|role, _| context.viewer.can_view_role(role.as_str()));
    let mut rows: Vec<_> =
        totals.into_iter().map(|(role, share)| RoleRow { context, role, share }).collect();
    rows.sort_by(|one, other| one.role.as_str().split('/').cmp(other.role.as_str().split('/')));
    query.run(rows.into_iter())
}
