//! Checks interval arithmetic against a plain set of numbers, for flat and chunked storage.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn ranges(pairs: &[(u64, u64)]) -> Ranges {
    Ranges::from_unsorted(pairs.iter().map(|&(begin, end)| Range { begin, end }).collect())
}

fn expand(ranges: &Ranges) -> BTreeSet<u64> {
    ranges.iter().flat_map(|range| range.begin..=range.end).collect()
}

/// The canonical intervals of a set, computed without the code under test.
fn intervals(numbers: &BTreeSet<u64>) -> Vec<Range> {
    let numbers: Vec<u64> = numbers.iter().copied().collect();
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    runs.map(|run| Range { begin: run[0], end: run[run.len() - 1] }).collect()
}

#[test]
fn ranges_saturate_at_the_top() {
    let top = ranges(&[(u64::MAX, u64::MAX), (0, u64::MAX - 1)]);
    assert!(top.iter().eq(&[Range { begin: 0, end: u64::MAX }]));
    assert_eq!(top.count(), u64::MAX);
    assert!(top.difference(&top).is_empty());
    assert_eq!(top.difference(&ranges(&[(5, u64::MAX)])), ranges(&[(0, 4)]));

    let chunked = ranges(&(0..200).map(|n| (2 * n, 2 * n)).collect::<Vec<_>>());
    assert_eq!(chunked.union(&top), top);
    assert_eq!(chunked.union(&top).count(), u64::MAX);
    assert_eq!(chunked.difference(&top), Ranges::default());
}

#[test]
fn ranges_difference() {
    #[track_caller]
    fn check(left: &[(u64, u64)], right: &[(u64, u64)], expected: &[(u64, u64)]) {
        assert_eq!(ranges(left).difference(&ranges(right)), ranges(expected));
    }
    check(&[(13, 18)], &[(15, 16)], &[(13, 14), (17, 18)]);
    check(&[(1, 4), (8, 9)], &[(3, 8)], &[(1, 2), (9, 9)]);
    check(&[(1, 10)], &[(2, 3), (5, 6), (9, 20)], &[(1, 1), (4, 4), (7, 8)]);
    check(&[(1, 2)], &[], &[(1, 2)]);
}

/// Mostly a few short intervals, which edit chunks; sometimes wide or many ones.
fn operand() -> impl Strategy<Value = Ranges> {
    let interval = |width: u64| (0..1_600_u64, 0..width).prop_map(|(at, more)| (at, at + more));
    let pairs = prop_oneof![
        12 => vec(interval(4), 0..4),
        2 => vec(interval(600), 1..3),
        1 => vec(interval(2), 0..300),
    ];
    pairs.prop_map(|pairs| ranges(&pairs))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn edits_of_a_long_list_match_a_set(steps in vec((any::<bool>(), operand()), 1..30)) {
        let mut value = ranges(&(20..500).map(|n| (3 * n, 3 * n + n % 2)).collect::<Vec<_>>());
        let mut model = expand(&value);
        for (is_added, operand) in steps {
            let (before, numbers) = (value.clone(), expand(&operand));
            let before_list = intervals(&model);
            prop_assert_eq!(value.contains(&operand), model.is_superset(&numbers));
            prop_assert_eq!(expand(&operand.difference(&value)), &numbers - &model);
            (value, model) = if is_added {
                (value.union(&operand), &model | &numbers)
            } else {
                (value.difference(&operand), &model - &numbers)
            };

            let list = intervals(&model);
            prop_assert_eq!(serde_json::to_string(&value)?, serde_json::to_string(&list)?);
            prop_assert_eq!((value.len(), value.count()), (list.len(), model.len() as u64));
            prop_assert_eq!(value.cmp(&before), list.cmp(&before_list));
            prop_assert!(before.iter().eq(&before_list), "the edit changed a clone");
            prop_assert_eq!(&value, &Ranges::from_unsorted(list));
        }
    }
}
