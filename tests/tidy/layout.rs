//! Crates, folders, and copies of what others own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::{assert_none, root};

/// Our crates, and which of ours each may depend on (architecture, layers L0 to L3).
const ARROWS: [(&str, &[&str]); 8] = [
    ("resources", &[]),
    ("proto", &["resources"]),
    ("tls", &[]),
    ("edge", &["resources", "proto"]),
    ("raft", &["resources", "proto", "tls"]),
    ("master", &["resources", "proto", "tls", "edge", "raft"]),
    ("agent", &["resources", "proto", "tls", "edge"]),
    ("chaos", &[]),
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
    let ours: BTreeSet<&str> = ARROWS.iter().map(|(name, _)| *name).collect();
    let mut found = Vec::new();
    for (name, allowed) in ARROWS {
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
            found.push(format!("{name} does not take the workspace's lints"));
        }
    }
    let vocabulary = keys(&manifest("resources"), "dependencies");
    if !vocabulary.iter().all(|name| {
        ["lean_string", "rpds", "serde", "thiserror", "triomphe", "twox-hash"]
            .contains(&name.as_str())
    }) {
        found.push(format!("resources depends on {vocabulary:?}"));
    }
    assert_none("crates", &found);
}

#[test]
fn top_level_folders_are_those_of_the_house() {
    let known: BTreeSet<&str> = [
        "agent",
        "benches",
        "chaos",
        "docs",
        "edge",
        "master",
        "packaging",
        "proto",
        "raft",
        "resources",
        "src",
        "target",
        "tests",
        "tls",
    ]
    .into();
    let entries = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap());
    let folders = entries.filter(|entry| entry.path().is_dir());
    let names = folders.map(|entry| entry.file_name().into_string().unwrap());
    let strange: Vec<String> = names
        .filter(|name| !name.starts_with('.') && !known.contains(name.as_str()))
        .filter(|name| name != "holdfast-dev")
        .collect();
    assert_none("folders", &strange);
}

/// Names of files below `copies` that differ from those of the same name below `originals`. What
/// stands only here, or in a folder of its own, is ours; a checkout without its neighbour has
/// nothing to compare with.
fn changed(copies: &Path, originals: &Path, ours: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for copy in fs::read_dir(copies).unwrap().map(|entry| entry.unwrap().path()) {
        let name = copy.file_name().unwrap().to_str().unwrap();
        let original = originals.join(name);
        if ours.contains(&name) || !original.exists() {
            continue;
        }
        if copy.is_dir() {
            found.extend(changed(&copy, &original, ours));
        } else if fs::read(&copy).unwrap() != fs::read(original).unwrap() {
            found.push(format!("{} differs from its original", copy.display()));
        }
    }
    found
}

#[test]
fn copies_of_what_others_own_are_like_their_originals() {
    let shared = root().join("../shared");
    let folders: [(&str, &str, &[&str]); 4] = [
        ("tests/data/design", "design", &[]),
        ("tests/data/conformance", "conformance", &[]),
        ("tests/conformance", "conformance", &["README.md"]),
        ("tests/clients", "clients", &["README.md"]),
    ];
    let found = folders.into_iter().flat_map(|(copies, originals, ours)| {
        changed(&root().join(copies), &shared.join(originals), ours)
    });
    assert_none("copies", &found.collect::<Vec<_>>());
}
