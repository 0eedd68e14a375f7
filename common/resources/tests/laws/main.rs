//! Property tests of resource sets and operations: subtraction undoes addition, conversions
//! conserve quantities, operations are atomic, folds are consistent, and serialized forms
//! round-trip. `identity.rs` covers ordering and ids, and `large.rs` the work on differences.
//! `strategies.rs` has the generators.

mod identity;
mod large;
mod strategies;

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use resources::format::parse;
use resources::format::parse::ParsedValue;
use resources::format::wire::{Format, ResourceForm};
use resources::operation::Operation;
use resources::operation::conversion::{Fold, apply_checkpointed, fold};
use resources::resource::Resource;
use resources::resource::value::{Ranges, Scalar};
use resources::resource::{DiskSource, ReservationKind};
use resources::set::Resources;
use resources::set::reverse_diff::ReverseDiff;
use resources::types::id::VolumeId;
use resources::types::role::Role;

use crate::strategies::{config, is_scalar, items, operation, ranges, resource, set};

/// Amounts per name and physical origin.
fn quantities(set: &Resources) -> BTreeMap<(String, Option<DiskSource>), Scalar> {
    let mut sums = BTreeMap::new();
    for resource in set.iter() {
        let key = (resource.name.to_string(), resource.disk_source().cloned());
        let sum: &mut Scalar = sums.entry(key).or_default();
        *sum = sum.saturating_add(resource.value.quantity());
    }
    sums
}

