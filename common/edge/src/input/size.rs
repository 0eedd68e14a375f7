//! Sizes with units. As in Mesos, all units are binary: `M`, `MB`, `Mi` and `MiB` are 2^20 bytes.

const MEGABYTE: f64 = 1_048_576.0;

/// Returns the number of bytes in a unit, which may be in any letter case.
fn unit_bytes(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    if unit == "b" {
        return Some(1);
    }
    let is_prefix = |prefix| matches!(unit.strip_prefix(prefix), Some("" | "b" | "i" | "ib"));
    "kmgt".chars().position(is_prefix).map(|power| 1024 << (10 * power))
}

/// Splits `1.5 GiB` into its number and its unit.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    (number.trim_end(), unit)
}

/// Parses a size and rounds it down to whole bytes. Only 0 needs no unit.
#[must_use]
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let unit = if digits == 0 && unit.is_empty() { 1 } else { unit_bytes(unit)? };
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (u128::from(digits) * u128::from(unit) / scale).try_into().ok()
}

/// Parses a size in megabytes, which is also the default unit.
#[must_use]
pub fn megabytes(text: &str) -> Option<f64> {
    let (number, unit) = split(text);
    let factor = if unit.is_empty() { 1.0 } else { unit_bytes(unit)? as f64 / MEGABYTE };
    Some(number.parse::<f64>().ok()? * factor).filter(|size| size.is_finite() && *size >= 0.0)
}

/// Formats a size for people, in the largest unit that fits and with at most one decimal.
#[must_use]
pub fn format(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024).min(5);
    let tenths = (bytes as f64 * 10.0 / 1024_u64.pow(power) as f64).round();
    format!("{} {}", tenths / 10.0, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power as usize])
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_for_people() {
        let sizes = [0, 1023, 1024, 1_600_000, 3 << 30, u64::MAX].map(super::format);
        assert_eq!(sizes, ["0 B", "1023 B", "1 KiB", "1.5 MiB", "3 GiB", "16384 PiB"]);
    }
}
