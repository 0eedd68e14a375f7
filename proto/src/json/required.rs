//! Finds required fields that are not set, at any depth. Works on wire bytes, because prost's
//! types cannot tell absent from zero. Next: `json/decode.rs`.

use prost::DecodeError;

use crate::fields::{Fields, Raw};
use crate::json::tables::{Field, FieldKind, MessageIndex, Shape, Tables};

/// More names than these help nobody; a hostile body could ask for millions.
const NAMES_MAX: usize = 16;

/// Paths of absent required fields, as protobuf prints them: `agent_id.value`,
/// `resources[1].name`.
///
/// # Errors
/// When the bytes are no message.
pub(super) fn missing(
    tables: &Tables,
    index: MessageIndex,
    wire: &[u8],
) -> Result<Vec<String>, DecodeError> {
    if is_surely_complete(tables, index, wire)? {
        return Ok(Vec::new());
    }
    let mut check = Check { tables, missing: Vec::new() };
    check.message(index, wire, "")?;
    Ok(check.missing)
}

/// One look without a name or a list, which is enough for nearly every message. Says no where
/// it cannot say: of fields beyond the bits of a word, and of a single message in parts.
fn is_surely_complete(
    tables: &Tables,
    index: MessageIndex,
    wire: &[u8],
) -> Result<bool, DecodeError> {
    let table = tables.message(index);
    let mut found: u128 = 0;
    for field in Fields(wire) {
        let (number, raw) = field?;
        let Some(at) = table.by_number(number) else { continue };
        let Some(bit) = u32::try_from(at).ok().and_then(|at| 1u128.checked_shl(at)) else {
            return Ok(false);
        };
        let field = &table.fields[at];
        if let (FieldKind::Message(nested), Raw::Delimited(payload)) = (field.kind, raw) {
            let is_in_parts = field.shape == Shape::One && found & bit != 0;
            if is_in_parts || !is_surely_complete(tables, nested, payload)? {
                return Ok(false);
            }
        }
        if is_set(tables, field, raw) {
            found |= bit;
        }
    }
    Ok(table.required.is_some_and(|required| found & required == required))
}

/// A number that the enum does not have is unset, as for C++ peers.
fn is_set(tables: &Tables, field: &Field, raw: Raw<'_>) -> bool {
    match (field.kind, raw) {
        (FieldKind::Enum(index), Raw::Varint(bits)) => i32::try_from(bits.cast_signed())
            .is_ok_and(|number| tables.enumeration(index).name(number).is_some()),
        _ => true,
    }
}

struct Check<'t> {
    tables: &'t Tables,
    missing: Vec<String>,
}

impl Check<'_> {
    fn message(&mut self, index: MessageIndex, wire: &[u8], path: &str) -> Result<(), DecodeError> {
        let fields = self.tables.message(index).fields;
        let mut found: Vec<Vec<Raw<'_>>> = vec![Vec::new(); fields.len()];
        for field in Fields(wire) {
            let (number, raw) = field?;
            if let Some(at) = self.tables.message(index).by_number(number) {
                found[at].push(raw);
            }
        }
        for (field, values) in fields.iter().zip(&found) {
            if field.is_required && !values.iter().any(|raw| is_set(self.tables, field, *raw)) {
                self.note(path, field.name);
            }
        }
        for (field, values) in fields.iter().zip(&found) {
            if let FieldKind::Message(nested) = field.kind {
                self.nested(field, nested, values, path)?;
            }
        }
        Ok(())
    }

    /// Occurrences of a single message are parts of it, as the wire format has it. A map entry
    /// without a value holds an empty one: prost leaves values out that are all zero.
    fn nested(
        &mut self,
        field: &Field,
        index: MessageIndex,
        values: &[Raw<'_>],
        path: &str,
    ) -> Result<(), DecodeError> {
        let mut payloads = values.iter().filter_map(|raw| match raw {
            Raw::Delimited(payload) => Some(*payload),
            Raw::Varint(_) | Raw::Fixed64(_) | Raw::Skipped => None,
        });
        match (field.shape, values.len()) {
            (Shape::One, 0) => Ok(()),
            (Shape::One, 1) => payloads.try_for_each(|payload| {
                self.message(index, payload, &format!("{path}{}.", field.name))
            }),
            (Shape::One, _) => {
                let whole = payloads.collect::<Vec<_>>().concat();
                self.message(index, &whole, &format!("{path}{}.", field.name))
            }
            (Shape::List | Shape::Map, _) => payloads.enumerate().try_for_each(|(at, payload)| {
                self.message(index, payload, &format!("{path}{}[{at}].", field.name))
            }),
        }
    }

    fn note(&mut self, path: &str, name: &str) {
        match self.missing.len() {
            0..NAMES_MAX => self.missing.push(format!("{path}{name}")),
            NAMES_MAX => self.missing.push("...".to_owned()),
            _ => {}
        }
    }
}
