//! Helpers shared by the tests of several crates. Helpers that need the `raft` crate are in
//! `tests/support/raft`.
//!
//! - `authority`: a certificate authority
//! - `damage`: corrupted input for decoders
//! - `ports`: unused addresses
//! - `restic`: repositories for backups

pub mod authority;
pub mod damage;
pub mod ports;
pub mod restic;

use std::io::Write as _;

/// The environment variable that turns every skipped test into a failure. `.ci/run` sets it.
pub const REQUIRE_ALL: &str = "REQUIRE_ALL_TESTS";

/// Reports that the current test cannot run on this machine. The caller then returns.
///
/// # Panics
/// When [`REQUIRE_ALL`] is set.
#[track_caller]
pub fn skip(reason: impl AsRef<str>) {
    report(reason.as_ref(), std::env::var_os(REQUIRE_ALL).is_some());
}

#[track_caller]
fn report(reason: &str, is_required: bool) {
    assert!(!is_required, "the test cannot run, and {REQUIRE_ALL} is set: {reason}");
    let thread = std::thread::current();
    // Not `eprintln!`: the test harness captures that and hides it when the test passes.
    writeln!(std::io::stderr(), "SKIPPED {}: {reason}", thread.name().unwrap_or("test"))
        .expect("standard error is open during tests");
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "REQUIRE_ALL_TESTS is set: needs root")]
    fn skipping_a_required_test_fails() {
        super::report("needs root", true);
    }
}
