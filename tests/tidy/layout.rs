//! Dependencies between crates, and the rules for folders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use super::{assert_none, root, sources};

/// Most modules in one folder, not counting its root file and its tests.
const FOLDER_ENTRIES_MAX: usize = 15;
/// Folders that are plain lists, and may be longer.
const LIST_FOLDERS: [&str; 2] = ["/commands", "/drills"];

/// The folder of each library crate, and the workspace crates that it may depend on.
pub(crate) const CRATES: &[(&str, &[&str])] = &[
    ("common/forms", &[]),
    ("common/msgpack", &[]),
    ("common/resources", &["forms"]),
    ("proto", &["forms", "resources"]),
    ("common/tls", &[]),
    ("common/schema", &["forms"]),
    ("client", &["schema", "tls"]),
    ("common/edge", &["resources", "proto", "tls"]),
    ("common/doctor", &["schema"]),
    ("ui", &["resources", "tls", "edge", "schema", "doctor", "client"]),
    ("raft", &["msgpack", "resources", "proto", "tls"]),
    ("master/core", &["msgpack", "resources", "proto"]),
    (
        "master",
        &[
            "msgpack",
            "master-core",
            "resources",
            "proto",
            "tls",
            "edge",
            "raft",
            "schema",
            "client",
        ],
    ),
    ("agent", &["msgpack", "resources", "proto", "tls", "edge", "client"]),
    ("client/scheduler", &["client", "proto"]),
    ("chaos", &["client", "proto", "scheduler"]),
];

type Manifest = BTreeMap<String, toml::Value>;

fn manifest(crate_name: &str) -> Manifest {
    let path = root().join(crate_name).join("Cargo.toml");
    toml::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

fn keys(manifest: &Manifest, table: &str) -> BTreeSet<String> {
    let table = manifest.get(table).and_then(toml::Value::as_table);
    table.into_iter().flat_map(|table| table.keys().cloned()).collect()
}

#[test]
fn crates_depend_downwards_only() {
    let name =
        |folder: &str| folder.replace("common/", "").replace("client/", "").replace('/', "-");
    let ours: BTreeSet<String> = CRATES.iter().map(|(folder, _)| name(folder)).collect();
    let mut found = Vec::new();
    for &(name, allowed) in CRATES {
        let manifest = manifest(name);
        for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for dependency in keys(&manifest, table) {
                let dependency = dependency.as_str();
                if ours.contains(dependency) && !allowed.contains(&dependency) {
                    found.push(format!("{name} depends on {dependency}"));
                }
                if ["openraft", "redb"].contains(&dependency)
                    && name != "raft"
                    && (name, dependency) != ("agent", "redb")
                {
                    found.push(format!("{name} depends on {dependency}"));
                }
            }
        }
        let lints = manifest.get("lints").and_then(|lints| lints.get("workspace"));
        if lints.and_then(toml::Value::as_bool) != Some(true) {
            found.push(format!("{name} does not inherit the workspace's lints"));
        }
    }
    let libraries = keys(&manifest("common/resources"), "dependencies");
    if !libraries.iter().all(|name| {
        ["forms", "lean_string", "prost", "rpds", "serde", "thiserror", "triomphe", "twox-hash"]
            .contains(&name.as_str())
    }) {
        found.push(format!("resources depends on {libraries:?}"));
    }
    assert_none("crates", &found);
}

/// Returns the libraries that a build compiles, each with its features.
fn libraries(flags: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(flags);
    let output = command.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(|it| it.replace(" (*)", "")).collect()
}

/// Cargo compiles a library and all its dependents again if the tests add a feature to it.
#[test]
fn tests_reuse_the_libraries_of_the_binary() {
    let binary = libraries(&["--edges=normal,no-proc-macro"]);
    let tests = libraries(&["--edges=normal,dev,no-proc-macro", "--workspace"]);
    assert!(binary.len() > 100, "{binary:?}");
    let changed = binary.difference(&tests).map(|it| it.split(' ').next().unwrap());
    let changed: BTreeSet<&str> = changed.collect();
    let found = tests.iter().filter(|it| changed.contains(it.split(' ').next().unwrap()));
    assert_none("features to turn on in Cargo.toml", &found.cloned().collect::<Vec<_>>());
}

#[test]
fn top_level_folders_are_known() {
    let known: BTreeSet<&str> = [
        "agent",
        "chaos",
        "client",
        "common",
        "docs",
        "examples",
        "master",
        "packaging",
        "proto",
        "raft",
        "src",
        "target",
        "tests",
        "ui",
    ]
    .into();
    let entries = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap());
    let folders = entries.filter(|entry| entry.path().is_dir());
    let names = folders.map(|entry| entry.file_name().into_string().unwrap());
    let unknown: Vec<String> = names
        .filter(|name| !name.starts_with('.') && !known.contains(name.as_str()))
        .filter(|name| name != "holdfast-dev")
        .collect();
    assert_none("folders", &unknown);
}

#[test]
fn folders_are_small_and_rooted_in_mod_rs() {
    let mut entries: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let sources = sources();
    for source in &sources {
        let module = source.path.trim_end_matches(".rs");
        let module = module.strip_suffix("/mod").unwrap_or(module);
        let (folder, name) = module.rsplit_once('/').unwrap();
        if !["lib", "main"].contains(&name) && !name.ends_with("tests") {
            entries.entry(folder).or_default().insert(name);
        }
    }
    let mut found = Vec::new();
    for (folder, names) in entries {
        let is_list = LIST_FOLDERS.iter().any(|list| folder.ends_with(list));
        if names.len() > FOLDER_ENTRIES_MAX && !is_list {
            found.push(format!("{folder}: {} entries", names.len()));
        }
        // A build script must be called `build.rs`.
        if root().join(format!("{folder}.rs")).exists() && !folder.ends_with("/build") {
            found.push(format!("{folder}.rs: move it to {folder}/mod.rs"));
        }
    }
    assert_none("folders", &found);
}
