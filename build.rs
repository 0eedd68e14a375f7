//! Links the debug build at a fixed address. As a position-independent executable it has half a
//! million relocations, which the loader would apply for every command, supervisor and check.
//! Optimized builds have far fewer, and stay position-independent.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name: &str, value: &str| std::env::var(name).is_ok_and(|it| it == value);
    // A static build starts through other code, which this flag alone does not replace.
    let is_static =
        std::env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|it| it.contains("crt-static"));
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
