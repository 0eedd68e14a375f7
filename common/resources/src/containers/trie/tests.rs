//! Checks the trie against `BTreeMap`.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::branch::Bitmap;
use super::*;
use crate::resource::identity::Key;

/// Generates keys from a small alphabet, so that they share prefixes and are prefixes of each
/// other.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(vec![0, 1, 2, 0x10, 0x12, 0xff]), 0..6)
}

fn contents(trie: &Trie<Key, u32>) -> Vec<(Vec<u8>, u32)> {
    trie.iter().map(|(key, value)| (key.as_bytes().to_vec(), *value)).collect()
}

fn model_contents(model: &BTreeMap<Vec<u8>, u32>) -> Vec<(Vec<u8>, u32)> {
    model.iter().map(|(key, value)| (key.clone(), *value)).collect()
}

proptest! {
    #[test]
    fn behaves_like_a_btree_map(
        steps in prop::collection::vec((key(), 0..5_u8, any::<u32>()), 0..80),
        prefix in key(),
        part_max in 1..12_usize,
    ) {
        let (mut trie, mut model) = (Trie::default(), BTreeMap::new());
        let mut snapshots = Vec::new();
        for (bytes, action, number) in steps {
            let key = Key::from_bytes(&bytes);
            match action {
                0 | 1 => {
                    trie.insert(key, number);
                    model.insert(bytes, number);
                }
                2 => {
                    trie.remove(&key);
                    model.remove(&bytes);
                }
                3 => {
                    let (own, other) = (trie.get_mut(&key), model.get_mut(&bytes));
                    prop_assert_eq!(&own, &other);
                    if let (Some(own), Some(other)) = (own, other) {
                        (*own, *other) = (number, number);
                    }
                }
                _ => snapshots.push((trie.clone(), model.clone())),
            }
        }
        snapshots.push((trie, model));
        for (trie, model) in &snapshots {
            prop_assert_eq!(contents(trie), model_contents(model));
            prop_assert_eq!(trie.len(), model.len());
            let first = trie.first().map(|(key, value)| (key.as_bytes(), value));
            prop_assert_eq!(first, model.iter().next().map(|(key, value)| (&**key, value)));
            for (bytes, number) in model {
                prop_assert_eq!(trie.get(&Key::from_bytes(bytes)), Some(number));
            }
            let expected = model.get(&prefix);
            prop_assert_eq!(trie.get(&Key::from_bytes(&prefix)), expected);
            let with_prefix = model.iter().filter(|(key, _)| key.starts_with(&prefix));
            let found = trie.starting_with(&prefix).map(|(_, number)| number);
            prop_assert!(found.eq(with_prefix.map(|(_, number)| number)));
            let parts = trie.split(part_max);
            prop_assert!(parts.iter().flatten().eq(trie));
            for mut part in parts {
                prop_assert!((1..=part_max).contains(&part.len()));
                prop_assert_eq!(part.len(), part.iter().count());
                // Each part must be a valid trie.
                let mut expected = BTreeMap::from_iter(contents(&part));
                part.insert(Key::from_bytes(&prefix), 7);
                expected.insert(prefix.clone(), 7);
                prop_assert_eq!(contents(&part), model_contents(&expected));
            }
        }
    }
}

#[test]
fn dropping_a_long_chain_does_not_overflow_the_stack() {
    const DEPTH: u32 = 500_000;
    let leaf = || Node::<Key, u32>::Leaf(Key::from_bytes(&[]), 0_u32);
    let mut node: Node<Key, u32> = leaf();
    for at in (0..DEPTH).rev() {
        let (entries, children) = (node.entries() + 1, Arc::new([Some(leaf()), Some(node)]));
        node = Node::Branch(Branch { at, bitmap: Bitmap::of(3), skipped: 0, entries, children });
    }
    let trie = Trie { root: Some(node) };
    let clone = trie.clone();
    drop(trie);
    assert_eq!(clone.iter().count(), DEPTH as usize + 1);
}

#[test]
fn integer_keys_sort_numerically() {
    let numbers = [0, 1, 15, 16, 255, 256, 65_537, u64::MAX];
    let mut trie = Trie::default();
    numbers.iter().rev().for_each(|number| trie.insert(*number, number.to_string()));
    assert!(trie.keys().eq(&numbers));
    for number in numbers {
        assert_eq!(trie.first(), Some((&number, &number.to_string())));
        trie.remove(&number);
    }
    assert!(trie.is_empty());
}

#[test]
fn near_finds_a_key_with_a_common_prefix() {
    let key = |text: &str| Key::from_bytes(text.as_bytes());
    let mut trie = Trie::default();
    assert_eq!(trie.near(&key("web-3")), None);
    ["db-1", "web-1", "web-2"].into_iter().for_each(|text| trie.insert(key(text), text));
    let near = ["db-2", "web-2", "web-3"].map(|text| trie.near(&key(text)).copied());
    assert_eq!(near, ["db-1", "web-2", "web-1"].map(Some));
}
