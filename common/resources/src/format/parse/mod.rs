//! Parses the text formats of `--resources`, `--attributes`, values and durations. The caller
//! parses JSON and passes it in as `ResourceForm`s.
//!
//! The grammar of resources and attributes is that of Mesos, and agents' checkpoints depend on it.
//! `common/edge/src/input/` rewrites what people type into this grammar.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::num::FpCategory;
use std::time::Duration;

use forms::resource::{self as form, ValueType};
use thiserror::Error;

use crate::cluster::attribute::{Attribute, AttributeValue};
use crate::format::wire::ResourceForm;
use crate::operation::validate::InvalidResource;
use crate::resource::Resource;
use crate::resource::value::{Range, Ranges, Scalar, ValueKind};
use crate::set::Resources;
use crate::types::role::Role;
use crate::types::truncate;

/// A malformed value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidValue {
    #[error("value is empty")]
    Empty,
    #[error("brackets in '{}' do not match", truncate::text(.0))]
    Brackets(String),
    #[error("bracket inside of '{}', not at its start", truncate::text(.0))]
    BracketPosition(String),
    #[error("'{}' is not a list of ranges such as [1-3,7-9]", truncate::text(.0))]
    Ranges(String),
    #[error("range {begin}-{end} ends before it begins")]
    RangesInverted { begin: u64, end: u64 },
    #[error("number '{}' is too close to zero", truncate::text(.0))]
    Subnormal(String),
}

/// An invalid `--resources` list.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum InvalidResources {
    #[error("resource '{}' needs exactly one ':'", truncate::text(.0))]
    Colon(String),
    #[error("parentheses in resource '{}' do not match", truncate::text(.0))]
    Parentheses(String),
    #[error("invalid value of resource '{}': {reason}", truncate::text(name))]
    Value { name: String, reason: InvalidValue },
    #[error(
        "value '{}' of resource '{}' is not a number, a list of ranges or a set",
        truncate::text(text),
        truncate::text(name)
    )]
    TypeUnsupported { name: String, text: String },
    #[error("invalid resource '{}': {reason}", truncate::text(name))]
    Resource { name: String, reason: InvalidResource },
    #[error("persistent volume {} cannot be declared: create it later", truncate::resource(.0))]
    PersistentVolume(Box<Resource>),
    #[error("revocable resource {} cannot be declared", truncate::resource(.0))]
    Revocable(Box<Resource>),
    #[error("dynamic reservation {} cannot be declared: reserve it later", truncate::resource(.0))]
    DynamicReservation(Box<Resource>),
    #[error("resource '{}' has values of the types {first} and {second}", truncate::text(name))]
    TypeConflict { name: String, first: ValueKind, second: ValueKind },
    #[error("resource '{}' adds up to {sum}, more than {}", truncate::text(name), Scalar::MAX)]
    TooMuch { name: String, sum: Scalar },
}

/// An invalid `--attributes` list.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidAttributes {
    #[error("attribute '{}' is not name:value", truncate::text(.0))]
    Format(String),
    #[error("attribute '{}' has a set as its value", truncate::text(name))]
    Set { name: String },
    #[error("invalid value of attribute '{}': {reason}", truncate::text(name))]
    Value { name: String, reason: InvalidValue },
    #[error("value {value} of attribute '{}' is out of range", truncate::text(name))]
    Range { name: String, value: String },
}

/// A malformed duration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("'{}' is no duration such as 250ms, 1.5secs, 10mins or 2weeks", truncate::text(text))]
pub struct InvalidDuration {
    /// The rejected input.
    pub text: String,
}

/// A parsed value, not yet validated as a resource or attribute.
#[derive(Debug, Clone, PartialEq)]
pub enum ParsedValue {
    /// A finite number, zero or more.
    Scalar(f64),
    /// Intervals, coalesced.
    Ranges(Ranges),
    /// Items in input order, possibly with duplicates.
    Set(Vec<String>),
    /// Anything else, with spaces removed.
    Text(String),
}

