//! The nodes of the trie. Keys are addressed by nibble index. A key's *symbol* at an index is one
//! of 16 nibble values or the end of the key, encoded as a single bit.

use std::sync::Arc;

use super::TrieKey;

/// A child slot, which may be empty.
pub(super) type Slot<K, V> = Option<Node<K, V>>;

/// A leaf entry or a branch.
#[derive(Clone)]
pub(super) enum Node<K, V> {
    Leaf(K, V),
    Branch(Branch<K, V>),
}

/// A node whose keys share a prefix and first differ at one nibble.
#[derive(Clone)]
pub(super) struct Branch<K, V> {
    /// The nibble index at which the keys differ. Index 0 is the high half of the first byte.
    pub(super) at: u32,
    /// The symbols that have a child.
    pub(super) bitmap: Bitmap,
    /// The first `SKIPPED_MAX` of the common nibbles between the parent branch and this one.
    pub(super) skipped: u32,
    /// Number of entries in the subtree.
    pub(super) entries: u32,
    /// The children in symbol order (at least two), followed by spare capacity.
    pub(super) children: Arc<[Slot<K, V>]>,
}

/// A bitmap of symbols. End-of-key is a separate `bool`, whose niche holds the discriminants of
/// `Slot` and saves a word per slot.
#[derive(Clone, Copy)]
pub(super) struct Bitmap {
    nibbles: u16,
    has_end: bool,
}

impl Bitmap {
    #[expect(clippy::cast_possible_truncation, reason = "there are only 17 symbols")]
    pub(super) const fn of(bits: u32) -> Self {
        Self { nibbles: (bits >> 1) as u16, has_end: bits & 1 == 1 }
    }
    const fn bits(self) -> u32 {
        (self.nibbles as u32) << 1 | self.has_end as u32
    }
}

/// Number of symbols: end-of-key and 16 nibble values.
const SYMBOLS: usize = 17;
/// The capacities that a branch grows through before it reaches `SYMBOLS`. Ids mostly differ in a
/// decimal digit or one of six hex letters, and resource names in three letters.
const CAPACITIES: [usize; 4] = [3, 4, 6, 10];
/// Number of nibbles that fit into `Branch::skipped`.
const SKIPPED_MAX: usize = 8;

/// Returns the key's symbol at a nibble index, as a single bit. End-of-key sorts first.
pub(super) fn symbol_at(key: &[u8], at: usize) -> u32 {
    // Select the nibble without branching, which the CPU could not predict.
    key.get(at / 2).map_or(1, |byte| 2 << (byte >> (4 * (1 - at % 2)) & 0xf))
}

/// Returns the first nibble index at which two keys differ.
pub(super) fn first_mismatch(left: &[u8], right: &[u8]) -> Option<usize> {
    const WORD: usize = 16;
    let words = left.as_chunks::<WORD>().0.iter().zip(right.as_chunks::<WORD>().0);
    let common_len = WORD * words.take_while(|(left, right)| left == right).count();
    let rest = left[common_len..].iter().zip(&right[common_len..]);
    let common_len = common_len + rest.take_while(|(left, right)| left == right).count();
    let at = 2 * common_len;
    (left.len() != common_len || right.len() != common_len)
        .then(|| if symbol_at(left, at) == symbol_at(right, at) { at + 1 } else { at })
}

/// Packs up to `SKIPPED_MAX` nibbles of `from..to` into a number, the first one lowest. The key
/// must cover the range.
pub(super) fn pack_nibbles(key: &[u8], from: usize, to: usize) -> u32 {
    let to = to.min(from + SKIPPED_MAX);
    (from..to)
        .rev()
        .fold(0, |packed, at| packed << 4 | (symbol_at(key, at).trailing_zeros() - 1) & 0xf)
}

impl<K, V> Branch<K, V> {
    pub(super) const fn at(&self) -> usize {
        self.at as usize
    }
    /// Returns the index that a symbol has, or would have, among the children.
    pub(super) const fn position(&self, symbol: u32) -> usize {
        (self.bitmap.bits() & (symbol - 1)).count_ones() as usize
    }
    pub(super) fn position_of(&self, key: &[u8]) -> Option<usize> {
        let symbol = symbol_at(key, self.at());
        (self.bitmap.bits() & symbol != 0).then(|| self.position(symbol))
    }
    pub(super) fn child(&self, key: &[u8]) -> Option<&Node<K, V>> {
        self.children[self.position_of(key)?].as_ref()
    }
    pub(super) const fn len(&self) -> usize {
        self.bitmap.bits().count_ones() as usize
    }
    /// Returns any key in the subtree.
    pub(super) fn any_key(&self) -> Option<&K> {
        let mut branch = self;
        loop {
            match branch.children[0].as_ref()? {
                Node::Leaf(key, _) => return Some(key),
                Node::Branch(child) => branch = child,
            }
        }
    }
}

impl<K: TrieKey, V> Branch<K, V> {
    /// Returns the first index before this branch at which `key` differs from the subtree's common
    /// prefix. The key must match up to `from`, the index after the parent branch.
    pub(super) fn first_mismatch(&self, key: &[u8], from: usize) -> Option<usize> {
        let at = self.at();
        if at - from > SKIPPED_MAX {
            let other = self.any_key()?;
            return first_mismatch(key, other.bytes().as_ref()).filter(|mismatch| *mismatch < at);
        }
        // The key may end within the skipped nibbles.
        let to = at.min(2 * key.len());
        let differing = self.skipped ^ pack_nibbles(key, from, to);
        let mismatch = from + differing.trailing_zeros() as usize / 4;
        (mismatch.min(to) < at).then(|| mismatch.min(to))
    }
}

