//! Limits the steps that run at the same time, so that no role can hold up another.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use resources::types::role::Role;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The slots that all roles compete for. Each role has one more of its own.
const SHARED: usize = 3;

pub(super) struct Slots {
    shared: Arc<Semaphore>,
    own: Mutex<BTreeMap<Role, Arc<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { shared: Semaphore::new(SHARED).into(), own: Mutex::default() }
    }
}

impl Slots {
    /// Waits for a slot, which is free again when the result is dropped.
    pub(super) async fn acquire(&self, role: &Role) -> Option<OwnedSemaphorePermit> {
        let own = {
            let mut all = self.own.lock();
            all.retain(|_, slot| Arc::strong_count(slot) > 1);
            Arc::clone(all.entry(role.clone()).or_insert_with(|| Semaphore::new(1).into()))
        };
        tokio::select! {
            biased;
            slot = own.acquire_owned() => slot.ok(),
            slot = Arc::clone(&self.shared).acquire_owned() => slot.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_busy_role_leaves_a_slot_to_each_other_role() {
        let slots = Slots::default();
        let take = |role| slots.acquire(&Role::parse(role).unwrap()).now_or_never().flatten();
        let mut taken = ["a", "a", "a", "a", "a", "b", "b", "c"].map(take);
        let expected = [true, true, true, true, false, true, false, true];
        assert_eq!(taken.each_ref().map(Option::is_some), expected);
        taken[1] = None;
        assert!(take("b").is_some());
    }
}
