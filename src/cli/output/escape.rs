//! Escapes control characters in text that comes from servers, clients or files, so that it can
//! neither forge a line nor command a terminal. The escapes are JSON's: applied to serialized
//! JSON, they leave it valid and its values unchanged.

use std::borrow::Cow;
use std::fmt::Display;

/// The sequences that colour a table's cells: red, green, yellow, and the ways to end them.
const COLOURS: [&str; 6] =
    ["\x1b[38;5;1m", "\x1b[38;5;2m", "\x1b[38;5;3m", "\x1b[39m", "\x1b[0m", "\x1b[m"];

/// Whether a terminal may act on the character: C0 and C1 controls, line and paragraph separators,
/// and the characters that reverse the direction of text.
pub(crate) fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a value for use within one line, escaping every control character.
pub(crate) fn line(value: impl Display) -> String {
    let text = value.to_string();
    if !text.contains(is_control) {
        return text;
    }
    let mut escaped = String::new();
    text.chars().for_each(|character| push(&mut escaped, character));
    escaped
}

/// Escapes formatted output, keeping line feeds, tabs and table colours. Values that may contain a
/// line feed must go through [`line`] first.
pub(crate) fn multiline(text: &str) -> Cow<'_, str> {
    let is_layout = |character| matches!(character, '\n' | '\t');
    if !text.contains(|character| is_control(character) && !is_layout(character)) {
        return text.into();
    }
    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        let is_colour = || COLOURS.iter().any(|colour| text[index..].starts_with(colour));
        if is_layout(character) || (character == '\x1b' && is_colour()) {
            escaped.push(character);
        } else {
            push(&mut escaped, character);
        }
    }
    escaped.into()
}

fn push(text: &mut String, character: char) {
    match character {
        '\n' => text.push_str(r"\n"),
        '\r' => text.push_str(r"\r"),
        '\t' => text.push_str(r"\t"),
        _ if is_control(character) => text.push_str(&format!(r"\u{:04x}", u32::from(character))),
        _ => text.push(character),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_no_control_character() {
        for (text, expected) in [
            ("Größe 東京 a\\b", "Größe 東京 a\\b"),
            ("a\r\nb\tc", r"a\r\nb\tc"),
            ("\x1b[39m\x1b]0;T\x07", r"\u001b[39m\u001b]0;T\u0007"),
            ("\0\x7f\u{9b}\u{2028}\u{202e}\u{2066}", r"\u0000\u007f\u009b\u2028\u202e\u2066"),
        ] {
            assert_eq!(line(text), expected);
        }
    }

    #[test]
    fn a_page_keeps_its_layout_and_colours_only() {
        let kept = "a\tb\n\x1b[38;5;2mactive\x1b[39m\n";
        assert_eq!(multiline(kept), kept);
        assert_eq!(multiline("\r\x1b[2J\x1b[8m\u{9b}\n"), "\\r\\u001b[2J\\u001b[8m\\u009b\n");
    }
}
