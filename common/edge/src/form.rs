//! Percent-decodes paths, query strings and the form bodies of the unversioned endpoints. As in
//! Mesos, the content type of a form body is not checked.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum number of parameters in a query string or form body.
const PAIRS_MAX: usize = 1_024;

/// A malformed query string or form body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidForm {
    /// A percent sign is not followed by two hex digits.
    #[error("malformed % escape in '{0}'")]
    Escape(String),
    /// The decoded bytes are not UTF-8.
    #[error("'{0}' is not UTF-8 after decoding")]
    Utf8(String),
    /// The number of parameters exceeds the limit.
    #[error("found {0} parameters; the limit is {PAIRS_MAX}. Send only those the endpoint takes")]
    TooMany(usize),
}

/// Parses a query string into a map. The last value of a repeated key wins, as in Mesos.
///
/// # Errors
/// Fails on a malformed escape, invalid UTF-8 or too many parameters.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, InvalidForm> {
    match split(text).count() {
        0..=PAIRS_MAX => pairs(text).collect(),
        found => Err(InvalidForm::TooMany(found)),
    }
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(['&', ';']).filter(|pair| !pair.is_empty())
}

/// Returns whether the query requests a dry run.
///
/// # Errors
/// Fails on a misspelt name or value. Other unknown parameters are ignored, as in Mesos, but
/// ignoring a misspelt `dry_run` would execute the call.
pub fn is_dry_run(query: &BTreeMap<String, String>) -> Result<bool, String> {
    let is_misspelt = |name: &&String| *name != "dry_run" && name.to_lowercase().starts_with("dry");
    if let Some(name) = query.keys().find(is_misspelt) {
        return Err(format!("Expecting 'dry_run', found '{name}'"));
    }
    match query.get("dry_run").map(String::as_str) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(other) => Err(format!("Expecting 'dry_run' to be 'true' or 'false', found '{other}'")),
    }
}

/// Returns the decoded key-value pairs in order, including repeated keys.
pub fn pairs(text: &str) -> impl Iterator<Item = Result<(String, String), InvalidForm>> {
    split(text).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(key, Plus::Space)?, decode(value, Plus::Space)?))
    })
}

/// Decodes a path segment. Returns `None` for a malformed escape or invalid UTF-8.
#[must_use]
pub fn decode_path(segment: &str) -> Option<Cow<'_, str>> {
    if segment.contains('%') {
        decode(segment, Plus::Plus).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(segment))
    }
}

/// Decoding of `+`: a space in forms, a literal plus in paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plus {
    Space,
    Plus,
}

fn decode(text: &str, plus: Plus) -> Result<String, InvalidForm> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' if plus == Plus::Space => b' ',
            b'%' => hex(rest.next())
                .zip(hex(rest.next()))
                .map(|(high, low)| high << 4 | low)
                .ok_or_else(|| InvalidForm::Escape(shorten(text)))?,
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| InvalidForm::Utf8(shorten(text)))
}

fn hex(digit: Option<u8>) -> Option<u8> {
    match digit? {
        digit @ b'0'..=b'9' => Some(digit - b'0'),
        digit @ b'a'..=b'f' => Some(digit - b'a' + 10),
        digit @ b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

/// Truncates the input for an error message.
fn shorten(text: &str) -> String {
    const CHARACTERS_MAX: usize = 60;
    if text.chars().count() <= CHARACTERS_MAX {
        return text.to_owned();
    }
    text.chars().take(CHARACTERS_MAX).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_bodies() {
        let pairs = parse("slaveId=a-S0&resources=%5B%7B%22name%22%3A+%22cpus%22%7D%5D&x").unwrap();
        assert_eq!(pairs["slaveId"], "a-S0");
        assert_eq!(pairs["resources"], "[{\"name\": \"cpus\"}]");
        assert_eq!(pairs["x"], "");
        assert_eq!(parse("a=1&a=2&&").unwrap()["a"], "2");
        assert_eq!(parse("a=b=c%2B").unwrap()["a"], "b=c+");
        assert_eq!(parse("").unwrap().len(), 0);
        assert_eq!(parse("a=%c3%BC").unwrap()["a"], "ü");
        assert_eq!(parse("a=%g1"), Err(InvalidForm::Escape("%g1".into())));
        assert_eq!(parse("a=1%2"), Err(InvalidForm::Escape("1%2".into())));
        assert_eq!(parse("a=%ff"), Err(InvalidForm::Utf8("%ff".into())));
    }

    #[test]
    fn the_number_of_parameters_is_limited() {
        let form = |count: usize| (0..count).map(|n| format!("k{n}&")).collect::<String>();
        assert_eq!(parse(&form(PAIRS_MAX)).unwrap().len(), PAIRS_MAX);
        assert_eq!(parse(&form(PAIRS_MAX + 1)), Err(InvalidForm::TooMany(PAIRS_MAX + 1)));
    }

    #[test]
    fn plus_in_a_path_is_literal() {
        assert_eq!(decode_path("a+b%20c").as_deref(), Some("a+b c"));
        assert_eq!(decode_path("a%"), None);
    }
}
