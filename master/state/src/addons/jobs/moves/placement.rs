//! The constraints on the target of a move: those of a service, and those that a file declared.

use std::collections::BTreeSet;

use resources::resource::Resource;

use crate::State;
use crate::addons::services::definition::Placement;
use crate::addons::services::holdings::Holdings;
use crate::agents::Agent;
use crate::command::moves::MoveRequest;
use crate::placement::choice::{Chooser, Unmet};
use crate::values::{DeclaredPlacement, PlacementKey};

/// A placement, and the failure domains that the other replicas have under it.
type Constraint<'a> = (&'a Placement, BTreeSet<String>);

fn covers((stack, volume): &PlacementKey, part: &Resource) -> bool {
    part.reservations == *stack && volume.as_ref().is_none_or(|id| part.volume_id() == Some(id))
}

impl State {
    /// Returns the constraints that a chosen target must all meet.
    #[must_use]
    pub fn constraints_of_move(&self, request: &MoveRequest) -> Vec<Constraint<'_>> {
        let of_service = self.service_of_subject(&request.subject).map(|(service, index)| {
            let holdings = Holdings::of(self, service.name());
            let taken = self.taken_domains(service, &holdings, |other, _| other != index);
            (&service.definition.placement, taken)
        });
        of_service.into_iter().chain(self.declared_constraints(request)).collect()
    }

    /// Checks the target of a move against the placements that files have declared.
    ///
    /// # Errors
    /// Returns the first constraint that the target fails.
    pub fn check_declared_placement(&self, request: &MoveRequest) -> Result<(), Unmet> {
        let Some(target) = self.agent(&request.target) else { return Ok(()) };
        for (placement, taken) in self.declared_constraints(request) {
            Chooser { state: self, placement, taken: &taken }.check(target)?;
        }
        Ok(())
    }

    fn declared_constraints(&self, request: &MoveRequest) -> Vec<Constraint<'_>> {
        let Some(source) = self.agent(&request.source) else { return Vec::new() };
        let parts = source.resources_to_move(&request.subject);
        let mut declared: Vec<&DeclaredPlacement> = Vec::new();
        for found in parts.iter().flat_map(|it| self.placements_of(it)) {
            if found.placement != Placement::default() && !declared.contains(&found) {
                declared.push(found);
            }
        }
        declared
            .into_iter()
            .map(|it| (&it.placement, self.domains_of_others(it, source, &parts)))
            .collect()
    }

    /// Returns the failure domains that the other members of a spread group have or are moving to.
    /// Visits every agent for each member.
    fn domains_of_others(
        &self,
        declared: &DeclaredPlacement,
        home: &Agent,
        own: &[Resource],
    ) -> BTreeSet<String> {
        let role = own.first().and_then(Resource::reservation_role);
        let Some((role, group)) = role.zip(declared.group.as_deref()) else {
            return BTreeSet::new();
        };
        let members = self.spread_group(role, group);
        let members =
            Vec::from_iter(members.map(|key| (own.iter().any(|it| covers(key, it)), key)));
        // Replicas without a name may share the mover's key, so only the agent tells them apart.
        let others = |agent: &Agent| {
            let is_home = agent.id == home.id;
            members.iter().filter(move |(is_own, _)| !(is_home && *is_own)).map(|(_, key)| key)
        };
        let has_member = |agent: &&Agent| {
            others(agent).any(|key| {
                let is_live = |it: &Resource| !agent.is_trashed(it) && !agent.is_inactive_copy(it);
                agent.parts_of(&key.0).iter().any(|it| covers(key, it) && is_live(it))
            })
        };
        let targets = self.running_moves().filter_map(|job| {
            let source = self.agent_by_checkpoint(&job.source)?;
            let parts = source.resources_to_move(&job.request.subject);
            let is_member = others(source).any(|key| parts.iter().any(|it| covers(key, it)));
            self.agent_by_checkpoint(&job.target).filter(|_| is_member)
        });
        let agents = self.agents().filter(has_member).chain(targets);
        agents.filter_map(|agent| declared.placement.domain(agent)).collect()
    }
}
