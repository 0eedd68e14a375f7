//! What a flag names: a file, or the JSON itself in its place, as Mesos' flags have it. Must not
//! know what it says. Next: `form.rs`.

use std::fs;
use std::io;

/// The JSON that a flag holds, or that of the file which it names.
///
/// # Errors
/// When that file cannot be read.
pub fn content(value: &str) -> io::Result<String> {
    match value.trim_start().starts_with(['{', '[']) {
        true => Ok(value.to_owned()),
        false => fs::read_to_string(path(value)),
    }
}

/// Takes off the `file://` that Mesos allows before a path.
#[must_use]
pub fn path(value: &str) -> &str {
    value.strip_prefix("file://").unwrap_or(value)
}
