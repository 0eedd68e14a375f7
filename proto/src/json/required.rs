//! Finds missing required fields at any depth. It works on encoded bytes, because prost's types
//! cannot distinguish absent from zero.

use prost::DecodeError;

use crate::fields::{Fields, Raw};
use crate::json::tables::{Field, FieldKind, MessageIndex, Shape, Tables};

/// Maximum number of missing fields reported. A hostile body could have millions.
const NAMES_MAX: usize = 16;

/// Returns the paths of missing required fields, such as `agent_id.value` or `resources[1].name`.
///
/// # Errors
/// Fails if the bytes are malformed.
pub(super) fn missing(
    tables: &Tables,
    index: MessageIndex,
    wire: &[u8],
) -> Result<Vec<String>, DecodeError> {
    if is_surely_complete(tables, index, wire)? {
        return Ok(Vec::new());
    }
    let mut check = Check { tables, missing: Vec::new() };
    check.message(index, &[wire], "")?;
    Ok(check.missing)
}

/// An allocation-free check that suffices for most messages. Also returns false if it cannot
/// decide: for more than 128 fields, or a singular message that occurs several times.
fn is_surely_complete(
    tables: &Tables,
    index: MessageIndex,
    wire: &[u8],
) -> Result<bool, DecodeError> {
    let table = tables.message(index);
    let mut found: u128 = 0;
    for field in Fields(wire) {
        let (number, raw) = field?;
        let Some(position) = table.by_number(number) else { continue };
        let Some(bit) =
            u32::try_from(position).ok().and_then(|position| 1u128.checked_shl(position))
        else {
            return Ok(false);
        };
        let field = &table.fields[position];
        if let (FieldKind::Message(nested), Raw::Delimited(payload)) = (field.kind, raw) {
            let is_split = field.shape == Shape::One && found & bit != 0;
            if is_split || !is_surely_complete(tables, nested, payload)? {
                return Ok(false);
            }
        }
        if is_set(tables, field, raw) {
            found |= bit;
        }
    }
    Ok(table.required.is_some_and(|required| found & required == required))
}

/// Unknown enum numbers count as unset, as in C++ protobuf.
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
    /// Checks a message that is given in `parts`: the wire format merges all occurrences of a
    /// singular field. The parts are not joined, since that would copy them at every depth.
    fn message(
        &mut self,
        index: MessageIndex,
        parts: &[&[u8]],
        path: &str,
    ) -> Result<(), DecodeError> {
        if self.missing.len() > NAMES_MAX {
            return Ok(());
        }
        let table = self.tables.message(index);
        let mut is_present = vec![false; table.fields.len()];
        let mut payloads: Vec<Vec<&[u8]>> = vec![Vec::new(); table.fields.len()];
        for field in parts.iter().copied().flat_map(Fields) {
            let (number, raw) = field?;
            let Some(position) = table.by_number(number) else { continue };
            let field = &table.fields[position];
            if let (FieldKind::Message(_), Raw::Delimited(payload)) = (field.kind, raw) {
                let is_empty_part = field.shape == Shape::One && payload.is_empty();
                if !is_empty_part || payloads[position].is_empty() {
                    payloads[position].push(payload);
                }
            }
            is_present[position] |= is_set(self.tables, field, raw);
        }
        for (field, is_present) in table.fields.iter().zip(is_present) {
            if field.is_required && !is_present {
                self.add_missing(path, field.name);
            }
        }
        for (field, payloads) in table.fields.iter().zip(&payloads) {
            if let FieldKind::Message(nested) = field.kind {
                self.nested(field, nested, payloads, path)?;
            }
        }
        Ok(())
    }

    /// Checks nested messages. A map entry may lack its value, since prost omits all-zero values.
    fn nested(
        &mut self,
        field: &Field,
        index: MessageIndex,
        payloads: &[&[u8]],
        path: &str,
    ) -> Result<(), DecodeError> {
        match field.shape {
            Shape::One if payloads.is_empty() => Ok(()),
            Shape::One => self.message(index, payloads, &format!("{path}{}.", field.name)),
            Shape::List | Shape::Map => {
                payloads.chunks(1).enumerate().try_for_each(|(position, one)| {
                    self.message(index, one, &format!("{path}{}[{position}].", field.name))
                })
            }
        }
    }

    fn add_missing(&mut self, path: &str, name: &str) {
        match self.missing.len() {
            0..NAMES_MAX => self.missing.push(format!("{path}{name}")),
            NAMES_MAX => self.missing.push("...".to_owned()),
            _ => {}
        }
    }
}
