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

use forms::text::BOM;
pub use forms::text::{line_at, read, read_file};

/// Opening and closing quotes, including those that word processors substitute.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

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
