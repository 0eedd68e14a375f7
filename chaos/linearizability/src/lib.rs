//! A linearizability checker (Herlihy and Wing): it searches for an order of the calls in which
//! each takes effect at one instant between its start and end. The search is Wing and Gong's, with
//! Lowe's memoization. Objects are checked separately, because a history is linearizable if each
//! object's history is.
//!
//! It is a crate of its own so that a debug build can optimize it alone. `account.rs` is the model.

pub mod account;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

/// Maximum number of search states per object.
const STATES_MAX: usize = 400_000;

/// The sequential model of an object.
trait Object: Clone + Eq + Hash + Debug {
    /// A call with its answer.
    type Call: Debug;

    /// Returns the state after `call`, or `None` if its response is impossible in this state. A
    /// call with unknown outcome is treated as having taken effect.
    fn after(&self, call: &Self::Call) -> Option<Self>;

    /// Returns whether a call never changes the state, like a read or a rejected write.
    fn is_read_only(call: &Self::Call) -> bool;
}

/// One call, with times relative to a common origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<C> {
    /// The call and its response.
    pub call: C,
    /// Time of the request.
    pub begun: Duration,
    /// Time of the response; `None` if the outcome is unknown and it may still take effect.
    pub ended: Option<Duration>,
}

/// The result of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable; describes the longest valid prefix.
    NotLinearizable(String),
    /// The search limit was reached.
    Undecided,
}

/// The set of completed calls that are already linearized.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Linearized {
    /// All calls with a lower index are in the set.
    first: usize,
    /// Members above `first`, sorted.
    members_above: Vec<usize>,
}

impl Linearized {
    fn contains(&self, answered: usize) -> bool {
        answered < self.first || self.members_above.contains(&answered)
    }

    fn with(&self, answered: usize) -> Self {
        let mut linearized = self.clone();
        linearized.members_above.push(answered);
        linearized.members_above.sort_unstable();
        while linearized.members_above.first() == Some(&linearized.first) {
            linearized.members_above.remove(0);
            linearized.first += 1;
        }
        linearized
    }

    fn count(&self) -> usize {
        self.first + self.members_above.len()
    }
}

/// A search state: a linearized prefix of the history.
#[derive(Clone)]
struct SearchState<O> {
    linearized: Linearized,
    /// Calls with unknown outcome that are assumed to have taken effect.
    assumed: Vec<usize>,
    /// The cost of those assumptions, in units of completed calls.
    penalty: usize,
    object: O,
}

