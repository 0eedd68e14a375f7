//! Programs that were written for a release of this crate must still compile. If one does not,
//! change the crate; see `docs/develop/compatibility.md`.

use holdfast_client::latest::{StartMove, build};

#[allow(warnings, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod release_ff94c85b {
    use holdfast_client as client;

    include!("../../tests/data/release-ff94c85b/client.rs.in");
}

#[allow(warnings, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod release_0bda1998 {
    use holdfast_client as client;

    include!("../../tests/data/release-0bda1998/client.rs.in");
}

/// The generated program only imports this macro.
#[test]
fn build_macro_takes_both_forms_of_a_field() {
    let instance = Some("db-0".to_owned());
    assert_eq!(build!(StartMove { instance, to: None }).instance.as_deref(), Some("db-0"));
}
