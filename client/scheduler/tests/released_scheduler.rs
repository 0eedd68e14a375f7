//! Programs that were written for a release of this crate must still compile. If one does not,
//! change the crate; see `docs/develop/compatibility.md`.

#[allow(warnings, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod release_ff94c85b {
    include!("../../../tests/data/release-ff94c85b/scheduler.rs.in");
}

#[allow(warnings, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod release_0bda1998 {
    include!("../../../tests/data/release-0bda1998/scheduler.rs.in");
}