/// Parses a scalar, ranges, a set or text.
///
/// # Errors
/// Fails on empty input, malformed brackets or ranges, and subnormal numbers.
pub fn value(text: &str) -> Result<ParsedValue, InvalidValue> {
    let text = text.trim().replace(' ', "");
    if text.is_empty() {
        return Err(InvalidValue::Empty);
    }
    if [('{', '}'), ('[', ']'), ('(', ')')]
        .iter()
        .any(|&(open, close)| !is_balanced(&text, open, close))
    {
        return Err(InvalidValue::Brackets(text));
    }
    if text.starts_with('[') {
        return ranges(&text).map(ParsedValue::Ranges);
    }
    if text.starts_with('{') && !text.contains('[') {
        let items = text.split(['{', '}', ',', '\n']).filter(|item| !item.is_empty());
        return Ok(ParsedValue::Set(items.map(str::to_owned).collect()));
    }
    if text.contains(['[', '{']) {
        return Err(InvalidValue::BracketPosition(text));
    }
    match text.parse::<f64>() {
        Ok(number) => match number.classify() {
            FpCategory::Subnormal => Err(InvalidValue::Subnormal(text)),
            FpCategory::Zero => Ok(ParsedValue::Scalar(0.0)),
            FpCategory::Normal if number > 0.0 => Ok(ParsedValue::Scalar(number)),
            FpCategory::Normal | FpCategory::Nan | FpCategory::Infinite => {
                Ok(ParsedValue::Text(text))
            }
        },
        Err(_) => Ok(ParsedValue::Text(text)),
    }
}

fn is_balanced(text: &str, open: char, close: char) -> bool {
    let mut depth = 0_usize;
    for character in text.chars() {
        if character == open {
            depth += 1;
        } else if character == close {
            let Some(outer_depth) = depth.checked_sub(1) else { return false };
            depth = outer_depth;
        }
    }
    depth == 0
}

/// Parses `[1-3,7-9]`. Overlaps are merged here, whereas JSON input rejects them.
fn ranges(text: &str) -> Result<Ranges, InvalidValue> {
    let numbers = text.split(['[', ']', '-', ',', '\n']).filter(|token| !token.is_empty());
    let numbers: Result<Vec<u64>, _> = numbers.map(str::parse).collect();
    let invalid = || InvalidValue::Ranges(text.to_owned());
    let numbers = numbers.map_err(|_| invalid())?;
    let (pairs, rest) = numbers.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(invalid());
    }
    if let Some(&[begin, end]) = pairs.iter().find(|[begin, end]| begin > end) {
        return Err(InvalidValue::RangesInverted { begin, end });
    }
    let list = pairs.iter().map(|&[begin, end]| Range { begin, end });
    Ok(Ranges::from_unsorted(list.collect()))
}

/// Parses the text form of `--resources`: `cpus:4;ports(web):[80-90];disk:512`.
///
/// # Errors
/// Reports the first invalid item.
pub fn resources_text(text: &str, default_role: &Role) -> Result<Resources, InvalidResources> {
    let items = text.split(';').filter(|item| !item.is_empty());
    let forms: Result<Vec<_>, _> = items.map(|item| item_form(item, default_role)).collect();
    collect_declared(forms?)
}

/// Converts the JSON form of `--resources`. Objects without a role get `default_role`.
///
/// # Errors
/// Reports the first invalid object.
pub fn resources_forms(
    mut forms: Vec<ResourceForm>,
    default_role: &Role,
) -> Result<Resources, InvalidResources> {
    for form in &mut forms {
        if form.role.is_none() && form.reservations.is_empty() {
            form.role = Some(default_role.to_string());
        }
    }
    collect_declared(forms)
}

