//! Decides by majority which members have diverged.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::state_machine::Digests;

/// The result of comparing the members' digests.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// All reported digests are equal.
    Agreed,
    /// These members differ from a majority of the voters.
    Diverged { members: Vec<u64>, majority: Digests },
    /// The digests differ and none has a majority.
    Disputed,
}

/// Compares the digests reported for one entry. The majority is counted against all voters,
/// including those that did not report.
pub(super) fn compare_digests(
    voters: &BTreeSet<u64>,
    reported: &BTreeMap<u64, Digests>,
) -> Verdict {
    let votes = |digests: &Digests| {
        reported
            .iter()
            .filter(|(id, reported_digests)| voters.contains(id) && *reported_digests == digests)
            .count()
    };
    let has_majority = |digests: &&Digests| votes(digests) * 2 > voters.len();
    let Some(majority) = reported.values().find(has_majority) else {
        let mut values = reported.values();
        let first = values.next();
        return if values.all(|digests| Some(digests) == first) {
            Verdict::Agreed
        } else {
            Verdict::Disputed
        };
    };
    let members: Vec<u64> = reported
        .iter()
        .filter(|(_, reported_digests)| *reported_digests != majority)
        .map(|(id, _)| *id)
        .collect();
    if members.is_empty() {
        Verdict::Agreed
    } else {
        Verdict::Diverged { members, majority: majority.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::types::{CommittedLeaderId, LogId};

    fn check(voters: &[u64], reported: &[(u64, u8)], expected: Result<&[u64], ()>) {
        let digests = |state| Digests {
            log_id: LogId::new(CommittedLeaderId::new(1), 9),
            chain: [7; 32],
            state: [state; 32],
        };
        let reported = reported.iter().map(|(id, state)| (*id, digests(*state))).collect();
        let found = match compare_digests(&voters.iter().copied().collect(), &reported) {
            Verdict::Agreed => Ok(Vec::new()),
            Verdict::Diverged { members, majority } => {
                assert_eq!(majority, digests(0));
                Ok(members)
            }
            Verdict::Disputed => Err(()),
        };
        assert_eq!(found, expected.map(<[u64]>::to_vec), "{reported:?}");
    }

    #[test]
    fn voter_majority_decides() {
        check(&[1, 2, 3], &[(1, 0), (2, 0), (3, 0)], Ok(&[]));
        check(&[1, 2, 3], &[(1, 0), (2, 0), (3, 1)], Ok(&[3]));
        check(&[1, 2, 3], &[(1, 1), (2, 0), (3, 0)], Ok(&[1]));
        check(&[1, 2, 3], &[(1, 0), (2, 0)], Ok(&[]));
        check(&[1, 2, 3], &[(1, 0), (2, 1)], Err(()));
        check(&[1, 2, 3], &[(1, 0), (2, 1), (3, 2)], Err(()));
        check(&[1, 2, 3, 4], &[(1, 0), (2, 0), (3, 1), (4, 1)], Err(()));
        check(&[1, 2, 3, 4, 5], &[(1, 0), (2, 1), (3, 0), (4, 2), (5, 0)], Ok(&[2, 4]));
        check(&[1], &[(1, 0)], Ok(&[]));
    }

    #[test]
    fn learners_are_checked_but_do_not_count_towards_the_majority() {
        check(&[1, 2, 3], &[(1, 0), (2, 0), (4, 1)], Ok(&[4]));
        check(&[1, 2, 3], &[(1, 0), (4, 1), (5, 1)], Err(()));
        check(&[1], &[(1, 0), (2, 1), (3, 1)], Ok(&[2, 3]));
    }
}
