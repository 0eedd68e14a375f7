//! All builds of the workspace share their libraries.

use std::collections::BTreeSet;
use std::process::Command;

use super::{assert_none, root};

/// Returns the crates that a build compiles, each with its version and features.
fn libraries(flags: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(flags);
    // With a target, the libraries of macros are listed apart from those of the program.
    command.arg("--target=host-tuple");
    let output = command.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter(|it| !it.is_empty()).map(|it| it.replace(" (*)", "")).collect()
}

fn name(library: &str) -> &str {
    library.split(' ').next().unwrap()
}

/// Cargo compiles a library and all its dependents again if a build selects other features of it.
#[test]
fn all_builds_select_the_same_features() {
    let workspace = libraries(&["--workspace"]);
    let mut selected = libraries(&["--edges=no-dev"]);
    assert!(selected.len() > 100, "{selected:?}");
    for member in libraries(&["--workspace", "--depth=0"]) {
        selected.extend(libraries(&["--package", name(&member)]));
    }
    let changed: BTreeSet<&str> = selected.difference(&workspace).map(|it| name(it)).collect();
    let found = workspace.iter().filter(|it| changed.contains(name(it))).cloned();
    assert_none("features to turn on in common/workspace-hack", &found.collect::<Vec<_>>());
}

#[test]
fn users_of_the_clients_do_not_inherit_those_features() {
    let inherited = libraries(&["--edges=no-dev", "-pholdfast-client", "-pholdfast-scheduler"]);
    let names: BTreeSet<&str> = inherited.iter().map(|it| name(it)).collect();
    assert!(names.contains("holdfast-schema") && !names.contains("holdfast-workspace-hack"));
}
