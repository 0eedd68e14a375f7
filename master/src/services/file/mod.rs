//! The service file: YAML or JSON text to a [`Definition`], and back. `docs/services.md` describes
//! the format. Nothing in a file is ignored, and an error names its line and the likely intention.
//!
//! - `tree.rs`: text to a tree with line numbers
//! - `fields.rs`: typed access to the tree, and hints for unknown keys
//! - `units.rs`: sizes, CPU amounts and durations
//! - `keys.rs`: the table of top-level keys
//! - `read.rs`, `write.rs`: their values, from the tree and back to the shape of the file
//! - `check.rs`: the rules between keys
//! - `compare.rs`: the differences between two definitions

mod check;
mod compare;
mod fields;
mod keys;
mod read;
#[cfg(test)]
mod tests;
mod tree;
mod units;
mod write;

use std::fmt;

pub use self::compare::differences;
pub use self::keys::render;
use crate::state::services::definition::{DEFINITION_BYTES_MAX, Definition};

/// The keys of `resources`. Any other resource is written under `resources.custom`.
const STANDARD_RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// Maximum number of characters of a value that an error repeats.
const QUOTE_CHARS_MAX: usize = 60;

/// The reason that a file is not a valid definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidFile {
    /// The line, counted from 1, unless the error concerns the whole file.
    pub line: Option<usize>,
    /// The error and how to correct it.
    pub message: String,
}

impl InvalidFile {
    fn at(line: usize, message: impl Into<String>) -> Self {
        Self { line: Some(line), message: message.into() }
    }

    fn whole(message: impl Into<String>) -> Self {
        Self { line: None, message: message.into() }
    }
}

impl fmt::Display for InvalidFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for InvalidFile {}

/// Parses and validates a definition in YAML or JSON. Every definition in the log has passed it.
///
/// # Errors
/// Reports the first error.
pub fn parse(text: &str) -> Result<Definition, InvalidFile> {
    if text.len() > DEFINITION_BYTES_MAX {
        return Err(InvalidFile::whole(format!(
            "the definition has {} bytes, more than the limit of {DEFINITION_BYTES_MAX}; fetch \
             large scripts with uris",
            text.len()
        )));
    }
    let root = tree::read(text.trim_start_matches('\u{feff}'))?;
    let definition = keys::definition(&root)?;
    match check::violation(&definition) {
        Some((path, message)) => Err(InvalidFile::at(root.line_of(&path), message)),
        None => Ok(definition),
    }
}

/// Shortens input for a message, and escapes invisible characters. It ends at the first `=` or `:`,
/// since the rest of a mistyped `NAME=value` may be a password.
fn excerpt(text: &str) -> String {
    let name = text.split_inclusive(['=', ':']).next().unwrap_or_default();
    let start: String = name.chars().take(QUOTE_CHARS_MAX).collect();
    let ellipsis = if start.len() < text.len() { "…" } else { "" };
    format!("{}{ellipsis}", start.escape_debug())
}

fn quote(text: &str) -> String {
    format!("'{}'", excerpt(text))
}