fn item_form(item: &str, default_role: &Role) -> Result<ResourceForm, InvalidResources> {
    let (head, text) = item
        .split_once(':')
        .filter(|(_, text)| !text.contains(':'))
        .ok_or_else(|| InvalidResources::Colon(item.to_owned()))?;
    let (name, role) = match head.trim().split_once('(') {
        None if head.contains(')') => return Err(InvalidResources::Parentheses(item.to_owned())),
        None => (head.trim(), default_role.as_str()),
        Some((name, rest)) => {
            let role = rest.strip_suffix(')').filter(|role| !role.contains(['(', ')']));
            let role = role.filter(|_| !name.contains(')'));
            let role = role.ok_or_else(|| InvalidResources::Parentheses(item.to_owned()))?;
            (name.trim(), role.trim())
        }
    };
    let blank = ResourceForm::scalar(name, 0.0);
    let mut form = ResourceForm { scalar: None, role: Some(role.to_owned()), ..blank };
    let value_error = |reason| InvalidResources::Value { name: name.to_owned(), reason };
    form.kind = match value(text).map_err(value_error)? {
        ParsedValue::Scalar(value) => {
            form.scalar = Some(form::Scalar { value });
            ValueType::Scalar
        }
        ParsedValue::Ranges(ranges) => {
            let pairs = ranges.iter();
            let range = pairs.map(|r| form::Range { begin: r.begin, end: r.end });
            form.ranges = Some(form::Ranges { range: range.collect() });
            ValueType::Ranges
        }
        ParsedValue::Set(item) => {
            form.set = Some(form::Set { item });
            ValueType::Set
        }
        ParsedValue::Text(text) => {
            return Err(InvalidResources::TypeUnsupported { name: name.to_owned(), text });
        }
    };
    Ok(form)
}

/// Validates and collects declared resources, rejecting volumes, revocable resources and dynamic
/// reservations.
fn collect_declared(forms: Vec<ResourceForm>) -> Result<Resources, InvalidResources> {
    let mut resources = Resources::new();
    for form in forms {
        let name = form.name.clone();
        let resource = Resource::try_from(form);
        resources.add(&resource.map_err(|reason| InvalidResources::Resource { name, reason })?);
    }
    let mut kinds: BTreeMap<&str, ValueKind> = BTreeMap::new();
    let mut sums: BTreeMap<&str, Scalar> = BTreeMap::new();
    for resource in resources.iter() {
        let boxed = || Box::new(resource.clone());
        if resource.is_persistent_volume() {
            return Err(InvalidResources::PersistentVolume(boxed()));
        }
        if resource.revocable {
            return Err(InvalidResources::Revocable(boxed()));
        }
        if resource.is_dynamically_reserved() {
            return Err(InvalidResources::DynamicReservation(boxed()));
        }
        let second = resource.value.kind();
        let first = *kinds.entry(&resource.name).or_insert(second);
        if first != second {
            let name = resource.name.clone();
            return Err(InvalidResources::TypeConflict { name: name.into(), first, second });
        }
        let sum = sums.entry(&resource.name).or_default();
        *sum = sum.saturating_add(resource.value.as_scalar().unwrap_or_default());
        // Bounding the sum ensures that anything derived from it also fits the wire's `f64`.
        if *sum > Scalar::MAX {
            return Err(InvalidResources::TooMuch { name: resource.name.to_string(), sum: *sum });
        }
    }
    Ok(resources)
}

/// Parses `--attributes`: `rack:r1;zone:eu`. Names may repeat.
///
/// # Errors
/// Reports the first invalid attribute.
pub fn attributes(text: &str) -> Result<Vec<Attribute>, InvalidAttributes> {
    text.split([';', '\n']).filter(|item| !item.is_empty()).map(attribute).collect()
}

