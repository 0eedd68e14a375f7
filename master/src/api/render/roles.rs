//! Roles with their frameworks and their reserved, allocated and offered resources, for `/roles`
//! and GET_ROLES.
//!
//! A role is listed, with its ancestors, if it has a framework, allocation, offer, reservation,
//! weight, quota or guard. With `--roles`, those roles and their ancestors are listed instead.

use std::collections::{BTreeMap, BTreeSet};

use resources::cluster::weight::Weight;
use resources::resource::Resource;
use resources::resource::value::{Scalar, Value};
use resources::set::Resources;
use resources::types::id::FrameworkId;
use resources::types::role::Role;
use serde::Serialize;

use super::read_context::ReadContext;
use super::usage::allocated_to;
use crate::state::State;

/// Amounts by resource name.
type Amounts = BTreeMap<String, f64>;

/// The body of `/roles`.
#[derive(Debug, Serialize)]
pub(crate) struct Roles<'a> {
    roles: Vec<RoleEntry<'a>>,
}

/// One role.
#[derive(Debug, Serialize)]
pub(crate) struct RoleEntry<'a> {
    name: String,
    weight: f64,
    quota: Quota,
    /// The sum of `allocated` and `offered`.
    resources: Amounts,
    allocated: Amounts,
    offered: Amounts,
    reserved: Amounts,
    frameworks: Vec<&'a FrameworkId>,
    /// A Holdfast extension, present only if true.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    guarded: bool,
    #[serde(skip)]
    in_use: Resources,
}

#[derive(Debug, Serialize)]
struct Quota {
    role: String,
    guarantee: Amounts,
    limit: Amounts,
    consumed: Amounts,
}

/// The frameworks and resource totals of a role.
#[derive(Debug, Default)]
struct RoleTotals<'a> {
    frameworks: Vec<&'a FrameworkId>,
    /// Like all sums here, includes descendant roles.
    reserved: Sums,
    allocated: Sums,
    offered: Sums,
    /// Allocated resources that are neither reserved nor revocable. Reservations are counted
    /// separately.
    unreserved: Sums,
    /// Reservations on unreachable and unregistered agents. They count against quota.
    reserved_on_absent: Sums,
    /// The resources allocated or offered to this exact role, with allocation info.
    in_use: Resources,
}

#[derive(Debug, Clone, Default)]
struct Sums(BTreeMap<String, Scalar>);

impl Sums {
    fn add(&mut self, resource: &Resource) {
        if let Value::Scalar(amount) = resource.value {
            let sum = self.0.entry(resource.name.to_string()).or_default();
            *sum = sum.saturating_add(amount);
        }
    }

    fn plus(&self, other: &Self) -> Self {
        let mut both = self.clone();
        for (name, amount) in &other.0 {
            let sum = both.0.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*amount);
        }
        both
    }

    fn amounts(&self) -> Amounts {
        self.0.iter().map(|(name, sum)| (name.clone(), sum.to_f64())).collect()
    }
}

impl<'a> Roles<'a> {
    /// Returns the roles that the caller may view, with their ancestors. These are the whitelisted
    /// roles if there is a whitelist, and otherwise those with a framework, allocation, offer,
    /// reservation, quota, weight or guard. Totals include descendant roles.
    pub(crate) fn of(context: &ReadContext<'a>, whitelist: Option<&BTreeSet<Role>>) -> Self {
        let mut totals = role_totals(context);
        let known: BTreeSet<Role> = match whitelist {
            Some(whitelist) => with_ancestors(whitelist),
            None => totals.keys().cloned().collect(),
        };
        let visible = known.iter().filter(|role| context.viewer.can_view_role(role.as_str()));
        let state = &context.view.state;
        let entries = visible
            .map(|role| RoleEntry::new(state, role, totals.remove(role).unwrap_or_default()));
        Self { roles: entries.collect() }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &RoleEntry<'a>> {
        self.roles.iter()
    }
}

