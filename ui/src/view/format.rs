//! Fields, amounts and times as text.

use std::time::{SystemTime, UNIX_EPOCH};

use resources::resource::Resource;
use serde_json::json;

/// Formats a field of a response. An absent one is empty.
pub(crate) trait Text {
    fn text(&self) -> String;
}

macro_rules! as_text {
    ($($type:ty),+ => $format:expr) => {
        $(impl Text for $type { fn text(&self) -> String { $format(self) } })+
    };
}
as_text!(&str, String, u32, u64, usize, f64 => ToString::to_string);
as_text!(bool => |flag: &bool| if *flag { "Yes" } else { "No" }.to_owned());
as_text!(Vec<String> => |list: &[String]| list.join(", "));

impl<T: Text> Text for Option<T> {
    fn text(&self) -> String {
        self.as_ref().map(T::text).unwrap_or_default()
    }
}

pub(crate) fn shorten(text: &str, chars_max: usize) -> String {
    let cut = text.char_indices().nth(chars_max);
    cut.map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Removes colours and other terminal controls. Each line is handled alone, so that an unfinished
/// sequence cannot hide the rest of a log.
pub(crate) fn without_controls(text: &str) -> String {
    let lines = text.split('\n').map(|line| anstream::adapter::strip_str(line).to_string());
    lines.collect::<Vec<_>>().join("\n")
}

/// Escapes the characters that reverse the direction of text or break its line, as the command line
/// does. They could make a definition read differently than it works.
pub(crate) fn escape_direction(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.push_str(&format!(r"\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

pub(crate) fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

/// Turns a constant such as `TASK_RUNNING` or `GROW_VOLUME` into lowercase words.
pub(crate) fn words(name: &str) -> String {
    let name = name.trim_start_matches("TASK_").trim_start_matches("OPERATION_");
    name.to_lowercase().replace('_', " ")
}

/// Formats a positive number with thousands separators and at most three decimals.
pub(crate) fn number(value: f64) -> String {
    let mut text = format!("{value:.3}");
    for at in (1..text.len().saturating_sub(6)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[expect(clippy::cast_possible_truncation, reason = "a fraction of a byte is not shown")]
pub(crate) fn bytes(value: f64) -> String {
    edge::input::size::format(value as u64).replace(' ', "\u{a0}")
}

/// Formats an amount of the named resource.
pub(crate) fn amount(name: &str, value: f64) -> String {
    let is_size = matches!(name, "mem" | "disk") && value > 0.0;
    if is_size { bytes(value * 1024.0 * 1024.0) } else { number(value) }
}

pub(crate) fn duration(seconds: f64) -> String {
    match seconds {
        ..0.01 => format!("{:.1} ms", seconds * 1000.0),
        ..1.0 => format!("{:.0} ms", seconds * 1000.0),
        ..10.0 => format!("{} s", number((seconds * 10.0).round() / 10.0)),
        ..90.0 => format!("{seconds:.0} s"),
        ..5_400.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// Returns the Unix time.
pub(crate) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

#[expect(clippy::cast_possible_truncation, reason = "fractions of a second are not shown")]
pub(crate) fn utc(seconds: f64) -> String {
    let time = jiff::Timestamp::from_second(seconds as i64);
    time.map(|time| time.to_string().replace('T', " ").replace('Z', " UTC")).unwrap_or_default()
}

pub(crate) fn parse_resource(sent: &schema::Resource) -> Option<Resource> {
    sent.clone().try_into().ok()
}

/// Formats a resource as the command line does.
pub(crate) fn resource(sent: &schema::Resource) -> String {
    parse_resource(sent).map_or_else(|| json!(sent).to_string(), |it| it.human().mib().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_controls_are_removed() {
        for (raw, shown) in [
            ("\x1b[1;32mINFO\x1b[0m\tcafé ✓\n", "INFO\tcafé ✓\n"),
            ("\x1b[38;2;1;2;3ma\x1b(B\x1b[m\x1b[2K\x1b[?25l\x07", "a"),
            ("\x1b]8;;file:///x\x1b\\link\x1b]8;;\x1b\\", "link"),
            ("a\x1b]0;unfinished\nb\x1b[3", "a\nb"),
            ("\x1b[é\x1b✓\nb", "\nb"),
        ] {
            assert_eq!(without_controls(raw), shown, "{raw:?}");
        }
    }

    #[test]
    fn amounts_and_times() {
        let numbers = [0.0, 0.25, 100.0, 1_000.0, 1_234_567.5].map(number);
        assert_eq!(numbers, ["0", "0.25", "100", "1,000", "1,234,567.5"]);
        assert_eq!(amount("mem", 1_536.0), "1.5\u{a0}GiB");
        assert_eq!([0.042, 2.0, 86_400.0].map(duration), ["42 ms", "2 s", "24 h"]);
        assert_eq!(utc(86_461.5), "1970-01-02 00:01:01 UTC");
        assert_eq!(shorten("äöü", 2), "äö…");
    }
}
