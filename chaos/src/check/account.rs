//! An account: the disk that is reserved under one label on one agent, used by many customers at a
//! time. Reserving pays in, unreserving takes out, volumes are cut from what is there and go back
//! into it. Says which answers fit which contents. Pure. Next: `customer.rs`.

use std::collections::BTreeMap;

use crate::check::linearizability::Object;

/// What an account holds, in thousandths of a MB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Account {
    /// Reserved, and in no volume.
    pub plain: i64,
    /// Volumes by their number.
    pub volumes: BTreeMap<u8, i64>,
}

/// One operation on an account. Changes of a volume name its size, as Mesos' calls do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// RESERVE of so much.
    Reserve(i64),
    /// UNRESERVE of so much.
    Unreserve(i64),
    /// CREATE.
    Create {
        /// Number of the volume.
        volume: u8,
        /// Its size.
        milli: i64,
    },
    /// DESTROY.
    Destroy {
        /// Number of the volume.
        volume: u8,
        /// Its size.
        milli: i64,
    },
    /// GROW_VOLUME.
    Grow {
        /// Number of the volume.
        volume: u8,
        /// Its size before.
        milli: i64,
        /// What is added.
        by: i64,
    },
    /// SHRINK_VOLUME.
    Shrink {
        /// Number of the volume.
        volume: u8,
        /// Its size before.
        milli: i64,
        /// What is taken from it.
        by: i64,
    },
}

/// How a call ended that wanted a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Told {
    /// Accepted.
    Done,
    /// Refused because of what is held.
    Refused,
    /// Nothing that says either.
    Unknown,
}

/// A call on an account with its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Moves that are made together or not at all.
    Asked {
        /// In their order.
        moves: Vec<Move>,
        /// The answer.
        told: Told,
    },
    /// A read.
    Seen(Account),
}

impl Account {
    /// The account after one move; none when it is not possible.
    #[must_use]
    pub fn moved(&self, by: Move) -> Option<Self> {
        let mut account = self.clone();
        let size = |volume: u8| self.volumes.get(&volume).copied();
        match by {
            Move::Reserve(milli) => account.plain += milli,
            Move::Unreserve(milli) => account.plain -= milli,
            Move::Create { volume, milli } => {
                if size(volume).is_some() {
                    return None;
                }
                account.plain -= milli;
                account.volumes.insert(volume, milli);
            }
            Move::Destroy { volume, milli } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.plain += milli;
                account.volumes.remove(&volume);
            }
            Move::Grow { volume, milli, by } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.plain -= by;
                account.volumes.insert(volume, milli + by);
            }
            Move::Shrink { volume, milli, by } => {
                if size(volume) != Some(milli) || by >= milli {
                    return None;
                }
                account.plain += by;
                account.volumes.insert(volume, milli - by);
            }
        }
        (account.plain >= 0).then_some(account)
    }

    /// The account after several moves; none when one of them is not possible.
    #[must_use]
    pub fn moved_by(&self, moves: &[Move]) -> Option<Self> {
        moves.iter().try_fold(self.clone(), |account, by| account.moved(*by))
    }
}

impl Object for Account {
    type Call = Call;

    fn after(&self, call: &Call) -> Option<Self> {
        match call {
            Call::Asked { moves, told: Told::Done | Told::Unknown } => self.moved_by(moves),
            Call::Asked { moves, told: Told::Refused } => match self.moved_by(moves) {
                Some(_) => None,
                None => Some(self.clone()),
            },
            Call::Seen(found) => (found == self).then(|| self.clone()),
        }
    }

    fn is_look(call: &Call) -> bool {
        matches!(call, Call::Seen(_) | Call::Asked { told: Told::Refused, .. })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::check::linearizability::{Entry, Verdict, explain};

    fn account(plain: i64, volumes: &[(u8, i64)]) -> Account {
        Account { plain, volumes: volumes.iter().copied().collect() }
    }

    #[test]
    fn moves() {
        let held = account(5, &[(1, 3)]);
        for (by, expected) in [
            (Move::Reserve(2), Some(account(7, &[(1, 3)]))),
            (Move::Unreserve(5), Some(account(0, &[(1, 3)]))),
            (Move::Unreserve(6), None),
            (Move::Create { volume: 2, milli: 5 }, Some(account(0, &[(1, 3), (2, 5)]))),
            (Move::Create { volume: 2, milli: 6 }, None),
            (Move::Create { volume: 1, milli: 1 }, None),
            (Move::Destroy { volume: 1, milli: 3 }, Some(account(8, &[]))),
            (Move::Destroy { volume: 1, milli: 2 }, None),
            (Move::Grow { volume: 1, milli: 3, by: 5 }, Some(account(0, &[(1, 8)]))),
            (Move::Grow { volume: 1, milli: 3, by: 6 }, None),
            (Move::Shrink { volume: 1, milli: 3, by: 2 }, Some(account(7, &[(1, 1)]))),
            (Move::Shrink { volume: 1, milli: 3, by: 3 }, None),
        ] {
            assert_eq!(held.moved(by), expected, "{by:?}");
        }
    }

    /// As in a storm: calls overlap, and with each fault four of them lose their answers.
    #[test]
    fn forty_calls_of_unknown_end_are_explained() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut held = Account::default();
        let entry = |at: u64| {
            let (is_lost, milli) = (at % 200 < 4, rng.random_range(1..=16));
            let by = if rng.random() { Move::Reserve(milli) } else { Move::Unreserve(milli) };
            let asked = |told| Call::Asked { moves: vec![by], told };
            let call = match held.moved(by) {
                _ if is_lost => asked(Told::Unknown),
                _ if rng.random() => Call::Seen(held.clone()),
                Some(_) => asked(Told::Done),
                None => asked(Told::Refused),
            };
            if let Some(after) = held.after(&call).filter(|_| !is_lost || rng.random()) {
                held = after;
            }
            let begun = Duration::from_millis(at - rng.random_range(0..4));
            let ended = Duration::from_millis(at + rng.random_range(0..4));
            Entry { call, begun, ended: (!is_lost).then_some(ended) }
        };
        let entries: Vec<_> = (100..2_100).map(entry).collect();
        assert_eq!(explain(&Account::default(), &entries), Verdict::Explained);
    }

    #[test]
    fn answers_fit_what_is_held() {
        let held = account(5, &[]);
        let asked = |milli, told| Call::Asked { moves: vec![Move::Unreserve(milli)], told };
        assert_eq!(held.after(&asked(5, Told::Done)), Some(account(0, &[])));
        assert_eq!(held.after(&asked(6, Told::Done)), None, "more than there was");
        assert_eq!(held.after(&asked(6, Told::Refused)), Some(held.clone()));
        assert_eq!(held.after(&asked(5, Told::Refused)), None, "nothing stood in the way");
        assert_eq!(held.after(&Call::Seen(account(4, &[]))), None);
    }
}
