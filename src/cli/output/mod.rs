//! The output formats, and the only code that writes to standard output. All output has its control
//! characters escaped.
//!
//! - `table.rs`: tables
//! - `color.rs`: colours of states
//! - `escape.rs`: escaping
//! - `abbreviate.rs`: short ids
//! - `human.rs`: the wording of resources, sizes and states, also in the masters' texts
//! - `time.rs`: dates and durations

pub(super) mod abbreviate;
mod color;
pub(crate) mod escape;
pub(crate) mod human;
pub(crate) mod table;
pub(super) mod time;

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write as _};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use clap::ValueEnum;
use serde_json::Value;

use crate::exit::Failure;
use crate::progress;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// A table, fitted to the terminal
    Table,
    /// A table with all columns, not truncated
    Wide,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

impl Output {
    /// Returns whether the format is machine-readable.
    pub(crate) fn is_data(self) -> bool {
        matches!(self, Self::Json | Self::Yaml)
    }

    /// Serializes a value. The table formats fall back to JSON.
    pub(crate) fn data(self, value: &Value) -> Result<String, Failure> {
        match self {
            Self::Table | Self::Wide | Self::Json => Ok(format!("{value:#}\n")),
            // Start with `---`, since `--watch` prints several documents.
            Self::Yaml => match serde_saphyr::to_string(value) {
                Ok(text) if escape::multiline(&text) == text => Ok(format!("---\n{text}")),
                // An escape would change a bare YAML string. JSON is YAML too, and quotes them all.
                Ok(_) => Ok(format!("---\n{value:#}\n")),
                Err(error) => Err(Failure::Refused(format!("cannot serialize as YAML: {error}"))),
            },
        }
    }
}

/// A value as the text of a cell.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Builds the cells of a table row from values that implement `Display`.
macro_rules! row {
    ($($cell:expr),+ $(,)?) => { vec![$($cell.to_string()),+] };
}
pub(crate) use row;

/// Formats an optional value as a cell, which is empty for `None`.
pub(crate) fn cell(value: &Option<impl ToString>) -> String {
    value.as_ref().map(ToString::to_string).unwrap_or_default()
}

pub(crate) fn yes_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}

pub(crate) fn join(texts: impl IntoIterator<Item = String>, separator: &str) -> String {
    texts.into_iter().collect::<Vec<_>>().join(separator)
}

/// Prints the result of a command: `data` in a machine-readable format, and otherwise `line`.
pub(crate) fn print_result(output: Output, data: &Value, line: &str) -> Result<(), Failure> {
    if output.is_data() { print_data(output, data) } else { print_line(line) }
}

/// Prints a value in the given format.
pub(crate) fn print_data(output: Output, value: &Value) -> Result<(), Failure> {
    print(&output.data(value)?)
}

/// Escapes control characters. Colours are stripped if standard output is not a terminal or
/// `NO_COLOR` is set, unless `CLICOLOR_FORCE` is set.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let text = escape::multiline(text);
    let has_colours = text.contains('\x1b');
    match AutoStream::choice(&io::stdout()) {
        ColorChoice::Never if has_colours => strip_str(&text).to_string().into(),
        _ => text,
    }
}

/// Prints to standard output. A closed pipe is not an error.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_checked(text).map(drop)
}

/// Prints exactly one line, whatever the values in it hold.
pub(crate) fn print_line(text: &str) -> Result<(), Failure> {
    print(&(escape::line(text) + "\n"))
}

/// Prints warnings to standard error.
pub(crate) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        anstream::eprintln!("warning: {}", escape::line(warning.clone()));
    }
}

/// Whether standard output is still open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pipe {
    Open,
    Closed,
}

/// Prints, and reports a closed pipe so that streaming commands can stop.
pub(crate) fn print_checked(text: &str) -> Result<Pipe, Failure> {
    print_raw(&printable(text))
}

/// Prints text that is already escaped and may contain our own terminal commands.
pub(super) fn print_raw(text: &str) -> Result<Pipe, Failure> {
    let write = || {
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes()).and_then(|()| out.flush())
    };
    match progress::suspend(write) {
        Ok(()) => Ok(Pipe::Open),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Pipe::Closed),
        Err(error) => Err(Failure::Refused(format!("standard output: {error}"))),
    }
}

/// Size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Screen {
    pub(crate) columns: usize,
    pub(crate) lines: usize,
}

impl Screen {
    /// The fallback size.
    pub(crate) const SMALLEST: Self = Self { columns: 80, lines: 24 };

    /// Returns the size of standard output, if it is a terminal.
    pub(crate) fn of_output() -> Option<Self> {
        io::stdout().is_terminal().then(|| match crossterm::terminal::size() {
            // Some terminals report no size.
            Ok((0, _) | (_, 0)) | Err(_) => Self::SMALLEST,
            Ok((columns, lines)) => Self { columns: columns.into(), lines: lines.into() },
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn data_keeps_its_values_when_it_is_escaped() {
        for text in ["a\x1b[39m\r\nb", "a\x7f\u{9b}\u{85}", "a\u{202e}b", "a\u{2028}b\n"] {
            let value = json!({text: [text]});
            let [json, yaml] = [Output::Json, Output::Yaml]
                .map(|output| printable(&output.data(&value).unwrap()).into_owned());
            assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), value);
            assert_eq!(serde_saphyr::from_str::<Value>(&yaml).unwrap(), value);
            assert!(!(json + &yaml).replace('\n', "").contains(escape::is_control), "{text:?}");
        }
    }

    #[test]
    fn yaml_matches_json() {
        let value = json!([{"role": "no", "mb": 1.0, "labels": [], "id": "0001", "path": null,
            "text": "a: b\n  c", "empty": ""}]);
        let text = Output::Yaml.data(&value).unwrap();
        assert!(text.starts_with("---\n") && text.ends_with('\n'), "{text}");
        // Readers of older YAML take a bare `no` for false.
        assert!(!text.contains("role: no\n"), "{text}");
        assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), value);
    }
}
