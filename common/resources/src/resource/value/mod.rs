//! Resource values: fixed-point scalars, ranges (`ranges/`) and sets (`items.rs`).

mod items;
mod ranges;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::items::ItemSet;
pub use self::ranges::{Range, Ranges};

/// An amount in thousandths. All arithmetic is exact; `f64` exists only at the edges.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Scalar(i64);

impl Scalar {
    /// The zero amount.
    pub const ZERO: Self = Self(0);
    /// Maximum accepted input: 2^53 thousandths, up to which an `f64` represents every integer
    /// (R05).
    pub const MAX: Self = Self(1 << 53);

    /// An amount of `milli` thousandths.
    #[must_use]
    pub const fn from_milli(milli: i64) -> Self {
        Self(milli)
    }
    /// The amount in thousandths.
    #[must_use]
    pub const fn milli(self) -> i64 {
        self.0
    }
    /// Rounds to the nearest thousandth, half away from zero. Returns `None` for NaN and for
    /// magnitudes above [`Self::MAX`].
    #[expect(
        clippy::float_arithmetic,
        clippy::cast_possible_truncation,
        reason = "the only conversion from a float to fixed point; the range is checked"
    )]
    #[must_use]
    pub fn from_f64(value: f64) -> Option<Self> {
        let milli = (value * 1000.0).round();
        (milli.abs() <= Self::MAX.0 as f64).then_some(Self(milli as i64))
    }
    /// Returns the nearest `f64`, for the wire format.
    #[expect(clippy::float_arithmetic, reason = "the only conversion from fixed point to a float")]
    #[must_use]
    pub fn to_f64(self) -> f64 {
        self.0 as f64 / 1000.0
    }
    /// Adds, returning `None` on overflow.
    #[must_use]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }
    /// Subtracts, returning `None` on overflow.
    #[must_use]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.0.checked_sub(other.0).map(Self)
    }
    /// Adds, saturating on overflow.
    #[must_use]
    pub const fn saturating_add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
    /// Subtracts, saturating on overflow.
    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
    /// Returns whether it is above zero.
    #[must_use]
    pub const fn is_positive(self) -> bool {
        self.0 > 0
    }
    /// Whether it has no fraction, as `gpus` must.
    #[must_use]
    pub const fn is_whole(self) -> bool {
        self.0 % 1000 == 0
    }
}

/// Shortest decimal: `3`, `0.5`, `3.457`.
impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let milli = self.0.unsigned_abs();
        if self.0 < 0 {
            f.write_str("-")?;
        }
        write!(f, "{}", milli / 1000)?;
        if milli.is_multiple_of(1000) {
            return Ok(());
        }
        let fraction = format!("{:03}", milli % 1000);
        write!(f, ".{}", fraction.trim_end_matches('0'))
    }
}

/// The value of a resource. Every variant fits in 16 bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    /// An amount.
    Scalar(Scalar),
    /// Numbers such as ports.
    Ranges(Ranges),
    /// Named items.
    Set(ItemSet),
}

/// Kinds of value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ValueKind {
    /// An amount.
    Scalar,
    /// Intervals.
    Ranges,
    /// Items.
    Set,
}

impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Scalar => "SCALAR",
            Self::Ranges => "RANGES",
            Self::Set => "SET",
        })
    }
}

impl Value {
    /// Returns the value's type.
    #[must_use]
    pub const fn kind(&self) -> ValueKind {
        match self {
            Self::Scalar(_) => ValueKind::Scalar,
            Self::Ranges(_) => ValueKind::Ranges,
            Self::Set(_) => ValueKind::Set,
        }
    }
    /// Returns whether it is empty. Negative scalars count as empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Scalar(scalar) => !scalar.is_positive(),
            Self::Ranges(ranges) => ranges.is_empty(),
            Self::Set(set) => set.is_empty(),
        }
    }
    /// Returns the amount of a scalar value.
    #[must_use]
    pub const fn as_scalar(&self) -> Option<Scalar> {
        match self {
            Self::Scalar(scalar) => Some(*scalar),
            Self::Ranges(_) | Self::Set(_) => None,
        }
    }
    /// Returns the scalar amount, or the number of elements in ranges or a set.
    #[must_use]
    pub fn quantity(&self) -> Scalar {
        let count = match self {
            Self::Scalar(scalar) => return *scalar,
            Self::Ranges(ranges) => ranges.count(),
            Self::Set(set) => u64::try_from(set.len()).unwrap_or(u64::MAX),
        };
        Scalar::from_milli(i64::try_from(count).unwrap_or(i64::MAX).saturating_mul(1000))
    }
    /// Returns the sum, saturating. A value of a different type is ignored.
    #[must_use]
    pub fn add(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Scalar(left), Self::Scalar(right)) => Self::Scalar(left.saturating_add(*right)),
            (Self::Ranges(left), Self::Ranges(right)) => Self::Ranges(left.union(right)),
            (Self::Set(left), Self::Set(right)) => Self::Set(left.union(right)),
            (Self::Scalar(_) | Self::Ranges(_) | Self::Set(_), _) => self.clone(),
        }
    }
    /// Returns the difference, which may be negative. A value of a different type is ignored.
    #[must_use]
    pub fn subtract(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Scalar(left), Self::Scalar(right)) => Self::Scalar(left.saturating_sub(*right)),
            (Self::Ranges(left), Self::Ranges(right)) => Self::Ranges(left.difference(right)),
            (Self::Set(left), Self::Set(right)) => Self::Set(left.difference(right)),
            (Self::Scalar(_) | Self::Ranges(_) | Self::Set(_), _) => self.clone(),
        }
    }
    /// Whether `other` is a part of it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Scalar(left), Self::Scalar(right)) => left >= right,
            (Self::Ranges(left), Self::Ranges(right)) => left.contains(right),
            (Self::Set(left), Self::Set(right)) => left.contains(right),
            (Self::Scalar(_) | Self::Ranges(_) | Self::Set(_), _) => false,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(scalar) => scalar.fmt(f),
            Self::Ranges(ranges) => ranges.fmt(f),
            Self::Set(set) => set.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_round_half_away_from_zero() {
        #[track_caller]
        fn check(value: f64, expected: Option<&str>) {
            assert_eq!(Scalar::from_f64(value).map(|s| s.to_string()).as_deref(), expected);
        }
        check(2.5015, Some("2.502"));
        check(-2.5015, Some("-2.502"));
        check(0.0004, Some("0"));
        check(0.0005, Some("0.001"));
        check(3.4565, Some("3.457"));
        check(2_000_003.0, Some("2000003"));
        check(0.1 + 0.2, Some("0.3"));
        check(f64::NAN, None);
        check(f64::INFINITY, None);
        check(9_007_199_254_740.99, Some("9007199254740.99"));
        check(9_007_199_254_740.992, Some("9007199254740.992"));
        check(-9_007_199_254_740.992, Some("-9007199254740.992"));
        check(9_007_199_254_740.994, None);
        check(9e15, None);
    }
}
