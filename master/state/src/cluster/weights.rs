//! Role weights, which scale a role's fair share relative to its siblings. The default is 1. See
//! docs/reference/allocation.md.

use resources::cluster::weight::Weight;
use resources::types::role::Role;

use crate::State;
use crate::command::{Change, Effect};
pub use crate::values::WeightUpdate;

impl State {
    /// Returns a role's weight, if one was set.
    #[must_use]
    pub fn weight(&self, role: &Role) -> Option<&Weight> {
        self.cluster.weights.get(role)
    }
    /// Returns all weights that were set, by role.
    pub fn weights(&self) -> impl Iterator<Item = (&Role, &Weight)> {
        self.cluster.weights.iter()
    }

    pub(super) fn set_weights(&mut self, update: &WeightUpdate) -> Vec<Effect> {
        for (role, weight) in &update.weights {
            self.cluster.weights.insert_mut(role.clone(), weight.clone());
        }
        let roles = update.weights.keys().cloned().collect();
        vec![Effect::Change(Change::WeightsUpdated(roles))]
    }
}
