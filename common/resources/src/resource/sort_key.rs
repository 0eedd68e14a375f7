//! An order-preserving byte encoding, so that values compare with one `memcmp`. Stable ids and
//! digests hash these bytes, so the layout must never change.
//!
//! A string ends with 0, and its bytes 0 and 1 are escaped as 1,1 and 1,2. An option is 0, or 1 and
//! the value. A list has 1 before each element and ends with 0.

use crate::resource::value::{Value, ValueKind};
use crate::resource::{DiskSource, DiskSourceKind, Labels, Reservation, ReservationKind};

/// Initial capacity, enough for a reserved resource with one label.
const TYPICAL_BYTES: usize = 96;

/// Builds an order-preserving key.
pub(crate) struct Encoder(Vec<u8>);

impl Encoder {
    pub(crate) fn new() -> Self {
        Self(Vec::with_capacity(TYPICAL_BYTES))
    }
    /// Clears the buffer, keeping its capacity.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
    pub(crate) fn finish(self) -> Vec<u8> {
        self.0
    }
    pub(crate) fn byte(&mut self, byte: u8) {
        self.0.push(byte);
    }
    pub(crate) fn flag(&mut self, flag: bool) {
        self.byte(u8::from(flag));
    }
    pub(crate) fn text(&mut self, text: &str) {
        // A fold without early exit can be vectorized.
        if text.bytes().fold(u8::MAX, u8::min) > 1 {
            self.0.extend_from_slice(text.as_bytes());
        } else {
            for byte in text.bytes() {
                match byte {
                    0 | 1 => self.0.extend([1, byte + 1]),
                    _ => self.byte(byte),
                }
            }
        }
        self.byte(0);
    }
    pub(crate) fn optional<T>(&mut self, value: Option<T>, encode: impl FnOnce(&mut Self, T)) {
        self.flag(value.is_some());
        if let Some(value) = value {
            encode(self, value);
        }
    }
    pub(crate) fn optional_text(&mut self, text: Option<&str>) {
        self.optional(text, Self::text);
    }
    fn list<T>(&mut self, items: impl IntoIterator<Item = T>, encode: impl Fn(&mut Self, T)) {
        for item in items {
            self.byte(1);
            encode(self, item);
        }
        self.byte(0);
    }
    pub(crate) fn kind(&mut self, kind: ValueKind) {
        self.byte(match kind {
            ValueKind::Scalar => 0,
            ValueKind::Ranges => 1,
            ValueKind::Set => 2,
        });
    }
    /// The stack, bottom first.
    pub(crate) fn reservations(&mut self, stack: &[Reservation]) {
        self.list(stack, |encoder, reservation| {
            encoder.byte(match reservation.kind {
                ReservationKind::Static => 0,
                ReservationKind::Dynamic => 1,
            });
            encoder.text(reservation.role.as_str());
            encoder.optional_text(reservation.principal.as_ref().map(|p| p.as_str()));
            encoder.labels(&reservation.labels);
        });
    }
    fn labels(&mut self, labels: &Labels) {
        self.list(labels.as_slice(), |encoder, label| {
            encoder.text(&label.key);
            encoder.optional_text(label.value.as_deref());
        });
    }
    pub(crate) fn disk_source(&mut self, source: &DiskSource) {
        self.byte(match source.kind {
            DiskSourceKind::Path => 0,
            DiskSourceKind::Mount => 1,
            DiskSourceKind::Block => 2,
            DiskSourceKind::Raw => 3,
        });
        self.optional_text(source.root.as_deref());
        self.optional_text(source.id.as_deref());
        self.labels(&source.metadata);
        self.optional_text(source.profile.as_deref());
        self.optional_text(source.vendor.as_deref());
    }
    pub(crate) fn value(&mut self, value: &Value) {
        self.kind(value.kind());
        match value {
            // Flip the sign bit, so that negative numbers sort first.
            Value::Scalar(scalar) => {
                let bits = scalar.milli().cast_unsigned() ^ (1 << 63);
                self.0.extend(bits.to_be_bytes());
            }
            Value::Ranges(ranges) => self.list(ranges.iter(), |encoder, range| {
                encoder.0.extend(range.begin.to_be_bytes());
                encoder.0.extend(range.end.to_be_bytes());
            }),
            Value::Set(set) => self.list(set.iter(), |encoder, item| encoder.text(item)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::resource::value::{ItemSet, Scalar};

    fn encoded(encode: impl FnOnce(&mut Encoder)) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encode(&mut encoder);
        encoder.finish()
    }

    proptest! {
        #[test]
        fn encoding_preserves_string_order(
            left in "[\0\u{1}\u{2}aé]{0,4}",
            right in "[\0\u{1}\u{2}aé]{0,4}",
        ) {
            // Append another field, to check that the terminator decides the order first.
            let pair = |text: &str, next: u8| encoded(|e| { e.text(text); e.byte(next); });
            prop_assert_eq!(
                pair(&left, 0).cmp(&pair(&right, 1)),
                left.cmp(&right).then(0.cmp(&1))
            );
        }

        #[test]
        fn encoding_preserves_value_order(left in any::<i64>(), right in any::<i64>()) {
            let amount = |milli| Value::Scalar(Scalar::from_milli(milli));
            let bytes = |value: &Value| encoded(|e| e.value(value));
            let [left, right] = [left, right].map(amount);
            prop_assert_eq!(bytes(&left).cmp(&bytes(&right)), left.cmp(&right));
            let items = Value::Set(ItemSet::default());
            prop_assert_eq!(bytes(&left).cmp(&bytes(&items)), left.cmp(&items));
        }
    }
}
