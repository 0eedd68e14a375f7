//! Tests on real directories.
//!
//! - `archives.rs`: tar archives, also against GNU tar and bsdtar, and imports that fail
//! - `mirrors.rs`: copies on one machine
//! - `passes.rs`: copies in several passes

mod archives;
mod mirrors;
mod passes;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use tempfile::TempDir;

use super::walk::first_extent;

/// A source, an empty target and room for other files.
struct Fixture {
    folder: TempDir,
    source: PathBuf,
    target: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| folder.path().join(name));
        for root in [&source, &target] {
            fs::create_dir(root).unwrap();
            fs::set_permissions(root, Permissions::from_mode(0o700)).unwrap();
        }
        Self { folder, source, target }
    }

    /// Returns a fixture whose source has every kind of entry and attribute.
    fn filled() -> Self {
        let fixture = Self::new();
        let path = |name: &str| fixture.source.join(name);
        let long = format!("dir/{}/{}", "d".repeat(120), "f".repeat(200));
        fs::create_dir_all(path(&long).parent().unwrap()).unwrap();
        fs::write(path(&long), "long name").unwrap();
        fs::write(fixture.source.join(OsStr::from_bytes(b"odd \xff\n=")), "odd name").unwrap();
        fs::write(path("dir.txt"), "sorts between dir and its contents as a string").unwrap();
        fs::write(path("empty"), "").unwrap();
        fs::write(path("large"), noise(700_001)).unwrap();
        fs::hard_link(path(&long), path("hard")).unwrap();
        symlink(&long, path("soft")).unwrap();
        symlink("../missing", path("dir/dangling")).unwrap();
        let sparse = File::create(path("sparse")).unwrap();
        (1..9).for_each(|n| sparse.write_all_at(&noise(5_000), n << 18).unwrap());
        sparse.set_len(3 << 20).unwrap();
        File::create(path("hole")).unwrap().set_len(1 << 20).unwrap();
        rustix::fs::mknodat(CWD, path("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        set_xattr(&path("large"), "user.a=b%25", b"binary\n\0\xff");
        set_xattr(&path("dir"), "user.empty", b"");
        if rustix::process::geteuid().is_root() {
            lchown(path("large"), Some(3_000_000), Some(77)).unwrap();
            lchown(path("soft"), Some(12), Some(13)).unwrap();
            set_xattr(&path("soft"), "trusted.note", b"on a link");
        }
        fs::set_permissions(path("large"), Permissions::from_mode(0o6750)).unwrap();
        fs::set_permissions(path("dir"), Permissions::from_mode(0o1751)).unwrap();
        let before_1970 = UNIX_EPOCH - Duration::new(86_400, 250_000_000);
        File::open(path("empty")).unwrap().set_modified(before_1970).unwrap();
        fixture
    }

    /// Runs a script next to the source and the target, and returns its output.
    fn shell(&self, script: &str) -> Vec<u8> {
        let mut command = std::process::Command::new("sh");
        command.current_dir(&self.folder).env("LC_ALL", "C.UTF-8").args(["-ec", script]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    fn assert_identical(&self) {
        let (source, target) = (describe(&self.source), describe(&self.target));
        assert_eq!(source.keys().collect::<Vec<_>>(), target.keys().collect::<Vec<_>>());
        source.iter().for_each(|(path, entry)| assert_eq!(*entry, target[path], "{path:?}"));
    }
}

fn open(path: &Path) -> OwnedFd {
    File::open(path).unwrap().into()
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes[..]);
    bytes
}

fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()).unwrap();
}

/// Describes each entry of a tree, without the code under test.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut entries, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let found = fs::symlink_metadata(&path).unwrap();
        let contents = if found.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            String::new()
        } else if found.is_file() {
            let file = File::open(&path).unwrap();
            let after = |offset| first_extent(&file, offset..found.len()).unwrap();
            let extents: Vec<_> = std::iter::successors(after(0), |it| after(it.end)).collect();
            let hash = ring::digest::digest(&ring::digest::SHA256, &fs::read(&path).unwrap());
            format!("{} links {extents:?} {hash:?}", found.nlink())
        } else {
            format!("{:?}", fs::read_link(&path).ok())
        };
        let text = format!(
            "{:o} {}:{} {}.{} {:?} {contents}",
            found.mode(),
            found.uid(),
            found.gid(),
            found.mtime(),
            found.mtime_nsec(),
            xattrs(&path)
        );
        entries.insert(path.strip_prefix(root).unwrap().to_owned(), text);
    }
    entries
}

fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut names = [0; 1024];
    let length = rustix::fs::llistxattr(path, &mut names[..]).unwrap();
    let read = |name: &str| {
        let mut value = [0; 1024];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..length].to_vec())
    };
    str::from_utf8(&names[..length]).unwrap().split_terminator('\0').map(read).collect()
}
