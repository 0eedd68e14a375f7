//! Whether the answers to concurrent calls on one object can be explained: by an order of the calls
//! in which each takes effect at one moment between its beginning and its end (linearizability,
//! Herlihy and Wing). The search is Wing and Gong's, with Lowe's memory of what was tried. Objects
//! are judged one by one, because a history is linearizable when that of each object is. Pure;
//! knows no object. Next: `account.rs`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

/// Orders that are tried for one object, at most.
const TRIED_MAX: usize = 400_000;

/// An object whose calls take effect one after the other.
pub trait Object: Clone + Eq + Hash + Debug {
    /// A call with its answer.
    type Call: Debug;

    /// The object after `call`; none when it cannot have been answered like this. A call whose
    /// answer is not known gives the object as it is if it took effect.
    fn after(&self, call: &Self::Call) -> Option<Self>;

    /// Whether a call leaves every object as it is, as reads and refusals do.
    fn is_look(call: &Self::Call) -> bool;
}

/// One call, with times since any common beginning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<C> {
    /// What was called, and answered.
    pub call: C,
    /// When it was sent.
    pub begun: Duration,
    /// When it was answered; none when nobody knows whether it took effect, or will.
    pub ended: Option<Duration>,
}

/// What the search came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// There is such an order.
    Explained,
    /// There is none. Says how far the best attempt came.
    Impossible(String),
    /// There were too many orders to try.
    Undecided,
}

/// Answered calls that an attempt has put in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Placed {
    /// All answered calls before this one.
    first: usize,
    /// Answered calls after it.
    beyond: Vec<usize>,
}

impl Placed {
    fn has(&self, answered: usize) -> bool {
        answered < self.first || self.beyond.contains(&answered)
    }

    fn with(&self, answered: usize) -> Self {
        let mut placed = self.clone();
        placed.beyond.push(answered);
        placed.beyond.sort_unstable();
        while placed.beyond.first() == Some(&placed.first) {
            placed.beyond.remove(0);
            placed.first += 1;
        }
        placed
    }

    fn count(&self) -> usize {
        self.first + self.beyond.len()
    }
}

/// An order of some of the calls.
#[derive(Clone)]
struct Attempt<O> {
    placed: Placed,
    /// Calls without an answer that it takes to have happened.
    open: Vec<usize>,
    /// How unlikely that is, counted in answered calls.
    doubt: usize,
    object: O,
}

