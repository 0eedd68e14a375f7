//! Files are renamed only by the crate `durable`, because a power failure can undo a plain rename
//! or leave an empty file.

use super::{assert_none, sources};

/// The files that rename by themselves, with the number of renames and the reason.
const EXCEPTIONS: [(&str, usize, &str); 6] = [
    ("agent/src/exec/frame.rs", 1, "describes processes, which a power failure ends"),
    ("agent/src/exec/logs/rotation.rs", 1, "a task's output is not synced, and must not wait"),
    ("agent/src/exec/supervisor/sandbox.rs", 2, "no task resumes in its sandbox after a reboot"),
    ("agent/src/http/v0/mod.rs", 1, "the address of an executor, which a power failure ends"),
    ("agent/storage/src/volumes/create.rs", 1, "renames and syncs by descriptor"),
    ("agent/storage/src/volumes/trash.rs", 1, "renames and syncs by descriptor"),
];

fn renames(line: &str) -> bool {
    let line = line.replace("durable::rename", "").replace("fn rename", "").replace(".rename(", "");
    let mut words = line.split(|it: char| !it.is_alphanumeric() && it != '_');
    ["::rename", "renameat", " rename(", "(rename("].iter().any(|it| line.contains(it))
        || line.contains("fs::{") && words.any(|word| word == "rename")
}

#[test]
fn renames_are_recognized() {
    for line in ["tokio::fs::rename(a, b)", "use std::fs::{rename as mv};", "renameat_with(a)"] {
        assert!(renames(line), "{line}");
    }
    for line in ["durable::rename(a, b)", "disk.rename(a, b)", "#[serde(rename = \"a\")]"] {
        assert!(!renames(line), "{line}");
    }
}

#[test]
fn files_are_renamed_durably() {
    let mut found = Vec::new();
    for source in sources() {
        let path = &source.path;
        // The drills rename files to inject faults.
        if source.is_test() || path.starts_with("chaos/") || path.starts_with("common/durable/") {
            continue;
        }
        let lines: Vec<usize> = source.code().filter(|it| renames(it.1)).map(|it| it.0).collect();
        let allowed = EXCEPTIONS.iter().find(|it| it.0 == path).map_or(0, |it| it.1);
        if lines.len() != allowed {
            found.push(format!("{path}: expected {allowed}, found them in lines {lines:?}"));
        }
    }
    assert_none("renames that should use `durable::write` or `durable::rename`", &found);
}
