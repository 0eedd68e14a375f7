//! On the agent, only `remove_volume_files` removes files of a volume, and each of its reasons
//! belongs to a few files.

use super::{assert_none, sources};

/// The code that removes directory trees, and the only files of the agent that may contain it.
const USERS: [(&str, &[&str]); 6] = [
    ("Reason::Destroy(", &["storage/src/volumes/mod.rs", "storage/src/volumes/trash.rs"]),
    ("Reason::FailedCreate(", &["storage/src/volumes/enforcement.rs"]),
    ("Reason::Fill", &["src/archive/builder.rs"]),
    ("removal::", &["storage/src/volumes/deletion.rs", "storage/src/volumes/directory.rs"]),
    // The remaining files remove sandboxes, container images, caches and scratch directories.
    ("directory::remove", &["src/exec/image/store.rs", "src/exec/runner/gc.rs"]),
    (
        "remove_dir_all",
        &[
            "src/backup/restic.rs",
            "src/exec/extras.rs",
            "src/exec/nested/log_files.rs",
            "src/startup/copies.rs",
            "src/transfer/mod.rs",
        ],
    ),
];

/// Returns whether a line has this text, or imports this item in braces.
fn uses(line: &str, text: &str) -> bool {
    let imports = text.rsplit_once("::").is_some_and(|(module, item)| {
        let list = line.split_once(&format!("{module}::{{")).map(|(_, list)| list);
        list.is_some_and(|it| it.split([',', '}']).any(|name| name.trim() == item))
    });
    imports || line.contains(text)
}

#[test]
fn one_function_removes_the_files_of_volumes() {
    let sources = sources();
    let agent = sources.iter().filter(|it| !it.is_test());
    let agent = Vec::from_iter(agent.filter_map(|it| Some((it.path.strip_prefix("agent/")?, it))));
    let mut found = Vec::new();
    for (text, allowed) in USERS {
        let users = agent.iter().filter(|(_, it)| it.code().any(|(_, line)| uses(line, text)));
        let mut users = Vec::from_iter(users.map(|(path, _)| *path));
        users.sort_unstable();
        if users != allowed {
            found.push(format!("`{text}` is in {users:?}, expected {allowed:?}"));
        }
    }
    assert_none("removals beside `agent/storage/src/volumes/deletion.rs`", &found);
}
