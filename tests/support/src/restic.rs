//! Empty restic repositories that open at once. The key of `restic init` takes half a second of CPU
//! time at each use, so the one in `tests/data/restic` has the least cost that scrypt allows.

use std::fs;
use std::path::Path;
use std::process::Command;

/// The password of these repositories.
pub const PASSWORD: &str = "test-password";
/// The SHA-256 of the key file, which is its name.
const KEY_ID: &str = "2f440cf7d2c3f0e4db45a504b491896bf230eef855aa9f7a2efd75a97c55414e";

/// Requires restic 0.18 or later.
///
/// # Panics
/// If it is not installed.
#[track_caller]
pub fn require() {
    let help = Command::new("restic").args(["restore", "--help"]).output();
    let is_recent =
        help.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains("--exclude-xattr"));
    assert!(is_recent, "this test needs restic 0.18, which `tests/run --system` installs");
}

/// Creates a repository.
///
/// # Panics
/// If the directory is not writable.
pub fn seed(directory: &Path) {
    let create = || {
        fs::create_dir_all(directory.join("keys"))?;
        fs::write(
            directory.join("keys").join(KEY_ID),
            include_bytes!("../../data/restic/key.json"),
        )?;
        fs::write(directory.join("config"), include_bytes!("../../data/restic/config"))
    };
    create().expect("the test's directory is writable");
}
