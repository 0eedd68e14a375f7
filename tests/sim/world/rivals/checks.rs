//! The invariants of two incarnations, and the queries that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::master::leader::{Consistency, Leadership, View};
use ::master::state::RivalStatus;
use futures::FutureExt as _;
use parking_lot::Mutex;
use resources::types::id::Incarnation;

use super::SPARE;
use crate::checks::Violation;
use crate::nodes::agent;
use crate::world::World;

/// An agent finds a leader that it can reach for this long, even if a lookup has just timed out.
const CONTACT_TIME: Duration = Duration::from_millis(4_500);
/// The rest of an inquiry that includes such a time.
const LOYAL_TIME: Duration = Duration::from_millis(2_500);

/// The two sides, and their history so far.
#[derive(Default)]
pub(super) struct Rivalry {
    /// The masters of the first incarnation.
    pub(super) former: Vec<u64>,
    /// The restored or recovered master.
    pub(super) newer: u64,
    /// The hosts of the agents that it had admitted when it yielded.
    pub(super) admitted: Option<BTreeSet<String>>,
    pub(super) left_behind_at: Option<Duration>,
    /// The time at which the last write was sent that the former masters have acknowledged.
    pub(super) last_write: Arc<Mutex<Option<Duration>>>,
    /// By agent, the end of its partition from the former masters.
    pub(super) cut_until: BTreeMap<u64, Duration>,
    /// Whether an operator has taken over, which ends all verdicts.
    pub(super) is_settled: bool,
    pub(super) covered: BTreeSet<&'static str>,
    /// By agent, the former leader that it can reach, and since when.
    contacts: BTreeMap<u64, (u64, Duration)>,
    /// By agent, the time until which it must stay.
    loyal_until: BTreeMap<u64, Duration>,
    moved: BTreeSet<u64>,
}

impl Rivalry {
    pub(super) fn new(former: Vec<u64>, newer: u64) -> Self {
        Self { former, newer, ..Self::default() }
    }

    pub(super) fn all(&self) -> Vec<u64> {
        self.former.iter().copied().chain([self.newer]).collect()
    }
}

impl World {
    pub(super) fn check_rivals(&self, it: &mut Rivalry) -> Result<(), Violation> {
        if it.is_settled {
            return Ok(());
        }
        self.agents_stay_with_their_leader(it)?;
        self.yielding_is_final(it)?;
        self.only_deserted_masters_stop(it)
    }

    fn agents_stay_with_their_leader(&self, it: &mut Rivalry) -> Result<(), Violation> {
        let (now, moved) = (self.elapsed(), self.moved_agents());
        for id in moved.difference(&it.moved) {
            if it.loyal_until.get(id).is_some_and(|until| now < *until) {
                return Err(format!("agent {id} has left masters that it could see leading"));
            }
        }
        it.moved = moved;
        let leader = self.leader_of(&it.former).filter(|_| it.left_behind_at.is_none());
        for id in self.agents.keys() {
            let is_cut = it.cut_until.get(id).is_some_and(|until| now <= *until);
            let Some(leader) = leader.filter(|_| !is_cut) else {
                it.contacts.remove(id);
                continue;
            };
            let contact = it.contacts.entry(*id).or_insert((leader, now));
            if contact.0 != leader {
                *contact = (leader, now);
            } else if now >= contact.1 + CONTACT_TIME {
                it.loyal_until.insert(*id, now + LOYAL_TIME);
            }
        }
        Ok(())
    }

    fn yielding_is_final(&self, it: &mut Rivalry) -> Result<(), Violation> {
        if let Some(view) = self.view_of(&[it.newer]) {
            if view.state.is_left_behind() {
                return Err("the newer masters were stopped".to_owned());
            } else if matches!(view.state.rival_status(), Some(RivalStatus::Yielding(_))) {
                let returned = view.state.agents().filter(|agent| !agent.is_awaited());
                let hosts = returned.map(|agent| agent.info.hostname.clone());
                it.admitted.get_or_insert_with(|| hosts.collect());
            } else if it.admitted.is_some() {
                return Err("the copy has forgotten that it has met the live cluster".to_owned());
            }
        }
        let Some(admitted) = &it.admitted else { return Ok(()) };
        match it.moved.iter().find(|id| !admitted.contains(&agent::name(**id))) {
            Some(id) => Err(format!("a copy that has met the live cluster has taken agent {id}")),
            None => Ok(()),
        }
    }

    fn only_deserted_masters_stop(&self, it: &mut Rivalry) -> Result<(), Violation> {
        if self.view_of(&it.former).is_some_and(|view| view.state.is_left_behind()) {
            if !self.has_enough_witnesses(it) {
                return Err(format!("only the agents {:?} have stopped the masters", it.moved));
            }
            it.left_behind_at.get_or_insert(self.elapsed());
        }
        match it.left_behind_at.zip(*it.last_write.lock()) {
            Some((met_at, sent_at)) if sent_at >= met_at => {
                Err(format!("masters that were left behind at {met_at:?} acknowledge writes"))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether most agents have moved, and a sole one is seconded by a recovered member.
    pub(super) fn has_enough_witnesses(&self, it: &Rivalry) -> bool {
        self.has_majority_moved() && (self.agents.len() > 1 || it.newer != SPARE)
    }

    pub(super) fn has_majority_moved(&self) -> bool {
        self.moved_agents().len() * 2 > self.agents.len()
    }

    /// Returns the agents that have stored the fence of a later incarnation.
    pub(super) fn moved_agents(&self) -> BTreeSet<u64> {
        let observations = self.observations.lock();
        let has_moved =
            |id: &u64| observations.fence(*id).is_some_and(|it| it.incarnation > Incarnation(1));
        self.agents.keys().copied().filter(has_moved).collect()
    }

    pub(super) fn leader_of(&self, side: &[u64]) -> Option<u64> {
        let running = self.running.lock();
        side.iter().copied().find(|id| {
            let leadership = running.get(id).map(|it| it.master.handle().leadership());
            matches!(leadership, Some(Leadership::Leading { .. }))
        })
    }

    fn view_of(&self, side: &[u64]) -> Option<View> {
        let leader = self.leader_of(side)?;
        let running = self.running.lock()[&leader].clone();
        // A view reads the machine's clock.
        let _entered = running.runtime.enter();
        running.master.handle().view(Consistency::Stale).now_or_never()?.ok()
    }

    pub(super) fn rival_status_of(&self, side: &[u64]) -> Option<RivalStatus> {
        self.view_of(side)?.state.rival_status().cloned()
    }

    /// Returns the number of agents that have told the leader that they follow other masters.
    pub(super) fn reported_agents(&self, side: &[u64]) -> usize {
        self.view_of(side).map_or(0, |view| view.rivals.iter().map(|it| it.agents.len()).sum())
    }

    pub(super) fn has_all_agents(&self, side: &[u64]) -> bool {
        self.view_of(side).is_some_and(|view| view.sessions.len() == self.agents.len())
    }
}
