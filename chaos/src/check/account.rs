//! The sequential model for the linearizability checker. An account is the disk reserved under one
//! label on one agent, shared by many clients. RESERVE adds to it and UNRESERVE subtracts; volumes
//! are created from its balance and return to it.

use std::collections::BTreeMap;

use crate::check::linearizability::Object;

/// The state of an account, in thousandths of a MB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Account {
    /// Reserved disk outside volumes.
    pub plain: i64,
    /// Volume sizes by volume number.
    pub volumes: BTreeMap<u8, i64>,
}

/// An operation on an account. As in Mesos, changes to a volume state its current size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountOp {
    /// RESERVE of this amount.
    Reserve(i64),
    /// UNRESERVE of this amount.
    Unreserve(i64),
    /// CREATE.
    Create {
        /// Number of the volume.
        volume: u8,
        /// Size of the volume.
        milli: i64,
    },
    /// DESTROY.
    Destroy {
        /// Number of the volume.
        volume: u8,
        /// Size of the volume.
        milli: i64,
    },
    /// GROW_VOLUME.
    Grow {
        /// Number of the volume.
        volume: u8,
        /// Size before the operation.
        milli: i64,
        /// Amount to add.
        by: i64,
    },
    /// SHRINK_VOLUME.
    Shrink {
        /// Number of the volume.
        volume: u8,
        /// Size before the operation.
        milli: i64,
        /// Amount to subtract.
        by: i64,
    },
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteResult {
    /// Accepted.
    Done,
    /// Rejected because of the account's state.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

/// A call on an account with its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// An atomic write.
    Write {
        /// The operations, in order.
        ops: Vec<AccountOp>,
        /// The result.
        result: WriteResult,
    },
    /// A read.
    Read(Account),
}

impl Account {
    /// Applies one operation, or returns `None` if it is invalid.
    #[must_use]
    pub fn apply(&self, by: AccountOp) -> Option<Self> {
        let mut account = self.clone();
        let size = |volume: u8| self.volumes.get(&volume).copied();
        match by {
            AccountOp::Reserve(milli) => account.plain += milli,
            AccountOp::Unreserve(milli) => account.plain -= milli,
            AccountOp::Create { volume, milli } => {
                if size(volume).is_some() {
                    return None;
                }
                account.plain -= milli;
                account.volumes.insert(volume, milli);
            }
            AccountOp::Destroy { volume, milli } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.plain += milli;
                account.volumes.remove(&volume);
            }
            AccountOp::Grow { volume, milli, by } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.plain -= by;
                account.volumes.insert(volume, milli + by);
            }
            AccountOp::Shrink { volume, milli, by } => {
                if size(volume) != Some(milli) || by >= milli {
                    return None;
                }
                account.plain += by;
                account.volumes.insert(volume, milli - by);
            }
        }
        (account.plain >= 0).then_some(account)
    }

    /// Applies several operations, or returns `None` if any is invalid.
    #[must_use]
    pub fn apply_all(&self, moves: &[AccountOp]) -> Option<Self> {
        moves.iter().try_fold(self.clone(), |account, by| account.apply(*by))
    }
}

impl Object for Account {
    type Call = Call;

    fn after(&self, call: &Call) -> Option<Self> {
        match call {
            Call::Write { ops, result: WriteResult::Done | WriteResult::Unknown } => {
                self.apply_all(ops)
            }
            Call::Write { ops, result: WriteResult::Refused } => match self.apply_all(ops) {
                Some(_) => None,
                None => Some(self.clone()),
            },
            Call::Read(found) => (found == self).then(|| self.clone()),
        }
    }

    fn is_read_only(call: &Call) -> bool {
        matches!(call, Call::Read(_) | Call::Write { result: WriteResult::Refused, .. })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::check::linearizability::{Entry, Verdict, linearize};

    fn account(plain: i64, volumes: &[(u8, i64)]) -> Account {
        Account { plain, volumes: volumes.iter().copied().collect() }
    }

    #[test]
    fn moves() {
        let held = account(5, &[(1, 3)]);
        for (by, expected) in [
            (AccountOp::Reserve(2), Some(account(7, &[(1, 3)]))),
            (AccountOp::Unreserve(5), Some(account(0, &[(1, 3)]))),
            (AccountOp::Unreserve(6), None),
            (AccountOp::Create { volume: 2, milli: 5 }, Some(account(0, &[(1, 3), (2, 5)]))),
            (AccountOp::Create { volume: 2, milli: 6 }, None),
            (AccountOp::Create { volume: 1, milli: 1 }, None),
            (AccountOp::Destroy { volume: 1, milli: 3 }, Some(account(8, &[]))),
            (AccountOp::Destroy { volume: 1, milli: 2 }, None),
            (AccountOp::Grow { volume: 1, milli: 3, by: 5 }, Some(account(0, &[(1, 8)]))),
            (AccountOp::Grow { volume: 1, milli: 3, by: 6 }, None),
            (AccountOp::Shrink { volume: 1, milli: 3, by: 2 }, Some(account(7, &[(1, 1)]))),
            (AccountOp::Shrink { volume: 1, milli: 3, by: 3 }, None),
        ] {
            assert_eq!(held.apply(by), expected, "{by:?}");
        }
    }

    /// Simulates a storm: calls overlap, and each fault loses four responses.
    #[test]
    fn forty_unknown_outcomes_are_linearized() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut held = Account::default();
        let entry = |at: u64| {
            let (is_lost, milli) = (at % 200 < 4, rng.random_range(1..=16));
            let by =
                if rng.random() { AccountOp::Reserve(milli) } else { AccountOp::Unreserve(milli) };
            let asked = |result| Call::Write { ops: vec![by], result };
            let call = match held.apply(by) {
                _ if is_lost => asked(WriteResult::Unknown),
                _ if rng.random() => Call::Read(held.clone()),
                Some(_) => asked(WriteResult::Done),
                None => asked(WriteResult::Refused),
            };
            if let Some(after) = held.after(&call).filter(|_| !is_lost || rng.random()) {
                held = after;
            }
            let begun = Duration::from_millis(at - rng.random_range(0..4));
            let ended = Duration::from_millis(at + rng.random_range(0..4));
            Entry { call, begun, ended: (!is_lost).then_some(ended) }
        };
        let entries: Vec<_> = (100..2_100).map(entry).collect();
        assert_eq!(linearize(&Account::default(), &entries), Verdict::Linearizable);
    }

    #[test]
    fn results_must_match_the_state() {
        let held = account(5, &[]);
        let asked = |milli, result| Call::Write { ops: vec![AccountOp::Unreserve(milli)], result };
        assert_eq!(held.after(&asked(5, WriteResult::Done)), Some(account(0, &[])));
        assert_eq!(held.after(&asked(6, WriteResult::Done)), None, "more than there was");
        assert_eq!(held.after(&asked(6, WriteResult::Refused)), Some(held.clone()));
        assert_eq!(held.after(&asked(5, WriteResult::Refused)), None, "rejected without a reason");
        assert_eq!(held.after(&Call::Read(account(4, &[]))), None);
    }
}
