//! Transcodes JSON while it is parsed, without a tree of its objects.
//!
//! The tree sorts members by name. This pass therefore gives up wherever their order matters: at
//! an error, a repeated name or a `oneof`. `decode.rs` then decides, and words the error.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::fields::put_nested;
use crate::json::decode::{Decoder, Transcoded};
use crate::json::node::{Key, Node, UNCOUNTED_BYTES_MAX};
use crate::json::tables::{Field, FieldKind, MessageIndex, MessageTable, Shape, Tables};

/// Transcodes a JSON object, unless that needs the tree.
pub(super) fn to_wire(tables: &Tables, index: MessageIndex, json: &[u8]) -> Option<Transcoded> {
    if json.len() > UNCOUNTED_BYTES_MAX {
        return None;
    }
    let mut parser = serde_json::Deserializer::from_str(std::str::from_utf8(json).ok()?);
    let (mut wire, is_complete) = (Vec::with_capacity(json.len()), Cell::new(true));
    let decoder = Decoder::new(tables, &is_complete);
    parser.deserialize_map(Members { decoder, index, out: &mut wire }).ok()?;
    parser.end().ok()?;
    Some(Transcoded { wire, is_complete: is_complete.get() })
}

/// Writes the fields of one message.
struct Members<'a> {
    decoder: Decoder<'a>,
    index: MessageIndex,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Members<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { decoder, index, out } = self;
        let table = decoder.tables.message(index);
        let (mut named, mut found) = (0_u128, 0_u128);
        while let Some(Key(name)) = members.next_key()? {
            let Some(position) = table.by_name(&name) else {
                // `IgnoredAny` would skip the checks of numbers, escapes and depth.
                members.next_value::<Node<'_>>()?;
                continue;
            };
            let (field, bit) = (&table.fields[position], MessageTable::bit(position));
            if table.has_oneof || named & bit == bit {
                return Err(Error::custom("the order of the members matters"));
            }
            named |= bit;
            let before = out.len();
            if let (FieldKind::Message(index), Shape::One | Shape::List) = (field.kind, field.shape)
            {
                let is_list = field.shape == Shape::List;
                let message = Members { decoder, index, out };
                members.next_value_seed(Nested { message, field, is_list })?;
            } else if let Some(value) = members.next_value::<Option<Node<'_>>>()? {
                decoder.field(field, &value, out).map_err(A::Error::custom)?;
            }
            if out.len() > before {
                found |= bit;
            }
        }
        decoder.check_required(table, found);
        Ok(())
    }
}

/// Writes a field whose values are messages, or one element of it.
struct Nested<'a> {
    message: Members<'a>,
    field: &'a Field,
    is_list: bool,
}

impl<'de> DeserializeSeed<'de> for Nested<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Nested<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a message")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<(), A::Error> {
        let Members { decoder, index, out } = self.message;
        let decoder = decoder.deeper(self.field).map_err(A::Error::custom)?;
        put_nested(self.field.number, out, |out| Members { decoder, index, out }.visit_map(members))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { message: Members { decoder, index, out }, field, is_list } = self;
        if !is_list {
            return Err(Error::custom("not a list"));
        }
        loop {
            let message = Members { decoder, index, out };
            if items.next_element_seed(Nested { message, field, is_list: false })?.is_none() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use test_support::damage::damaged;

    use super::*;
    use crate::json::tables::TABLES;
    use crate::json::{build, decode, parse};
    use crate::mesos::v1::scheduler::Call;

    const ACCEPT: &str = r#"{"type":"ACCEPT","x":[1e9,"\u00fc"],"kill":null,"accept":{
        "operations":[null,{"type":"RESERVE","reserve":{"resources":[{"type":"SET","name":"a",
        "set":{"item":["b",null]},"scalar":{"value":"1"},"role":null}]}}],
        "offer_ids":{"value":"o"}}}"#;

    /// Returns whether one pass suffices, and checks that its result is then that of the tree.
    fn is_direct(json: &[u8]) -> bool {
        let index = TABLES.index_of::<Call>();
        let Some(direct) = to_wire(&TABLES, index, json) else { return false };
        let tree = decode::to_wire(&TABLES, index, &parse(json).unwrap(), 0).unwrap();
        assert_eq!(build::<Call>(index, direct), build::<Call>(index, tree));
        true
    }

    #[test]
    fn only_errors_repeated_names_and_oneofs_need_the_tree() {
        for json in [ACCEPT, "{}", r#"{"x":1,"x":2}"#, r#"{"kill":{},"framework_id":{}}"#] {
            assert!(is_direct(json.as_bytes()), "{json}");
        }
        let deep = format!(r#"{{"x":{}{}}}"#, "[".repeat(128), "]".repeat(128));
        for json in [
            "null",
            "{} 1",
            r#"{"x":1e400}"#,
            r#"{"x":"\ud800"}"#,
            r#"{"type":1}"#,
            r#"{"type":"KILL","\u0074ype":null}"#,
            r#"{"kill":[]}"#,
            r#"{"accept":{"offer_ids":[[]]}}"#,
            &deep,
        ] {
            assert!(!is_direct(json.as_bytes()), "{json}");
        }
        let index = TABLES.index_of::<crate::mesos::v1::scheduler::AttributeConstraint>();
        let both = br#"{"predicate":{"not_exists":{},"exists":{}}}"#;
        assert!(to_wire(&TABLES, index, both).is_none());
    }

    proptest! {
        #[test]
        fn damaged_bodies_decode_as_from_the_tree(json in damaged(vec![ACCEPT.into()])) {
            is_direct(&json);
        }
    }
}
