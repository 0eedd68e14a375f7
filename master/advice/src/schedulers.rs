//! Finds the frameworks that are down, and remembers refused subscriptions, for
//! `/api/v1/diagnostics` and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_leader::state::frameworks::Connection;
use master_leader::state::values::SafeguardKind;
use master_leader::state::{Framework, State};
use resources::resource::Resource;
use resources::types::id::{FrameworkId, Principal};
use resources::types::time::Timestamp;
use resources::types::truncate;
use schema::{FrameworkOutage, build};

/// Maximum number of refusals that are remembered.
const REFUSALS_MAX: usize = 256;
/// A refusal is reported after this many calls, while the last is recent.
const STUCK_CALLS: u32 = 3;
const RECENT: Duration = Duration::from_secs(300);

/// Returns the unsubscribed frameworks that have tasks or volumes, nearest deadline first.
pub fn outages(state: &State, now: Timestamp) -> Vec<(&Framework, FrameworkOutage)> {
    let is_down = |it: &&Framework| !it.is_subscribed() && state.service_of(&it.id).is_none();
    let down: Vec<&Framework> = state.frameworks().filter(is_down).collect();
    let mut found = Vec::new();
    for (framework, volumes) in with_stakes(state, &down) {
        let Connection::Absent(absence) = framework.connection else { continue };
        let since = framework.disconnected_at.unwrap_or_default().since(Timestamp::default());
        let outage = build!(FrameworkOutage {
            since: since.as_secs_f64(),
            removed_in: absence.deadline.since(now).as_secs_f64(),
            tasks: framework.tasks.len(),
            volumes,
        });
        found.push((framework, outage));
    }
    found.sort_by(|(_, a), (_, b)| a.removed_in.total_cmp(&b.removed_in));
    found
}

/// Returns those of `frameworks` that have tasks or volumes, each with its number of volumes.
pub fn with_stakes<'a>(state: &State, frameworks: &[&'a Framework]) -> Vec<(&'a Framework, usize)> {
    // This spares a healthy cluster the scan of all volumes.
    if frameworks.is_empty() {
        return Vec::new();
    }
    // An adopted volume has no recorded owner, so its labelled reservation has to tell.
    let reserver = |volume: &Resource| {
        let top = volume.reservations.last().filter(|it| it.principal.is_some())?;
        let mut all = frameworks.iter().copied();
        all.find(|it| it.info.principal == top.principal && it.info.roles.contains(&top.role))
    };
    let mut volumes = BTreeMap::<&FrameworkId, usize>::new();
    for agent in state.agents() {
        let mut labelled: Option<BTreeSet<_>> = None;
        for volume in agent.total.iter().filter(|it| it.is_persistent_volume()) {
            let owner = agent.owner(volume).or_else(|| {
                let framework = reserver(volume)?;
                let labelled = labelled.get_or_insert_with(|| agent.movable_reservations());
                labelled.contains(&volume.reservations).then_some(&framework.id)
            });
            if let Some(owner) = owner
                && agent.safeguard(volume).is_none_or(|it| it.kind() != SafeguardKind::Trashed)
            {
                *volumes.entry(owner).or_default() += 1;
            }
        }
    }
    let counted = frameworks.iter().map(|it| (*it, volumes.get(&it.id).copied().unwrap_or(0)));
    counted.filter(|(it, volumes)| *volumes > 0 || !it.tasks.is_empty()).collect()
}

/// A SUBSCRIBE or UPDATE_FRAMEWORK, by its sender.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt {
    pub framework_id: Option<FrameworkId>,
    /// The framework's name, truncated.
    pub name: String,
    /// The authenticated caller.
    pub principal: Option<Principal>,
    /// The Mesos name of the call.
    pub call: &'static str,
}

impl Attempt {
    /// Returns the sender's framework, which may be removed. The id of another principal's
    /// framework does not count, or one tenant could raise alerts about another.
    pub fn framework<'a>(&self, state: &'a State) -> Option<&'a Framework> {
        let id = self.framework_id.as_ref()?;
        let found =
            state.framework(id).or_else(|| state.completed_frameworks().find(|it| it.id == *id));
        found.filter(|it| self.principal.is_none() || self.principal == it.info.principal)
    }
}

/// The refusals of one [`Attempt`] since it last succeeded.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub reason: String,
    pub times: u32,
    last_at: Timestamp,
    /// The framework's epoch at that time, if the sender has a framework.
    epoch: Option<u64>,
}

/// The refusals that this master has made. Most of these calls never reach the leader's core.
#[derive(Debug, Clone, Default)]
pub struct Refusals(BTreeMap<Attempt, Refusal>);

impl Refusals {
    /// Records the outcome of a call. One without a `reason` has succeeded.
    pub fn record(
        &mut self,
        state: &State,
        attempt: Attempt,
        reason: Option<String>,
        now: Timestamp,
    ) {
        let earlier = self.0.remove(&attempt).filter(|it| now.since(it.last_at) < RECENT);
        let Some(reason) = reason else { return };
        let refusal = Refusal {
            reason: truncate::message(reason).to_string(),
            times: earlier.map_or(1, |it| it.times.saturating_add(1)),
            last_at: now,
            epoch: attempt.framework(state).map(|it| it.epoch),
        };
        self.0.insert(attempt, refusal);
        if self.0.len() > REFUSALS_MAX {
            let least = self.0.iter().min_by_key(|(_, it)| (it.epoch.is_some(), it.last_at));
            if let Some(attempt) = least.map(|(attempt, _)| attempt.clone()) {
                self.0.remove(&attempt);
            }
        }
    }

    /// Returns the refusals that are being repeated, or after which a framework has stayed down.
    pub fn current(&self, state: &State, now: Timestamp) -> Vec<(&Attempt, &Refusal)> {
        let current = self.0.iter().filter(|(attempt, refusal)| {
            let framework = attempt.framework_id.as_ref().and_then(|id| state.framework(id));
            framework.is_some_and(|it| !it.is_subscribed() && refusal.epoch == Some(it.epoch))
                || refusal.times >= STUCK_CALLS && now.since(refusal.last_at) < RECENT
        });
        current.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_refusals_are_bounded_and_end_with_time_or_a_success() {
        let (state, now) = (State::default(), Timestamp::default());
        let attempt = |number: usize| Attempt {
            framework_id: None,
            name: number.to_string(),
            principal: None,
            call: "SUBSCRIBE",
        };
        let mut refusals = Refusals::default();
        for _ in 0..STUCK_CALLS {
            assert!(refusals.current(&state, now).is_empty());
            refusals.record(&state, attempt(0), Some("no".to_owned()), now);
        }
        assert_eq!(refusals.current(&state, now).len(), 1);
        assert!(refusals.current(&state, now + RECENT).is_empty());
        refusals.record(&state, attempt(0), None, now);
        assert!(refusals.current(&state, now).is_empty());
        for number in 0..=REFUSALS_MAX {
            refusals.record(&state, attempt(number), Some("no".to_owned()), now);
        }
        assert_eq!(refusals.0.len(), REFUSALS_MAX);
    }
}
