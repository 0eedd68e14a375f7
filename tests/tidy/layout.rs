//! Dependencies between crates, and the rules for folders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{assert_none, root, sources};

/// The folder of each library crate, and the workspace crates that it may depend on.
pub(crate) const CRATES: &[(&str, &[&str])] = &[
    ("common/durable", &[]),
    ("common/forms", &[]),
    ("common/msgpack", &[]),
    ("common/resources", &["forms"]),
    ("common/agent-protocol", &["resources"]),
    ("proto", &["forms", "resources", "agent-protocol"]),
    ("common/tls", &[]),
    ("common/schema", &["forms"]),
    ("client", &["forms", "schema", "tls"]),
    ("common/edge", &["durable", "forms", "agent-protocol", "resources", "proto", "tls"]),
    ("common/doctor", &["schema"]),
    ("ui", &["resources", "tls", "edge", "schema", "doctor", "client"]),
    ("raft", &["durable", "msgpack", "resources", "proto", "tls"]),
    ("master/state", &["agent-protocol", "msgpack", "resources"]),
    ("master/leader", &["master-state", "agent-protocol", "resources", "proto"]),
    ("master/replica", &["master-leader", "raft", "agent-protocol", "resources"]),
    (
        "master/services",
        &[
            "master-state",
            "master-leader",
            "resources",
            "agent-protocol",
            "schema",
            "edge",
            "proto",
        ],
    ),
    (
        "master/advice",
        &[
            "master-state",
            "master-leader",
            "master-services",
            "resources",
            "agent-protocol",
            "schema",
            "edge",
            "proto",
        ],
    ),
    (
        "master",
        &[
            "durable",
            "msgpack",
            "master-state",
            "master-leader",
            "master-replica",
            "master-services",
            "master-advice",
            "agent-protocol",
            "resources",
            "proto",
            "tls",
            "edge",
            "raft",
            "schema",
            "client",
        ],
    ),
    ("agent/core", &["agent-protocol", "resources"]),
    ("agent/storage", &["agent-core", "agent-protocol", "durable", "msgpack", "resources"]),
    (
        "agent",
        &[
            "agent-core",
            "agent-storage",
            "agent-protocol",
            "durable",
            "msgpack",
            "resources",
            "proto",
            "tls",
            "edge",
            "client",
        ],
    ),
    ("client/scheduler", &["client", "proto"]),
    ("chaos/linearizability", &[]),
    ("chaos", &["client", "linearizability", "proto", "scheduler"]),
    ("proto/codegen", &[]),
];

type Manifest = BTreeMap<String, toml::Value>;

pub(crate) fn manifest(crate_name: &str) -> Manifest {
    let path = root().join(crate_name).join("Cargo.toml");
    toml::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

fn keys(manifest: &Manifest, table: &str) -> BTreeSet<String> {
    let table = manifest.get(table).and_then(toml::Value::as_table);
    table.into_iter().flat_map(|table| table.keys().cloned()).collect()
}

#[test]
fn crates_depend_downwards_only() {
    let name = |folder: &str| match folder.split_once('/') {
        Some(("chaos" | "client" | "common", name)) => name.to_owned(),
        _ => folder.replace('/', "-"),
    };
    let ours: BTreeSet<String> = CRATES.iter().map(|(folder, _)| name(folder)).collect();
    let mut found = Vec::new();
    for &(name, allowed) in CRATES {
        let manifest = manifest(name);
        for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for dependency in keys(&manifest, table) {
                let dependency = dependency.as_str();
                // The state stores protobuf messages undecoded, and its tests build some.
                let is_allowed = allowed.contains(&dependency)
                    || (name, table, dependency) == ("master/state", "dev-dependencies", "proto");
                if ours.contains(dependency) && !is_allowed {
                    found.push(format!("{name} depends on {dependency}"));
                }
                if ["openraft", "redb"].contains(&dependency)
                    && name != "raft"
                    && (name, dependency) != ("agent/storage", "redb")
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
fn folders_are_rooted_in_mod_rs() {
    let sources = sources();
    let modules = sources.iter().map(|source| source.path.trim_end_matches(".rs"));
    let has_folder = |module: &&str| {
        let folder = format!("{module}/");
        sources.iter().any(|it| it.path.starts_with(&folder))
    };
    let found = modules.filter(has_folder).map(|it| format!("{it}.rs: move it to {it}/mod.rs"));
    assert_none("folders", &found.collect::<Vec<_>>());
}
