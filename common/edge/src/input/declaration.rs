//! Lists of resources and attributes. Mesos' grammar (`resources::format::parse`) drops all spaces,
//! pairs up any numbers in brackets and keeps quotes. These functions read what the writer meant.
//!
//! Mesos reads `[80,443]` as one range, and `CPUS` as a custom resource. An agent whose checkpoint
//! holds that reading keeps it, with a warning. An agent also only warns of unknown JSON keys and
//! of unclear text such as `cpus:1 5`, whereas the operator's commands refuse them.

use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::format::parse::{self, InvalidAttributes};
use resources::resource::standard_name;
use resources::types::truncate;

use super::{has_quote, lines, list, size, trim, unquote};

/// Rewrites a list of resources in Mesos' grammar: `MEM: 1G, ports: 80` becomes
/// `mem:1024;ports:[80-80]`. Mistakes that the grammar reports are left to it.
///
/// # Errors
/// Names an item that the grammar would misread, and whose meaning is unclear.
pub fn resources(text: &str) -> Result<String, String> {
    rewrite(text, &["ports"])
}

/// Like [`resources()`], for a list of amounts, in which `ports:2` means any two ports.
///
/// # Errors
/// Names an item whose meaning is unclear.
pub fn quantities(text: &str) -> Result<String, String> {
    rewrite(text, &[])
}

/// The resources named in `ranged` have ranges even without brackets.
fn rewrite(text: &str, ranged: &[&str]) -> Result<String, String> {
    // A comma before a digit is part of a number or of a list of ports.
    let is_separator = |rest: &str| !trim(rest).starts_with(|c: char| c.is_ascii_digit());
    let rewritten = items(text, is_separator).into_iter().map(|item| {
        resource(&item, ranged)
            .map_err(|reason| format!("resource '{}' {reason}", truncate::text(&item)))
    });
    Ok(rewritten.collect::<Result<Vec<_>, _>>()?.join(";"))
}

fn resource(item: &str, ranged: &[&str]) -> Result<String, &'static str> {
    let Some((head, value)) = item.split_once(':').filter(|(_, value)| !value.contains(':')) else {
        return Ok(item.to_owned());
    };
    let (head, value) = (unquote(head), unquote(value));
    if has_quote(head) {
        return Err("has a quote in its name or role");
    }
    let (name, role) = head.split_at(head.find('(').unwrap_or(head.len()));
    let name = trim(name);
    let name = standard_name(name).filter(|it| it.eq_ignore_ascii_case(name)).unwrap_or(name);
    let value = if let Some(inner) = between(value, '[', ']') {
        ranges(inner)?
    } else if let Some(inner) = between(value, '{', '}') {
        format!("{{{}}}", list(inner).map(word).collect::<Result<Vec<_>, _>>()?.join(","))
    } else if ranged.contains(&name) && !matches!(value, "" | "0") {
        ranges(value)?
    } else if value.contains(',') && !value.contains(['[', '{']) {
        return Err("has a comma in its amount; use a decimal point, and no thousands separator");
    } else if matches!(name, "mem" | "disk") && value.ends_with(char::is_alphabetic) {
        let size = size::megabytes(value);
        size.ok_or("needs a number of MB, or a size such as 512MiB or 10G")?.to_string()
    } else {
        word(value)?.to_owned()
    };
    Ok(format!("{name}{role}:{value}"))
}

/// Returns a warning if the name of a resource, although valid, is probably a mistake.
#[must_use]
pub fn name_warning(name: &str) -> Option<String> {
    let advice = match standard_name(trim(name)) {
        Some(meant) if meant != name => format!("did you mean '{meant}'?"),
        _ if name.contains(|c: char| c.is_whitespace() || c.is_control()) => {
            "check the spaces and control characters in its name".to_owned()
        }
        _ => return None,
    };
    Some(format!("'{}' is a custom resource; {advice}", truncate::text(name)))
}

/// Parses a list of attributes. A quoted value is text, and so is a number that is too large for a
/// scalar, such as an account number.
///
/// # Errors
/// Names the first item that is invalid or unclear.
pub fn attributes(text: &str) -> Result<Vec<Attribute>, String> {
    let mut attributes = Vec::new();
    for item in items(text, |_| false) {
        let unclear = |reason| format!("attribute '{}' {reason}", truncate::text(&item));
        let pair = item.split_once(':').filter(|(name, _)| !unquote(name).is_empty());
        let (name, written) = pair.ok_or_else(|| unclear("is not name:value"))?;
        let (name, value) = (unquote(name), unquote(written));
        let as_text =
            || Attribute { name: name.to_owned(), value: AttributeValue::Text(value.to_owned()) };
        let is_quoted = value != trim(written) && !value.is_empty();
        if has_quote(name) || (has_quote(value) && !is_quoted) {
            return Err(unclear("has an unmatched quote"));
        }
        if is_quoted {
            attributes.push(as_text());
            continue;
        }
        let strict = match (between(value, '[', ']'), value.split_once(',')) {
            (Some(inner), _) => ranges(inner),
            (None, Some((_, rest))) if rest.is_empty() || rest.contains(':') => {
                Err("has a comma; separate attributes with ';', or quote the value")
            }
            (None, _) => word(value).map(str::to_owned),
        };
        match parse::attributes(&format!("{name}:{}", strict.map_err(unclear)?)) {
            Ok(parsed) => attributes.extend(parsed),
            Err(InvalidAttributes::Range { .. }) => attributes.push(as_text()),
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(attributes)
}

/// Splits at semicolons and, outside brackets, at line breaks. `comma_separates` decides for a
/// comma from the text after it.
fn items(text: &str, comma_separates: impl Fn(&str) -> bool) -> Vec<String> {
    let text = lines(text).collect::<Vec<_>>().join("\n");
    let text = unquote(&text);
    let (mut items, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (index, character) in text.char_indices() {
        match character {
            '[' | '{' | '(' => depth += 1,
            ']' | '}' | ')' => depth = depth.saturating_sub(1),
            '\n' | ',' if depth > 0 => {}
            ',' if !comma_separates(&text[index + 1..]) => {}
            ';' | '\n' | ',' => {
                items.push(&text[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    items.push(&text[start..]);
    items.into_iter().map(unquote).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn between(text: &str, open: char, close: char) -> Option<&str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

fn word(text: &str) -> Result<&str, &'static str> {
    if text.contains(char::is_whitespace) { Err("has a space inside its value") } else { Ok(text) }
}

/// Rewrites `80, 8000-8009` as `[80-80,8000-8009]`.
fn ranges(text: &str) -> Result<String, &'static str> {
    let ranges = list(text).map(|range| {
        let (begin, end) = range.split_once(['-', '–']).unwrap_or((range, range));
        // A leading zero shows that the comma before it was a thousands separator.
        let number = |text: &str| {
            let text = trim(text);
            text.parse::<u64>().ok().filter(|_| text == "0" || !text.starts_with('0'))
        };
        Some(format!("{}-{}", number(begin)?, number(end)?))
    });
    let ranges: Option<Vec<String>> = ranges.collect();
    let ranges = ranges.ok_or("needs whole numbers or ranges, such as [80,8000-8009]")?;
    Ok(format!("[{}]", ranges.join(",")))
}
