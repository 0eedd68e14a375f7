//! The first commands of a term. A leader can briefly lack a quorum and keep its term, so it
//! proposes them again at the next tick with a quorum if they fail. A failed proposal may still
//! commit, so each must be safe to apply twice.

use resources::types::time::Timestamp;

use crate::leader::core::Core;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::State;
use crate::state::agents::rivals::incarnation_after;
use crate::state::cluster::rules::Rule;
use crate::state::cluster::weights::WeightUpdate;
use crate::state::command::CommandKind;

impl Core {
    /// Proposes the first commands of the term, if they are due.
    pub(crate) fn propose_term_start(&mut self, state: &State) -> Vec<Action> {
        let Some(term) = self.active_term.as_mut().filter(|term| term.is_start_due) else {
            return Vec::new();
        };
        term.is_start_due = false;
        let proposals = [
            state.cluster_id().is_none().then_some(Proposal::FormCluster),
            new_incarnation(state, term.wall),
            Some(Proposal::AnnounceLeader),
            if term.has_weight_update { None } else { self.initial_weights(state) },
        ];
        proposals.into_iter().flatten().map(|it| Action::Propose(Origin::TermStart, it)).collect()
    }

    pub(crate) const fn term_start_failed(&mut self) {
        if let Some(term) = &mut self.active_term {
            term.is_start_due = true;
        }
    }

    /// Proposes the weights from `--weights`. As in Mesos, the flag applies only while no weight is
    /// stored.
    fn initial_weights(&self, state: &State) -> Option<Proposal> {
        if self.weights.is_empty() || state.weights().next().is_some() {
            return None;
        }
        let rule = Rule::Weights(WeightUpdate { weights: self.weights.clone() });
        let kind = Box::new(CommandKind::SetRule(Box::new(rule)));
        Some(Proposal::Command { principal: None, source: None, kind })
    }
}

/// Proposes a new incarnation if the cluster was restored; agents cannot register until then.
fn new_incarnation(state: &State, wall: Timestamp) -> Option<Proposal> {
    let incarnation = incarnation_after(state.incarnation(), wall);
    let kind = Box::new(CommandKind::NewIncarnation { incarnation });
    state.is_restored().then_some(Proposal::Command { principal: None, source: None, kind })
}
