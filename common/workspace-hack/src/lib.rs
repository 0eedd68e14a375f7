//! Has no code. Its manifest turns on each library feature that any crate of the workspace needs,
//! so that `cargo run`, `tests/run` and `cargo test -p` all use the same build of each library.
//!
//! The client crates and those below them have it as a dev-dependency, which users do not inherit.
//! `tests/tidy/builds.rs` checks both, and names the features that are missing.
