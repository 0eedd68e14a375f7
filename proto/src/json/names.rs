//! Finds the keys and enum values that decoding would skip. The APIs skip them as Mesos does, but
//! in a hand-written file they are spelling mistakes.

use prost::Name;
use serde_json::Value;

use crate::json::tables::{FieldKind, Shape, TABLES};

/// A key or enum value that its message does not define.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownName {
    /// Its place, such as `reserve.resources[0]`; empty at the top level.
    pub path: String,
    /// The name as written.
    pub name: String,
    /// The names that are valid there.
    pub known: Vec<&'static str>,
}

/// Checks the names in a message, or in a list of messages. Types and the entries of maps are left
/// to the decoder.
///
/// # Errors
/// Returns the first unknown name.
pub fn check_names<M: Name>(value: &Value) -> Result<(), UnknownName> {
    check(FieldKind::Message(TABLES.index_of::<M>()), value, "")
}

fn check(kind: FieldKind, value: &Value, path: &str) -> Result<(), UnknownName> {
    let unknown = |name: &str, known| {
        let path = path.trim_start_matches('.').to_owned();
        Err(UnknownName { path, name: name.to_owned(), known })
    };
    match (kind, value) {
        (_, Value::Array(items)) => {
            let mut items = items.iter().enumerate();
            items.try_for_each(|(index, item)| check(kind, item, &format!("{path}[{index}]")))
        }
        (FieldKind::Enum(index), Value::String(name)) => {
            let table = TABLES.enumeration(index);
            if table.number(name).is_some() { Ok(()) } else { unknown(name, table.names()) }
        }
        (FieldKind::Message(index), Value::Object(members)) => {
            let fields = TABLES.message(index).fields;
            members.iter().try_for_each(|(name, member)| {
                match fields.iter().find(|field| field.name == name) {
                    None => unknown(name, fields.iter().map(|field| field.name).collect()),
                    Some(field) if field.shape == Shape::Map => Ok(()),
                    Some(field) => check(field.kind, member, &format!("{path}.{name}")),
                }
            })
        }
        _ => Ok(()),
    }
}
