//! Slots, the workload of the drills on agents. A slot is one label on one agent that holds
//! nothing, a pool of disk, or a pool with a volume. Steps on one slot depend on each other;
//! different slots are independent. `verdict/` checks the results.

pub mod verdict;

use rand::RngExt;

use crate::check::history::{Object, POOL_MILLI, Subject};
use crate::client::Outcome;

/// Size of a new volume, in thousandths of a MB.
const VOLUME_MILLI: i64 = 4_000;

/// By how much a volume grows or shrinks.
const STEP_MILLI: i64 = 1_500;

/// The resources under a slot's label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlotState {
    /// Nothing.
    Empty,
    /// A pool without a volume.
    Pool,
    /// A pool with a volume.
    Volume {
        /// `persistence.id`.
        id: String,
        /// Its size in thousandths of a MB.
        milli: i64,
    },
}

/// One operation on a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Reserves the pool.
    Reserve,
    /// Unreserves the pool.
    Unreserve,
    /// Creates a volume from the pool.
    Create,
    /// Removes the volume and its data.
    Destroy,
    /// Makes the volume larger.
    Grow,
    /// Makes the volume smaller.
    Shrink,
}

/// A planned or sent step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedStep {
    /// The step.
    pub step: Step,
    /// The state before the step, if all earlier steps succeeded.
    pub before: SlotState,
    /// The state after the step, if it succeeds too.
    pub after: SlotState,
    /// The call's outcome; `None` until it has completed.
    pub outcome: Option<Outcome>,
    /// The operation id, if the call was accepted.
    pub operation_id: Option<String>,
}

/// One label on one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// Index of the agent.
    pub agent: usize,
    /// The label; no two slots share one.
    pub label: String,
    /// The last confirmed state.
    pub state: SlotState,
    /// Unresolved steps, in order.
    pub pending: Vec<PlannedStep>,
    /// Number of volumes created, for unique ids.
    volumes_created: usize,
}

impl Slot {
    /// A slot that holds nothing.
    #[must_use]
    pub fn new(agent: usize, label: String) -> Self {
        Self { agent, label, state: SlotState::Empty, pending: Vec::new(), volumes_created: 0 }
    }

    /// Returns the state after all unresolved steps succeed.
    #[must_use]
    pub fn planned_state(&self) -> &SlotState {
        self.pending.last().map_or(&self.state, |planned| &planned.after)
    }

    /// Id of its volume, if it has one.
    #[must_use]
    pub fn volume(&self) -> Option<&str> {
        match &self.state {
            SlotState::Volume { id, .. } => Some(id),
            SlotState::Empty | SlotState::Pool => None,
        }
    }

    /// Plans one random step that is valid after the earlier ones.
    pub fn plan(&mut self, rng: &mut impl RngExt) {
        let before = self.planned_state().clone();
        let step = match &before {
            SlotState::Empty => Step::Reserve,
            SlotState::Pool if rng.random_ratio(1, 4) => Step::Unreserve,
            SlotState::Pool => Step::Create,
            SlotState::Volume { milli, .. } => match rng.random_range(0..4) {
                0 => Step::Destroy,
                1 | 2 if milli + STEP_MILLI <= POOL_MILLI => Step::Grow,
                _ if *milli > STEP_MILLI => Step::Shrink,
                _ => Step::Destroy,
            },
        };
        self.add(step, before);
    }

    /// Plans the steps that empty the slot.
    pub fn plan_cleanup(&mut self) {
        if matches!(self.planned_state(), SlotState::Volume { .. }) {
            self.add(Step::Destroy, self.planned_state().clone());
        }
        if *self.planned_state() == SlotState::Pool {
            self.add(Step::Unreserve, SlotState::Pool);
        }
    }

    /// Plans the steps that leave the slot with a volume.
    pub fn plan_volume(&mut self) {
        if *self.planned_state() == SlotState::Empty {
            self.add(Step::Reserve, SlotState::Empty);
        }
        if *self.planned_state() == SlotState::Pool {
            self.add(Step::Create, SlotState::Pool);
        }
    }

    /// Plans the destruction of the volume, if there is one.
    pub fn plan_destroy(&mut self) {
        if matches!(self.planned_state(), SlotState::Volume { .. }) {
            self.add(Step::Destroy, self.planned_state().clone());
        }
    }

    fn add(&mut self, step: Step, before: SlotState) {
        let after = match (step, &before) {
            (Step::Reserve | Step::Destroy, _) => SlotState::Pool,
            (Step::Unreserve, _) => SlotState::Empty,
            (Step::Create, _) => {
                self.volumes_created += 1;
                let id = format!("{}-v{}", self.label, self.volumes_created);
                SlotState::Volume { id, milli: VOLUME_MILLI }
            }
            (Step::Grow, SlotState::Volume { id, milli }) => {
                SlotState::Volume { id: id.clone(), milli: milli + STEP_MILLI }
            }
            (Step::Shrink, SlotState::Volume { id, milli }) => {
                SlotState::Volume { id: id.clone(), milli: milli - STEP_MILLI }
            }
            (Step::Grow | Step::Shrink, SlotState::Empty | SlotState::Pool) => before.clone(),
        };
        self.pending.push(PlannedStep { step, before, after, outcome: None, operation_id: None });
    }

    /// Returns the object that a step names: the new volume for CREATE, else the state before.
    #[must_use]
    pub fn subject(&self, planned: &PlannedStep) -> Subject {
        let volume = match planned.step {
            Step::Create => &planned.after,
            Step::Reserve | Step::Unreserve | Step::Destroy | Step::Grow | Step::Shrink => {
                &planned.before
            }
        };
        let object = match volume {
            SlotState::Volume { id, milli } => {
                Object::Volume { pool: self.label.clone(), id: id.clone(), milli: *milli }
            }
            SlotState::Empty | SlotState::Pool => Object::Pool { label: self.label.clone() },
        };
        (self.agent, object)
    }

    /// By how much a GROW or SHRINK changes its volume.
    #[must_use]
    pub const fn step_milli() -> i64 {
        STEP_MILLI
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn steps_follow_from_each_other() {
        let mut rng = StdRng::seed_from_u64(7);
        let mut slot = Slot::new(0, "s".into());
        for _ in 0..500 {
            slot.plan(&mut rng);
        }
        let mut state = SlotState::Empty;
        let mut seen = Vec::new();
        for planned in &slot.pending {
            assert_eq!(planned.before, state);
            if let SlotState::Volume { milli, .. } = planned.after {
                assert!((1..=POOL_MILLI).contains(&milli), "{planned:?}");
            }
            state = planned.after.clone();
            if !seen.contains(&planned.step) {
                seen.push(planned.step);
            }
        }
        assert_eq!(seen.len(), 6, "{seen:?}");
    }

    #[test]
    fn cleanup_empties_the_slot() {
        let mut slot = Slot::new(0, "s".into());
        slot.plan_cleanup();
        assert!(slot.pending.is_empty());
        slot.plan_volume();
        slot.plan_cleanup();
        assert_eq!(*slot.planned_state(), SlotState::Empty);
        let steps: Vec<Step> = slot.pending.iter().map(|planned| planned.step).collect();
        assert_eq!(steps, [Step::Reserve, Step::Create, Step::Destroy, Step::Unreserve]);
    }
}