impl<'a> RoleEntry<'a> {
    fn new(state: &State, role: &Role, totals: RoleTotals<'a>) -> Self {
        let quota = state.quota(role).cloned().unwrap_or_default();
        let limits = quota.limits.0.iter().map(|(name, limit)| (name.clone(), limit.to_f64()));
        let guarantees = quota.guarantees.iter();
        Self {
            name: role.to_string(),
            weight: state.weight(role).map_or(1.0, Weight::to_f64),
            quota: Quota {
                role: role.to_string(),
                guarantee: guarantees
                    .map(|(name, amount)| (name.to_owned(), amount.to_f64()))
                    .collect(),
                limit: limits.collect(),
                // Reservations count as consumed even if they are unused.
                consumed: totals
                    .reserved
                    .plus(&totals.reserved_on_absent)
                    .plus(&totals.unreserved)
                    .amounts(),
            },
            resources: totals.allocated.plus(&totals.offered).amounts(),
            allocated: totals.allocated.amounts(),
            offered: totals.offered.amounts(),
            reserved: totals.reserved.amounts(),
            frameworks: totals.frameworks,
            guarded: state.guarded_roles().contains(role),
            in_use: totals.in_use,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn weight(&self) -> f64 {
        self.weight
    }

    /// Returns the frameworks subscribed to this role.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = &'a FrameworkId> {
        self.frameworks.iter().copied()
    }

    /// Returns the resources allocated or offered to this exact role.
    pub(crate) const fn in_use(&self) -> &Resources {
        &self.in_use
    }
}

/// Computes the totals of every role in use and of its ancestors.
fn role_totals<'a>(context: &ReadContext<'a>) -> BTreeMap<Role, RoleTotals<'a>> {
    let mut totals = RoleTotalsMap::default();
    for agent in context.view.state.counted_agents() {
        for resource in agent.total.iter() {
            if let Some(role) = resource.reservation_role() {
                totals.update_with_ancestors(role, |sums| sums.reserved.add(resource));
            }
        }
        for ((_, role), resources) in &agent.used_by {
            let is_unreserved = |r: &&Resource| !r.is_reserved() && !r.revocable;
            totals.update_with_ancestors(role, |sums| {
                resources.iter().for_each(|resource| sums.allocated.add(resource));
                resources.iter().filter(is_unreserved).for_each(|r| sums.unreserved.add(r));
            });
            totals.entry(role).in_use.add_all(&allocated_to(resources, role));
        }
    }
    let absent = context.view.state.agents().filter(|agent| !agent.is_counted());
    for resource in absent.flat_map(|agent| agent.total.iter()) {
        if let Some(role) = resource.reservation_role() {
            totals.update_with_ancestors(role, |sums| sums.reserved_on_absent.add(resource));
        }
    }
    for offer in context.offers.iter() {
        totals.update_with_ancestors(&offer.role, |sums| {
            offer.resources.iter().for_each(|resource| sums.offered.add(resource));
        });
        totals.entry(&offer.role).in_use.add_all(&allocated_to(&offer.resources, &offer.role));
    }
    for framework in context.frameworks() {
        for role in &framework.info.roles {
            totals.update_with_ancestors(role, |_| {});
            totals.entry(role).frameworks.push(&framework.id);
        }
    }
    let state = &context.view.state;
    let configured =
        state.quotas().map(|(role, _)| role).chain(state.weights().map(|(role, _)| role));
    configured
        .chain(state.guarded_roles().iter())
        .for_each(|role| totals.update_with_ancestors(role, |_| {}));
    totals.0
}

#[derive(Default)]
struct RoleTotalsMap<'a>(BTreeMap<Role, RoleTotals<'a>>);

impl<'a> RoleTotalsMap<'a> {
    fn entry(&mut self, role: &Role) -> &mut RoleTotals<'a> {
        self.0.entry(role.clone()).or_default()
    }

    /// Applies a change to a role and all its ancestors.
    fn update_with_ancestors(&mut self, role: &Role, change: impl Fn(&mut RoleTotals<'a>)) {
        change(self.entry(role));
        role.ancestors().for_each(|ancestor| change(self.entry(&ancestor)));
    }
}

fn with_ancestors(roles: &BTreeSet<Role>) -> BTreeSet<Role> {
    roles.iter().flat_map(|role| [role.clone()].into_iter().chain(role.ancestors())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::render::offers::Offers;
    use crate::api::render::unversioned::tests::view;
    use crate::auth::{Acls, Authorizer, Viewer};

    fn names(whitelist: Option<&[&str]>, acls: &str) -> Vec<String> {
        let parse = |roles: &[&str]| roles.iter().map(|role| Role::parse(*role).unwrap()).collect();
        let whitelist: Option<BTreeSet<Role>> = whitelist.map(parse);
        let authorizer = Authorizer::new(Acls::parse(acls).unwrap());
        let (view, offers) = (view(), Offers::default());
        let viewer = Viewer::new(&authorizer, None);
        let context = ReadContext { view: &view, offers: &offers, viewer };
        let roles = Roles::of(&context, whitelist.as_ref());
        roles.entries().map(|entry| entry.name().to_owned()).collect()
    }

    #[test]
    fn reserved_roles_or_the_whitelist_with_ancestors() {
        assert_eq!(names(None, "{}"), ["ads", "eng"]);
        assert_eq!(names(Some(&["*", "a/b/c"]), "{}"), ["*", "a", "a/b", "a/b/c"]);
        let acls = r#"{"view_roles":[{"principals":{"type":"ANY"},"roles":{"values":["eng"]}}],
            "permissive":false}"#;
        assert_eq!(names(None, acls), ["eng"]);
    }

    #[test]
    fn role_has_every_key() {
        let authorizer = Authorizer::default();
        let (view, offers) = (view(), Offers::default());
        let viewer = Viewer::new(&authorizer, None);
        let roles = Roles::of(&ReadContext { view: &view, offers: &offers, viewer }, None);
        let printed: Value = serde_json::to_value(&roles).unwrap();
        let expected = json!({"name": "ads", "weight": 1.0, "frameworks": [], "resources": {},
            "allocated": {}, "offered": {}, "reserved": {"disk": 100.0},
            "quota": {"role": "ads", "guarantee": {}, "limit": {}, "consumed": {"disk": 100.0}}});
        assert_eq!(printed["roles"][0], expected);
    }
}
