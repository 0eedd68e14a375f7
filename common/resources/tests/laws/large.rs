//! Large sets work on their differences. The results must equal those of visiting every entry.

use proptest::collection::vec;
use proptest::prelude::*;
use resources::resource::Resource;
use resources::set::Resources;
use resources::set::volume_index::VolumeIndex;

use crate::strategies::{config, disk, resource, stack, volume_disk};

/// Adds each resource, or removes the entry at its position.
fn edited(set: &Resources, edits: &[(Resource, Option<usize>)]) -> Resources {
    let mut edited = set.clone();
    for (resource, position) in edits {
        match position.and_then(|at| set.iter().nth(at)) {
            Some(own) => edited.subtract(own),
            None => edited.add(resource),
        }
    }
    edited
}

fn edits() -> impl Strategy<Value = Vec<(Resource, Option<usize>)>> {
    vec((resource(), proptest::option::of(0..40_usize)), 0..5)
}

fn listed(set: &Resources) -> Vec<(&Resource, u64)> {
    set.entries().collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..config() })]

    #[test]
    fn arithmetic_equals_that_of_single_resources(
        base in vec(resource(), 40..80),
        left in edits(),
        right in edits(),
    ) {
        let base: Resources = base.iter().collect();
        prop_assert_eq!(base.unreserved(), base.filter(|it| !it.is_reserved()));
        let few = edited(&Resources::new(), &left);
        let sets = [edited(&base, &left), edited(&base, &right), base, few];
        for (left, right) in sets.iter().flat_map(|left| sets.iter().map(move |it| (left, it))) {
            let (mut sum, mut rest, mut is_contained) = (left.clone(), left.clone(), true);
            for resource in right.iter_with_shares() {
                sum.add(resource);
                is_contained &= rest.contains_one(resource);
                rest.subtract(resource);
            }
            let (mut added, mut subtracted) = (left.clone(), left.clone());
            added.add_all(right);
            subtracted.subtract_all(right);
            prop_assert_eq!(listed(&added), listed(&sum));
            prop_assert_eq!(listed(&subtracted), listed(&rest));
            prop_assert_eq!(left.contains(right), is_contained);
            prop_assert_eq!(left == right, is_contained && rest.is_empty());
        }
    }

    #[test]
    fn indexed_volumes_equal_a_scan(
        disks in vec(disk(), 28..48),
        steps in vec((edits(), any::<bool>(), stack()), 1..8),
    ) {
        let volume = |disk| Resource { disk: Some(volume_disk(None, "v").into()), ..disk };
        let mut set: Resources = disks.into_iter().map(volume).collect();
        let mut index = VolumeIndex::default();
        for (edits, refreshes, stack) in steps {
            if refreshes && let Some(refreshed) = index.refreshed(&set) {
                index = refreshed;
            }
            set = edited(&set, &edits);
            for stack in set.iter().map(|it| &it.reservations[..]).chain([&stack[..]]) {
                let mut found: Vec<&Resource> = index.under(&set, stack).collect();
                found.sort_by_cached_key(|it| Resources::sort_key(it));
                let scanned = set.volumes().filter(|it| it.reservations.starts_with(stack));
                prop_assert_eq!(found, scanned.collect::<Vec<_>>());
            }
        }
    }
}