/// Builds a set that contains what the operations consume, so that more of them apply.
fn with_consumed(set: &Resources, operations: &[Operation]) -> Resources {
    let mut extended = set.clone();
    for operation in operations.iter().step_by(2) {
        operation.consumed().iter().for_each(|resource| extended.add(resource));
    }
    extended
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn subtraction_undoes_addition(left in set(), right in set()) {
        let left = left.filter(is_scalar);
        let right = right.filter(is_scalar);
        let mut sum = left.clone();
        sum.add_all(&right);
        prop_assert!(sum.contains(&left) && sum.contains(&right));
        sum.subtract_all(&right);
        prop_assert_eq!(&sum, &left);
    }

    #[test]
    fn addition_is_commutative(mut list in vec(resource(), 0..8), swap in 0_usize..8) {
        let forward: Resources = list.iter().collect();
        list.reverse();
        if !list.is_empty() {
            let swap = swap % list.len();
            list.swap(0, swap);
        }
        let backward: Resources = list.iter().collect();
        prop_assert_eq!(&forward, &backward);
        prop_assert_eq!(forward.digest(), backward.digest());
        let bytes = |set: &Resources| serde_json::to_vec(set).unwrap();
        prop_assert_eq!(bytes(&forward), bytes(&backward));
    }

    #[test]
    fn a_set_contains_its_parts_only(left in set(), right in set()) {
        let mut rest = left.clone();
        rest.subtract_all(&right);
        prop_assert!(left.contains(&rest));
        let mut sum = rest.clone();
        sum.add_all(&right);
        prop_assert!(!left.contains(&right) || sum == left);
    }

    #[test]
    fn conversions_conserve_quantities(set in set(), operations in vec(operation(), 1..6)) {
        let mut total = with_consumed(&set, &operations);
        let quantities_before = quantities(&total);
        for operation in &operations {
            let before = total.clone();
            let checked = total.check(operation);
            let applied = total.apply(operation);
            prop_assert_eq!(&checked, &applied);
            match applied {
                Ok(()) => prop_assert_eq!(&quantities(&total), &quantities_before),
                Err(_) => prop_assert_eq!(&total, &before),
            }
        }
    }

    #[test]
    fn folding_in_two_steps_equals_one_fold(
        set in set(),
        operations in vec(operation(), 1..6),
        cut in 0_usize..6,
    ) {
        let confirmed = with_consumed(&set, &operations);
        let cut = cut.min(operations.len());
        let all = fold(confirmed.clone(), operations.iter());
        let prefix = fold(confirmed, operations[..cut].iter());
        let rest = fold(prefix.total, operations[cut..].iter());
        let failed_rest = rest.failed.iter().map(|position| position + cut);
        let failed_split: Vec<usize> = prefix.failed.into_iter().chain(failed_rest).collect();
        prop_assert_eq!(all.total.digest(), rest.total.digest());
        prop_assert_eq!((all.total, all.failed), (rest.total, failed_split));
    }

    #[test]
    fn reverse_diff_tracks_the_confirmed_state(
        set in set(),
        operations in vec(operation(), 1..6),
        batch_size in 1_usize..4,
    ) {
        let mut expected = with_consumed(&set, &operations);
        let Fold { total, mut confirmed, failed } = fold(expected.clone(), operations.iter());
        let matches_expected = |confirmed: &ReverseDiff, expected: &Resources| {
            let entries: Vec<_> = expected.entries().collect();
            confirmed.reconstruct(&total).digest() == expected.digest()
                && confirmed.entries(&total).collect::<Vec<_>>() == entries
                && confirmed.subset(&total, expected.iter()) == *expected
        };
        prop_assert!(matches_expected(&confirmed, &expected));
        let applied: Vec<usize> = (0..operations.len()).filter(|at| !failed.contains(at)).collect();
        for batch in applied.chunks(batch_size) {
            confirmed.advance(&total, batch.len());
            batch.iter().for_each(|at| expected.apply(&operations[*at]).unwrap());
            prop_assert!(matches_expected(&confirmed, &expected));
        }
        // The diff must now be empty.
        prop_assert_eq!((confirmed, expected), (ReverseDiff::default(), total));
    }

    #[test]
    fn checkpointed_resources_apply_to_declared_ones(
        set in set(),
        operations in vec(operation(), 1..6),
    ) {
        // Only static reservations and no volumes: what a command line can declare.
        let declared = set.filter(|r| !r.needs_checkpoint() && r.reservations.len() < 2);
        let total = fold(declared.clone(), operations.iter()).total;
        let actual = apply_checkpointed(&declared, &total.checkpointed());
        prop_assert_eq!(actual, Ok(total));
    }

    #[test]
    fn volumes_are_found_by_name(set in set()) {
        for volume in set.volumes() {
            let (role, id) = volume.reservation_role().zip(volume.volume_id()).unwrap();
            let found = set.find_volume(role, id).unwrap();
            prop_assert_eq!(found.volume_id(), Some(id));
            prop_assert_eq!(found.reservation_role(), Some(role));
        }
        let role = Role::parse("nobody").unwrap();
        prop_assert_eq!(set.find_volume(&role, &VolumeId::parse("v1").unwrap()), None);
    }

    #[test]
    fn serialized_sets_round_trip(set in set()) {
        let bytes = serde_json::to_vec(&set).unwrap();
        let actual: Resources = serde_json::from_slice(&bytes).unwrap();
        prop_assert_eq!(serde_json::to_vec(&actual).unwrap(), bytes);
        prop_assert_eq!(actual, set);
    }

    #[test]
    fn wire_forms_round_trip(resource in resource()) {
        // The pre-refinement format cannot carry a static reservation's principal or labels.
        let is_lossless = resource.reservations.iter().all(|entry| {
            let bare = entry.principal.is_none() && entry.labels.is_empty();
            entry.kind == ReservationKind::Dynamic || bare
        });
        for format in [Format::Post, Format::Endpoint, Format::Pre] {
            if format == Format::Pre && !is_lossless {
                continue;
            }
            let Ok(form) = resource.to_form(format) else {
                prop_assert!(format == Format::Pre && resource.is_refined());
                continue;
            };
            let text = serde_json::to_string(&form).unwrap();
            let form: ResourceForm = serde_json::from_str(&text).unwrap();
            prop_assert_eq!(Resource::try_from(form), Ok(resource.clone()));
        }
    }

    #[test]
    fn values_round_trip(scalar in any::<i32>(), ranges in ranges(), items in items()) {
        let scalar = Scalar::from_milli(i64::from(scalar).abs());
        prop_assert_eq!(Scalar::from_f64(scalar.to_f64()), Some(scalar));
        match parse::value(&scalar.to_string()) {
            Ok(ParsedValue::Scalar(number)) => {
                prop_assert_eq!(Scalar::from_f64(number), Some(scalar));
            }
            other => prop_assert!(false, "{other:?}"),
        }
        let text = ranges.to_string();
        prop_assert_eq!(parse::value(&text), Ok(ParsedValue::Ranges(ranges)));
        let text = items.to_string();
        let items = items.iter().cloned().collect();
        prop_assert_eq!(parse::value(&text), Ok(ParsedValue::Set(items)));
    }

    #[test]
    fn ranges_are_sets_of_numbers(left in ranges(), right in ranges()) {
        let numbers = |r: &Ranges| -> Vec<u64> {
            r.iter().flat_map(|range| range.begin..=range.end).collect()
        };
        let (kept, cut) = (numbers(&left), numbers(&right));
        let rest: Vec<u64> = kept.iter().copied().filter(|n| !cut.contains(n)).collect();
        prop_assert_eq!(numbers(&left.difference(&right)), rest);
        prop_assert_eq!(left.contains(&right), cut.iter().all(|n| kept.contains(n)));
        prop_assert_eq!(left.count(), kept.len() as u64);
    }

    #[test]
    fn texts_never_panic(text in "\\PC{0,24}") {
        let _ = parse::value(&text);
        let _ = parse::resources_text(&text, &Role::star());
        let _ = parse::attributes(&text);
        let _ = parse::duration(&text);
    }
}
