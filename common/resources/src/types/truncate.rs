//! Quotes user input in errors and logs: truncated, and with control characters escaped. Stored
//! values are never truncated.

use std::fmt::{self, Write};

use crate::resource::Resource;

/// Maximum number of characters quoted from a string.
const TEXT_CHARS_MAX: usize = 64;
/// Maximum number of characters quoted from a resource.
const RESOURCE_CHARS_MAX: usize = 400;

/// Quotes an untrusted string, such as an id, role or path.
pub fn text(text: &str) -> impl fmt::Display {
    let bytes = (text.chars().count() > TEXT_CHARS_MAX).then_some(text.len());
    Truncated { value: text, chars_max: TEXT_CHARS_MAX, bytes }
}

/// Quotes a resource, whose labels alone can take 256 KiB.
pub fn resource(resource: &Resource) -> impl fmt::Display {
    Truncated { value: resource, chars_max: RESOURCE_CHARS_MAX, bytes: None }
}

/// Quotes a message that may list resources.
pub fn message(value: impl fmt::Display) -> impl fmt::Display {
    Truncated { value, chars_max: 2 * RESOURCE_CHARS_MAX, bytes: None }
}

/// Formats a float compactly: `1e300` instead of 301 digits.
pub fn number(number: f64) -> impl fmt::Display {
    Number(number)
}

struct Truncated<T> {
    value: T,
    chars_max: usize,
    /// The full length, if it is known to exceed the limit.
    bytes: Option<usize>,
}

impl<T: fmt::Display> fmt::Display for Truncated<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut writer =
            TruncatingWriter { inner: f, chars_left: self.chars_max, is_truncated: false };
        write!(writer, "{}", self.value)?;
        if writer.is_truncated {
            f.write_str("…")?;
        }
        self.bytes.map_or(Ok(()), |bytes| write!(f, " ({bytes} bytes)"))
    }
}

/// A writer that escapes control characters and drops everything past a limit.
struct TruncatingWriter<'a, 'b> {
    inner: &'a mut fmt::Formatter<'b>,
    chars_left: usize,
    is_truncated: bool,
}

impl fmt::Write for TruncatingWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            if self.chars_left == 0 {
                self.is_truncated = true;
                return Ok(());
            }
            self.chars_left -= 1;
            if character.is_control() {
                write!(self.inner, "{}", character.escape_debug())?;
            } else {
                self.inner.write_char(character)?;
            }
        }
        Ok(())
    }
}

struct Number(f64);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.0.abs();
        if size == 0.0 || !size.is_finite() || (1e-4..1e15).contains(&size) {
            return write!(f, "{}", self.0);
        }
        write!(f, "{:e}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::value::{Scalar, Value};

    #[test]
    fn numbers() {
        #[track_caller]
        fn check(value: f64, expected: &str) {
            assert_eq!(number(value).to_string(), expected);
        }
        check(1e300, "1e300");
        check(-1e300, "-1e300");
        check(5e-324, "5e-324");
        check(0.0004, "0.0004");
        check(-2.5, "-2.5");
        check(0.0, "0");
        check(f64::NAN, "NaN");
        check(f64::NEG_INFINITY, "-inf");
    }

    #[test]
    fn texts() {
        assert_eq!(text("eng/web").to_string(), "eng/web");
        assert_eq!(text("a\0b\n").to_string(), "a\\0b\\n");
        let long = "é".repeat(200);
        assert_eq!(text(&long).to_string(), format!("{}… (400 bytes)", "é".repeat(64)));
    }

    #[test]
    fn resources() {
        let amount = Value::Scalar(Scalar::from_milli(1500));
        assert_eq!(resource(&Resource::plain("cpus", amount.clone())).to_string(), "cpus:1.5");
        let long = resource(&Resource::plain("x".repeat(9_999), amount)).to_string();
        assert_eq!(long, format!("{}…", "x".repeat(400)));
    }
}
