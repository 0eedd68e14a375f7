//! Prerequisites of system tests. Each function fails the test and names what is missing, so a test
//! that cannot run is never counted as passed.
//!
//! A test that calls one has the attribute `#[ignore = "system: needs ..."]`, which moves it from
//! `tests/run` to `tests/run --system`.

/// Requires root.
///
/// # Panics
/// If the process runs as another user.
#[track_caller]
pub fn root() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
}

/// Requires programs, each given as a name on the `PATH` or as an absolute path.
///
/// # Panics
/// If one is missing.
#[track_caller]
pub fn programs(names: &[&str]) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for name in names {
        // Joining an absolute path replaces the folder.
        let exists = std::env::split_paths(&path).any(|it| it.join(name).exists());
        assert!(exists, "this test needs {name}, which `tests/run --system` installs");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "this test needs no-such-program")]
    fn a_missing_program_fails_the_test() {
        super::programs(&["sh", "/bin/sh", "no-such-program"]);
    }
}