/// The calls on an object.
struct History<'a, C> {
    /// Completed calls with their end times, sorted by start.
    completed: Vec<(&'a Entry<C>, Duration)>,
    /// Calls with unknown outcome, each with the number of completed calls that started earlier.
    unknown: Vec<(&'a Entry<C>, usize)>,
}

impl<'a, C> History<'a, C> {
    fn of(entries: &'a [Entry<C>]) -> Self {
        let mut completed: Vec<_> =
            entries.iter().filter_map(|entry| Some((entry, entry.ended?))).collect();
        completed.sort_by_key(|(entry, _)| entry.begun);
        let before = |begun| completed.partition_point(|(entry, _)| entry.begun < begun);
        let open = entries.iter().filter(|entry| entry.ended.is_none());
        Self { unknown: open.map(|entry| (entry, before(entry.begun))).collect(), completed }
    }

    /// Returns the states that extend `state` by one call.
    fn successors<O: Object<Call = C>>(&self, state: &SearchState<O>) -> Vec<SearchState<O>> {
        let SearchState { linearized, assumed, penalty, object } = state;
        let (next, latest) = next(&self.completed, linearized);
        let with = |index: &usize| {
            let object = object.after(&self.completed[*index].0.call)?;
            Some(SearchState {
                linearized: linearized.with(*index),
                assumed: assumed.clone(),
                penalty: *penalty,
                object,
            })
        };
        // A read that is valid now cannot block other calls, so take it greedily.
        let mut reads =
            next.iter().filter(|index| O::is_read_only(&self.completed[**index].0.call));
        if let Some(successors) = reads.find_map(with) {
            return vec![successors];
        }
        let mut successors: Vec<_> = next.iter().rev().filter_map(with).collect();
        for (index, (entry, before)) in self.unknown.iter().enumerate() {
            if entry.begun <= latest
                && !assumed.contains(&index)
                && let Some(object) = object.after(&entry.call)
            {
                // Such a call usually takes effect soon or never, so late guesses cost more.
                let age = linearized.count().saturating_sub(*before);
                let (assumed, penalty) = ([assumed, &[index][..]].concat(), penalty + 1 + age);
                successors.push(SearchState {
                    linearized: linearized.clone(),
                    assumed,
                    penalty,
                    object,
                });
            }
        }
        successors
    }
}

/// Checks whether `entries` are linearizable, starting from the state `initial`.
fn linearize<O: Object>(initial: &O, entries: &[Entry<O::Call>]) -> Verdict {
    let history = History::of(entries);
    let mut best = SearchState {
        linearized: Linearized::default(),
        assumed: Vec::new(),
        penalty: 0,
        object: initial.clone(),
    };
    // Best-first search by remaining calls plus penalty; ties go to the newest state.
    let mut frontier = BTreeMap::from([((0, Reverse(0)), best.clone())]);
    let mut visited: HashMap<(Linearized, O), Vec<Vec<usize>>> = HashMap::new();
    let mut generated = 0;
    while let Some((_, state)) = frontier.pop_first() {
        if state.linearized.count() == history.completed.len() {
            return Verdict::Linearizable;
        }
        // Prune if this state was reached with a subset of these open calls, which dominates it.
        let others = visited.entry((state.linearized.clone(), state.object.clone())).or_default();
        if others.iter().any(|other| other.iter().all(|index| state.assumed.contains(index))) {
            continue;
        }
        others.push(state.assumed.clone());
        for successors in history.successors(&state) {
            generated += 1;
            let remaining = history.completed.len() - successors.linearized.count();
            frontier.insert((remaining + successors.penalty, Reverse(generated)), successors);
        }
        if generated > STATES_MAX {
            return Verdict::Undecided;
        }
        if state.linearized.count() > best.linearized.count() {
            best = state;
        }
    }
    let (SearchState { linearized, object, .. }, History { completed, .. }) = (best, history);
    let (next, _) = next(&completed, &linearized);
    let next: Vec<&O::Call> = next.into_iter().map(|index| &completed[index].0.call).collect();
    Verdict::NotLinearizable(format!(
        "after {} of {} calls it is {object:?}, and none of these fits: {next:?}",
        linearized.count(),
        completed.len()
    ))
}

/// Returns the completed calls that may be linearized next, which are those that started before any
/// remaining call ended, and that earliest end time.
fn next<C>(answered: &[(&Entry<C>, Duration)], linearized: &Linearized) -> (Vec<usize>, Duration) {
    let mut latest = Duration::MAX;
    let mut next = Vec::new();
    for (index, (entry, ended)) in answered.iter().enumerate().skip(linearized.first) {
        if entry.begun > latest {
            break;
        }
        if !linearized.contains(index) {
            latest = latest.min(*ended);
            next.push(index);
        }
    }
    next.retain(|index| answered[*index].0.begun <= latest);
    (next, latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A number that is written and read.
    #[derive(Debug, Clone, PartialEq, Eq, Hash)]
    struct Register(u32);

    #[derive(Debug, Clone)]
    enum Call {
        Write(u32),
        Read(u32),
    }

    impl Object for Register {
        type Call = Call;

        fn after(&self, call: &Call) -> Option<Self> {
            match call {
                Call::Write(value) => Some(Self(*value)),
                Call::Read(value) => (*value == self.0).then(|| self.clone()),
            }
        }

        fn is_read_only(call: &Call) -> bool {
            matches!(call, Call::Read(_))
        }
    }

    /// An `ended` of 0 means that the call has no response.
    fn check(calls: &[(Call, u64, u64)], expected: bool) {
        let entries: Vec<Entry<Call>> = calls
            .iter()
            .map(|(call, begun, ended)| Entry {
                call: call.clone(),
                begun: Duration::from_secs(*begun),
                ended: (*ended > 0).then(|| Duration::from_secs(*ended)),
            })
            .collect();
        let verdict = linearize(&Register(0), &entries);
        assert_eq!(verdict == Verdict::Linearizable, expected, "{calls:?}: {verdict:?}");
    }

    #[test]
    fn accepts_exactly_the_linearizable_histories() {
        use Call::{Read, Write};
        check(&[], true);
        check(&[(Write(1), 1, 2), (Read(1), 3, 4)], true);
        check(&[(Write(1), 1, 2), (Read(0), 3, 4)], false);
        // During the write both values are valid, but a read must not go back to the old one.
        check(&[(Write(1), 1, 9), (Read(0), 2, 3), (Read(1), 4, 5)], true);
        check(&[(Write(1), 1, 9), (Read(1), 2, 3), (Read(0), 4, 5)], false);
        // A call without a response may take effect late or never, but not twice.
        check(&[(Write(1), 1, 0), (Read(0), 5, 6), (Read(1), 7, 8)], true);
        check(&[(Write(1), 1, 0), (Read(0), 5, 6)], true);
        check(&[(Write(1), 1, 0), (Read(1), 2, 3), (Write(2), 4, 5), (Read(1), 6, 7)], false);
        // A write cannot take effect before it is sent.
        check(&[(Read(1), 1, 2), (Write(1), 3, 4)], false);
    }

    #[test]
    fn long_history_of_few_clients_is_decided() {
        let entries: Vec<Entry<Call>> = (0..20_000_u32)
            .map(|number| {
                let begun = Duration::from_micros(u64::from(number) * 10);
                let ended = Some(begun + Duration::from_micros(25));
                Entry { call: Call::Write(number % 7), begun, ended }
            })
            .collect();
        assert_eq!(linearize(&Register(0), &entries), Verdict::Linearizable);
    }
}
