//! Reads files and values as people and their editors write them. Every reader of a flag or of a
//! hand-written file goes through this module. It converts the input to the strict form that the
//! parsers of stored data accept, so the meaning of stored data never depends on it.
//!
//! - `declaration.rs`: lists of resources and attributes
//! - `json.rs`: Mesos messages, ACLs and credentials
//! - `size.rs`: sizes with units
//! - `unique_keys.rs`: refuses JSON that repeats a key

pub mod declaration;
pub mod json;
pub mod size;
pub mod unique_keys;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The byte order mark.
const BOM: char = '\u{feff}';
/// Opening and closing quotes, including those that word processors substitute.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Reads a text file; see [`read`].
///
/// # Errors
/// Fails if the file is unreadable, too large or not text.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read(File::open(path)?)
}

/// Reads UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. The result has no byte
/// order mark, and its lines end with `\n`.
///
/// # Errors
/// Fails if the source is unreadable, too large or not text.
pub fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("too large; the limit is {FILE_BYTES_MAX} bytes")));
    }
    let text = decode(bytes)
        .map_err(|reason| io::Error::other(format!("{reason}; save the file as UTF-8")))?;
    Ok(text.trim_start_matches(BOM).replace("\r\n", "\n").replace('\r', "\n"))
}

fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match bytes.as_slice() {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ if bytes.contains(&0) => return Err("found a NUL byte".to_owned()),
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let line = line_at(error.as_bytes(), error.utf8_error().valid_up_to());
                format!("line {line}: invalid UTF-8")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| "invalid UTF-16".to_owned())
}

/// Returns the number of the line that contains a byte offset, counting from 1.
#[must_use]
pub fn line_at(text: &[u8], offset: usize) -> usize {
    text.iter().take(offset).filter(|byte| **byte == b'\n').count() + 1
}

/// Removes surrounding whitespace and the invisible characters that come with pasted text.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == BOM || c == '\u{200b}')
}

/// Trims a value and removes a pair of quotes around it, which only a shell would have removed.
#[must_use]
pub fn unquote(text: &str) -> &str {
    let text = trim(text);
    let inner = QUOTES.iter().find_map(|&(open, close)| {
        text.strip_prefix(open)?.strip_suffix(close).filter(|inner| !inner.contains(close))
    });
    inner.map_or(text, trim)
}

/// Returns whether a text contains a quote of any kind.
#[must_use]
pub fn has_quote(text: &str) -> bool {
    QUOTES.iter().any(|&(open, close)| text.contains([open, close]))
}

/// Returns the trimmed lines that are neither empty nor `#` comments.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the non-empty items of a list that is separated by commas or line breaks.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n']).map(unquote).filter(|item| !item.is_empty())
}

/// Parses `true`, `yes`, `on`, `1` and their opposites, in any letter case.
#[must_use]
pub fn boolean(text: &str) -> Option<bool> {
    match unquote(text).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the word of `known` that `word` most likely misspells.
#[must_use]
pub fn closest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    let word = word.to_lowercase();
    let distance = |known: &str| strsim::damerau_levenshtein(&word, &known.to_lowercase());
    let is_close = |known: &&str| {
        let extends = known.len() > 2 && word.starts_with(known);
        extends || distance(known) <= (known.len() / 3).max(1)
    };
    known.iter().copied().filter(is_close).min_by_key(|known| distance(known))
}

#[cfg(test)]
mod tests;
