//! Named points between disk operations at which a test can simulate a crash. They compile to
//! nothing in optimized builds. `cfg(test)` would hide them from the crash tests, which are in the
//! crate `agent`.

/// Marks a failpoint.
#[cfg(not(debug_assertions))]
#[inline]
pub fn pass(_place: &'static str) {}

#[cfg(debug_assertions)]
pub use armed::{pass, run};

#[cfg(debug_assertions)]
mod armed {
    use std::cell::RefCell;
    use std::collections::BTreeSet;
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

    struct Killed;

    struct Armed {
        remaining: usize,
        passed: BTreeSet<&'static str>,
        on_kill: Box<dyn Fn()>,
    }

    thread_local! {
        static ARMED: RefCell<Option<Armed>> = const { RefCell::new(None) };
    }

    pub fn pass(name: &'static str) {
        let is_killed = ARMED.with_borrow_mut(|armed| {
            let Some(armed) = armed else { return false };
            armed.passed.insert(name);
            armed.remaining = armed.remaining.saturating_sub(1);
            if armed.remaining == 0 {
                (armed.on_kill)();
            }
            armed.remaining == 0
        });
        if is_killed {
            // Unwind without the panic hook, so that nothing is printed.
            resume_unwind(Box::new(Killed));
        }
    }

    /// Runs `body` and kills it at failpoint `kill_at`, counted from 1; returns `None` if it
    /// was killed. `on_kill` runs before any destructor, because a killed process runs none. The
    /// names of the passed failpoints are added to `failpoints`.
    pub fn run<T>(
        kill_at: usize,
        failpoints: &mut BTreeSet<&'static str>,
        on_kill: impl Fn() + 'static,
        body: impl FnOnce() -> T,
    ) -> Option<T> {
        let on_kill = Box::new(on_kill);
        ARMED.set(Some(Armed { remaining: kill_at, passed: BTreeSet::new(), on_kill }));
        let result = catch_unwind(AssertUnwindSafe(body));
        let armed = ARMED.take();
        failpoints.extend(armed.into_iter().flat_map(|armed| armed.passed));
        match result {
            Ok(value) => Some(value),
            Err(payload) if payload.is::<Killed>() => None,
            Err(payload) => resume_unwind(payload),
        }
    }
}
