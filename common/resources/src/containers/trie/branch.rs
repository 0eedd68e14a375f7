//! What a trie is made of: entries, and the places where their keys differ. Next: `tests.rs`.

use std::sync::Arc;

use super::TrieKey;

/// Room for an entry or a branch.
pub(super) type Slot<K, V> = Option<Node<K, V>>;

/// An entry, or a place where keys differ.
#[derive(Clone)]
pub(super) enum Node<K, V> {
    Leaf(K, V),
    Branch(Branch<K, V>),
}

/// Keys that are the same up to a step, and go on differently there.
#[derive(Clone)]
pub(super) struct Branch<K, V> {
    /// The step: half a byte, the upper half of the first byte is step 0.
    pub(super) at: u32,
    /// How keys go on.
    pub(super) turns: Turns,
    /// The steps since the branch above, in which all keys are the same, if they are so few.
    pub(super) since: u32,
    /// How many entries are below.
    pub(super) entries: u32,
    /// Where each turn leads, in the order of the turns; room behind them. There are two at
    /// least.
    pub(super) children: Arc<[Slot<K, V>]>,
}

/// One bit for each turn that a key takes. The end stands apart as a flag, whose spare values
/// tell what is in a slot: that saves a word in each.
#[derive(Clone, Copy)]
pub(super) struct Turns {
    halves: u16,
    has_end: bool,
}

impl Turns {
    #[expect(clippy::cast_possible_truncation, reason = "there are 17 turns")]
    pub(super) const fn of(bits: u32) -> Self {
        Self { halves: (bits >> 1) as u16, has_end: bits & 1 == 1 }
    }
    const fn bits(self) -> u32 {
        (self.halves as u32) << 1 | self.has_end as u32
    }
}

/// Turns that there are: the end of a key, and every half of a byte.
const TURNS: usize = 17;
/// The sizes by which a branch grows before it has room for all turns. Names mostly differ in a
/// decimal digit, or in one of the six letters of a hexadecimal one; resources in three letters.
const ROOMS: [usize; 4] = [3, 4, 6, 10];
/// Steps that `Branch::since` has room for.
const SINCE_MAX: usize = 8;

/// How a key goes on at a step, as one bit. The end of the key comes before all else.
pub(super) fn turn(key: &[u8], at: usize) -> u32 {
    // No choice between the halves: which of them a branch looks at cannot be foreseen.
    key.get(at / 2).map_or(1, |byte| 2 << (byte >> (4 * (1 - at % 2)) & 0xf))
}

/// The first step at which two keys differ.
pub(super) fn parting(left: &[u8], right: &[u8]) -> Option<usize> {
    const WORD: usize = 16;
    let words = left.chunks_exact(WORD).zip(right.chunks_exact(WORD));
    let same = WORD * words.take_while(|(left, right)| left == right).count();
    let rest = left[same..].iter().zip(&right[same..]);
    let same = same + rest.take_while(|(left, right)| left == right).count();
    let at = 2 * same;
    (left.len() != same || right.len() != same)
        .then(|| if turn(left, at) == turn(right, at) { at + 1 } else { at })
}

/// The steps of a key in a number, four bits each, the first one lowest; as many as there is
/// room for. The key is longer.
pub(super) fn steps(key: &[u8], from: usize, to: usize) -> u32 {
    let to = to.min(from + SINCE_MAX);
    (from..to).rev().fold(0, |steps, at| steps << 4 | (turn(key, at).trailing_zeros() - 1) & 0xf)
}

impl<K, V> Branch<K, V> {
    pub(super) const fn at(&self) -> usize {
        self.at as usize
    }
    /// Where a turn stands among the children, or would.
    pub(super) const fn position(&self, turn: u32) -> usize {
        (self.turns.bits() & (turn - 1)).count_ones() as usize
    }
    pub(super) fn position_of(&self, key: &[u8]) -> Option<usize> {
        let turn = turn(key, self.at());
        (self.turns.bits() & turn != 0).then(|| self.position(turn))
    }
    pub(super) fn child(&self, key: &[u8]) -> Option<&Node<K, V>> {
        self.children[self.position_of(key)?].as_ref()
    }
    pub(super) const fn len(&self) -> usize {
        self.turns.bits().count_ones() as usize
    }
    /// Some key below.
    pub(super) fn any_key(&self) -> Option<&K> {
        let mut branch = self;
        loop {
            match branch.children[0].as_ref()? {
                Node::Leaf(key, _) => return Some(key),
                Node::Branch(below) => branch = below,
            }
        }
    }
}

