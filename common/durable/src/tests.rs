//! Checks what each operation syncs, and under which name.

use std::cell::RefCell;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, symlink};

use tempfile::{TempDir, tempdir};

use super::*;

thread_local! {
    static SYNCED: RefCell<Vec<PathBuf>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn record_sync(file: &File) {
    let path = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap();
    SYNCED.with_borrow_mut(|all| all.push(path));
}

/// Returns the paths in `dir` that were synced since the last call.
fn synced(dir: &TempDir) -> Vec<String> {
    let root = dir.path().canonicalize().unwrap();
    let relative = |it: PathBuf| Some(format!("/{}", it.strip_prefix(&root).ok()?.display()));
    SYNCED.take().into_iter().filter_map(relative).collect()
}

#[test]
fn content_is_synced_before_its_name() {
    let dir = tempdir().unwrap();
    let path = |name| dir.path().join(name);
    create_dir_all(path("a/b"), 0o700).unwrap();
    assert_eq!(synced(&dir), ["/a", "/"]);
    create_dir_all(path("a/b"), 0o700).unwrap();
    write(path("a/b/key"), "one", 0o600).unwrap();
    assert_eq!(synced(&dir), ["/a/b/key.part", "/a/b"]);
    rename(path("a/b/key"), path("a/key")).unwrap();
    assert_eq!(synced(&dir), ["/a/b/key", "/a", "/a/b"]);
    remove_file(path("a/key")).unwrap();
    assert_eq!(synced(&dir), ["/a"]);
    assert_eq!(parent(Path::new("key")), Path::new("."));
}

#[test]
fn leftovers_and_dropped_drafts_have_no_effect() {
    let dir = tempdir().unwrap();
    let path = |name| dir.path().join(name);
    symlink("other", path("key.part")).unwrap();
    write(path("key"), "one", 0o600).unwrap();
    Draft::create(path("key"), 0o644).unwrap().file().write_all(b"two").unwrap();
    assert_eq!(fs::read(path("key")).unwrap(), b"one");
    assert_eq!(fs::metadata(path("key")).unwrap().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn every_directory_in_a_chain_of_links_is_synced() {
    let dir = tempdir().unwrap();
    let path = |name| dir.path().join(name);
    for name in ["etc", "links", "keys/2"] {
        fs::create_dir_all(path(name)).unwrap();
    }
    fs::write(path("keys/2/key"), "").unwrap();
    symlink(path("keys/2"), path("links/current")).unwrap();
    symlink("../links/current/key", path("etc/key")).unwrap();
    sync_with_ancestors(path("etc/key")).unwrap();
    let mut found = synced(&dir);
    found.sort();
    found.dedup();
    assert_eq!(found, ["/", "/etc", "/keys", "/keys/2", "/keys/2/key", "/links"]);
}

#[test]
fn a_file_system_without_sync_is_accepted() {
    sync("/proc/version").unwrap();
    sync_with_ancestors("/proc/self/status").unwrap();
}

#[test]
fn an_unusable_directory_is_reported_with_its_cause() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("dead");
    // Like a dead mount, this exists and fails every `stat`.
    symlink("dead", &path).unwrap();
    let error = create_dir_all(&path, 0o700).unwrap_err();
    assert_eq!(error.kind(), fs::metadata(&path).unwrap_err().kind());
}