impl<K: Clone, V: Clone> Branch<K, V> {
    /// Returns the children for modification, with at least the given capacity. Copies them if
    /// shared.
    pub(super) fn children_mut(&mut self, capacity: usize) -> &mut [Slot<K, V>] {
        if self.children.len() < capacity {
            let len = CAPACITIES.into_iter().find(|len| *len >= capacity).unwrap_or(SYMBOLS);
            self.children = match Arc::get_mut(&mut self.children) {
                Some(own) => (0..len).map(|at| own.get_mut(at).and_then(Option::take)).collect(),
                None => (0..len).map(|at| self.children.get(at).cloned().flatten()).collect(),
            };
        }
        Arc::make_mut(&mut self.children)
    }
    /// Adds a leaf for a symbol that has no child yet.
    pub(super) fn add(&mut self, symbol: u32, child: Node<K, V>) {
        let (position, len) = (self.position(symbol), self.len());
        let children = self.children_mut(len + 1);
        children[position..=len].rotate_right(1);
        children[position] = Some(child);
        self.bitmap = Bitmap::of(self.bitmap.bits() | symbol);
        self.entries += 1;
    }
    /// Removes the leaf for a symbol.
    pub(super) fn take(&mut self, symbol: u32) {
        let (position, len) = (self.position(symbol), self.len());
        let children = self.children_mut(0);
        children[position] = None;
        children[position..len].rotate_left(1);
        self.bitmap = Bitmap::of(self.bitmap.bits() & !symbol);
        self.entries -= 1;
    }
}

impl<K, V> Node<K, V> {
    /// Returns any key in the subtree.
    pub(super) fn any_key(&self) -> Option<&K> {
        match self {
            Self::Leaf(key, _) => Some(key),
            Self::Branch(branch) => branch.any_key(),
        }
    }
    pub(super) const fn entries(&self) -> u32 {
        match self {
            Self::Leaf(..) => 1,
            Self::Branch(branch) => branch.entries,
        }
    }
    pub(super) const fn is_branch(&self) -> bool {
        match self {
            Self::Leaf(..) => false,
            Self::Branch(_) => true,
        }
    }
}

impl<K: TrieKey, V> Node<K, V> {
    /// Creates a branch at index `at` from a new leaf and the existing node.
    pub(super) fn new_branch(
        at: usize,
        skipped: u32,
        own: u32,
        leaf: Self,
        mut other: Self,
    ) -> Self {
        let other_symbol = other.any_key().map_or(1, |key| symbol_at(key.bytes().as_ref(), at));
        other.reparent(at + 1);
        let entries = other.entries() + 1;
        let children = if own < other_symbol { [leaf, other] } else { [other, leaf] };
        let at = u32::try_from(at).expect("a key is shorter than 2 GiB");
        let children = Arc::new(children.map(Some));
        Self::Branch(Branch {
            at,
            bitmap: Bitmap::of(own | other_symbol),
            skipped,
            entries,
            children,
        })
    }
    /// Recomputes the skipped nibbles for a new parent branch at index `from - 1`.
    pub(super) fn reparent(&mut self, from: usize) {
        match self {
            Self::Leaf(..) => {}
            Self::Branch(branch) => {
                let skipped = branch.any_key();
                let skipped =
                    skipped.map(|key| pack_nibbles(key.bytes().as_ref(), from, branch.at()));
                branch.skipped = skipped.unwrap_or_default();
            }
        }
    }
    /// Returns the first index at which `key` differs from its closest match in the subtree.
    pub(super) fn first_mismatch(&self, key: &[u8]) -> Option<usize> {
        let (mut node, mut from) = (self, 0);
        loop {
            match node {
                Self::Leaf(found, _) => return first_mismatch(key, found.bytes().as_ref()),
                Self::Branch(branch) => {
                    let mismatch = branch.first_mismatch(key, from);
                    let Some(child) = branch.child(key).filter(|_| mismatch.is_none()) else {
                        return mismatch.or(Some(branch.at()));
                    };
                    (node, from) = (child, branch.at() + 1);
                }
            }
        }
    }
}

/// Drops iteratively. A chain of branches can be as long as a key, and recursion could overflow the
/// stack.
impl<K, V> Drop for Branch<K, V> {
    fn drop(&mut self) {
        let mut left = Vec::new();
        self.detach_branches(&mut left);
        while let Some(mut branch) = left.pop() {
            branch.detach_branches(&mut left);
        }
    }
}

impl<K, V> Branch<K, V> {
    /// Moves the child branches to `to`, unless a clone shares them.
    fn detach_branches(&mut self, to: &mut Vec<Self>) {
        for slot in Arc::get_mut(&mut self.children).into_iter().flatten() {
            if slot.as_ref().is_some_and(Node::is_branch)
                && let Some(Node::Branch(branch)) = slot.take()
            {
                to.push(branch);
            }
        }
    }
}