impl<K: TrieKey, V> Branch<K, V> {
    /// The first step before this branch at which a key differs from all below. The branch
    /// above is at the step before `from`, and the key is the same up to there.
    pub(super) fn parting(&self, key: &[u8], from: usize) -> Option<usize> {
        let at = self.at();
        if at - from > SINCE_MAX {
            let other = self.any_key()?;
            return parting(key, other.bytes().as_ref()).filter(|parting| *parting < at);
        }
        // The key may end in between, which is no half of a byte.
        let to = at.min(2 * key.len());
        let differing = self.since ^ steps(key, from, to);
        let parting = from + differing.trailing_zeros() as usize / 4;
        (parting.min(to) < at).then(|| parting.min(to))
    }
}

impl<K: Clone, V: Clone> Branch<K, V> {
    /// The children, for changes, with room for so many. Copies what a clone shares.
    pub(super) fn children_mut(&mut self, room: usize) -> &mut [Slot<K, V>] {
        if self.children.len() < room {
            let len = ROOMS.into_iter().find(|len| *len >= room).unwrap_or(TURNS);
            self.children = match Arc::get_mut(&mut self.children) {
                Some(own) => (0..len).map(|at| own.get_mut(at).and_then(Option::take)).collect(),
                None => (0..len).map(|at| self.children.get(at).cloned().flatten()).collect(),
            };
        }
        Arc::make_mut(&mut self.children)
    }
    /// Adds an entry at a turn that no key takes yet.
    pub(super) fn add(&mut self, turn: u32, child: Node<K, V>) {
        let (position, len) = (self.position(turn), self.len());
        let children = self.children_mut(len + 1);
        children[position..=len].rotate_right(1);
        children[position] = Some(child);
        self.turns = Turns::of(self.turns.bits() | turn);
        self.entries += 1;
    }
    /// Takes the entry at a turn out.
    pub(super) fn take(&mut self, turn: u32) {
        let (position, len) = (self.position(turn), self.len());
        let children = self.children_mut(0);
        children[position] = None;
        children[position..len].rotate_left(1);
        self.turns = Turns::of(self.turns.bits() & !turn);
        self.entries -= 1;
    }
}

impl<K, V> Node<K, V> {
    /// Some key below.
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
    /// A branch with a leaf that takes a turn of its own at this step, and what was there.
    pub(super) fn of_two(at: usize, since: u32, (own, leaf): (u32, Self), mut other: Self) -> Self {
        let theirs = other.any_key().map_or(1, |key| turn(key.bytes().as_ref(), at));
        other.comes_after(at + 1);
        let entries = other.entries() + 1;
        let children = if own < theirs { [leaf, other] } else { [other, leaf] };
        let at = u32::try_from(at).expect("a key is shorter than 2 GiB");
        let children = Arc::new(children.map(Some));
        Self::Branch(Branch { at, turns: Turns::of(own | theirs), since, entries, children })
    }
    /// The branch above is at the step before `from` now.
    pub(super) fn comes_after(&mut self, from: usize) {
        match self {
            Self::Leaf(..) => {}
            Self::Branch(branch) => {
                let since = branch.any_key();
                let since = since.map(|key| steps(key.bytes().as_ref(), from, branch.at()));
                branch.since = since.unwrap_or_default();
            }
        }
    }
    /// The first step at which a key differs from the one below that it differs from last.
    pub(super) fn parting(&self, key: &[u8]) -> Option<usize> {
        let (mut node, mut from) = (self, 0);
        loop {
            match node {
                Self::Leaf(found, _) => return parting(key, found.bytes().as_ref()),
                Self::Branch(branch) => {
                    let parting = branch.parting(key, from);
                    let Some(child) = branch.child(key).filter(|_| parting.is_none()) else {
                        return parting.or(Some(branch.at()));
                    };
                    (node, from) = (child, branch.at() + 1);
                }
            }
        }
    }
}

/// Keys may be long, and a chain of branches as long as they: nothing here calls itself, and the
/// end of a chain must not either.
impl<K, V> Drop for Branch<K, V> {
    fn drop(&mut self) {
        let mut left = Vec::new();
        self.give_up(&mut left);
        while let Some(mut branch) = left.pop() {
            branch.give_up(&mut left);
        }
    }
}

impl<K, V> Branch<K, V> {
    /// Moves the branches below to others, where no clone has them.
    fn give_up(&mut self, to: &mut Vec<Self>) {
        for slot in Arc::get_mut(&mut self.children).into_iter().flatten() {
            if slot.as_ref().is_some_and(Node::is_branch)
                && let Some(Node::Branch(branch)) = slot.take()
            {
                to.push(branch);
            }
        }
    }
}
