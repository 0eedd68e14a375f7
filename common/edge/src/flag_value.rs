//! Reads flags that hold either inline JSON or the path of a JSON file, as in Mesos.

use std::io;

use crate::input;

/// Returns the value itself if it is inline JSON, or else the contents of the file it names.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn content(value: &str) -> io::Result<String> {
    if value.trim_start().starts_with(['{', '[']) {
        Ok(value.to_owned())
    } else {
        input::read_file(path(value))
    }
}

/// Strips the optional `file://` prefix that Mesos allows on paths.
#[must_use]
pub fn path(value: &str) -> &str {
    value.strip_prefix("file://").unwrap_or(value)
}
