//! Sizes, CPU amounts and durations. As everywhere in Holdfast and Mesos, sizes are binary: `MB`
//! and `MiB` are both 2^20 bytes.

use resources::format::parse;
use resources::resource::value::Scalar;

use super::quote;

/// The units that errors suggest.
const SIZE_UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];

/// A size without a unit is in MiB. Outside this range, GiB or bytes are the likelier intention.
const PLAUSIBLE_MIB: std::ops::Range<f64> = 16.0..16.0 * 1024.0 * 1024.0;

pub(super) const HOUR_MS: u64 = 60 * 60 * 1000;

/// Splits `1.5 GiB` into its number and its unit.
fn split(text: &str) -> Result<(f64, &str), String> {
    let end = text.rfind(|c: char| c.is_ascii_digit()).map_or(0, |last| last + 1);
    let (number, unit) = text.split_at(end);
    if number.contains(',') {
        return Err(format!(
            "{} contains a comma; write decimals with a point, and no thousands separator",
            quote(text)
        ));
    }
    match number.parse::<f64>() {
        Ok(number) if number > 0.0 => Ok((number, unit.trim())),
        Ok(_) => Err(format!("{} must be more than zero", quote(text))),
        Err(_) => Err(format!("{} is not a number with an optional unit", quote(text))),
    }
}

fn scalar(text: &str, amount: f64) -> Result<Scalar, String> {
    match Scalar::from_f64(amount) {
        Some(amount) if amount.is_positive() => Ok(amount),
        Some(_) => Err(format!("{} is below the smallest amount, 0.001", quote(text))),
        None => Err(format!("{} is above the largest amount, {}", quote(text), Scalar::MAX)),
    }
}

/// Parses a size, and returns it in MiB.
pub(super) fn size(text: &str) -> Result<Scalar, String> {
    let (number, unit) = split(text)?;
    if unit.is_empty() {
        if PLAUSIBLE_MIB.contains(&number) {
            return scalar(text, number);
        }
        let meant = if number < PLAUSIBLE_MIB.start {
            format!("{number}GiB or {number}MiB")
        } else {
            format!("{}MiB", (number / (1024.0 * 1024.0)).ceil())
        };
        return Err(format!("{} needs a unit; did you mean {meant}?", quote(text)));
    }
    if let Some(size) = edge::input::size::megabytes(text) {
        return scalar(text, size);
    }
    match SIZE_UNITS.iter().find(|name| unit.to_uppercase().starts_with(&name[..1])) {
        Some(name) => Err(format!("unknown unit {}; did you mean {number}{name}?", quote(unit))),
        None => Err(format!(
            "unknown unit {}; use KiB, MiB, GiB or TiB, as in {number}MiB",
            quote(unit)
        )),
    }
}

/// Parses a size with a unit, and returns it in bytes, which [`size`] is too coarse for.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let rounded = size(text)?.to_f64();
    let bytes = edge::input::size::megabytes(text).unwrap_or(rounded) * 1024.0 * 1024.0;
    format!("{bytes:.0}").parse().map_err(|_| format!("{} is too large", quote(text)))
}

/// Formats a size in MiB so that [`size`] returns it again.
pub(super) fn format_size(size: Scalar) -> String {
    match size.milli() {
        milli if milli % 1_024_000 == 0 => format!("{}GiB", milli / 1_024_000),
        _ => format!("{size}MiB"),
    }
}

/// Parses a number of CPUs: `0.5`, or `500m` in thousandths.
pub(super) fn cpus(text: &str) -> Result<Scalar, String> {
    match split(text)? {
        (number, "" | "cpu" | "cpus" | "core" | "cores") => scalar(text, number),
        (number, "m") => scalar(text, number / 1000.0),
        (number, "%") => Err(format!("unknown unit '%'; did you mean {}?", number / 100.0)),
        (_, unit) => Err(format!(
            "unknown unit {}; write a number of CPUs, such as 0.5, or thousandths, such as 500m",
            quote(unit)
        )),
    }
}

/// Parses an amount that has no unit.
pub(super) fn amount(text: &str) -> Result<Scalar, String> {
    match split(text)? {
        (number, "") => scalar(text, number),
        (number, unit) => Err(format!("unknown unit {}; did you mean {number}?", quote(unit))),
    }
}

/// Parses a duration, and returns it in milliseconds.
pub(super) fn duration_ms(text: &str, hours_max: u64) -> Result<u64, String> {
    if text.parse::<f64>().is_ok_and(|number| number > 0.0) {
        return Err(format!("{} needs a unit; did you mean {text}s?", quote(text)));
    }
    let is_zero = text.parse::<f64>() == Ok(0.0);
    let duration = parse::duration(if is_zero { "0s" } else { text })
        .map_err(|_| format!("{} is not a duration such as 500ms, 30s or 5m", quote(text)))?;
    let ms = u64::try_from(duration.as_millis()).ok().filter(|ms| *ms <= hours_max * HOUR_MS);
    ms.ok_or_else(|| format!("{} is more than the limit of {hours_max}h", quote(text)))
}

/// Formats milliseconds so that [`duration_ms`] returns them again.
pub(super) fn format_duration(ms: u64) -> String {
    if ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") }
}