fn attribute(item: &str) -> Result<Attribute, InvalidAttributes> {
    let pair = item.split_once(':').map(|(name, text)| (name.trim(), text));
    let (name, text) = pair
        .filter(|(name, text)| !name.is_empty() && !text.trim().is_empty())
        .ok_or_else(|| InvalidAttributes::Format(item.to_owned()))?;
    let name = name.to_owned();
    let value = match value(text) {
        Err(reason) => return Err(InvalidAttributes::Value { name, reason }),
        Ok(ParsedValue::Set(_)) => return Err(InvalidAttributes::Set { name }),
        Ok(ParsedValue::Ranges(ranges)) => AttributeValue::Ranges(ranges),
        Ok(ParsedValue::Text(text)) => AttributeValue::Text(text),
        Ok(ParsedValue::Scalar(number)) => match Scalar::from_f64(number) {
            Some(scalar) => AttributeValue::Scalar(scalar),
            None => {
                return Err(InvalidAttributes::Range {
                    name,
                    value: truncate::number(number).to_string(),
                });
            }
        },
    };
    Ok(Attribute { name, value })
}

/// Units of a duration in nanoseconds.
const UNITS: [(&[&str], u128); 8] = [
    (&["ns"], 1),
    (&["us"], 1_000),
    (&["ms"], 1_000_000),
    (&["s", "secs"], 1_000_000_000),
    (&["m", "min", "mins"], 60_000_000_000),
    (&["h", "hrs"], 3_600_000_000_000),
    (&["d", "days"], 86_400_000_000_000),
    (&["w", "weeks"], 604_800_000_000_000),
];
/// Maximum decimal places. This gives nanosecond precision even for weeks.
const DECIMALS_MAX: usize = 15;

/// Parses decimal numbers with units in descending order, such as `1.5secs`, `2 Hours` or `1h30m`.
///
/// # Errors
/// Fails on malformed input and on durations above 2^64 nanoseconds.
pub fn duration(text: &str) -> Result<Duration, InvalidDuration> {
    compound_nanos(text.trim())
        .map(Duration::from_nanos)
        .ok_or_else(|| InvalidDuration { text: text.to_owned() })
}

/// Parses one number with one of Mesos' units or its abbreviation. The state machine reads the TTL
/// of a lease with this function, so accepting more needs a feature level.
#[must_use]
pub fn stored_duration(text: &str) -> Option<Duration> {
    duration_nanos(text.trim()).map(Duration::from_nanos)
}

fn compound_nanos(mut rest: &str) -> Option<u64> {
    let (mut sum, mut last_unit) = (0_u64, u64::MAX);
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        rest = tail.trim_start_matches(char::is_alphabetic);
        let written = &tail[..tail.len() - rest.len()];
        let lowercase = written.to_lowercase();
        let unit = match lowercase.as_str() {
            // A capital M may mean months.
            _ if written == "M" => return None,
            "msec" | "msecs" | "millisecond" | "milliseconds" => "ms",
            "sec" | "second" | "seconds" => "s",
            "minute" | "minutes" => "m",
            "hr" | "hour" | "hours" => "h",
            "day" => "d",
            "week" => "w",
            unit => unit,
        };
        last_unit = duration_nanos(&format!("1{unit}")).filter(|nanos| *nanos < last_unit)?;
        sum = sum.checked_add(duration_nanos(&format!("{}{unit}", number.trim()))?)?;
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

fn duration_nanos(text: &str) -> Option<u64> {
    let unit_start = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, unit) = text.split_at(unit_start);
    let (_, nanos) = UNITS.iter().find(|(names, _)| names.contains(&unit.trim()))?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return None;
    }
    if fraction.len() > DECIMALS_MAX {
        return None;
    }
    let whole: u128 = if whole.is_empty() { 0 } else { u128::from(whole.parse::<u64>().ok()?) };
    let scale = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    let fraction_digits: u128 = if fraction.is_empty() { 0 } else { fraction.parse().ok()? };
    u64::try_from(whole.checked_mul(*nanos)? + fraction_digits * nanos / scale).ok()
}
