//! The service file: YAML or JSON text to a [`Definition`], and back.
//! `docs/services/service-file.md` describes it. Nothing is ignored, and an error names its line
//! and the likely intention.
//!
//! - `tree.rs`: text to a tree with line numbers
//! - `fields.rs`: typed access to the tree, and hints for unknown keys
//! - `units.rs`: sizes, CPU amounts and durations
//! - `vocabulary.rs`: the names and meanings of the keys
//! - `keys.rs`: the top-level keys
//! - `read.rs`, `process.rs`, `write.rs`: their values, from the tree and back
//! - `backup.rs`: the same for the `backup` key
//! - `canonical.rs`: the additional keys of the API's form
//! - `check.rs`: the rules between keys
//! - `documents.rs`: several services in one file, and errors of templates
//! - `desired.rs`: the file of volumes and reservations, which shares the tree and the units
//! - `export.rs`: that file, from the state
//! - `compare.rs`: the differences between two definitions

mod backup;
mod canonical;
mod check;
mod compare;
pub mod desired;
mod documents;
pub mod export;
mod fields;
mod keys;
mod process;
mod read;
#[cfg(test)]
mod tests;
mod tree;
mod units;
mod vocabulary;
mod write;

use std::collections::BTreeMap;
use std::fmt;

use master_leader::state::services::definition::{BackupPolicy, DEFINITION_BYTES_MAX, Definition};

pub use self::compare::differences;
pub use self::documents::{Document, parse_all};
pub use self::keys::render;
use self::tree::Node;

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

/// Parses and validates a definition in YAML or JSON. It does not render the templates.
///
/// # Errors
/// Reports the first error.
pub fn parse(text: &str) -> Result<Definition, InvalidFile> {
    let mut roots = roots(text)?;
    if let Some(second) = roots.get(1) {
        return Err(InvalidFile::at(second.line, "expected one service, found a second document"));
    }
    definition(&mut roots[0])
}

/// Returns a file that [`parse`] reads as the same definition, with its keys in the usual order.
#[must_use]
pub fn to_yaml(definition: &Definition) -> String {
    let file = render(definition).to_file();
    let entries =
        vocabulary::SERVICE.iter().filter_map(|key| Some(BTreeMap::from([(key, file.get(key)?)])));
    let yaml: Result<String, _> = entries.map(|entry| serde_saphyr::to_string(&entry)).collect();
    // Indentation can take a large definition over the size limit. JSON, a subset, needs none.
    let is_exact = |text: &String| parse(text).is_ok_and(|read| read == *definition);
    yaml.ok().filter(is_exact).unwrap_or_else(|| file.to_string())
}

fn roots(text: &str) -> Result<Vec<Node>, InvalidFile> {
    if text.len() > DEFINITION_BYTES_MAX {
        return Err(InvalidFile::whole(format!(
            "the definition has {} bytes, more than the limit of {DEFINITION_BYTES_MAX}; fetch \
             large scripts with uris",
            text.len()
        )));
    }
    tree::documents(text.trim_start_matches('\u{feff}'), DEFINITION_BYTES_MAX)
}

fn definition(root: &mut Node) -> Result<Definition, InvalidFile> {
    canonical::merge(root)?;
    let definition = keys::definition(root)?;
    match check::violation(&definition) {
        Some((path, message)) => Err(InvalidFile::at(root.at(&path).line, message)),
        None => Ok(definition),
    }
}

/// Parses a file that has only the `backup` key.
pub fn parse_backup(text: &str) -> Result<BackupPolicy, InvalidFile> {
    let node = &roots(text)?[0];
    let file = fields::Field { key: "the file", node }.fields("`backup: {…}`", &["backup"])?;
    file.required("backup", "{to: /mnt/backups}", backup::read)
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
