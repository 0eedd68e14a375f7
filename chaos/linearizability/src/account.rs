//! The sequential model for the linearizability checker. An account is the disk reserved under one
//! label on one agent, shared by many clients. RESERVE adds to it and UNRESERVE subtracts; volumes
//! are created from its balance and return to it.

use std::collections::BTreeMap;

use crate::{Entry, Object, Verdict, linearize};

/// The state of an account, in thousandths of a MB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Account {
    /// Reserved disk outside volumes.
    pub balance: i64,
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
    Accepted,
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
    /// Checks a history that starts in this state. This is not generic, because the search would
    /// then be compiled in the caller's crate, without optimization.
    #[must_use]
    pub fn check(&self, history: &[Entry<Call>]) -> Verdict {
        linearize(self, history)
    }

    /// Applies one operation, or returns `None` if it is invalid.
    #[must_use]
    pub fn apply(&self, by: AccountOp) -> Option<Self> {
        let mut account = self.clone();
        let size = |volume: u8| self.volumes.get(&volume).copied();
        match by {
            AccountOp::Reserve(milli) => account.balance += milli,
            AccountOp::Unreserve(milli) => account.balance -= milli,
            AccountOp::Create { volume, milli } => {
                if size(volume).is_some() {
                    return None;
                }
                account.balance -= milli;
                account.volumes.insert(volume, milli);
            }
            AccountOp::Destroy { volume, milli } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.balance += milli;
                account.volumes.remove(&volume);
            }
            AccountOp::Grow { volume, milli, by } => {
                if size(volume) != Some(milli) {
                    return None;
                }
                account.balance -= by;
                account.volumes.insert(volume, milli + by);
            }
            AccountOp::Shrink { volume, milli, by } => {
                if size(volume) != Some(milli) || by >= milli {
                    return None;
                }
                account.balance += by;
                account.volumes.insert(volume, milli - by);
            }
        }
        (account.balance >= 0).then_some(account)
    }

    /// Applies several operations, or returns `None` if any is invalid.
    #[must_use]
    pub fn apply_all(&self, ops: &[AccountOp]) -> Option<Self> {
        ops.iter().try_fold(self.clone(), |account, by| account.apply(*by))
    }
}

impl Object for Account {
    type Call = Call;

    fn after(&self, call: &Call) -> Option<Self> {
        match call {
            Call::Write { ops, result: WriteResult::Accepted | WriteResult::Unknown } => {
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
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn account(balance: i64, volumes: &[(u8, i64)]) -> Account {
        Account { balance, volumes: volumes.iter().copied().collect() }
    }

    #[test]
    fn operations_change_the_account() {
        let state = account(5, &[(1, 3)]);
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
            assert_eq!(state.apply(by), expected, "{by:?}");
        }
    }

    /// Simulates a storm: calls overlap, and each fault loses four responses.
    #[test]
    fn forty_unknown_outcomes_are_linearized() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut state = Account::default();
        let entry = |at: u64| {
            let (is_lost, milli) = (at % 200 < 4, rng.random_range(1..=16));
            let by =
                if rng.random() { AccountOp::Reserve(milli) } else { AccountOp::Unreserve(milli) };
            let write = |result| Call::Write { ops: vec![by], result };
            let call = match state.apply(by) {
                _ if is_lost => write(WriteResult::Unknown),
                _ if rng.random() => Call::Read(state.clone()),
                Some(_) => write(WriteResult::Accepted),
                None => write(WriteResult::Refused),
            };
            if let Some(after) = state.after(&call).filter(|_| !is_lost || rng.random()) {
                state = after;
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
        let state = account(5, &[]);
        let write = |milli, result| Call::Write { ops: vec![AccountOp::Unreserve(milli)], result };
        assert_eq!(state.after(&write(5, WriteResult::Accepted)), Some(account(0, &[])));
        assert_eq!(state.after(&write(6, WriteResult::Accepted)), None, "more than there was");
        assert_eq!(state.after(&write(6, WriteResult::Refused)), Some(state.clone()));
        assert_eq!(state.after(&write(5, WriteResult::Refused)), None, "rejected without a reason");
        assert_eq!(state.after(&Call::Read(account(4, &[]))), None);
    }
}