/// The calls on an object.
struct History<'a, C> {
    /// By their beginning, each with its end.
    answered: Vec<(&'a Entry<C>, Duration)>,
    /// Each with the number of answered ones that began before it.
    open: Vec<(&'a Entry<C>, usize)>,
}

impl<'a, C> History<'a, C> {
    fn of(entries: &'a [Entry<C>]) -> Self {
        let mut answered: Vec<_> =
            entries.iter().filter_map(|entry| Some((entry, entry.ended?))).collect();
        answered.sort_by_key(|(entry, _)| entry.begun);
        let before = |begun| answered.partition_point(|(entry, _)| entry.begun < begun);
        let open = entries.iter().filter(|entry| entry.ended.is_none());
        Self { open: open.map(|entry| (entry, before(entry.begun))).collect(), answered }
    }

    /// The attempt with one more call, in every way that is worth trying.
    fn further<O: Object<Call = C>>(&self, attempt: &Attempt<O>) -> Vec<Attempt<O>> {
        let Attempt { placed, open, doubt, object } = attempt;
        let (next, latest) = next(&self.answered, placed);
        let with = |place: &usize| {
            let object = object.after(&self.answered[*place].0.call)?;
            Some(Attempt { placed: placed.with(*place), open: open.clone(), doubt: *doubt, object })
        };
        // A look that fits now is in nobody's way, so that nothing is gained by putting it off.
        let mut looks = next.iter().filter(|place| O::is_look(&self.answered[**place].0.call));
        if let Some(further) = looks.find_map(with) {
            return vec![further];
        }
        let mut further: Vec<_> = next.iter().rev().filter_map(with).collect();
        for (place, (entry, before)) in self.open.iter().enumerate() {
            if entry.begun <= latest
                && !open.contains(&place)
                && let Some(object) = object.after(&entry.call)
            {
                // Such a call mostly takes effect soon, or never.
                let age = placed.count().saturating_sub(*before);
                let (open, doubt) = ([open, &[place][..]].concat(), doubt + 1 + age);
                further.push(Attempt { placed: placed.clone(), open, doubt, object });
            }
        }
        further
    }
}

/// Looks for an order that explains all `entries` on an object that was `initial` before them.
pub fn explain<O: Object>(initial: &O, entries: &[Entry<O::Call>]) -> Verdict {
    let history = History::of(entries);
    let mut best =
        Attempt { placed: Placed::default(), open: Vec::new(), doubt: 0, object: initial.clone() };
    // Who has least before it and least doubt goes on; of equals the newest.
    let mut waiting = BTreeMap::from([((0, Reverse(0)), best.clone())]);
    let mut tried: HashMap<(Placed, O), Vec<Vec<usize>>> = HashMap::new();
    let mut made = 0;
    while let Some((_, attempt)) = waiting.pop_first() {
        if attempt.placed.count() == history.answered.len() {
            return Verdict::Explained;
        }
        // Who came here with only some of these open calls could do all that this one can.
        let others = tried.entry((attempt.placed.clone(), attempt.object.clone())).or_default();
        if others.iter().any(|other| other.iter().all(|place| attempt.open.contains(place))) {
            continue;
        }
        others.push(attempt.open.clone());
        for further in history.further(&attempt) {
            made += 1;
            let left = history.answered.len() - further.placed.count();
            waiting.insert((left + further.doubt, Reverse(made)), further);
        }
        if made > TRIED_MAX {
            return Verdict::Undecided;
        }
        if attempt.placed.count() > best.placed.count() {
            best = attempt;
        }
    }
    let (Attempt { placed, object, .. }, History { answered, .. }) = (best, history);
    let (next, _) = next(&answered, &placed);
    let next: Vec<&O::Call> = next.into_iter().map(|place| &answered[place].0.call).collect();
    Verdict::Impossible(format!(
        "after {} of {} calls it is {object:?}, and none of these fits: {next:?}",
        placed.count(),
        answered.len()
    ))
}

/// The answered calls that may take effect next, those that began before any other had ended, and
/// the moment until which that is.
fn next<C>(answered: &[(&Entry<C>, Duration)], placed: &Placed) -> (Vec<usize>, Duration) {
    let mut latest = Duration::MAX;
    let mut next = Vec::new();
    for (place, (entry, ended)) in answered.iter().enumerate().skip(placed.first) {
        if entry.begun > latest {
            break;
        }
        if !placed.has(place) {
            latest = latest.min(*ended);
            next.push(place);
        }
    }
    next.retain(|place| answered[*place].0.begun <= latest);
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

        fn is_look(call: &Call) -> bool {
            matches!(call, Call::Read(_))
        }
    }

    /// `ended` 0 stands for a call without an answer.
    fn check(calls: &[(Call, u64, u64)], expected: bool) {
        let entries: Vec<Entry<Call>> = calls
            .iter()
            .map(|(call, begun, ended)| Entry {
                call: call.clone(),
                begun: Duration::from_secs(*begun),
                ended: (*ended > 0).then(|| Duration::from_secs(*ended)),
            })
            .collect();
        let verdict = explain(&Register(0), &entries);
        assert_eq!(verdict == Verdict::Explained, expected, "{calls:?}: {verdict:?}");
    }

    #[test]
    fn orders_within_time_are_found_and_others_are_not() {
        use Call::{Read, Write};
        check(&[], true);
        check(&[(Write(1), 1, 2), (Read(1), 3, 4)], true);
        check(&[(Write(1), 1, 2), (Read(0), 3, 4)], false);
        // While the write is under way both values are right, but never back again.
        check(&[(Write(1), 1, 9), (Read(0), 2, 3), (Read(1), 4, 5)], true);
        check(&[(Write(1), 1, 9), (Read(1), 2, 3), (Read(0), 4, 5)], false);
        // Without an answer it may take effect late, or never, but not twice.
        check(&[(Write(1), 1, 0), (Read(0), 5, 6), (Read(1), 7, 8)], true);
        check(&[(Write(1), 1, 0), (Read(0), 5, 6)], true);
        check(&[(Write(1), 1, 0), (Read(1), 2, 3), (Write(2), 4, 5), (Read(1), 6, 7)], false);
        // Not before it was sent.
        check(&[(Read(1), 1, 2), (Write(1), 3, 4)], false);
    }

    #[test]
    fn long_histories_of_few_clients_are_quick() {
        let entries: Vec<Entry<Call>> = (0..20_000_u32)
            .map(|number| {
                let begun = Duration::from_micros(u64::from(number) * 10);
                let ended = Some(begun + Duration::from_micros(25));
                Entry { call: Call::Write(number % 7), begun, ended }
            })
            .collect();
        assert_eq!(explain(&Register(0), &entries), Verdict::Explained);
    }
}
